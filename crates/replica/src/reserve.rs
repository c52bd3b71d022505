//! The last part of a shared journal, which no command of a state machine gets.
//!
//! A record that finds no room holds up all behind it, also those of other logs. So a log writes
//! only what fits into the last segment that the journal has allocated, and leaves a part of that
//! free. On a full disk, the logs give up one thing after the other:
//!
//! | free, of 32 parts | from then on |
//! |---|---|
//! | 12 | new commands are refused |
//! | 9 | a copy that gets commands stops taking entries |
//! | 4 | all other copies do. Until then they elect leaders, change members, and serve reads |
//! | 1 | so does the catalog. The rest is for votes |
//!
//! A log has no leader if it ends with commands that no quorum can store. So the less room is
//! left, the fewer commands a log has under way: see [`SharedSegment::share`].

use core::time::Duration;

use quorate_core::{
    Batch, BatchKind, Instant, LastSegment, Position, ReplicatedLog, RoleKind, SessionCall,
    StateMachine, VisitBatches,
};

use super::event::{Clock, Effects};
use super::{Replica, ReplicaMessage};

const PARTS: u64 = 32;
const LEFT_BY_NEW_COMMANDS: u64 = 12;
/// More than the quarter that a small segment keeps from large records.
const LEFT_BY_COMMANDS: u64 = 9;
const LEFT_BY_ENTRIES: u64 = 4;
const LEFT_BY_CATALOG: u64 = 1;
/// Parts that a log takes in one iteration. Logs on other threads count on the same room meanwhile.
const TURN: u64 = 2;
/// Number of logs that can use up their share of the room at once.
const SHARES: u64 = 16;
/// Weight that a new leader may always write again. It is enough for no-ops and a configuration.
const SMALL_BYTES: u64 = 2 << 10;
/// Time in which followers learn of a commit.
const NOTICE_TIME: Duration = Duration::from_millis(100);

/// Division of a [`LastSegment`] among the logs that write to it.
pub trait SharedSegment: Copy {
    /// Returns the free bytes, without the last `parts_left` of 32 parts.
    fn room(self, parts_left: u64) -> u64;

    /// Returns the bytes of commands that one log may have under way.
    ///
    /// The leaders on other hosts count on the same room, and learn too late that it is gone.
    fn share(self) -> u64;

    /// Returns `true` if the catalog can still write entries.
    fn has_room_for_catalog(self) -> bool {
        self.room(LEFT_BY_CATALOG) > 0
    }
}

impl SharedSegment for LastSegment {
    #[inline]
    fn room(self, parts_left: u64) -> u64 {
        self.free.saturating_sub(self.capacity / PARTS * parts_left)
    }

    #[inline]
    fn share(self) -> u64 {
        if self.is_final {
            return self.room(LEFT_BY_NEW_COMMANDS) / SHARES;
        }
        // Another program can fill the disk at any time, which leaves only this segment.
        (self.disk_free.unwrap_or(u64::MAX) / SHARES).min(self.capacity / 2)
    }
}

/// Room of a log for commands.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// `None` if the log need not leave any.
    segment: Option<LastSegment>,
    /// Weight of its entries in this iteration.
    taken: u64,
    /// Weight of the commands that did not fit, until they do.
    wanted: Option<u64>,
    /// Weight of the entries that voters have sent to this candidate.
    found: u64,
    /// Log index of the last no-op that stores the commit index.
    recorded: Position,
    /// End of the log, and the time since which it is committed.
    settled: Option<(Position, Instant)>,
}

impl Reserve {
    /// Returns the bytes of new commands that a full disk still takes. `None` if there is no limit.
    #[inline]
    pub(super) fn room_for_new_commands(&self) -> Option<u64> {
        let segment = self.segment.filter(|segment| segment.is_final)?;
        Some(segment.share())
    }

    pub(super) const fn is_kept(&self) -> bool {
        self.segment.is_some()
    }

    pub(super) const fn on_taken(&mut self, weight: u64) {
        self.taken += weight;
    }

    /// Returns `true` if commands of this weight can be written in this iteration.
    #[inline]
    pub(super) fn fits(&self, weight: u64) -> bool {
        let Some(segment) = self.segment else {
            return true;
        };
        let mut needed = self.taken + weight;
        if self.taken > 0 && needed > segment.capacity / PARTS * TURN {
            return false;
        }
        let room = segment.room(LEFT_BY_COMMANDS);
        if !segment.is_final {
            // The journal makes a larger segment for a record that exceeds this one.
            needed = needed.min(room / 2);
        }
        segment.queued + needed <= room
    }

