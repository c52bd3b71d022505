//! Schedule of snapshots, and the newest one.

use quorate_core::{Committed, Instant, Position, SealProof, SnapshotMeta};

use super::entries::EntryStream;
use super::fetch_progress::{Fetch, Rounds, Seeking};
use super::recent::{RecentEntries, SnapshotSizes};
use crate::ReplicaConfig;

/// Content of a snapshot that is due.
#[derive(Debug)]
pub(crate) enum SnapshotContent {
    /// The whole state, and the entries since the last snapshot if they are stored beside it.
    State(Option<EntryStream>),
    /// Only the replica's own part, because the machine keeps the state on disk.
    InPlace,
    /// The entries behind the last snapshot.
    Entries(EntryStream),
}

/// Snapshots of this member.
#[derive(Debug)]
pub(crate) struct Snapshots {
    every: u64,
    /// Bytes applied since the newest snapshot.
    since: u64,
    /// `Some` while a snapshot is taken: `true` if it contains the whole state.
    taking: Option<bool>,
    /// Time of the next attempt after a failed one.
    again: Option<Instant>,
    /// Log index that the next snapshot should include.
    wanted: Option<Position>,
    /// Log index that a snapshot with the whole state should include.
    copy_wanted: Option<Position>,
    pub(crate) proof: SealProof,
    /// Value of `since` when the last snapshot began, if only the proof had asked for that one.
    since_before_proof: Option<u64>,
    /// Log index of the last such snapshot that was stored.
    proof_at: Option<Position>,
    newest: Option<SnapshotMeta>,
    /// `true` if the newest snapshot does not contain the whole state.
    lacks_state: bool,
    /// `true` if the newest snapshot could not be read from disk.
    is_unreadable: bool,
    /// `true` if snapshots may hold only entries, and [`joined`](super::joined) ones can be loaded.
    joins: bool,
    recent: RecentEntries,
    /// Log index of the last configuration in the newest snapshot, or zero.
    configured: Position,
    /// The same for the snapshot being taken.
    taken: Position,
    /// Last log index of the previous snapshot. No member needs the entries up to there.
    covered: Position,
    pub(crate) fetch: Option<Fetch>,
    pub(crate) seeking: Option<Seeking>,
    pub(super) rounds: Rounds,
    /// Snapshot behind which fetched entries could not be stored, although the disk had room.
    pub(super) failed_base: Option<SnapshotMeta>,
    /// Offer whose substitute could not be fetched. If it is offered again, it is fetched itself.
    substitute_failed: Option<SnapshotMeta>,
}

impl Snapshots {
    /// Creates the state after a start. `configured` is the log index of the last configuration in the newest snapshot, and
    /// `lacks_state` is `true` if that does not contain the whole state.
    pub(crate) fn new(
        config: &ReplicaConfig,
        (newest, lacks_state, sizes): (Option<SnapshotMeta>, bool, SnapshotSizes),
        configured: Position,
    ) -> Self {
        Self {
            every: config.snapshot_every_bytes,
            since: 0,
            taking: None,
            again: None,
            wanted: None,
            copy_wanted: None,
            proof: SealProof::Unwanted,
            since_before_proof: None,
            proof_at: None,
            newest,
            lacks_state,
            is_unreadable: false,
            joins: false,
            recent: RecentEntries::new(sizes),
            configured,
            taken: Position::ZERO,
            covered: Position::ZERO,
            fetch: None,
            seeking: None,
            rounds: Rounds::default(),
            failed_base: None,
            substitute_failed: None,
        }
    }

    /// Lets snapshots hold only entries, until all since the last complete one weigh `percent` of it. Those of a machine with its
    /// state `on_disk` hold neither.
    pub(crate) fn store_entries(&mut self, percent: u64, on_disk: bool) {
        self.recent.enable(percent, self.newest);
        self.joins = !on_disk;
    }

    /// Lets members send each other the entries on their disks.
    pub(super) const fn share_entries(&mut self) {
        self.recent.stores_replaced = true;
    }

