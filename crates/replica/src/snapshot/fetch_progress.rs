//! The progress of a snapshot that this member fetches.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Instant, NodeId, Position, SnapshotMeta};

/// Progress of the snapshot that a member fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotFetch {
    /// The snapshot, with its length. It may hold only the entries that the member lacks.
    pub snapshot: SnapshotMeta,
    /// Member that sends it.
    pub from: NodeId,
    /// Bytes that are stored.
    pub stored: u64,
    /// Number of fetches since the shortest one, or since this member last applied an entry of its
    /// log. It rises while clients write faster than the data arrives.
    pub attempt: u64,
}

impl SnapshotFetch {
    /// Returns a fetch that has stored nothing yet.
    pub const fn begun(snapshot: SnapshotMeta, from: NodeId, attempt: u64) -> Self {
        Self {
            snapshot,
            from,
            stored: 0,
            attempt,
        }
    }
}

/// Fetches since this member last applied an entry of its log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rounds {
    /// Length of the shortest, in bytes.
    shortest: Option<u64>,
    /// Number of fetches from that one on.
    attempts: u64,
    /// Length of the last, in bytes.
    pub(super) bytes: u64,
    /// Last log index of the last.
    position: Position,
    /// Bytes that have arrived since a fetch was last complete.
    pub(super) received: u64,
    /// `true` if the last is complete.
    pub(super) is_complete: bool,
    /// `true` if one could not be stored, and none was complete since.
    pub(super) has_failed: bool,
}

impl Rounds {
    /// Records that the transfer of `snapshot` begins.
    pub(super) fn on_transfer(&mut self, snapshot: SnapshotMeta) {
        if self.shortest.is_none_or(|bytes| snapshot.bytes < bytes) {
            self.shortest = Some(snapshot.bytes);
            self.attempts = 1;
        } else if snapshot.position != self.position {
            self.attempts += 1;
        }
        self.position = snapshot.position;
        self.bytes = snapshot.bytes;
        if core::mem::take(&mut self.is_complete) {
            self.received = 0;
        }
    }

    pub(super) fn attempt(&self) -> u64 {
        self.attempts.max(1)
    }
}

/// Part of a snapshot that a fetch gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The sender has yet to say if it has the entries behind this member's snapshot `base`.
    Undecided { base: SnapshotMeta },
    /// The entries behind `base`. Their stream has the description `entries`.
    Entries {
        base: SnapshotMeta,
        entries: SnapshotMeta,
    },
    /// The whole state.
    Whole,
}

/// Search for a snapshot that can replace an offered one.
#[derive(Debug)]
pub(crate) struct Seeking {
    pub(crate) from: NodeId,
    pub(crate) offered: SnapshotMeta,
    /// Deadline. After it, the offered snapshot is fetched.
    pub(crate) until: Instant,
    /// Members that have been asked and have not declined.
    pub(crate) asked: Vec<NodeId>,
}

impl Seeking {
    /// Returns `true` if a snapshot from `from` was found by this search.
    pub(crate) fn found(&self, from: NodeId) -> bool {
        self.asked.contains(&from)
    }
}

/// Snapshot being fetched.
///
/// The receiver asks for each chunk, so the sender needs no state. A lost chunk or a new connection costs only one repeated
/// request.
#[derive(Debug)]
pub(crate) struct Fetch {
    /// Snapshot that the log has asked for.
    pub(super) wanted: SnapshotMeta,
    pub(super) part: Part,
    /// Member that has made the last offer, and the epoch then. `None` unless the log
    /// [keeps](quorate_core::ReplicatedLog::keep_offer) the offer.
    pub(super) kept: Option<(NodeId, Epoch)>,
    /// Offered snapshot that this one replaces.
    pub(super) instead_of: Option<SnapshotMeta>,
    pub(super) from: NodeId,
    /// `true` once the disk has reported the part that is already stored.
    ready: bool,
    /// Length of the stored part without gaps, in bytes.
    stored: u64,
    /// Length of the part that was passed to the disk.
    arrived: u64,
    /// Chunks that arrived before the next one in order, with their offsets. At most [`Self::PIECES`].
    ahead: Vec<(u64, Bytes)>,
    /// End of the requested part.
    asked: u64,
    again: Option<Instant>,
    /// Number of requests without an answer since the last chunk.
    silent: u32,
    /// Members that do not have this snapshot.
    lacking: Vec<NodeId>,
}

