//! The path of a snapshot from another member to this one.
//!
//! 1. The log asks for a snapshot that the leader has offered (`on_fetch`).
//! 2. This member asks the leader if it has just the [entries that are missing](super::missing).
//! 3. If not, it asks all others for a snapshot that serves as well (`seek`, `on_held`), to spare
//!    the leader's link. Such a member is asked for the entries, too.
//! 4. It asks the sender for one piece after another (`fetch_on`) and writes each to disk (`on_chunk`).
//! 5. If the sender is silent or has deleted the snapshot, it continues with another member (`turn_fetch`).
//!
//! A fetch that makes progress is finished, whatever is offered meanwhile. The next one then gets the
//! entries that were written since. Each such round is shorter than the last, as long as clients
//! write less than the link carries. Otherwise the leader [slows them down](crate::write::throttle).

use alloc::vec::Vec;

use quorate_core::{
    Batch, Input, Instant, NodeId, Position, ReplicatedLog, SenderInfo, SnapshotMeta, StateMachine,
};

use super::fetch_progress::{Fetch, Part, Piece, Question as Next, Seeking, SnapshotFetch};
use super::missing::{is_question, question};
use super::schedule::Snapshots;
use crate::event::{Effect, Effects};
use crate::view::LogView;
use crate::{Replica, ReplicaMessage};

/// Snapshot of a member, and the log index of the last configuration in it.
pub(crate) type Held = (SnapshotMeta, Position);

impl Snapshots {
    /// Returns the progress of the snapshot that this member fetches, if there is one.
    #[inline]
    pub(crate) fn fetch_progress(&self) -> Option<SnapshotFetch> {
        Some(self.fetch.as_ref()?.progress(self.rounds.attempt()))
    }

    /// Handles a snapshot that could not be stored.
    pub(crate) fn on_fetch_failed(&mut self, snapshot: SnapshotMeta) {
        if self.fetch_of(snapshot).is_some() {
            self.rounds.has_failed = true;
            self.give_up();
        }
    }