    /// Notes that commands of this weight wait.
    pub(super) fn on_waiting(&mut self, weight: u64) {
        self.wanted = self.wanted.max(Some(weight));
    }

    /// A new leader of Multi-Paxos writes all entries again that it does not know to be chosen.
    fn has_room_to_lead(&self, log: &impl ReplicatedLog) -> bool {
        let Some(segment) = self.segment.filter(|segment| segment.is_final) else {
            return true;
        };
        // The voters mostly have the same entries.
        let weight = log.rewritten_bytes().unwrap_or(0).max(self.found);
        weight <= SMALL_BYTES || segment.queued + weight <= segment.room(LEFT_BY_COMMANDS)
    }
}

/// Returns `true` if a batch has a command for the state machine.
pub(super) fn has_commands(batch: &Batch) -> bool {
    let commands = batch.commands().map(|(_, command)| command);
    match batch.kind() {
        BatchKind::Commands => true,
        BatchKind::Session => commands
            .filter_map(SessionCall::split)
            .any(|(call, _)| matches!(call, SessionCall::Apply { .. })),
        _ => false,
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Begins an iteration in which commands leave a part of `segment` free. Returns the value for
    /// [`Event::Room`](crate::Event::Room).
    pub fn leave_reserve(&mut self, now: Instant, segment: LastSegment) -> bool {
        let never_fits =
            |weight: &u64| segment.is_final && *weight > segment.room(LEFT_BY_COMMANDS);
        // Such a leader refuses the commands, and goes on serving reads. No other could do more.
        let refuses = || self.leads() && self.disk_space(now).is_quorum_full;
        // A candidate that has given up would otherwise bid again and again, and keep others from it.
        let status = &self.leading.status;
        let keeps_found =
            status.role == RoleKind::Candidate || (status.leader.is_none() && !self.leading.room);
        self.disks.journal = Reserve {
            segment: Some(segment),
            taken: 0,
            wanted: self
                .disks
                .journal
                .wanted
                .filter(|weight| never_fits(weight) && !refuses()),
            found: if keeps_found {
                self.disks.journal.found
            } else {
                0
            },
            ..self.disks.journal
        };
        self.disks.journal.wanted.is_none()
            && segment.room(LEFT_BY_ENTRIES) > 0
            && (self.leading.status.leader.is_some()
                || self.disks.journal.has_room_to_lead(&self.log))
    }

    /// Ends a quiet log of Multi-Paxos with a no-op while a disk is full.
    ///
    /// A member stores its commit index only with its next record. Without one, it would have to
    /// write the last commands again after a restart.
    #[inline]
    pub(super) fn record_commit(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let last = self.leading.status.last;
        let is_due = self.disks.journal.is_kept()
            && self.leads()
            && self.disks.is_any_full(&self.view())
            && last != self.disks.journal.recorded
            && self.log.rewritten_bytes() == Some(0);
        if !is_due {
            return;
        }
        self.disks.journal.settled.take_if(|(end, _)| *end != last);
        let (_, since) = *self.disks.journal.settled.get_or_insert((last, clock.now));
        if clock.now.since(since) >= NOTICE_TIME {
            let noop = Batch::noop(self.log_time(clock));
            if self.propose(clock, noop, out).is_none() {
                self.disks.journal.recorded = last.next();
            }
        }
    }

    /// Takes the room for the entries of a message. Returns `false` if that has to wait.
    pub fn take_room_for(&mut self, message: &ReplicaMessage<L::Message>) -> bool {
        // A log without room skips the entries.
        let (ReplicaMessage::Log(message), true) = (message, self.leading.room) else {
            return true;
        };
        let mut weight = 0;
        message.batches(&mut |batch| weight += batch.weight());
        let mut waits = false;
        if !self.disks.journal.fits(weight) {
            message.batches(&mut |batch| waits |= has_commands(batch));
        }
        if !waits && self.leading.status.role == RoleKind::Candidate {
            self.disks.journal.found += weight;
            waits = !self.disks.journal.has_room_to_lead(&self.log);
        }
        if waits {
            self.disks.journal.on_waiting(weight);
        } else {
            self.disks.journal.on_taken(weight);
        }
        !waits
    }

    /// Returns `true` if commands wait for a later iteration.
    pub const fn waits_for_room(&self) -> bool {
        self.disks.journal.wanted.is_some() && self.leading.room
    }

    /// Returns `true` if this iteration has taken any.
    pub const fn has_taken_room(&self) -> bool {
        self.disks.journal.taken > 0
    }
}