/// Next action of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Ask the sender if it has the entries behind this snapshot.
    AskForEntries(SnapshotMeta),
    /// Request this chunk.
    Ask(Piece),
    /// Wait for a chunk or a timeout.
    Later,
    /// Continue with another member, because this one does not answer.
    Turn,
    /// Give up, because nobody has answered for long.
    GiveUp,
}

/// A chunk to request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) from: NodeId,
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Fetch {
    /// Largest number of chunks that are requested or being written.
    const PIECES: u64 = 4;
    /// Number of consecutive timeouts after which another member is asked.
    const SILENT_TURN: u32 = 3;
    /// Number of consecutive timeouts after which the fetch ends. The log will offer a snapshot again.
    const SILENT_MAX: u32 = 12;

    pub(crate) const fn new(snapshot: SnapshotMeta, from: NodeId) -> Self {
        Self {
            wanted: snapshot,
            part: Part::Whole,
            kept: None,
            instead_of: None,
            from,
            ready: false,
            stored: 0,
            arrived: 0,
            ahead: Vec::new(),
            asked: 0,
            again: None,
            silent: 0,
            lacking: Vec::new(),
        }
    }

    /// Returns the description of the bytes that are transferred.
    pub(crate) const fn snapshot(&self) -> SnapshotMeta {
        match self.part {
            Part::Entries { entries, .. } => entries,
            Part::Undecided { .. } | Part::Whole => self.wanted,
        }
    }

    /// Returns `true` if the whole state is transferred.
    pub(crate) fn is_whole(&self) -> bool {
        self.part == Part::Whole
    }

    /// Decides which part is transferred.
    pub(super) const fn choose(&mut self, part: Part) {
        self.part = part;
        self.again = None;
        self.silent = 0;
    }

    /// Returns `false` once the sender and the next one have been silent.
    pub(super) const fn is_advancing(&self) -> bool {
        self.silent <= Self::SILENT_TURN
    }

    /// Returns `true` if this fetch goes on although `from` has made another offer.
    ///
    /// A new leader is known to be there, so it takes over from a sender that is late.
    pub(super) fn outlasts_offer(&mut self, from: NodeId) -> bool {
        let (is_advancing, is_punctual) = (self.is_advancing(), self.silent == 0);
        let Some((offerer, _)) = &mut self.kept else {
            return false;
        };
        let is_same = core::mem::replace(offerer, from) == from;
        is_punctual || (is_same && is_advancing)
    }

    pub(super) const fn progress(&self, attempt: u64) -> SnapshotFetch {
        SnapshotFetch {
            snapshot: self.snapshot(),
            from: self.from,
            stored: self.stored,
            attempt,
        }
    }

    /// Marks this snapshot as a replacement for `offered`.
    pub(crate) const fn instead_of(mut self, offered: SnapshotMeta) -> Self {
        self.instead_of = Some(offered);
        self
    }

    /// Returns `true` if this fetch replaces `offered`.
    ///
    /// It does if its snapshot reaches at least as far. It does not if its
    /// sender and the next one are silent, because the member with the offer is known to be there.
    pub(crate) fn serves(&mut self, offered: SnapshotMeta) -> bool {
        let silent = !self.is_advancing();
        let Some(known) = self.instead_of.as_mut().filter(|_| !silent) else {
            return false;
        };
        let serves = *known == offered || self.wanted.position >= offered.position;
        if serves {
            *known = offered;
        }
        serves
    }

    /// Handles an offer of the same snapshot. The fetch switches to `from` unless another member is sending.
    pub(crate) fn on_offer(&mut self, from: NodeId) {
        self.lacking.retain(|id| *id != from);
        let is_bound = matches!(self.part, Part::Entries { .. }) && self.is_advancing();
        if self.from != from && !is_bound && (self.silent > 0 || self.arrived == 0) {
            (self.from, self.silent) = (from, 0);
        }
    }

    /// Records that `from` does not have the snapshot. Returns `true` if it is the current sender.
    pub(crate) fn on_lack(&mut self, from: NodeId) -> bool {
        if !self.lacking.contains(&from) {
            self.lacking.push(from);
        }
        self.from == from
    }

    /// Continues at the first gap with the next of `members` that may have the snapshot. Returns `false` if there is none.
    pub(crate) fn turn(&mut self, members: &(impl Iterator<Item = NodeId> + Clone)) -> bool {
        let may = |id: &NodeId| *id != self.from && !self.lacking.contains(id);
        let mut behind = members.clone().filter(|id| *id > self.from).filter(may);
        let Some(next) = behind.next().or_else(|| members.clone().find(may)) else {
            return false;
        };
        (self.from, self.again, self.asked) = (next, None, self.arrived);
        true
    }

    /// Records the length of the stored part. The first call determines where to begin.
    pub(crate) fn on_stored(&mut self, upto: u64) {
        self.ready = true;
        self.stored = self.stored.max(upto);
        self.arrived = self.arrived.max(upto);
        self.asked = self.asked.max(upto);
    }

    /// Stores a chunk if it was requested and is still missing.
    pub(crate) fn on_piece(&mut self, offset: u64, data: Bytes) {
        let known = |(at, _): &(u64, Bytes)| *at == offset;
        let lacks = (self.arrived..self.asked).contains(&offset) && !self.ahead.iter().any(known);
        let fits = !data.is_empty() && data.len() as u64 <= self.snapshot().bytes - offset;
        let few = (self.ahead.len() as u64) < Self::PIECES;
        if lacks && fits && (few || offset == self.arrived) {
            self.ahead.push((offset, data));
        }
    }

    /// Removes and returns the next chunk for the disk with its offset, if it has arrived.
    pub(crate) fn next_piece(&mut self, now: Instant, patience: Duration) -> Option<(u64, Bytes)> {
        let at = self.arrived;
        self.ahead.retain(|(offset, _)| *offset >= at);
        let index = self.ahead.iter().position(|(offset, _)| *offset == at)?;
        let (offset, data) = self.ahead.swap_remove(index);
        self.arrived += data.len() as u64;
        self.asked = self.asked.max(self.arrived);
        self.silent = 0;
        self.again = (self.arrived < self.asked).then(|| now + patience);
        Some((offset, data))
    }

    /// Returns the next action.
    pub(crate) fn ask(&mut self, now: Instant, chunk: u32, patience: Duration) -> Question {
        if self.again.is_some_and(|again| again <= now) {
            // An answer is lost, so request again from the first gap.
            self.silent += 1;
            self.again = None;
            self.asked = self.arrived;
            if self.silent > Self::SILENT_MAX {
                return Question::GiveUp;
            }
            // Only the sender has these very entries on disk.
            if self.silent.is_multiple_of(Self::SILENT_TURN) && self.is_whole() {
                return Question::Turn;
            }
        }
        if let Part::Undecided { base } = self.part {
            if self.again.is_some() {
                return Question::Later;
            }
            self.again = Some(now + patience);
            return Question::AskForEntries(base);
        }
        let flying = (self.asked - self.stored).div_ceil(u64::from(chunk));
        if !self.ready || self.asked >= self.snapshot().bytes || flying >= Self::PIECES {
            return Question::Later;
        }
        let rest = self.snapshot().bytes - self.asked;
        let length = u32::try_from(rest).unwrap_or(u32::MAX).min(chunk);
        let piece = Piece {
            from: self.from,
            snapshot: self.snapshot(),
            offset: self.asked,
            length,
        };
        self.asked += u64::from(length);
        self.again = Some(now + patience);
        Question::Ask(piece)
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.again
    }
}
