//! Decides whether the commands and states of a typed machine are stored with their hashes.
//!
//! Commands arrive with a hash. A member on Quorate 0.1.5 could not read that, so a replica removes
//! it until all members have said that they can. That decision is final. Members pass it on, and
//! find it again in their snapshots and in the commands that they apply. So it adds no entry to the
//! log, and holds while a member is down.
//!
//! In a cluster, the catalog decides instead, and the machine passes that on.

use bytes::Bytes;
use quorate_core::parts::{StoresHashes, has_hash, strip_hash};
use quorate_core::{
    Batch, BatchKind, NodeId, ReplicatedLog, SenderInfo, SessionCall, SnapshotSource, StateMachine,
};

use crate::snapshot::bookkeeping::Bookkeeping;
use crate::{Replica, ReplicaMessage, Restored};

impl Bookkeeping {
    /// Takes a snapshot of `machine`, with its hash if the log stores hashes.
    pub(crate) fn snapshot_of<S: StateMachine>(&self, machine: &S) -> S::Snapshot {
        let mut snapshot = machine.snapshot();
        if self.has_hashes || machine.stores_hashes() == StoresHashes::OnceHostsAgree(true) {
            snapshot.add_hash();
        }
        snapshot
    }
}

impl<S: StateMachine> Restored<S> {
    /// Says whether all hosts that may get this state read hashes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_hashes(mut self, are_known: bool) -> Self {
        let is_typed = self.machine.stores_hashes() != StoresHashes::Never;
        self.bookkeeping.has_hashes = are_known && is_typed;
        self
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns a command as the log may store it.
    pub(crate) fn storable(&mut self, command: Bytes) -> Bytes {
        if self.state.bookkeeping.has_hashes || !has_hash(&command) {
            return command;
        }
        let keeps_it = match self.state.machine.stores_hashes() {
            // These bytes only look like a hash.
            StoresHashes::Never => true,
            StoresHashes::OnceMembersAgree => self.all_members_read_hashes(),
            StoresHashes::OnceHostsAgree(do_agree) => do_agree,
        };
        if keeps_it {
            command
        } else {
            strip_hash(command)
        }
    }

    fn all_members_read_hashes(&self) -> bool {
        let (own, configuration) = (self.config.id, self.log.configuration());
        let reads = |id| id == own || self.hash_readers.get(&id) == Some(&true);
        // A member that is joining does not know the others yet.
        configuration.member(own).is_some()
            && configuration.members().iter().all(|other| reads(other.id))
    }

    fn asks_members_about_hashes(&self) -> bool {
        self.state.machine.stores_hashes() == StoresHashes::OnceMembersAgree
    }

    /// Adds that this member reads hashes, and whether it stores them.
    pub(crate) fn describe_hashes(&self, info: &mut SenderInfo) {
        if self.asks_members_about_hashes() {
            info.reads_hashes = true;
            info.stores_hashes = self.state.bookkeeping.has_hashes;
        }
    }

    /// Takes what `from` says about hashes. Messages with entries or snapshots say nothing.
    pub(crate) fn on_hashes(
        &mut self,
        from: NodeId,
        message: &ReplicaMessage<L::Message>,
        info: &SenderInfo,
    ) {
        let is_decided = self.state.bookkeeping.has_hashes;
        if is_decided || message.is_bulk() || !self.asks_members_about_hashes() {
            return;
        }
        self.hash_readers.insert(from, info.reads_hashes);
        self.state.bookkeeping.has_hashes = info.stores_hashes || self.all_members_read_hashes();
    }

    /// Notes that the log stores hashes, if the first command of an applied batch has one.
    pub(crate) fn note_hashes(&mut self, batch: &Batch) {
        let book = &mut self.state.bookkeeping;
        if book.has_hashes || self.state.machine.stores_hashes() == StoresHashes::Never {
            return;
        }
        let first = batch.command(0);
        book.has_hashes = match batch.kind() {
            BatchKind::Session => SessionCall::split(first).is_some_and(|(_, rest)| has_hash(rest)),
            _ => has_hash(first),
        };
    }
}
