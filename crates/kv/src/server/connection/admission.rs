//! Admission control for client connections: few are served at a time, and those that would wait too long are rejected.
//!
//! In a thread that clients share with the member's own task, all ready tasks run in turn. With thousands of readable
//! connections, heartbeats and commits would wait until all of them were read, parsed and answered. So only a few connections
//! are served in a *round*, and the next few after all other tasks have run. The writes of a round share one record and one
//! message, and its reads one round of heartbeats. So a round has more connections if their requests are small.
//!
//! The others wait in a queue. While it is short, it is served in order of arrival. If a connection has waited for
//! [`PATIENCE`], there are more requests than can be served. Then some are rejected, because it is better to serve a few at
//! once than all too late. From then on the latest are served first, until none was rejected for as long (the "adaptive LIFO"
//! of Maurer, "Fail at Scale", ACM Queue 2015). The number of rejections in a round is limited as well.
//!
//! Operators do not wait, because they are needed most during an overload: a client that has not asked for data yet is served
//! at once. So is the first request of every client, because a single task accepts connections, and it takes turns with all
//! others.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;

/// Work of a round, which takes about a millisecond. The unit is a connection with one small request.
const ROUND_WORK: usize = 256;
/// Most work that a connection counts for, so that a round has at least 32.
const WORK_MAX: usize = 8;
/// Size of requests and answers that counts as one unit of work, in bytes.
const WORK_BYTES: usize = 1 << 10;
/// Number of connections rejected in a round. A rejection costs a fraction of serving a connection.
const REFUSED: usize = 128;
/// Longest wait of a connection that is still served. It equals the time in which a member completes accepted commands.
const PATIENCE: Duration = Duration::from_millis(250);
/// Longest delay suggested to rejected clients.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Queue of connections that wait for admission.
#[derive(Debug)]
pub(crate) struct AdmissionQueue {
    line: Mutex<Line>,
    /// Notified when a connection waits for the next round.
    called: Notify,
}

/// Result of an admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionResult {
    /// The connection is served.
    Served,
    /// The connection waited too long and is rejected.
    Refused {
        /// Time after which all rejected clients could have been served.
        retry_after: Duration,
    },
}

#[derive(Debug)]
struct Line {
    /// Work that can still be admitted in this round without waiting.
    left: usize,
    waiting: VecDeque<Waiting>,
    crowd: Option<Crowd>,
}

#[derive(Debug)]
struct Waiting {
    since: Instant,
    work: usize,
    turn: oneshot::Sender<AdmissionResult>,
}

/// Period of overload.
#[derive(Clone, Copy, Debug)]
struct Crowd {
    since: Instant,
    /// Time of the last rejection.
    last: Instant,
    served: u64,
    refused: u64,
}

impl AdmissionQueue {
    pub(crate) fn new() -> Self {
        Self {
            line: Mutex::default(),
            called: Notify::new(),
        }
    }

    fn line(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when this connection may read: at once, unless it `asks_for_data`.
    ///
    /// Its requests are not known yet, so `recent_bytes`, the size of its previous requests and answers, stands in for them.
    pub(crate) async fn pass(&self, asks_for_data: bool, recent_bytes: usize) -> AdmissionResult {
        if !asks_for_data {
            return AdmissionResult::Served;
        }
        let work = recent_bytes.div_ceil(WORK_BYTES).clamp(1, WORK_MAX);
        let Some(turn) = self.line().enter(work, Instant::now) else {
            return AdmissionResult::Served;
        };
        self.called.notify_one();
        turn.await.expect("whoever waits in line gets a turn")
    }

    /// Starts a new round whenever a connection waits for one. Never returns, and must not be dropped before the last
    /// connection.
    pub(crate) async fn attend(&self) -> Infallible {
        loop {
            self.called.notified().await;
            loop {
                // Other tasks on this thread run first: the member's own, and those with news from the system.
                yield_now().await;
                let mut line = self.line();
                line.begin_round(Instant::now());
                if line.waiting.is_empty() {
                    break;
                }
            }
        }
    }
}

impl Default for Line {
    fn default() -> Self {
        Self {
            left: ROUND_WORK,
            waiting: VecDeque::new(),
            crowd: None,
        }
    }
}

impl Line {
    /// Adds a connection to the queue. Returns `None` if it can be served at once.
    fn enter(
        &mut self,
        work: usize,
        now: impl FnOnce() -> Instant,
    ) -> Option<oneshot::Receiver<AdmissionResult>> {
        if self.left > 0 {
            self.left = self.left.saturating_sub(work);
            return None;
        }
        let (turn, turned) = oneshot::channel();
        let since = now();
        self.waiting.push_back(Waiting { since, work, turn });
        Some(turned)
    }

    fn begin_round(&mut self, now: Instant) {
        let late = |first: &Waiting| now.duration_since(first.since) > PATIENCE;
        for _ in 0..REFUSED {
            if !self.waiting.front().is_some_and(late) {
                break;
            }
            let Some(first) = self.waiting.pop_front() else {
                break;
            };
            if first.turn.is_closed() {
                continue;
            }
            let crowd = self.crowd.get_or_insert(Crowd::new(now));
            let retry_after = crowd.refuse(now);
            // A connection that is gone by now needs no answer.
            let _ = first.turn.send(AdmissionResult::Refused { retry_after });
        }
        self.crowd = self
            .crowd
            .filter(|crowd| now.duration_since(crowd.last) <= PATIENCE);
        self.left = ROUND_WORK;
        while self.left > 0 {
            let next = match self.crowd {
                Some(_) => self.waiting.pop_back(),
                None => self.waiting.pop_front(),
            };
            let Some(next) = next else { break };
            if next.turn.send(AdmissionResult::Served).is_ok() {
                self.left = self.left.saturating_sub(next.work);
                if let Some(crowd) = &mut self.crowd {
                    crowd.served += 1;
                }
            }
        }
    }
}

impl Crowd {
    fn new(now: Instant) -> Self {
        Self {
            since: now,
            last: now,
            served: 0,
            refused: 0,
        }
    }