    /// Handles the answer that `from` does not have the snapshot. Another member that has fetched it may have it.
    fn on_lack<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        from: NodeId,
        snapshot: SnapshotMeta,
    ) {
        if self
            .fetch_of(snapshot)
            .is_some_and(|fetch| fetch.on_lack(from))
            && !self.turn_fetch(view)
        {
            self.give_up();
        }
    }

    /// Continues the fetch with another member. Returns `false` if there is none left.
    fn turn_fetch<L: ReplicatedLog>(&mut self, view: &LogView<'_, L>) -> bool {
        let own = view.id();
        let members = view.configuration().members().iter();
        let members = members.map(|member| member.id).filter(|id| *id != own);
        let fetch = self.fetch.as_mut();
        fetch.is_some_and(|fetch| fetch.is_whole() && fetch.turn(&members))
    }

    pub(crate) fn fetch_of(&mut self, snapshot: SnapshotMeta) -> Option<&mut Fetch> {
        let is_decided = |fetch: &Fetch| !matches!(fetch.part, Part::Undecided { .. });
        let fetch = self.fetch.as_mut();
        fetch.filter(|fetch| fetch.snapshot() == snapshot && is_decided(fetch))
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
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
        // The catalog may count on this seal, also if a rival primary has gone on without it.
        if self.state.bookkeeping.is_sealed {
            return;
        }
        let hold = Effect::Send {
            to: from,
            parcel: ReplicaMessage::Hold { snapshot },
        };
        if self.condition.is_loading() {
            // The leader must keep the entries that the next fetch needs.
            return out.extend(self.snapshots.shares_entries().then_some(hold));
        }
        if let Some(fetch) = &mut self.snapshots.fetch
            && fetch.wanted == snapshot
        {
            return fetch.on_offer(from);
        }
        if let Some(seeking) = self.snapshots.seeking.take_if(|one| one.found(from)) {
            let fetch = Fetch::new(snapshot, from).instead_of(seeking.offered);
            let fetch = self.keep_offer(fetch, seeking.from);
            return self.begin_fetch(self.preferring_entries(fetch), out);
        }
        // An appointed leader may have replaced the entries that its predecessor has offered.
        let epoch = self.leading.status.epoch;
        let is_valid = |(_, offered_in)| self.log.elects() || offered_in == epoch;
        if let Some(fetch) = &mut self.snapshots.fetch
            && fetch.kept.is_none_or(is_valid)
            && (fetch.outlasts_offer(from) || fetch.serves(snapshot))
        {
            // The sender knows from the requests what it has to keep.
            return out.extend((fetch.from != from).then_some(hold));
        }
        let seeks = |seeking: &Seeking| (seeking.from, seeking.offered) == (from, snapshot);
        if self.snapshots.seeking.as_ref().is_some_and(seeks) {
            return;
        }
        let fetch = self.keep_offer(Fetch::new(snapshot, from), from);
        let fetch = self.preferring_entries(fetch);
        if fetch.is_whole() {
            self.seek(now, from, snapshot, out);
        } else {
            self.snapshots.seeking = None;
            self.begin_fetch(fetch, out);
        }
    }

    /// Lets the log keep the offer of `offerer`, so that the fetch can outlast later offers.
    ///
    /// That helps only if entries can follow. Otherwise the snapshot would be too old when it arrives.
    fn keep_offer(&mut self, mut fetch: Fetch, offerer: NodeId) -> Fetch {
        let is_kept = self.snapshots.shares_entries() && self.log.keep_offer(fetch.wanted);
        fetch.kept = is_kept.then_some((offerer, self.leading.status.epoch));
        fetch
    }

    /// Begins to fetch a snapshot of a later generation, which the retired log cannot ask for.
    pub(crate) fn fetch_without_log(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        // As a substitute, it is fetched from this member without a search among the others.
        let mut fetch = Fetch::new(snapshot, from).instead_of(snapshot);
        fetch.kept = Some((from, snapshot.epoch));
        self.begin_fetch(self.preferring_entries(fetch), out);
    }

    /// Begins to fetch the whole snapshot that `from` has offered.
    fn fetch_offered(&mut self, from: NodeId, offered: SnapshotMeta, out: &mut Effects<L, S>) {
        let fetch = self.keep_offer(Fetch::new(offered, from), from);
        self.begin_fetch(fetch, out);
    }

    /// Asks all other members for a snapshot that can replace the one that `from` offers.
    pub(super) fn seek(
        &mut self,
        now: Instant,
        from: NodeId,
        offered: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        let own = self.config.id;
        let members = self.log.configuration().members().iter();
        let others = members.map(|member| member.id);
        let asked: Vec<_> = others.filter(|id| ![own, from].contains(id)).collect();
        if asked.is_empty() || self.snapshots.has_failed_substitute(offered) {
            self.snapshots.seeking = None;
            return self.fetch_offered(from, offered, out);
        }
        let sought = offered.position;
        out.extend(asked.iter().map(|to| Effect::Send {
            to: *to,
            parcel: ReplicaMessage::Seek { sought },
        }));
        self.snapshots.fetch = None;
        self.name_all_concerns();
        self.snapshots.seeking = Some(Seeking {
            from,
            offered,
            until: now + self.config.retry_interval / 4,
            asked,
        });
    }

    pub(crate) fn begin_fetch(&mut self, fetch: Fetch, out: &mut Effects<L, S>) {
        let snapshot = fetch.snapshot();
        if fetch.is_whole() {
            self.comparison.copies.fetched = Some((snapshot, fetch.from));
        }
        if !matches!(fetch.part, Part::Undecided { .. }) {
            self.snapshots.rounds.on_transfer(snapshot);
            out.push(Effect::Receive { snapshot });
        }
        self.snapshots.fetch = Some(fetch);
        self.name_all_concerns();
    }

    /// Handles a fetched snapshot that is complete and durable.
    pub(crate) fn on_fetched(
        &mut self,
        now: Instant,
        snapshot: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        self.snapshots.fetch = None;
        self.snapshots.rounds.is_complete = true;
        self.snapshots.rounds.has_failed = false;
        if !self.is_retired() {
            self.step_log(now, Input::Fetched { snapshot }, out);
        } else if snapshot.position > self.state.applied {
            self.on_install(snapshot, out);
        }
    }

    /// Returns `true` while this member fetches a snapshot, or builds its state from one.
    pub(crate) const fn is_catching_up(&self) -> bool {
        let snapshots = &self.snapshots;
        snapshots.fetch.is_some() || snapshots.seeking.is_some() || self.condition.is_loading()
    }

    /// Tells the leader how fast this member catches up, as long as slower writes would help it.
    pub(crate) fn describe_fetch(&self, info: &mut SenderInfo) {
        let rounds = &self.snapshots.rounds;
        // Also between two fetches: without entries on disk, each new offer ends the last one.
        let is_advancing = self
            .snapshots
            .fetch
            .as_ref()
            .is_none_or(Fetch::is_advancing);
        if is_advancing && rounds.received > 0 && !rounds.has_failed {
            info.fetched = Some((rounds.received, rounds.bytes));
        }
    }

    /// Handles an answer to [`ReplicaMessage::Seek`]. The log decides with [`Output::Fetch`](quorate_core::Output::Fetch) if the snapshot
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
        if is_question(snapshot) {
            return self.on_missing_entries(now, from, snapshot, data.as_ref(), out);
        }
        let Some(data) = data else {
            let view = LogView::new(&self.config, &self.log, &self.leading);
            return self.snapshots.on_lack(&view, from, snapshot);
        };
        if snapshot == crate::seal::OFFER {
            return self.on_generation_offer(from, &data, out);
        }
        if snapshot.bytes == 0 && offset == 0 {
            return self.on_snapshot_offer(now, from, &data, out);
        }
        if snapshot.bytes == 0 {
            return self.on_entries(now, from, (snapshot, &data), out);
        }
        let patience = self.config.retry_interval;
        let Some(fetch) = self.snapshots.fetch_of(snapshot) else {
            return;
        };
        fetch.on_piece(offset, data.body());
        let mut received = 0;
        while let Some((offset, data)) = fetch.next_piece(now, patience) {
            received += data.len() as u64;
            out.push(Effect::WriteChunk {
                snapshot,
                offset,
                data,
            });
        }
        self.snapshots.rounds.received += received;
    }

    /// Requests the next chunks.
    pub(crate) fn fetch_on(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let late = |seeking: &mut Seeking| seeking.until <= now;
        if let Some(seeking) = self.snapshots.seeking.take_if(late) {
            self.fetch_offered(seeking.from, seeking.offered, out);
        }
        let (chunk, patience) = (self.config.chunk_bytes, self.config.retry_interval);
        while let Some(fetch) = &mut self.snapshots.fetch {
            match fetch.ask(now, chunk, patience) {
                Next::AskForEntries(base) => out.push(Effect::Send {
                    to: fetch.from,
                    parcel: question(base, fetch.wanted),
                }),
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
                Next::Turn => {
                    let view = LogView::new(&self.config, &self.log, &self.leading);
                    self.snapshots.turn_fetch(&view);
                }
                Next::Later => return,
                Next::GiveUp => self.snapshots.give_up(),
            }
        }
    }
}