    /// Returns `true` if this member keeps entries on disk, sends them, and can apply those of others.
    pub(crate) const fn shares_entries(&self) -> bool {
        self.recent.stores_replaced && self.joins
    }

    /// Returns the newest snapshot, if entries from another member can continue it.
    pub(super) fn base(&self) -> Option<SnapshotMeta> {
        let is_usable = !self.is_unreadable && self.failed_base != self.newest;
        self.newest.filter(|_| self.shares_entries() && is_usable)
    }

    /// Records applied entries, their weight in bytes, and the size of the state after them if it is known.
    pub(crate) fn on_applied(&mut self, run: Committed, bytes: u64, state_bytes: Option<u64>) {
        self.since += bytes;
        self.rounds = Rounds::default();
        self.recent.push(run, bytes, state_bytes);
    }

    /// Records that the state is now that of the newest snapshot.
    pub(crate) fn on_rebuilding(&mut self) {
        self.recent
            .restart(self.newest.map(|newest| newest.position));
    }

    /// Requests a snapshot that includes `from` and contains the whole state, because another member or an operator needs it.
    pub(crate) fn demand(&mut self, from: Position) {
        let is_there = self.copy().is_some_and(|newest| newest.position >= from);
        self.copy_wanted = (!is_there).then_some(from);
    }

    /// Records that `snapshot` could not be read. The newest one is never deleted, so it is
    /// damaged, and a copy of the state has to replace it.
    pub(crate) fn on_unreadable(&mut self, snapshot: SnapshotMeta) {
        if self.newest == Some(snapshot) {
            self.is_unreadable = true;
            self.demand(self.copy_wanted.unwrap_or_default().max(snapshot.position));
        }
    }

    /// Requests such a snapshot of the state at `applied` for an operator. Returns its log index, or `None` if nothing is applied.
    pub(crate) fn order(&mut self, applied: Position) -> Option<Position> {
        if applied == Position::ZERO {
            return None;
        }
        self.demand(self.copy_wanted.unwrap_or_default().max(applied));
        Some(applied)
    }

    /// Requests a snapshot of the state at `applied`, so that the log can be compacted.
    pub(crate) fn hasten(&mut self, applied: Position) {
        let newest = self.newest.map_or(Position::ZERO, |newest| newest.position);
        self.wanted = Some(applied).filter(|applied| *applied > newest);
    }

    /// Does the same for a stop or a seal, which should not wait for a complete snapshot.
    pub(crate) fn request_last(&mut self, applied: Position) {
        self.hasten(applied);
        self.recent.is_complete_due = false;
    }

    /// Returns `true` if the newest snapshot continues others, and the lengths of all of them.
    pub(crate) const fn parts(&self) -> (bool, SnapshotSizes) {
        (self.lacks_state, self.recent.sizes)
    }

    /// Returns the size of the last complete snapshot and of all entries that were applied since.
    pub(crate) const fn stored_bytes(&self) -> u64 {
        self.recent.sizes.complete + self.recent.sizes.entries + self.since
    }

    /// Returns the bytes that were applied since the last snapshot was begun.
    pub(crate) const fn applied_since(&self) -> u64 {
        self.since
    }

    /// Requests a snapshot as the proof before a seal, or takes that request back.
    pub(crate) fn want_proof(&mut self, is_wanted: bool) {
        self.recent.expects_seal = is_wanted;
        if !is_wanted {
            self.proof = SealProof::Unwanted;
        } else if self.proof == SealProof::Unwanted {
            self.proof = SealProof::Wanted;
        }
    }

    /// Begins the proof anew, because a seal could no longer continue its snapshot.
    const fn repeat_proof(&mut self) {
        if !matches!(self.proof, SealProof::Unwanted) {
            self.proof = SealProof::Wanted;
        }
    }

    /// Returns `true` if the proof lacks its snapshot, and one at `applied` would be new.
    pub(crate) fn is_proof_due(&self, applied: Position) -> bool {
        self.proof == SealProof::Wanted
            && applied > self.newest.map_or(Position::ZERO, |newest| newest.position)
    }

