//! Facts that a driver shows its keeper, and the work that it gets back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Change, Configuration, Generation, Halted, NodeId, Policy, Position, ReplicationMode, RoleKind,
    Status, TypedStateMachine,
};
use quorate_engine::{CopyStatus, HistoryId};
use quorate_replica::SnapshotFetch;

use crate::catalog::{Catalog, CopyId};
use crate::view::thresholds::{LINK_CUT, STALL};

/// Logs of a host at one moment. They include the results of all tasks that are reported as done.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Local {
    /// State of the log of the catalog on this host, if that is open.
    pub catalog: Option<Arc<Catalog>>,
    /// Copies that are open or on disk, or have failed to open. That of the catalog is one of them.
    pub copies: BTreeMap<CopyId, CopyState>,
    /// Names of the logs whose backups this process is importing.
    pub imports: BTreeSet<String>,
    /// Descriptions of the connections with other hosts that either side keeps refusing.
    pub refusals: BTreeSet<String>,
    /// Number of the work that waits for the disk of this host, if there is any. It stays the same
    /// for as long as the disk finishes nothing.
    pub disk_work: Option<u64>,
    /// Copies whose states may differ from those of the last turn. `None` for all.
    pub changed: Option<Vec<CopyId>>,
    /// Content of the archive, while this host is empty.
    pub archive: ArchiveContent,
}

/// Content of the archive of an empty host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ArchiveContent {
    /// It has no log, or the host has no archive.
    #[default]
    Nothing,
    /// It has not been read, for this reason.
    Unknown(String),
    /// It has the logs of a cluster.
    Cluster,
}

/// Copy of a log on one host.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CopyState {
    /// `true` while it runs, or is being repaired.
    pub is_open: bool,
    /// `true` if it has files.
    pub is_stored: bool,
    /// Its present or last state. `None` if this process has not opened it.
    pub log: Option<LogState>,
    /// Reason for which it did not open, has ended, or applies no more commands.
    pub failure: Option<String>,
    /// Command that keeps it from opening.
    pub halted: Option<Halted>,
    /// Time for which its opening has been within one command.
    pub opening_stuck_for: Duration,
}

impl CopyState {
    /// Returns the reason for which it is of no use to its log.
    pub(crate) fn problem(&self) -> Option<&str> {
        let is_exhausted = self.is_open && self.log.as_ref().is_some_and(|it| it.is_exhausted);
        (self.failure.as_deref()).or(is_exhausted.then_some("its disk has no room for entries"))
    }
}

/// State of an open copy.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct LogState {
    /// Status of the protocol.
    pub status: Status,
    /// Configuration in force.
    pub configuration: Arc<Configuration>,
    /// Id of its history, once it has founded or joined one.
    pub history: Option<u64>,
    /// `true` while it gives no vote, because it has to catch up first.
    pub is_returning: bool,
    /// Size of its last snapshot, in bytes.
    pub snapshot_bytes: u64,
    /// Snapshot that it fetches.
    pub fetch: Option<SnapshotFetch>,
    /// `true` if the disk or the memory of this host is full.
    pub is_full: bool,
    /// `true` if its disk is so full that it takes no entries, not even deletes.
    pub is_exhausted: bool,
    /// Progress of the other members. Needed only if [`Keeper::watches`](crate::Keeper::watches)
    /// the copy.
    pub peers: Vec<Peer>,
    /// Value of the program that all hosts get in their health. The server says where to split.
    pub hint: Option<u32>,
    /// `true` while the program refuses clients, because it has to read the catalog first.
    pub awaits_catalog: bool,
    /// Last log index that it has applied. Default: the commit index.
    pub applied: Position,
    /// Version of its state machine that is in force. Default: 1.
    pub version: u16,
    /// Mode that [`Task::SetMode`] has set since it was last opened or repaired.
    pub mode: Option<ReplicationMode>,
    /// Record from which the other fields are filled. New facts go only there.
    pub copy: CopyStatus,
}

impl LogState {
    /// Returns the state of an empty copy with this status and configuration.
    pub const fn new(status: Status, configuration: Arc<Configuration>) -> Self {
        Self {
            status,
            configuration,
            history: None,
            is_returning: false,
            snapshot_bytes: 0,
            fetch: None,
            is_full: false,
            is_exhausted: false,
            peers: Vec::new(),
            hint: None,
            awaits_catalog: false,
            applied: status.committed,
            version: 1,
            mode: None,
            copy: CopyStatus::new(status),
        }
    }

    /// Returns the state of the copy with this record.
    pub fn of(copy: CopyStatus, configuration: Arc<Configuration>) -> Self {
        let history = copy.history.as_ref().and_then(|history| history.id);
        Self {
            status: copy.log,
            configuration,
            history: history.map(HistoryId::get),
            is_returning: copy.is_returning,
            snapshot_bytes: copy.snapshot.map_or(0, |snapshot| snapshot.bytes),
            fetch: copy.fetch,
            is_full: copy.is_disk_full || copy.is_memory_full,
            is_exhausted: copy.is_exhausted,
            peers: Vec::new(),
            hint: None,
            awaits_catalog: false,
            applied: copy.applied,
            version: copy.version,
            mode: None,
            copy,
        }
    }

