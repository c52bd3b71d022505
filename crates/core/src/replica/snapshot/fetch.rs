//! The path of a snapshot from another member to this one.
//!
//! 1. The log asks for a snapshot that the leader has offered (`on_fetch`).
//! 2. Before it loads the leader, this member asks all others for one that serves as well (`seek`, `on_held`).
//! 3. It asks the sender for one piece after another (`fetch_on`) and writes each to disk (`on_chunk`).
//! 4. If the sender is silent or has deleted the snapshot, it continues with another member (`turn_fetch`).
//!
//! The leader keeps the log behind its offer meanwhile, because the receiver tells it to.

use alloc::vec::Vec;

use super::fetch_progress::{Fetch, Piece, Question as Next, Seeking, SnapshotFetch};
use crate::replica::event::{Effect, Effects};
use crate::replica::{Replica, ReplicaMessage};
use crate::{Batch, Input, Instant, NodeId, Position, ReplicatedLog, SnapshotMeta, StateMachine};

/// Snapshot of a member, and the log index of the last configuration in it.
pub(crate) type Held = (SnapshotMeta, Position);

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the progress of the snapshot that this member fetches, if there is one.
    pub fn snapshot_fetch(&self) -> Option<SnapshotFetch> {
        let attempt = self.snapshots.attempts.0.max(1);
        Some(self.snapshots.fetch.as_ref()?.progress(attempt))
    }

    /// Handles the log's request for a snapshot, which the leader has offered or another member holds.
    ///
    /// A fetch of the same snapshot continues.
    pub(crate) fn on_fetch(
        &mut self,
        now: Instant,
        from: NodeId,
        snapshot: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        if self.condition.is_loading() {
            return;
        }
        if let Some(fetch) = self.fetch_of(snapshot) {
            return fetch.on_offer(from);
        }
        if let Some(seeking) = self.snapshots.seeking.take_if(|one| one.found(from)) {
            let fetch = Fetch::new(snapshot, from).instead_of(seeking.offered);
            return self.begin_fetch(fetch, out);
        }
        if let Some(fetch) = &mut self.snapshots.fetch
            && fetch.serves(snapshot)
        {
            // The leader must keep the log after its offer. The fetched snapshot reaches at least as far.
            out.push(Effect::Send {
                to: from,
                parcel: ReplicaMessage::Hold { snapshot },
            });
            return;
        }
        let seeks = |seeking: &Seeking| (seeking.from, seeking.offered) == (from, snapshot);
        if !self.snapshots.seeking.as_ref().is_some_and(seeks) {
            self.seek(now, from, snapshot, out);
        }
    }

    /// Asks all other members for a snapshot that can replace the one that `from` offers.
    fn seek(&mut self, now: Instant, from: NodeId, offered: SnapshotMeta, out: &mut Effects<L, S>) {
        let own = self.config.id;
        let members = self.log.configuration().members().iter();
        let others = members.map(|member| member.id);
        let asked: Vec<_> = others.filter(|id| ![own, from].contains(id)).collect();
        if asked.is_empty() || self.snapshots.has_failed_substitute(offered) {
            self.snapshots.seeking = None;
            return self.begin_fetch(Fetch::new(offered, from), out);
        }
        let sought = offered.position;
        out.extend(asked.iter().map(|to| Effect::Send {
            to: *to,
            parcel: ReplicaMessage::Seek { sought },
        }));
        self.snapshots.fetch = None;
        self.snapshots.seeking = Some(Seeking {
            from,
            offered,
            until: now + self.config.retry_interval / 4,
            asked,
        });
    }

    pub(crate) fn begin_fetch(&mut self, fetch: Fetch, out: &mut Effects<L, S>) {
        let snapshot = fetch.snapshot;
        self.comparison.copies.fetched = Some((snapshot, fetch.from));
        self.snapshots.fetch = Some(fetch);
        let (count, last) = self.snapshots.attempts;
        self.snapshots.attempts = (
            count + u64::from(last != snapshot.position),
            snapshot.position,
        );
        out.push(Effect::Receive { snapshot });
    }

    /// Handles an answer to [`ReplicaMessage::Seek`]. The log decides with [`Output::Fetch`](crate::Output::Fetch) if the snapshot
    /// is suitable.
    pub(crate) fn on_held(
        &mut self,
        now: Instant,
        by: NodeId,
        (sought, held): (Position, Option<Held>),
        out: &mut Effects<L, S>,
    ) {
        let Some(seeking) = &mut self.snapshots.seeking else {
            return;
        };
        if seeking.offered.position != sought || !seeking.asked.contains(&by) {
            return;
        }
        if let Some((snapshot, configured)) = held {
            let held = Input::Held {
                by,
                snapshot,
                configured,
            };
            self.step_log(now, held, out);
        } else {
            seeking.asked.retain(|id| *id != by);
            if seeking.asked.is_empty() {
                seeking.until = now;
            }
        }
    }

    /// Stores a chunk that `from` has sent. `data` is `None` if that member does not have the snapshot.
    pub(crate) fn on_chunk(
        &mut self,
        now: Instant,
        from: NodeId,
        (snapshot, offset, data): (SnapshotMeta, u64, Option<Batch>),
        out: &mut Effects<L, S>,
    ) {
        let Some(data) = data else {
            return self.on_lack(from, snapshot);
        };
        if snapshot.bytes == 0 && offset == 0 {
            return self.on_snapshot_offer(now, from, &data, out);
        }
        if snapshot.bytes == 0 {
            return self.on_entries(now, from, (snapshot, &data), out);
        }
        let patience = self.config.retry_interval;
        let Some(fetch) = self.fetch_of(snapshot) else {
            return;
        };
        fetch.on_piece(offset, data.body());
        while let Some((offset, data)) = fetch.next_piece(now, patience) {
            out.push(Effect::WriteChunk {
                snapshot,
                offset,
                data,
            });
        }
    }

    /// Handles the answer that `from` does not have the snapshot. Another member that has fetched it may have it.
    fn on_lack(&mut self, from: NodeId, snapshot: SnapshotMeta) {
        if self
            .fetch_of(snapshot)
            .is_some_and(|fetch| fetch.on_lack(from))
            && !self.turn_fetch()
        {
            self.snapshots.give_up();
        }
    }

    /// Continues the fetch with another member. Returns `false` if there is none left.
    fn turn_fetch(&mut self) -> bool {
        let own = self.config.id;
        let members = self.log.configuration().members().iter();
        let members = members.map(|member| member.id).filter(|id| *id != own);
        let fetch = self.snapshots.fetch.as_mut();
        fetch.is_some_and(|fetch| fetch.turn(&members))
    }

    /// Requests the next chunks.
    pub(crate) fn fetch_on(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let late = |seeking: &mut Seeking| seeking.until <= now;
        if let Some(seeking) = self.snapshots.seeking.take_if(late) {
            self.begin_fetch(Fetch::new(seeking.offered, seeking.from), out);
        }
        let (chunk, patience) = (self.config.chunk_bytes, self.config.retry_interval);
        while let Some(fetch) = &mut self.snapshots.fetch {
            match fetch.ask(now, chunk, patience) {
                Next::Ask(piece) => {
                    let Piece {
                        from,
                        snapshot,
                        offset,
                        length,
                    } = piece;
                    let parcel = ReplicaMessage::ChunkRequest {
                        snapshot,
                        offset,
                        length,
                    };
                    out.push(Effect::Send { to: from, parcel });
                }
                // If there is no other member, the same one is asked again.
                Next::Turn => _ = self.turn_fetch(),
                Next::Later => return,
                Next::GiveUp => self.snapshots.give_up(),
            }
        }
    }

    pub(crate) fn fetch_of(&mut self, snapshot: SnapshotMeta) -> Option<&mut Fetch> {
        self.snapshots
            .fetch
            .as_mut()
            .filter(|fetch| fetch.snapshot == snapshot)
    }
}
