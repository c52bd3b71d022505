//! Fetches of only the entries that a member lacks, which the sender has on its disk.
//!
//! 1. The receiver names the end of its newest snapshot, and the snapshot that its log wants
//!    (`question`). It asks by log index, because the files of members differ.
//! 2. The sender's driver describes a stream with the entries between both ([`EntryTask::Describe`]).
//! 3. The receiver takes it if it fits at both ends, and is shorter than the whole snapshot
//!    (`on_missing_entries`). It fetches the stream like any snapshot, and stores it as one that
//!    continues its own. Only then does its log hear of it.
//! 4. The state is brought up to date from that file ([`install`](super::install)).
//!
//! The question is a [`ReplicaMessage::ChunkRequest`] for no bytes. A member that lacks the
//! entries says so, and then sends the whole snapshot.

use quorate_core::snapshot_format::MissingEntries;
use quorate_core::{
    Batch, CommandId, Instant, NodeId, Position, ReplicatedLog, SnapshotMeta, StateMachine,
};

use super::fetch_progress::{Fetch, Part};
use super::send_queue::Asked;
use crate::event::{Effect, Effects};
use crate::{Replica, ReplicaMessage};

/// Checksum that marks the question. That of a request for [lost entries](crate::member) is zero.
const QUESTION: u32 = 1;
/// Largest number of tasks that wait for the driver. Receivers repeat their questions.
const TASKS_MAX: usize = 16;

/// Work on the entries on disk, for a driver that has called [`Replica::share_entries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryTask {
    /// Describe the stream of the entries from `first` to the end of `upto`, then call
    /// [`Replica::on_entries_described`].
    Describe {
        /// Member that has asked.
        to: NodeId,
        /// Log index of the first entry.
        first: Position,
        /// Snapshot with the last entry. Only its log index and epoch count.
        upto: SnapshotMeta,
    },
    /// Read a page of the entries from `first` to the end of `upto`, then call
    /// [`Replica::on_entries_read`].
    Read {
        /// Log index of the first entry.
        first: Position,
        /// Snapshot that was installed.
        upto: SnapshotMeta,
    },
}

/// Returns the question for the entries that lead from `base` to `wanted`.
pub(super) fn question<M>(base: SnapshotMeta, wanted: SnapshotMeta) -> ReplicaMessage<M> {
    ReplicaMessage::ChunkRequest {
        snapshot: SnapshotMeta {
            bytes: 0,
            checksum: QUESTION,
            ..wanted
        },
        offset: base.position.next().get(),
        length: 0,
    }
}

