//! The last part of a shared journal, which no command of a state machine gets.
//!
//! A record that finds no room holds up all behind it, also those of other logs. So a log writes
//! only what fits into the last segment that the journal has allocated, and leaves a part of that
//! free. On a full disk, the logs give up one thing after the other:
//!
//! | free, of 32 parts | from then on |
//! |---|---|
//! | 11 | new commands are refused |
//! | 9 | a copy that gets large commands stops taking entries. |
//! | 6 | so does one that gets small commands |
//! | 4 | all other copies do. Until then they elect leaders, change members, and serve reads |
//! | 1 | so does the catalog. The rest is for votes |

use super::{Replica, ReplicaMessage};
use crate::{
    Batch, BatchKind, Instant, ReplicatedLog, RoleKind, SessionCall, StateMachine, VisitBatches,
};

const PARTS: u64 = 32;
const LEFT_BY_NEW_COMMANDS: u64 = 11;
const LEFT_BY_LARGE_COMMANDS: u64 = 9;
const LEFT_BY_SMALL_COMMANDS: u64 = 6;
const LEFT_BY_ENTRIES: u64 = 4;
const LEFT_BY_CATALOG: u64 = 1;
/// Parts that a log takes in one iteration. Logs on other threads count on the same room meanwhile.
const TURN: u64 = 2;
/// Largest weight of small commands. The journal takes their record to the last.
const SMALL_BYTES: u64 = 2 << 10;
/// Size from which on a segment takes larger records that far. It keeps them from its last MiB.
const GROWN_BYTES: u64 = 8 << 20;
/// Bytes that commands leave to smaller ones, for each byte of their own.
const LEFT_FOR_EACH_BYTE: u64 = 8;

/// The last segment whose space a journal has allocated, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct LastSegment {
    /// Its size.
    pub capacity: u64,
    /// The part without records.
    pub free: u64,
    /// Records of all logs that are on their way to the disk.
    pub queued: u64,
    /// `true` if the disk has no room for another.
    pub is_final: bool,
}

impl LastSegment {
    /// Returns `true` if the catalog can still write entries.
    pub const fn has_room_for_catalog(self) -> bool {
        self.room(LEFT_BY_CATALOG) > 0
    }

    const fn room(self, parts_left: u64) -> u64 {
        self.free.saturating_sub(self.capacity / PARTS * parts_left)
    }

    /// The larger commands are, the more they leave to smaller ones. A quiet log of Multi-Paxos
    /// needs that to write its last commands again in an election.
    fn room_for_commands(self, weight: u64) -> u64 {
        let for_small = self.room(LEFT_BY_SMALL_COMMANDS);
        let for_large = self.room(LEFT_BY_LARGE_COMMANDS);
        if weight <= SMALL_BYTES {
            for_small
        } else if self.capacity < GROWN_BYTES {
            for_large
        } else {
            for_large.max(for_small.saturating_sub(weight * LEFT_FOR_EACH_BYTE))
        }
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
}

impl Reserve {
    /// Returns the bytes of new commands that a full disk still takes. `None` if there is no limit.
    #[inline]
    pub(super) fn room_for_new_commands(&self) -> Option<u64> {
        let segment = self.segment.filter(|segment| segment.is_final)?;
        Some(segment.room(LEFT_BY_NEW_COMMANDS))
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
        let room = segment.room_for_commands(needed);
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

#[doc(hidden)]
impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Begins an iteration in which commands leave a part of `segment` free. Returns the value for
    /// [`Event::Room`](crate::Event::Room).
    pub fn leave_reserve(&mut self, now: Instant, segment: LastSegment) -> bool {
        let never_fits =
            |weight: &u64| segment.is_final && *weight > segment.room_for_commands(*weight);
        // Such a leader refuses the commands, and goes on serving reads. No other could do more.
        let refuses = || self.leads() && self.disk_space(now).is_quorum_full;
        // A candidate that has given up would otherwise bid again and again, and keep others from it.
        let status = &self.leading.status;
        let keeps_found =
            status.role == RoleKind::Candidate || (status.leader.is_none() && !self.leading.room);
        self.reserve = Reserve {
            segment: Some(segment),
            taken: 0,
            wanted: self
                .reserve
                .wanted
                .filter(|weight| never_fits(weight) && !refuses()),
            found: if keeps_found { self.reserve.found } else { 0 },
        };
        self.reserve.wanted.is_none()
            && segment.room(LEFT_BY_ENTRIES) > 0
            && (self.leading.status.leader.is_some() || self.has_room_to_lead())
    }

    /// A new leader of Multi-Paxos writes all entries again that it does not know to be chosen.
    fn has_room_to_lead(&self) -> bool {
        let Some(segment) = self.reserve.segment.filter(|segment| segment.is_final) else {
            return true;
        };
        // The voters mostly have the same entries.
        let weight = self.log.rewritten_bytes().max(self.reserve.found);
        weight <= SMALL_BYTES || segment.queued + weight <= segment.room_for_commands(weight)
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
        if !self.reserve.fits(weight) {
            message.batches(&mut |batch| waits |= has_commands(batch));
        }
        if !waits && self.leading.status.role == RoleKind::Candidate {
            self.reserve.found += weight;
            waits = !self.has_room_to_lead();
        }
        if waits {
            self.reserve.on_waiting(weight);
        } else {
            self.reserve.on_taken(weight);
        }
        !waits
    }

    /// Returns `true` if commands wait for a later iteration.
    pub const fn waits_for_room(&self) -> bool {
        self.reserve.wanted.is_some() && self.leading.room
    }

    /// Returns `true` if this iteration has taken any.
    pub const fn has_taken_room(&self) -> bool {
        self.reserve.taken > 0
    }
}

#[test]
fn commands_of_any_size_leave_room_for_those_of_a_third_of_it() {
    for weight in [10_000, 100_000, 500_000] {
        let capacity = 16 << 20;
        let mut segment = LastSegment {
            capacity,
            free: capacity,
            queued: 0,
            is_final: true,
        };
        while weight <= segment.room_for_commands(weight) {
            segment.free -= weight;
        }
        assert!(weight / 3 <= segment.room_for_commands(weight / 3));
    }
}
