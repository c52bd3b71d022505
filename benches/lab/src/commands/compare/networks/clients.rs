//! Clients that act as those of the model: each sends a request when it has its last answer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_load::{Answer, Connection};
use quorate_netsim::{Condition, RETRY};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::load::client::RESPONSE_TIMEOUT;
use crate::sync::lock;

/// Times of a request that has succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answered {
    pub(super) sent: Instant,
    pub(super) at: Instant,
}

/// All clients of a condition. They end when this value is dropped.
pub(super) struct Clients {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

struct Shared {
    addresses: Vec<String>,
    database: &'static str,
    value: Vec<u8>,
    /// Share of reads, in percent.
    reads: u64,
    /// Whether a client turns to the next member after an error.
    moves: AtomicBool,
    answers: Mutex<Vec<Answered>>,
}

impl Clients {
    /// Starts clients of this database, given the address of each member.
    pub(super) fn start(
        condition: &Condition,
        addresses: Vec<String>,
        database: &'static str,
    ) -> Self {
        let shared = Arc::new(Shared {
            addresses,
            database,
            value: vec![b'v'; condition.value],
            reads: condition.reads,
            moves: AtomicBool::new(false),
            answers: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        let members = condition.clients_at.iter().cycle();
        for (number, member) in members.take(condition.clients).enumerate() {
            tasks.spawn(Arc::clone(&shared).run(number, *member));
        }
        Self {
            shared,
            _tasks: tasks,
        }
    }

    /// Lets each client turn to the next member after an error, from now on.
    pub(super) fn move_after_errors(&self) {
        self.shared.moves.store(true, Ordering::Relaxed);
    }

    /// Returns the answers since the last call, the oldest first.
    pub(super) fn take_answers(&self) -> Vec<Answered> {
        std::mem::take(&mut lock(&self.shared.answers))
    }
}

impl Shared {
    async fn run(self: Arc<Self>, number: usize, mut member: usize) {
        let key = format!("key{number}");
        let mut rng = fastrand::Rng::with_seed(number as u64);
        let mut connection = None;
        loop {
            let words: &[&[u8]] = if rng.u64(..100) < self.reads {
                &[b"GET", key.as_bytes()]
            } else {
                &[b"SET", key.as_bytes(), &self.value]
            };
            if self.request(&mut connection, member, words).await.is_none() {
                if self.moves.load(Ordering::Relaxed) {
                    member = (member + 1) % self.addresses.len();
                    connection = None;
                }
                sleep(RETRY).await;
            }
        }
    }

    /// Sends one request, and notes its times. Returns `None` if it has failed.
    async fn request(
        &self,
        kept: &mut Option<Connection>,
        member: usize,
        words: &[&[u8]],
    ) -> Option<()> {
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => self.connect(member).await?,
        };
        let sent = Instant::now();
        let answer = connection.ask(words).await.ok()?;
        *kept = Some(connection);
        if matches!(answer, Answer::Error(_)) {
            return None;
        }
        // The time is read under the lock, so that the answers are in order.
        let mut answers = lock(&self.answers);
        let at = Instant::now();
        answers.push(Answered { sent, at });
        Some(())
    }

    async fn connect(&self, member: usize) -> Option<Connection> {
        let opened = Connection::open(&self.addresses[member], RESPONSE_TIMEOUT).await;
        let mut connection = opened.ok()?;
        let selected = connection.ask(&["SELECT", self.database]).await.ok()?;
        matches!(selected, Answer::Text(_)).then_some(connection)
    }
}

/// Returns the longest time without an answer, from `start` to the last answer.
pub(super) fn longest_gap(start: Instant, answers: &[Answered]) -> Duration {
    let times = || answers.iter().map(|answer| answer.at.max(start));
    let pairs = times().zip([start].into_iter().chain(times()));
    let gaps = pairs.map(|(at, before)| at - before);
    gaps.max().unwrap_or_default()
}

#[test]
fn longest_gap_may_follow_late_answers_of_the_old_leader() {
    let start = Instant::now();
    let answer = |millis| Answered {
        sent: start,
        at: start + Duration::from_millis(millis),
    };
    assert_eq!(
        longest_gap(start, &[10, 700, 710].map(answer)).as_millis(),
        690
    );
    assert_eq!(longest_gap(start, &[500, 510].map(answer)).as_millis(), 500);
}