    /// Returns `true` if the last snapshot was begun only for a proof that nobody wants any more.
    pub(crate) fn is_last_needless(&self) -> bool {
        self.proof == SealProof::Unwanted && self.since_before_proof.is_some()
    }

    /// Returns `true` if the log waits for a snapshot to be compacted.
    pub(crate) const fn is_hastened(&self) -> bool {
        self.wanted.is_some()
    }

    /// Returns `true` if a snapshot at `applied` was requested.
    pub(crate) fn is_wanted(&self, applied: Position) -> bool {
        let mut wanted = [self.wanted, self.copy_wanted].into_iter().flatten();
        wanted.any(|from| from <= applied)
    }

    /// Returns `true` if a snapshot at `applied` is due.
    pub(crate) fn is_due(&self, applied: Position) -> bool {
        let is_idle = self.taking.is_none() && self.again.is_none();
        is_idle && (self.is_needed(applied) || self.is_proof_due(applied))
    }

    /// Returns `true` if a snapshot at `applied` has another purpose than the proof.
    fn is_needed(&self, applied: Position) -> bool {
        self.is_wanted(applied) || self.since >= self.every
    }

    /// Returns `true` if no snapshot is being taken, and no seal would have to wait for one.
    pub(super) const fn is_unoccupied(&self) -> bool {
        self.taking.is_none() && self.again.is_none() && !self.recent.expects_seal
    }

    /// Lets the next snapshot continue no other.
    pub(crate) const fn complete_next(&mut self) {
        self.recent.is_complete_due = true;
    }

    /// Returns the content of a snapshot at `applied`, which then counts as started. `None` if none is due.
    ///
    /// The whole state is copied if somebody has asked for that. Otherwise that of a machine that keeps it `on_disk` is not, and
    /// another one as seldom as [`RecentEntries`] allows. `configured` is the log index of the last configuration in the snapshot.
    pub(crate) fn begin(
        &mut self,
        applied: Position,
        configured: Position,
        on_disk: bool,
    ) -> Option<SnapshotContent> {
        if !self.is_due(applied) {
            return None;
        }
        self.since_before_proof = (!self.is_needed(applied)).then_some(self.since);
        if self.proof == SealProof::Wanted {
            self.proof = SealProof::Writing;
        }
        let is_wanted = self.copy_wanted.is_some_and(|from| from <= applied);
        let follows = self.newest.filter(|_| self.recent.follow(self.newest));
        let runs = self.recent.take(applied);
        let entries = follows.map(|newest| EntryStream::new(newest, runs));
        let content = match entries {
            _ if on_disk && !is_wanted => SnapshotContent::InPlace,
            Some(entries) if !is_wanted && !self.recent.is_complete_due => {
                SnapshotContent::Entries(entries)
            }
            entries => SnapshotContent::State(entries.filter(|_| self.shares_entries())),
        };
        let is_copy = matches!(content, SnapshotContent::State(_));
        if on_disk {
            self.recent.restart(None);
        } else if is_copy {
            self.recent.on_copy();
        }
        (self.taking, self.since, self.taken) = (Some(is_copy), 0, configured);
        Some(content)
    }

    /// Records a stored snapshot. Returns the last log index that may be compacted.
    ///
    /// This is the end of the snapshot before, which stays as a replacement in case the new one gets damaged.
    pub(crate) fn on_stored(&mut self, snapshot: SnapshotMeta) -> Option<Position> {
        if self.proof == SealProof::Writing {
            self.proof = SealProof::Stored;
        }
        let is_copy = self.taking.take().unwrap_or(true);
        let position = |newest: SnapshotMeta| newest.position;
        let newest = self.newest.map_or(Position::ZERO, position);
        // A copy replaces a snapshot at the same log index that does not give the state.
        let is_better = is_copy && self.copy().is_none() && newest == snapshot.position;
        if newest >= snapshot.position && !is_better {
            return None;
        }
        let is_open = |from: &Position| *from > snapshot.position;
        self.wanted = self.wanted.filter(is_open);
        if is_copy {
            self.copy_wanted = self.copy_wanted.filter(is_open);
            self.is_unreadable = false;
        }
        self.recent.on_stored(is_copy.then_some(snapshot.bytes));
        (self.configured, self.lacks_state) = (self.taken, !is_copy);
        self.newest = Some(snapshot);
        // A seal follows its proof at once, and feeds may still need the entries before both.
        if !is_better && self.proof_at != Some(newest) {
            self.covered = newest;
        }
        self.proof_at = self.since_before_proof.map(|_| snapshot.position);
        Some(self.covered)
    }

