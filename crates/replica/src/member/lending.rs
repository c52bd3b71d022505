//! Answers to a member that [takes back](super::taking_back) its log.
//!
//! It names the last entry that it lacks, and the first. It gets the first of these that there is:
//!
//! 1. Entries from the first one on, out of this member's log.
//! 2. Entries up to the last one, out of this member's damaged journal. The answer names the entry
//!    before them, which the member asks for next.
//! 3. The offer of a snapshot that includes the first one.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::snapshot_format::Runs;
use quorate_core::{
    Appended, Batch, CommandId, Configuration, Position, ReplicatedLog, SnapshotMeta, StateMachine,
    encode,
};
use serde::{Deserialize, Serialize};

use super::lost_entries::missing_up_to;
use crate::event::{Effect, Effects};
use crate::snapshot::send_queue::Asked;
use crate::{Replica, ReplicaMessage};

/// Snapshot in the place of entries. It is sent with offset zero.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotOffer {
    /// Always zero. Members of 0.1.5 expect this field in the encoding.
    first: Position,
    pub(super) snapshot: SnapshotMeta,
    /// Last configuration in the snapshot, and its log index.
    pub(super) configured: Option<(Position, Configuration)>,
    /// `true` if the sender's log leads from the snapshot to the last missing entry.
    pub(super) is_continued: bool,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Answers a member that lacks all entries up to the last one in `asked.snapshot`.
    pub(crate) fn on_entries_request(&mut self, asked: &Asked, out: &mut Effects<L, S>) {
        let (missing, first) = (asked.snapshot, Position(asked.offset));
        let (last, bytes_max) = ((missing.position, missing.epoch), u64::from(asked.length));
        let bytes = |first, runs| Some(encode(&Runs { first, runs }).to_bytes());
        let (snapshot, offset, data) = if let Some(held) = held_entries(&self.log, asked) {
            (missing, first, bytes(first, held.runs))
        } else if let Some(found) = self.returning.salvage.up_to(last, first, bytes_max) {
            let Appended { after, runs } = found;
            let first = after.0.next();
            (missing_up_to(after), first, bytes(first, runs))
        } else {
            (missing, Position::ZERO, self.offer_snapshot(asked))
        };
        let parcel = ReplicaMessage::Chunk {
            snapshot,
            offset: offset.get(),
            data: data.map(|data| Batch::one(CommandId::default(), data)),
        };
        let to = asked.to;
        out.push(Effect::Send { to, parcel });
    }

    /// Returns the offer of the newest snapshot, if the log has dropped the first missing entry.
    fn offer_snapshot(&mut self, asked: &Asked) -> Option<Bytes> {
        // A leader sends its own offers.
        let status = self.leading.status;
        let is_needed = status.leader.is_none() && status.compacted.get() >= asked.offset;
        if !is_needed || !self.condition.may_read() || self.is_retired() {
            return None;
        }
        let held = self.snapshots.held(asked.reads_joined);
        let Some((snapshot, _)) = held.filter(|(_, at)| *at == self.state.configured()) else {
            // Only the configuration of the present state is known here.
            self.request_snapshot();
            return None;
        };
        let offer = SnapshotOffer {
            first: Position::ZERO,
            snapshot,
            configured: self.state.bookkeeping.configured.clone(),
            is_continued: holds(&self.log, asked.snapshot),
        };
        postcard::to_vec(&offer).ok().map(Bytes::from)
    }
}

/// Returns `true` if `log` holds the last missing entry.
fn holds(log: &impl ReplicatedLog, missing: SnapshotMeta) -> bool {
    let last = log.held(missing.position, 1);
    last.is_some_and(|(epoch, _)| epoch == missing.epoch)
}

/// Returns the first of the missing entries, if `log` holds the last one.
fn held_entries(log: &impl ReplicatedLog, asked: &Asked) -> Option<Runs> {
    let (missing, first) = (asked.snapshot, Position(asked.offset));
    let is_same = holds(log, missing);
    let (mut at, mut left) = (first, u64::from(asked.length));
    let mut runs = Vec::new();
    while is_same && at <= missing.position && left > 0 {
        let Some((epoch, batch)) = log.held(at, left) else {
            break;
        };
        let count = batch.len().min(missing.position.get() + 1 - at.get());
        let batch = batch.slice(0, count);
        left = left.saturating_sub(batch.weight());
        at = at.plus(count);
        runs.push((epoch, batch));
    }
    (!runs.is_empty()).then_some(Runs { first, runs })
}