    /// Returns the delay to suggest to a rejected client: the time for serving as many as were rejected.
    fn refuse(&mut self, now: Instant) -> Duration {
        self.last = now;
        self.refused += 1;
        let each = now.duration_since(self.since).as_secs_f64() / self.served.max(1) as f64;
        let all = (each * self.refused as f64).min(RETRY_MAX.as_secs_f64());
        Duration::from_secs_f64(all).max(PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::timeout;

    use super::*;

    /// Number of connections with large requests in a round.
    const SERVED: usize = ROUND_WORK / WORK_MAX;

    type Turns = Vec<oneshot::Receiver<AdmissionResult>>;

    fn crowd(line: &mut Line, count: usize, now: Instant) -> Turns {
        (0..count)
            .filter_map(|_| line.enter(WORK_MAX, || now))
            .collect()
    }

    /// Returns the state of the clients: `s` served, `r` rejected, `.` waiting.
    fn turned(turns: &mut Turns) -> String {
        let sign = |turn: &mut oneshot::Receiver<_>| match turn.try_recv() {
            Ok(AdmissionResult::Served) => 's',
            Ok(AdmissionResult::Refused { .. }) => 'r',
            Err(_) => '.',
        };
        turns.iter_mut().map(sign).collect()
    }

    #[tokio::test]
    async fn others_have_a_turn_however_many_can_read() {
        let (admission, read) = (
            Arc::new(AdmissionQueue::new()),
            Arc::new(AtomicUsize::new(0)),
        );
        let usher = Arc::clone(&admission);
        let usher = tokio::spawn(async move { usher.attend().await });
        for _ in 0..1000 {
            let (admission, read) = (Arc::clone(&admission), Arc::clone(&read));
            tokio::spawn(async move {
                admission.pass(true, usize::MAX).await;
                read.fetch_add(1, Ordering::Relaxed);
            });
        }
        let mut before = 0;
        while before < 1000 {
            yield_now().await;
            let now = read.load(Ordering::Relaxed);
            assert!(now - before <= 2 * SERVED, "{before} and then {now}");
            before = now;
        }
        usher.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_has_more_small_requests_than_large_ones_and_always_an_operator() {
        for (bytes, expected) in [(600, 256), (4000, 64), (1 << 20, 32)] {
            let (admission, mut served) = (AdmissionQueue::new(), 0);
            // Nobody begins another round here.
            while timeout(PATIENCE, admission.pass(true, bytes)).await.is_ok() {
                served += 1;
            }
            assert_eq!(served, expected);
            assert_eq!(admission.pass(false, bytes).await, AdmissionResult::Served);
        }
    }

    #[test]
    fn a_short_line_is_served_in_order_and_a_standing_one_from_its_end() {
        let (mut line, begun) = (Line::default(), Instant::now());
        let at_once = crowd(&mut line, SERVED, begun);
        assert!(at_once.is_empty(), "nobody waits in the first round");
        let (served, waiting) = ("s".repeat(SERVED), ".".repeat(SERVED));
        let mut turns = crowd(&mut line, 2 * SERVED, begun);
        line.begin_round(begun + PATIENCE);
        assert_eq!(turned(&mut turns), format!("{served}{waiting}"));

        let late = begun + PATIENCE + Duration::from_millis(1);
        let mut fresh = crowd(&mut line, 2 * SERVED, late);
        line.begin_round(late);
        assert_eq!(turned(&mut turns)[SERVED..], "r".repeat(SERVED));
        assert_eq!(turned(&mut fresh), format!("{waiting}{served}"));

        // These connections are closed, and none was rejected for long.
        drop(fresh);
        let later = late + 2 * PATIENCE;
        let mut turns = crowd(&mut line, 2 * SERVED, later);
        line.begin_round(later);
        assert_eq!(turned(&mut turns), format!("{served}{waiting}"));
    }

    #[test]
    fn who_is_refused_is_told_when_as_many_could_have_been_served() {
        let begun = Instant::now();
        let mut crowd = Crowd::new(begun);
        assert_eq!(crowd.refuse(begun), PATIENCE);
        (crowd.served, crowd.refused) = (1000, 1999);
        assert_eq!(
            crowd.refuse(begun + Duration::from_secs(1)),
            Duration::from_secs(2)
        );
        crowd.refused = u64::MAX - 1;
        assert_eq!(crowd.refuse(begun + Duration::from_secs(1)), RETRY_MAX);
    }

    #[test]
    fn a_connection_that_is_gone_takes_nobodys_turn() {
        let (mut line, begun) = (Line::default(), Instant::now());
        crowd(&mut line, SERVED, begun);
        drop(crowd(&mut line, 100, begun));
        let mut turns = crowd(&mut line, SERVED, begun);
        line.begin_round(begun);
        assert_eq!(turned(&mut turns), "s".repeat(SERVED));
    }
}