    /// Returns the last log index that may be compacted.
    pub(crate) const fn covered(&self) -> Position {
        self.covered
    }

    /// Records that a snapshot could not be written.
    ///
    /// The retry does not wait until more is applied. If the log is full because it could not be compacted, nothing more
    /// will be.
    pub(crate) fn on_failed(&mut self, again: Instant) {
        self.taking = None;
        self.since = match self.since_before_proof {
            Some(before) => self.since + before,
            None => self.since.max(self.every),
        };
        self.repeat_proof();
        self.again = Some(again);
        // The entries in that snapshot are gone, so the next one is complete.
        self.recent.restart(None);
    }

    /// Records that the driver has dropped the snapshot that it was writing, if there was one.
    pub(super) const fn on_dropped(&mut self) {
        self.repeat_proof();
        self.taking = None;
    }

    /// Ends the pause after a failure once its time has passed.
    pub(crate) fn on_tick(&mut self, now: Instant) {
        self.again = self.again.filter(|again| *again > now);
    }

    /// Returns the time of the next attempt after a failure.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.again
    }

    /// Records that `snapshot` replaces the state.
    pub(crate) fn on_installed(&mut self, snapshot: SnapshotMeta) {
        (self.newest, self.since, self.fetch) = (Some(snapshot), 0, None);
        (self.seeking, self.substitute_failed) = (None, None);
        (self.covered, self.is_unreadable) = (Position::ZERO, false);
        (self.wanted, self.copy_wanted, self.lacks_state) = (None, None, false);
    }

    /// Records that the installed snapshot was loaded. `lacks_state` is `true` if it consists of several.
    pub(crate) const fn on_loaded(
        &mut self,
        configured: Position,
        lacks_state: bool,
        sizes: SnapshotSizes,
    ) {
        (self.configured, self.lacks_state) = (configured, lacks_state);
        self.recent.on_loaded(sizes);
    }

    /// Records that the state has reached the installed snapshot by `bytes` of its entries.
    pub(super) const fn on_extended(&mut self, configured: Position, bytes: u64) {
        self.configured = configured;
        self.lacks_state = true;
        self.recent.on_received(bytes);
    }

    /// Returns the newest durable snapshot for another member, and the log index of the last configuration in it. It contains the
    /// whole state, or the receiver reads [`joined`](super::joined) ones.
    pub(crate) fn held(&self, reads_joined: bool) -> Option<(SnapshotMeta, Position)> {
        let is_suitable = !self.lacks_state || reads_joined && self.joins;
        let newest = self.newest.filter(|_| is_suitable && !self.is_unreadable);
        newest.map(|newest| (newest, self.configured))
    }

    /// Returns `true` if this member can load [`joined`](super::joined) snapshots.
    pub(crate) const fn joins(&self) -> bool {
        self.joins
    }

    /// Returns the newest durable snapshot, if it contains the whole state and is readable.
    fn copy(&self) -> Option<SnapshotMeta> {
        self.newest
            .filter(|_| !self.lacks_state && !self.is_unreadable)
    }

    /// Ends the fetch. The log will offer a snapshot again.
    pub(crate) fn give_up(&mut self) {
        let fetch = self.fetch.take();
        self.substitute_failed = fetch
            .and_then(|fetch| fetch.instead_of)
            .or(self.substitute_failed);
    }

    /// Returns `true` if the substitute for this offer could not be fetched.
    pub(crate) fn has_failed_substitute(&self, offered: SnapshotMeta) -> bool {
        self.substitute_failed == Some(offered)
    }

    /// Returns the newest durable snapshot.
    pub(crate) const fn newest(&self) -> Option<SnapshotMeta> {
        self.newest
    }
}
