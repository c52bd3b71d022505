//! Entries of a damaged journal, and those that other members have sent in their place.

use alloc::vec::Vec;

use quorate_core::{Appended, Batch, Epoch, Instant, Position, SnapshotMeta, SurvivingLog};

/// Log from before the damage, and the entries before it that others have sent.
#[derive(Debug)]
pub(crate) struct TakingBack {
    pub(super) log: SurvivingLog,
    /// `true` once the log has the promises.
    pub(super) promised: bool,
    /// Entry at the end of this member's snapshot.
    pub(super) after: (Position, Epoch),
    /// Entries from that one on.
    pub(super) sent: Vec<(Epoch, Batch)>,
    /// Log index of the next entry to ask for.
    pub(super) next: Position,
    /// Time of the next question.
    pub(super) again: Instant,
    /// Number of questions since the last entries arrived.
    pub(super) unanswered: u32,
}

/// Returns the description of missing entries in requests and answers: a snapshot without bytes that
/// ends with the last of them.
pub(super) const fn missing_up_to((position, epoch): (Position, Epoch)) -> SnapshotMeta {
    SnapshotMeta {
        position,
        epoch,
        bytes: 0,
        checksum: 0,
    }
}

impl TakingBack {
    pub(super) const fn missing(&self) -> SnapshotMeta {
        missing_up_to(self.log.after)
    }

    /// Begins to ask for entries at the end of this member's snapshot.
    pub(super) fn begin_at(&mut self, after: (Position, Epoch)) {
        (self.after, self.next) = (after, after.0.max(Position(1)));
        (self.sent, self.unanswered) = (Vec::new(), 0);
    }

    /// Puts entries before those of the log. Returns `false` unless they end with the last missing
    /// one, and all fit into `bytes_max`: a journal also holds entries that the log had dropped.
    pub(super) fn prepend(&mut self, Appended { after, runs }: Appended, bytes_max: u64) -> bool {
        let count = runs.iter().map(|(_, batch)| batch.len()).sum();
        let last = after.0.get().checked_add(count).map(Position);
        if last.zip(runs.last().map(|(epoch, _)| *epoch)) != Some(self.log.after) {
            return false;
        }
        let all = runs.iter().chain(&self.log.runs);
        if all.map(|(_, batch)| batch.weight()).sum::<u64>() > bytes_max {
            return false;
        }
        self.log.runs.splice(..0, runs);
        self.log.after = after;
        // Those that were sent from the other end might overlap.
        self.begin_at(self.after);
        true
    }

    /// Returns the time of the next question.
    pub(super) const fn deadline(&self) -> Instant {
        self.again
    }

    pub(super) fn is_complete(&self) -> bool {
        self.log.after.0 <= self.after.0 || self.next > self.log.after.0
    }
}
