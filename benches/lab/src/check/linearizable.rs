//! Checks that operations of several clients on shared keys are linearizable.
//!
//! Each key is used for a short time only: an operation of unknown outcome makes the search for an order longer. Beside those
//! keys, one counter is used during the whole run, and has to add up.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_load::Answer;
use quorate_sim::linearizability::{Model, Operation, Outcome as Fate, Verdict, check_by_key};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Check;
use super::ledger::{Action, Outcome, found};
use super::lost_writes::Reader;
use crate::load::client::{Addresses, Client, together};
use crate::sync::lock;

/// Number of clients, beside those of the load.
const CLIENTS: usize = 4;
/// Time for which a key is used.
const WINDOW: Duration = Duration::from_secs(2);
/// Pause of a client between two commands.
const PACE: Duration = Duration::from_millis(5);
/// The counter that is used during the whole run.
const TOTAL: &str = "history:total";

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    /// `GET`
    Get,
    /// `SET`, to a value that is set only once.
    Set(u64),
    /// `INCR`
    Increment,
}

/// One command on one key.
pub(crate) type Asked = (String, Ask);

/// Model of a key. It is a counter, or a register to which no value is written twice. It starts with 0.
struct Cell;

impl Model for Cell {
    type State = u64;
    type Input = Asked;
    type Output = u64;

    fn initial(&self) -> u64 {
        0
    }

    fn step(&self, state: &u64, (_, ask): &Asked, output: Option<&u64>) -> Option<u64> {
        match ask {
            Ask::Get => output.is_none_or(|seen| seen == state).then_some(*state),
            Ask::Set(value) => Some(*value),
            Ask::Increment => {
                let after = state + 1;
                output.is_none_or(|seen| *seen == after).then_some(after)
            }
        }
    }

    fn mark(&self, (_, ask): &Asked) -> Option<u64> {
        match ask {
            Ask::Set(value) => Some(*value),
            Ask::Get | Ask::Increment => None,
        }
    }

    fn shows(&self, (key, ask): &Asked, output: &u64) -> Vec<u64> {
        match ask {
            Ask::Get if !is_counter(key) && *output != 0 => vec![*output],
            Ask::Get | Ask::Set(_) | Ask::Increment => Vec::new(),
        }
    }

    fn top(&self, state: &u64) -> Option<u64> {
        Some(*state)
    }

    fn needs(&self, (_, ask): &Asked, output: &u64) -> Option<u64> {
        match ask {
            Ask::Get => Some(*output),
            Ask::Increment => output.checked_sub(1),
            Ask::Set(_) => None,
        }
    }

    fn interchangeable(&self, (_, one): &Asked, (_, other): &Asked) -> bool {
        *one == Ask::Increment && *other == Ask::Increment
    }
}

fn is_counter(key: &str) -> bool {
    key.starts_with("history:c")
}

type Record = Operation<Asked, u64>;

/// The clients that keep a history.
pub(crate) struct History {
    shared: Arc<Shared>,
    clients: JoinHandle<Vec<Vec<Record>>>,
}

struct Shared {
    began: Instant,
    values: AtomicU64,
    total: Mutex<Total>,
    stop: AtomicBool,
}

/// Increments of the counter that is used during the whole run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Total {
    acknowledged: u64,
    unknown: u64,
}

impl Total {
    fn holds(self, value: u64) -> bool {
        (self.acknowledged..=self.acknowledged + self.unknown).contains(&value)
    }
}

impl fmt::Display for Total {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            acknowledged,
            unknown,
        } = self;
        write!(
            f,
            "{acknowledged} acknowledged and {unknown} unknown increments"
        )
    }
}

impl History {
    /// Starts the clients.
    pub(crate) fn start(addresses: &Addresses, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            began: Instant::now(),
            values: AtomicU64::new(1),
            total: Mutex::default(),
            stop: AtomicBool::new(false),
        });
        let (addresses, of_clients) = (addresses.clone(), Arc::clone(&shared));
        let start = move |number| {
            let rng = fastrand::Rng::with_seed(seed.wrapping_add(number as u64));
            let client = Client::new(&addresses, number);
            record(Arc::clone(&of_clients), client, rng)
        };
        let clients = together(move || (0..CLIENTS).map(start).collect());
        Self { shared, clients }
    }

    /// Ends all clients, and checks their answers and the values that every member shows now.
    pub(crate) async fn judge(self, members: &[(u16, String)]) -> Vec<Check> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let records = self.clients.await;
        let records = records
            .expect("a client neither panics nor is cancelled")
            .concat();
        let total = *lock(&self.shared.total);
        let count = records.len();
        let verdict = tokio::task::spawn_blocking(move || judge(&records)).await;
        let verdict = verdict.expect("the search neither panics nor is cancelled");
        let claim = format!("{count} operations on shared keys are linearizable");
        vec![Check::new(claim, verdict), add_up(total, members).await]
    }
}

fn judge(records: &[Record]) -> Vec<String> {
    match check_by_key(&Cell, records, |(key, _)| key.clone()) {
        Ok(()) => Vec::new(),
        Err((key, Verdict::Undecided)) => vec![format!(
            "{key}: no result, because the search took too long"
        )],
        Err((key, verdict)) => {
            let mut lines = vec![format!("{key}: {verdict:?}")];
            let of_key = records.iter().filter(|record| record.input.0 == key);
            lines.extend(of_key.map(|record| format!("{record:?}")));
            lines
        }
    }
}