    /// Returns `true` if its state takes no commands, although it has not halted.
    pub(crate) const fn refuses_commands(&self) -> bool {
        let copy = &self.copy;
        copy.differs_since.is_some()
            || copy.is_unconfirmed
            || copy.is_unstorable
            || copy.is_held_by_dispute
            || copy.other_results_at.is_some()
    }

    /// Returns `true` if it leads its log, as far as it can know.
    pub fn leads(&self) -> bool {
        // The others may have elected another leader since a hanging copy has last looked.
        self.status.role == RoleKind::Leader && !self.hangs()
    }

    /// Returns the last committed entry that it has to apply. Those behind a seal are void.
    pub(crate) const fn committed(&self) -> Position {
        match self.copy.sealing.seal {
            Some(seal) => seal.at,
            None if self.copy.sealing.generation.is_retired => self.applied,
            None => self.status.committed,
        }
    }

    pub(crate) fn hangs(&self) -> bool {
        self.copy.applying_for >= STALL
    }

    /// Returns `true` while it checks a fetched snapshot, or builds its state from that.
    pub(crate) fn is_loading(&self) -> bool {
        let is_fetched = self
            .fetch
            .is_some_and(|fetch| fetch.stored >= fetch.snapshot.bytes);
        is_fetched || self.applied < self.status.compacted
    }

    /// Returns `true` if the configuration is committed, and not joint.
    pub(crate) fn is_steady(&self) -> bool {
        self.status.configured <= self.status.committed && !self.configuration.is_joint()
    }

    pub(crate) fn is_sole_voter(&self, own: NodeId) -> bool {
        !self.configuration.is_joint() && self.configuration.voters() == [own]
    }
}

/// Progress of another member, as the leader knows it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Peer {
    /// The member.
    pub id: NodeId,
    /// Last log index that it has on disk.
    pub matched: Position,
    /// Time since its last message.
    pub silent_for: Duration,
}

impl Peer {
    /// Returns `true` unless the link between the leader and this member counts as cut.
    pub fn answers(&self) -> bool {
        self.silent_for < LINK_CUT
    }

    /// Returns the progress with these parts.
    pub const fn new(id: NodeId, matched: Position, silent_for: Duration) -> Self {
        Self {
            id,
            matched,
            silent_for,
        }
    }
}

/// Work for the driver. It may take any time, and fail.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Sends a message for the [`Keeper::receive`](crate::Keeper::receive) of another host.
    Send(NodeId, Bytes),
    /// Keeps connections to these hosts, at these addresses, for all logs.
    Connect(BTreeMap<NodeId, String>),
    /// Stores the catalog of the cluster with this history for the next start, and calls
    /// [`Keeper::on_saved`](crate::Keeper::on_saved).
    Save(u64, Arc<Catalog>),
    /// Reads the catalog linearizably, and calls [`Keeper::on_read`](crate::Keeper::on_read).
    Read,
    /// Proposes orders as one entry, and calls [`Keeper::on_proposed`](crate::Keeper::on_proposed).
    Propose(<Catalog as TypedStateMachine>::Command),
    /// Works on a copy, and calls [`Keeper::on_done`](crate::Keeper::on_done).
    Copy(CopyId, Task),
    /// Ends this host, because it was removed from the cluster.
    End,
}

/// Work on a copy. It has one task at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Task {
    /// Opens it, with repair.
    Open(Opening),
    /// Lets its only founder found it at once.
    Found,
    /// Stops it.
    Close,
    /// Stops and deletes it.
    Remove,
    /// Stops it, and moves its files out of the way.
    SetAside,
    /// Changes its members.
    Reconfigure(Change),
    /// Transfers its leadership.
    Transfer(NodeId),
    /// Makes it the primary, by the promotion that a quorum confirms.
    Promote,
    /// Commits an entry without effect.
    Touch,
    /// Switches its state machine to this version.
    Switch(u16),
    /// Does the same for a version that has a type of its own, and that commands have to name.
    NamedSwitch(u16),
    /// Gives all its links this mode.
    SetMode(ReplicationMode),
    /// Proposes the seal of the generation with this number.
    Seal(u32),
    /// Tells it of a later generation.
    Succeed(Arc<Generation>),
    /// Says whether a seal is planned, before which it has to store a snapshot.
    ExpectSeal(bool),
    /// Tells a leader which hosts are going to vote.
    ExpectVoters(Vec<NodeId>),
}

/// Settings with which a copy is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Opening {
    /// Name by which programs find the log.
    pub name: String,
    /// Kind of its state machine. Empty for the catalog.
    pub kind: String,
    /// Version of that kind which is in force, if that has a type of its own. Otherwise zero.
    pub named_version: u16,
    /// The same at the founding of the log. Zero if it began from a backup.
    pub first_version: u16,
    /// Its policy, with the protocol and the acknowledgement of its founding.
    pub policy: Policy,
    /// Voters that its config names.
    pub voters: Vec<NodeId>,
    /// `true` if an empty copy founds the log with those voters. Otherwise it joins them.
    pub founds: bool,
    /// Log index behind which such a founder begins.
    pub begins_behind: Position,
    /// Number of the log's latest generation.
    pub generation: u32,
    /// `false` while the catalog is inherited, so that the log does not follow it yet.
    pub has_catalog: bool,
}
