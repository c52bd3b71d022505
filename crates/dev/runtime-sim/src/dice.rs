//! Chance of the callers of a run, and the kinds of calls that the run has.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use quorate::{Policy, Protocol, ReplicationMode, SessionConfig};
use quorate_core::Rng;
use tokio::time::{sleep, timeout};

/// Longest time for which a client does nothing.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(8);

/// Kind of calls that a run may leave out, so that the others come densely.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    Cancelling,
    Feeds,
    Watches,
    Moves,
    Policies,
    Copies,
    Drains,
    Backups,
    Tenants,
    Sqlite,
    Versions,
    Bursts,
}

pub(crate) struct Dice {
    rng: RefCell<Rng>,
    /// One bit for each [`Subject`] of the run.
    subjects: u64,
    /// `true` once callers neither idle nor mistreat their calls, so that any delay is the cluster's.
    pub(crate) is_calm: Cell<bool>,
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        let mut rng = Rng::new(seed);
        let subjects = (0..u64::BITS).fold(0, |bits, _| bits << 1 | u64::from(!rng.one_in(3)));
        Rc::new(Self {
            rng: rng.into(),
            subjects,
            is_calm: false.into(),
        })
    }

    pub(crate) const fn has(&self, subject: Subject) -> bool {
        self.subjects >> subject as u32 & 1 == 1
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    pub(crate) fn one_in(&self, number: u64) -> bool {
        self.below(number) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, among: &[T]) -> Option<T> {
        let place = self.below(among.len().max(1) as u64);
        among.get(place as usize).cloned()
    }

    pub(crate) fn millis(&self, bound: u64) -> Duration {
        Duration::from_millis(self.below(bound))
    }

    /// Draws a policy that loses no write.
    pub(crate) fn policy(&self) -> Policy {
        let protocols = [Protocol::Raft, Protocol::Paxos, Protocol::PrimaryBackup];
        let modes = [
            ReplicationMode::Push,
            ReplicationMode::Pull,
            ReplicationMode::Mixed,
        ];
        Policy {
            protocol: protocols[self.below(3) as usize],
            strategy: modes[self.below(3) as usize],
            ..Policy::default()
        }
    }

    /// Draws the timeouts of callers. In half of the runs, short faults already let deadlines pass
    /// or sessions expire.
    pub(crate) fn timeouts(&self) -> SessionConfig {
        let mut timeouts = SessionConfig::default();
        if self.one_in(2) {
            let (deadline, ttl) = [(3, 6), (40, 2)][self.below(2) as usize];
            timeouts.deadline = Duration::from_secs(deadline);
            timeouts.patience = Duration::from_millis(500);
            timeouts.ttl = Duration::from_secs(ttl);
        }
        timeouts
    }

    /// Awaits a call. Now and then it drops the call, or does not poll it for a while.
    pub(crate) async fn mistreat<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut call = pin!(call);
        let treatment = self.below(16);
        if treatment < 3 && self.has(Subject::Cancelling) && !self.is_calm.get() {
            let most = if self.one_in(4) { 1000 } else { 20 };
            if let Ok(done) = timeout(self.millis(most), &mut call).await {
                return Some(done);
            } else if treatment > 0 {
                return None;
            }
            sleep(self.millis(IDLE_MAX.as_millis() as u64)).await;
        }
        Some(call.await)
    }

    pub(crate) async fn think(&self, millis: u64) {
        let time = match self.below(60) {
            0 if !self.is_calm.get() => IDLE_MAX,
            1..20 => Duration::ZERO,
            _ => self.millis(millis),
        };
        sleep(time).await;
    }
}