async fn add_up(total: Total, members: &[(u16, String)]) -> Check {
    let mut details = Vec::new();
    for (id, address) in members {
        match read_total(address).await {
            Ok(value) if total.holds(value) => {}
            Ok(value) => details.push(format!("member {id} counts {value}")),
            Err(error) => details.push(format!("member {id}: {error:#}")),
        }
    }
    let claim =
        format!("the counter that was used during the whole run has the right value, {total}");
    Check::new(claim, details)
}

async fn read_total(address: &str) -> Result<u64> {
    let values = Reader::new(address).values(&[TOTAL]).await?;
    number(&values[0]).context("the value is not a number")
}

async fn record(shared: Arc<Shared>, mut client: Client, mut rng: fastrand::Rng) -> Vec<Record> {
    let mut records = Vec::new();
    while !shared.stop.load(Ordering::Relaxed) {
        sleep(PACE).await;
        if !client.connects().await {
            continue;
        }
        let (key, ask) = draw(&shared, &mut rng);
        let action = match &ask {
            Ask::Get => Action::Get(key.clone()),
            Ask::Set(value) => Action::Set(key.clone(), value.to_string()),
            Ask::Increment => Action::Incr(key.clone()),
        };
        let called = nanos(shared.began);
        let outcome = client.ask(&action).await;
        let at = nanos(shared.began);
        if key == TOTAL {
            count(&shared.total, &outcome);
        } else {
            let fate = fate(&outcome, at);
            records.extend(fate.map(|outcome| Operation {
                input: (key, ask),
                called,
                outcome,
            }));
        }
    }
    records
}

/// Draws the next operation, on the keys that are in use now.
fn draw(shared: &Shared, rng: &mut fastrand::Rng) -> Asked {
    let window = shared.began.elapsed().as_millis() / WINDOW.as_millis();
    let place = rng.u32(0..2);
    match rng.u32(0..9) {
        0 => (TOTAL.to_owned(), Ask::Increment),
        1..3 => {
            let value = shared.values.fetch_add(1, Ordering::Relaxed);
            (format!("history:r{place}:{window}"), Ask::Set(value))
        }
        3..5 => (format!("history:r{place}:{window}"), Ask::Get),
        5..7 => (format!("history:c{place}:{window}"), Ask::Increment),
        _ => (format!("history:c{place}:{window}"), Ask::Get),
    }
}

fn count(total: &Mutex<Total>, outcome: &Outcome) {
    match outcome {
        Outcome::Acknowledged(_) => lock(total).acknowledged += 1,
        Outcome::Unknown(_) => lock(total).unknown += 1,
        Outcome::Refused(_) => {}
    }
}

/// Returns the outcome for the search, or `None` if the operation was not applied.
fn fate(outcome: &Outcome, at: u64) -> Option<Fate<u64>> {
    match outcome {
        // No client writes a value that is no number, so no order explains it.
        Outcome::Acknowledged(answer) => {
            let output = number(answer).unwrap_or(u64::MAX);
            Some(Fate::Returned { at, output })
        }
        Outcome::Unknown(_) => Some(Fate::Unknown),
        Outcome::Refused(_) => None,
    }
}

fn number(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Text(_) | Answer::Nothing => Some(0),
        Answer::Number(number) => u64::try_from(*number).ok(),
        value => found(value)?.parse().ok(),
    }
}

fn nanos(began: Instant) -> u64 {
    began.elapsed().as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(ask: Ask, called: u64, outcome: Option<u64>) -> Record {
        let outcome = outcome.map_or(Fate::Unknown, |output| Fate::Returned {
            at: called + 1,
            output,
        });
        let key = if matches!(ask, Ask::Increment) {
            "history:c0:0"
        } else {
            "history:r0:0"
        };
        Operation {
            input: (key.to_owned(), ask),
            called,
            outcome,
        }
    }

    #[test]
    fn an_increment_that_counts_twice_and_a_stale_read_are_found() {
        let increments = |seen: [Option<u64>; 3]| {
            let operation = |(at, seen)| operation(Ask::Increment, at * 10, seen);
            judge(&(0_u64..).zip(seen).map(operation).collect::<Vec<_>>()).is_empty()
        };
        assert!(increments([Some(1), Some(2), Some(3)]));
        assert!(increments([Some(1), None, Some(3)]));
        assert!(increments([Some(1), None, Some(2)]));
        assert!(!increments([Some(1), Some(3), Some(4)]));
        assert!(!increments([Some(1), None, Some(1)]));
        let reads = |seen| {
            let history = [
                operation(Ask::Set(7), 0, Some(0)),
                operation(Ask::Set(8), 10, Some(0)),
                operation(Ask::Get, 20, Some(seen)),
            ];
            judge(&history).is_empty()
        };
        assert!(reads(8));
        assert!(!reads(7));
        assert!(!reads(0));
    }

    #[test]
    fn unknown_increments_widen_what_adds_up() {
        let total = Total {
            acknowledged: 5,
            unknown: 2,
        };
        let holds = (3..9).filter(|value| total.holds(*value));
        assert_eq!(holds.collect::<Vec<_>>(), [5, 6, 7]);
    }
}
