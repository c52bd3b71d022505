//! Transactions in the simulator: a history of `WATCH`, `MULTI` and `EXEC` over several keys is strictly serializable under all
//! faults.
//!
//! A client watches, reads and executes in three steps. Watched keys only hold 0 or 1, or are absent, so their values recur.
//! Beside each stands a key that nobody watches, with the number of the last write, by which the history is judged.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use quorate_core::{ApplyContext, Position, Rng, StateMachine, Timestamp};
use quorate_kv::store::{
    Command, KvStore, Outcome, Outcomes, Raw, Reply, Step, Transaction, Update,
};
use quorate_sim::linearizability::{Model, Operation, Verdict, check};
use quorate_sim::protocols::RaftProtocol;
use quorate_sim::{Ended, ExtendedPlan, Options, Report, Workload};

const KEYS: [&[u8]; 4] = [b"a", b"b", b"c", b"d"];
const WATCHED: [&[u8]; 4] = [b"A", b"B", b"C", b"D"];

/// The numbers in all keys. 0: absent. Each transaction writes a number of its own, so no state comes twice.
type State = [u64; KEYS.len()];

/// A request of a client.
#[derive(Clone, Debug)]
enum Request {
    /// `WATCH` of all keys. Has a number of its own.
    Watch(u64),
    /// `MGET` of all keys after the watch with this number.
    Look(u64),
    /// `MULTI`, `MGET` of all keys, `SET` of some to `number`, and `EXEC`.
    Exec {
        number: u64,
        /// The watched keys, by their place: what they held when they were read, and their tokens.
        watched: BTreeMap<usize, (u64, u64)>,
        written: Vec<usize>,
    },
}

/// An answer to a client.
#[derive(Clone, Debug, PartialEq)]
enum Seen {
    /// All keys; for a transaction, as they were before its writes.
    Keys(State),
    /// The transaction was not applied.
    Nothing,
}

/// Clients that read all keys, and then change some on the condition that others are what they were.
#[derive(Default)]
struct Transactions {
    tokens: RefCell<HashMap<u64, Vec<u64>>>,
    /// The keys as each [`Request::Look`] has found them.
    looks: RefCell<HashMap<u64, State>>,
    /// Transactions with watched keys that were applied, and those that were not.
    outcomes: Cell<(u32, u32)>,
    /// Watched keys are compared by their values, as in version 2 of the stored commands.
    by_value: bool,
}

impl Transactions {
    /// Draws a transaction that watches some of the keys as they were in `looked`.
    fn exec(rng: &mut Rng, number: u64, looked: Option<(State, &[u64])>) -> Request {
        let mut some = || {
            let places = (0..KEYS.len()).filter(|_| rng.one_in(2));
            places.collect::<Vec<_>>()
        };
        let (watched, mut written) = (some(), some());
        if written.is_empty() {
            written.push(0);
        }
        let watched = watched.into_iter();
        let watched = looked.map(|(state, tokens)| {
            watched
                .map(|place| (place, (state[place], tokens[place])))
                .collect()
        });
        Request::Exec {
            number,
            watched: watched.unwrap_or_default(),
            written,
        }
    }
}

/// Returns the command by which write `number` changes a watched key.
fn recurring(key: &[u8], number: u64) -> Command<'_> {
    match number % 3 {
        0 => Command::delete(key),
        1 => Command::set(key, b"0"),
        _ => Command::set(key, b"1"),
    }
}

/// Returns what the store finds in a watched key after write `number`.
fn fingerprint(key: &[u8], number: u64) -> Option<u64> {
    let mut store = KvStore::new();
    let at = ApplyContext {
        position: Position(1),
        time: Timestamp(1),
    };
    store.apply(at, &recurring(key, number).encode());
    store.fingerprint(key)
}

fn number(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()))
}

impl Workload for Transactions {
    type Machine = KvStore;
    type Input = Request;
    type Output = Seen;

    fn machine(&self) -> KvStore {
        KvStore::new()
    }

    fn draw(&self, rng: &mut Rng, number: u64) -> Request {
        if rng.one_in(8) {
            return Self::exec(rng, number, None);
        }
        Request::Watch(number)
    }

    fn next(
        &self,
        rng: &mut Rng,
        number: u64,
        _: u64,
        last: Option<(&Request, Ended)>,
    ) -> Option<Request> {
        let (tokens, looks) = (self.tokens.borrow(), self.looks.borrow());
        Some(match last {
            Some((Request::Watch(watch), Ended::Answered)) if tokens.contains_key(watch) => {
                Request::Look(*watch)
            }
            Some((Request::Look(watch), Ended::Answered)) if tokens.contains_key(watch) => {
                Self::exec(rng, number, Some((looks[watch], &tokens[watch])))
            }
            _ => self.draw(rng, number),
        })
    }

    fn command(&self, input: &Request) -> Option<Bytes> {
        let (number, watched, written) = match input {
            Request::Watch(number) => {
                // The simulator tells commands apart by their bytes.
                let own = number.to_le_bytes();
                let keys = WATCHED.into_iter().chain([&own[..]]).map(Raw);
                return Some(Update::watch(keys.collect()).encode());
            }
            Request::Look(_) => return None,
            Request::Exec {
                number,
                watched,
                written,
            } => (*number, watched.iter(), written.iter()),
        };
        let value = number.to_le_bytes();
        let set = |place: &usize| {
            [
                Command::set(KEYS[*place], &value),
                // Removing an absent key would be no write.
                Command::set(WATCHED[*place], b""),
                recurring(WATCHED[*place], number),
            ]
        };
        let steps = [Step::Read(KEYS.map(Raw).to_vec())].into_iter();
        let steps = steps
            .chain(written.flat_map(set).map(Step::Write))
            .collect();
        let watched = watched.map(|(place, noted)| (WATCHED[*place], *noted));
        Some(if self.by_value {
            let conditions = watched.map(|(key, (held, _))| (Raw(key), fingerprint(key, held)));
            Transaction::new(conditions.collect(), steps, u64::MAX).encode()
        } else {
            Update::new(
                watched.map(|(key, (_, token))| (Raw(key), token)),
                steps,
                u64::MAX,
            )
            .encode()
        })
    }