/// Returns `true` if a request or a chunk with this description is the question or its answer.
pub(super) const fn is_question(snapshot: SnapshotMeta) -> bool {
    snapshot.bytes == 0 && snapshot.checksum == QUESTION
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Lets this member send and fetch entries on disk, and free its state before it loads another.
    ///
    /// Only for a driver whose snapshots are on disk, and that carries out each [`EntryTask`].
    pub const fn share_entries(&mut self) {
        self.snapshots.share_entries();
        self.installing.may_release = true;
    }

    /// Removes the next task for the driver. It comes after the effects so far.
    pub fn next_entry_task(&mut self) -> Option<EntryTask> {
        self.entry_tasks.pop_front()
    }

    /// Returns the snapshot that the one of [`Effect::Receive`] continues, if it holds only entries.
    pub fn continued_by(&self, received: SnapshotMeta) -> Option<SnapshotMeta> {
        match self.snapshots.fetch.as_ref()?.part {
            Part::Entries { base, entries } if entries == received => Some(base),
            _ => None,
        }
    }

    /// Records that the snapshot being fetched was refused by the store, and not for lack of room.
    /// If it holds only entries, the next fetch gets the whole state.
    pub fn on_fetch_refused(&mut self, received: SnapshotMeta) {
        if let Some(base) = self.continued_by(received) {
            self.snapshots.failed_base = Some(base);
        }
    }

    /// Lets a fetch ask for the missing entries first, if they would give this member the right state.
    pub(super) fn preferring_entries(&self, mut fetch: Fetch) -> Fetch {
        if let Some(base) = self.snapshots.base()
            && base.position < fetch.wanted.position
            && fetch.kept.is_some()
            && self.condition.may_extend()
        {
            fetch.part = Part::Undecided { base };
        }
        fetch
    }

    /// Handles the question of another member.
    pub(super) fn on_missing_question(
        &mut self,
        now: Instant,
        asked: &Asked,
        out: &mut Effects<L, S>,
    ) {
        let (to, first, upto) = (asked.to, Position(asked.offset), asked.snapshot);
        if !self.snapshots.shares_entries() {
            return self.on_entries_described(now, to, upto, None, out);
        }
        if self.entry_tasks.len() < TASKS_MAX {
            let task = EntryTask::Describe { to, first, upto };
            self.entry_tasks.push_back(task);
        }
    }

    /// Answers the question of `to`. `found` is `None` if an entry is not on disk.
    pub fn on_entries_described(
        &mut self,
        now: Instant,
        to: NodeId,
        question: SnapshotMeta,
        found: Option<MissingEntries>,
        out: &mut Effects<L, S>,
    ) {
        let data = found.map(|found| {
            self.serving.hold(now, to, found.stream);
            let bytes = postcard::to_vec(&found)
                .expect("a vector takes all, and these types serialize without failing");
            Batch::one(CommandId::default(), bytes.into())
        });
        let parcel = ReplicaMessage::Chunk {
            snapshot: question,
            offset: 0,
            data,
        };
        out.push(Effect::Send { to, parcel });
    }

    /// Handles the answer of the sender, and decides which part of the snapshot is fetched.
    pub(super) fn on_missing_entries(
        &mut self,
        now: Instant,
        from: NodeId,
        question: SnapshotMeta,
        answer: Option<&Batch>,
        out: &mut Effects<L, S>,
    ) {
        let Some(fetch) = &self.snapshots.fetch else {
            return;
        };
        let (Part::Undecided { base }, wanted) = (fetch.part, fetch.wanted) else {
            return;
        };
        let found = answer.and_then(|answer| postcard::from_bytes(&answer.body()).ok());
        let is_late = |found: &MissingEntries| found.first != base.position.next();
        if fetch.from != from || !wanted.ends_like(&question) || found.as_ref().is_some_and(is_late)
        {
            return;
        }
        let fits = |found: &MissingEntries| {
            // With consensus, committed entries are the same everywhere, but with Multi-Paxos not
            // their epochs. Without it, only equal epochs show that both logs have one history.
            let continues = self.log.elects() || found.epoch_before == base.epoch;
            let is_shorter = (1..wanted.bytes).contains(&found.stream.bytes);
            continues && is_shorter && found.stream.ends_like(&wanted)
        };
        let mut fetch = self.snapshots.fetch.take().expect("it was seen above");
        match found.filter(fits) {
            Some(MissingEntries { stream, .. }) => fetch.choose(Part::Entries {
                base,
                entries: stream,
            }),
            None if fetch.instead_of.is_none() => return self.seek(now, from, wanted, out),
            None => fetch.choose(Part::Whole),
        }
        self.begin_fetch(fetch, out);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    /// All later versions must read this.
    #[test]
    fn the_answer_has_the_documented_format() {
        let epoch = |round| Epoch {
            round,
            node: NodeId(3),
        };
        let answer = MissingEntries {
            first: Position(5),
            epoch_before: epoch(1),
            stream: SnapshotMeta {
                position: Position(300),
                epoch: epoch(2),
                bytes: 1000,
                checksum: 4,
            },
        };
        let bytes = postcard::to_vec(&answer).expect("it serializes");
        assert_eq!(bytes, [5, 1, 3, 172, 2, 2, 3, 232, 7, 4]);
        let asked = question::<()>(answer.stream, answer.stream);
        let ReplicaMessage::ChunkRequest {
            snapshot,
            offset,
            length,
        } = asked
        else {
            panic!("it is a request for a chunk")
        };
        assert_eq!(
            (snapshot.bytes, snapshot.checksum, offset, length),
            (0, 1, 301, 0)
        );
    }
}
