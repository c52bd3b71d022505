//! Work of the event loop for a log that shares memory, timers and a journal with others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::{Clock, Instant, ReplicatedLog, SessionId, StateMachine};
use quorate_host::{Pressure, on_grid};
use tokio::sync::oneshot;

use crate::host::memory::{Part, Share};
use crate::log::core::Core;
use crate::log::request::Request;

/// Time for which a log compacts as early as it can, after one of its records was found damaged.
const REPLACING: Duration = Duration::from_secs(5);
/// Longest time for which requests wait for the commands before them, while other logs are busy.
const HOLD: Duration = Duration::from_millis(5);

/// State of a log on a host.
pub(crate) struct Sharing {
    memory: Arc<Share>,
    /// `false` while the log holds too much memory for further entries.
    pub(crate) takes_entries: bool,
    has_former_records: bool,
    replacing_until: Instant,
    holds_until: Option<Instant>,
    /// Time of the last iteration.
    now: Instant,
    /// Last deadline of the event loop, and the time at which it wakes for that.
    wake: (Instant, Instant),
}

impl Sharing {
    pub(crate) const fn new(memory: Arc<Share>) -> Self {
        Self {
            memory,
            takes_entries: true,
            has_former_records: true,
            replacing_until: Instant::ZERO,
            holds_until: None,
            now: Instant::ZERO,
            wake: (Instant::ZERO, Instant::ZERO),
        }
    }

    /// Notes that the event loop empties the queue of `requests`, and that of `entries`.
    pub(crate) fn on_taking(&self, requests: bool, entries: bool) {
        for (part, is_taken) in [(Part::Requests, requests), (Part::Entries, entries)] {
            if is_taken {
                self.memory.set(part, 0);
            }
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Core<L, S> {
    /// Reports the memory of this log, and gives way if it holds too much.
    pub(crate) fn follow_host(&mut self, clock: Clock) {
        let Some(sharing) = &mut self.sharing else {
            return;
        };
        sharing.now = clock.now;
        sharing
            .memory
            .set(Part::Replica, Pressure::held_by(&self.replica));
        let pressure = sharing.memory.pressure();
        sharing.takes_entries = pressure.takes_entries(&self.replica);
        let is_replacing = clock.now < sharing.replacing_until;
        if let Some(bytes) = is_replacing.then_some(0).or(pressure.shrinks) {
            self.replica
                .shrink_log(clock.now, bytes, &mut self.scratch.effects);
        }
        if sharing.has_former_records
            && !self.outputs.verifier.0.is_repaired.load(Ordering::Relaxed)
        {
            sharing.has_former_records = false;
            self.outputs
                .journal
                .writer()
                .inspect(|writer| writer.forget_former());
        }
    }

    /// Lets further requests wait in their queue until the commands that were just `taken` are answered.
    ///
    /// The clients of a host spread over its logs, so each gets them one by one. Every batch costs a record and four messages.
    pub(crate) fn hold_requests(&mut self, now: Instant, taken: bool) {
        let begun = (taken && !self.is_alone()).then(|| now + HOLD);
        let Some(sharing) = &mut self.sharing else {
            return;
        };
        let has_commands = self.replica.open().0 > 0;
        sharing.holds_until = begun
            .or(sharing.holds_until)
            .filter(|until| has_commands && *until > now);
    }

    /// Returns `false` if other logs are busy on the same connections.
    pub(crate) fn is_alone(&self) -> bool {
        let route = self.outputs.connections.route.as_ref();
        route.is_none_or(|route| route.is_alone())
    }

    pub(crate) fn holds_until(&self) -> Option<Instant> {
        self.sharing.as_ref()?.holds_until
    }

    /// Makes all present records of this log needless.
    pub(crate) fn replace_records(&mut self, clock: Clock) {
        if let Some(sharing) = &mut self.sharing {
            sharing.replacing_until = clock.now + REPLACING;
        }
        // A log without a new entry has nothing to compact. No session has this id, so this one changes nothing.
        let (session, answer) = (SessionId::ZERO, oneshot::channel().0);
        self.on_request(clock, Request::Close { session, answer });
    }

    /// Returns the time for the next iteration, unless an input comes first.
    pub(crate) fn wake_at(&mut self) -> Option<Instant> {
        let deadline = self.deadline();
        let Some(sharing) = &mut self.sharing else {
            return deadline;
        };
        let latest = sharing.now + Pressure::INTERVAL;
        let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));
        if self.outputs.connections.route.is_none() {
            return Some(deadline);
        }
        if sharing.wake.0 != deadline {
            sharing.wake = (deadline, on_grid(&self.replica, sharing.now, deadline));
        }
        Some(sharing.wake.1)
    }
}