    fn answer(&self, input: &Request, reply: Reply) -> Seen {
        if let (Request::Watch(number), Some(tokens)) = (input, Update::tokens(&reply)) {
            self.tokens.borrow_mut().insert(*number, tokens);
        }
        let outcomes = Outcomes::of(&reply);
        let keys = match outcomes.as_ref().map(|outcomes| &outcomes.steps[0]) {
            Some(Outcome::Found(found)) => {
                let value = |place: usize| found[place].as_ref().map(|(value, _)| &value[..]);
                Some([0, 1, 2, 3].map(|place| number(value(place))))
            }
            _ => None,
        };
        if matches!(input, Request::Exec { watched, .. } if !watched.is_empty()) {
            let (applied, not_applied) = self.outcomes.get();
            let (one, other) = if keys.is_some() { (1, 0) } else { (0, 1) };
            self.outcomes.set((applied + one, not_applied + other));
        }
        keys.map_or(Seen::Nothing, Seen::Keys)
    }

    fn query(&self, machine: &KvStore, input: &Request) -> Seen {
        let state = KEYS.map(|key| number(machine.get(key).as_deref()));
        if let Request::Look(number) = input {
            self.looks.borrow_mut().insert(*number, state);
        }
        Seen::Keys(state)
    }

    fn closing(&self, number: u64) -> Vec<Request> {
        let exec = Request::Exec {
            number,
            watched: BTreeMap::new(),
            written: vec![0],
        };
        vec![exec, Request::Look(number + 1)]
    }

    fn judge(&self, history: &[Operation<Request, Seen>]) -> Result<(), String> {
        match check(&Specification, history) {
            Verdict::Linearizable => Ok(()),
            Verdict::Impossible(found) => Err(format!("{found}: {:?}", history[found.stuck])),
            Verdict::Undecided => Err("undecided".into()),
        }
    }
}

/// The transactions as one object, so that one order has to explain all keys.
///
/// `EXEC` may always answer nil: then it must have changed nothing.
struct Specification;

impl Model for Specification {
    type State = State;
    type Input = Request;
    type Output = Seen;

    fn initial(&self) -> State {
        State::default()
    }

    fn step(&self, state: &State, input: &Request, output: Option<&Seen>) -> Option<State> {
        let seen = match output {
            Some(Seen::Keys(keys)) if keys != state => return None,
            Some(Seen::Nothing) => return Some(*state),
            seen => seen,
        };
        let Request::Exec {
            number,
            watched,
            written,
        } = input
        else {
            return Some(*state);
        };
        if watched
            .iter()
            .any(|(place, (held, _))| state[*place] != *held)
        {
            // Whoever has an answer was applied, which must not be.
            return seen.is_none().then_some(*state);
        }
        let mut next = *state;
        for place in written {
            next[*place] = *number;
        }
        Some(next)
    }

    fn mark(&self, input: &Request) -> Option<u64> {
        match input {
            Request::Watch(_) | Request::Look(_) => None,
            Request::Exec { number, .. } => Some(*number),
        }
    }

    fn shows(&self, _: &Request, output: &Seen) -> Vec<u64> {
        match output {
            Seen::Keys(keys) => keys.iter().copied().filter(|number| *number > 0).collect(),
            Seen::Nothing => Vec::new(),
        }
    }

    fn top(&self, state: &State) -> Option<u64> {
        // Numbers grow with the requests, but not in the order in which these are applied.
        Some(hash(state))
    }

    fn needs(&self, _: &Request, output: &Seen) -> Option<u64> {
        match output {
            Seen::Keys(keys) => Some(hash(keys)),
            Seen::Nothing => None,
        }
    }
}

fn hash(state: &State) -> u64 {
    let chain = |hash: u64, number: &u64| {
        let mixed = (hash.rotate_left(23) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ mixed >> 29
    };
    state.iter().fold(1, chain)
}

fn run(seed: u64, workload: &Transactions) -> Report {
    let options = Options::default().of(&RaftProtocol);
    ExtendedPlan::draw(seed, &options).run(&RaftProtocol, workload, false)
}

#[test]
fn transactions_are_strictly_serializable_in_one_run() {
    let workload = Transactions::default();
    assert_eq!(run(0, &workload).violation, None);
    let (applied, _) = workload.outcomes.get();
    assert!(applied > 0);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn transactions_are_strictly_serializable_under_all_faults() {
    let workload = Transactions::default();
    for seed in 0..4 {
        workload.looks.borrow_mut().clear();
        workload.tokens.borrow_mut().clear();
        assert_eq!(run(seed, &workload).violation, None, "seed {seed}");
    }
    let (applied, not_applied) = workload.outcomes.get();
    assert!(
        applied > 100 && not_applied > 100,
        "{applied}, {not_applied}"
    );
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_watch_that_compares_values_is_found() {
    let by_value = |_| Transactions {
        by_value: true,
        ..Transactions::default()
    };
    let found = (0..8).find_map(|seed| run(seed, &by_value(seed)).violation);
    let found = found.expect("a violation").to_string();
    assert!(found.contains("fits nowhere"), "{found}");
}
