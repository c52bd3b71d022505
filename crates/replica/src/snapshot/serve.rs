//! The path of a snapshot from this member to another one.
//!
//! 1. Another member asks who has a snapshot (`on_seek`), and then for one piece after another (`on_chunk_request`).
//! 2. `send_queue` limits how many members are served at once, and how fast.
//! 3. The driver reads the piece from disk (`read_chunks`), and it is sent (`on_chunk_read`).

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::snapshot_format::{holds_entries, is_joined};
use quorate_core::{
    Batch, CommandId, Input, Instant, NodeId, PeerStatus, Position, ReplicatedLog, SnapshotMeta,
    StateMachine,
};

use super::image::is_in_place;
use super::missing::is_question;
use super::send_queue::{Asked, Serving};
use crate::event::{Effect, Effects};
use crate::{Replica, ReplicaMessage};

impl Serving {
    /// Reads the chunks that may be sent now.
    pub(crate) fn read_chunks<L: ReplicatedLog, S: StateMachine>(
        &mut self,
        now: Instant,
        out: &mut Effects<L, S>,
    ) {
        while let Some(asked) = self.next(now) {
            let Asked {
                to,
                snapshot,
                offset,
                length,
                ..
            } = asked;
            out.push(Effect::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            });
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the progress of the other members, if this one leads.
    ///
    /// The log only hears those whose answers count. Here, one that is new or has lost its data is heard, too, while it fetches
    /// and loads a snapshot.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let mut peers = self.log.peers();
        for peer in &mut peers {
            let answered = self.health.echoes.answered(peer.id);
            peer.heard = peer.heard.max(answered.unwrap_or(Instant::ZERO));
        }
        peers
    }

    /// Answers a member that looks for a snapshot. A member that is busy with other receivers offers none.
    pub(crate) fn on_seek(
        &mut self,
        now: Instant,
        from: NodeId,
        (sought, reads_joined): (Position, bool),
        out: &mut Effects<L, S>,
    ) {
        let able = self.log.is_sound() && self.may_offer_snapshot(now, from);
        let held = self.snapshots.held(reads_joined).filter(|_| able);
        let held = held.filter(|(snapshot, _)| snapshot.position >= sought);
        let parcel = ReplicaMessage::Held { sought, held };
        out.push(Effect::Send { to: from, parcel });
    }

    pub(crate) fn may_offer_snapshot(&mut self, now: Instant, to: NodeId) -> bool {
        // The newest snapshot of a retired member may be of another generation than its messages.
        self.condition.may_read() && !self.is_retired() && !self.serving.is_crowded(now, to)
    }

    /// Queues a chunk that another member asks for.
    pub(crate) fn on_chunk_request(
        &mut self,
        now: Instant,
        (to, reads_joined): (NodeId, bool),
        (snapshot, offset, length): (SnapshotMeta, u64, u32),
        out: &mut Effects<L, S>,
    ) {
        let asked = Asked {
            to,
            snapshot,
            offset,
            length: length.min(self.config.chunk_bytes),
            reads_joined,
        };
        if is_question(asked.snapshot) {
            return self.on_missing_question(now, &asked, out);
        }
        if asked.snapshot.bytes == 0 {
            return self.on_entries_request(&asked, out);
        }
        self.serving.ask(now, asked);
        self.serving.read_chunks(now, out);
    }

    /// Sends a chunk that was read from disk. `data` is `None` if the snapshot is deleted or damaged.
    ///
    /// If the snapshot does not contain the whole state, or the receiver could not read it, this member takes one that does. The
    /// receiver asks again, and is then offered that one.
    pub(crate) fn on_chunk_read(
        &mut self,
        now: Instant,
        to: NodeId,
        (snapshot, offset, data): (SnapshotMeta, u64, Option<Bytes>),
        out: &mut Effects<L, S>,
    ) {
        let is_readable = |data: &Bytes| {
            let has_parts = is_joined(data) && self.serving.reads_joined(to);
            // Only a member that has asked for the missing entries knows the description of their stream.
            offset > 0 || !is_in_place(data) || has_parts || holds_entries(data)
        };
        let lacks_state = data.as_ref().is_some_and(|data| !is_readable(data));
        let data = data.filter(|_| !lacks_state);
        let held = self.snapshots.held(false).map(|(held, _)| held.position);
        if lacks_state && held.is_none_or(|held| held < snapshot.position) {
            self.snapshots.demand(snapshot.position);
            return self.serving.lack(to, snapshot);
        }
        if data.is_none() {
            self.on_lack_here(now, to, snapshot, out);
        }
        let data = data.map(|data| Batch::one(CommandId::default(), data));
        out.push(Effect::Send {
            to,
            parcel: ReplicaMessage::Chunk {
                snapshot,
                offset,
                data,
            },
        });
    }

    /// Handles a request for a snapshot that is deleted or damaged.
    ///
    /// The log may still reach back to that snapshot, so it must be told not to offer it again.
    fn on_lack_here(
        &mut self,
        now: Instant,
        to: NodeId,
        snapshot: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        self.serving.lack(to, snapshot);
        self.snapshots.on_unreadable(snapshot);
        self.step_log(now, Input::Gone { snapshot }, out);
    }
}
