//! Parts that a log gets from its host when it is opened. Each is the log's own, or shared.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Incarnation, Life, Mark, NodeId};
use quorate_engine::{
    FrameHeader, HostHeartbeats, LogName, RecoveryError, Settings, Shares, Store,
};
use quorate_handoff::Observer;
use quorate_journal::{Journal, JournalError, JournalRecord, JournalThread, Keep, StreamId};
use quorate_transport::{ConnectionId, Frame, Transport, Verdict};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::config::NodeConfig;
use crate::error::{StartError, StopReason};
use crate::log::admission::Verifier;
use crate::log::peer_inbox::Inbox;
use crate::log::snapshot_bandwidth::Bandwidth;
use crate::runtime::BoxFuture;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::clock::Clocks;
use crate::runtime::file_check::{Checked, LastCheck};
use crate::runtime::headroom::Measurement;
use crate::runtime::heartbeats::Repeater;
use crate::runtime::links::Links;
use crate::runtime::memory::{Counted, Share};

/// Everything that the starts of a log need, apart from its protocol and its state machine.
pub(crate) struct LogParts {
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) records: Box<dyn Records>,
    pub(crate) peers: Box<dyn Peers>,
    /// `None` if the log has its own budget.
    pub(crate) memory: Option<Counted>,
    pub(crate) shares: Shares,
    pub(crate) reserve: LastReserve,
    pub(crate) free_space: Measurement,
    /// `true` if the member campaigns as soon as it has founded the log.
    pub(crate) leads_first: bool,
    /// Limit for sending snapshots that it shares with other logs.
    pub(crate) bandwidth: Option<Arc<Bandwidth>>,
    pub(crate) clocks: Clocks,
    pub(crate) supervision: Supervision,
}

impl LogParts {
    /// Returns the log's share in the budget of its host, unless it has its own.
    pub(crate) fn share(&self) -> Option<Arc<Share>> {
        self.memory.as_ref().map(|counted| Arc::clone(&counted.0))
    }
}

/// Right of a log to the last part of its journal on a full disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LastReserve {
    /// All logs of the journal stop taking entries at the same point.
    Absent,
    /// Its commands leave that part to elections and to the catalog.
    Leaves,
    /// It is the catalog, which has to drop logs when nothing else works.
    Owns,
}

/// Treatment of a log that fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Supervision {
    /// It is repaired and started again as far as that helps. Its end waits for all its threads,
    /// because the host may open its files again.
    Host,
    /// The same, but the process ends with it. So its end waits neither for a disk that has failed
    /// nor for a repair.
    Process,
    /// It ends without waiting for a disk that has failed. Its program may repair it.
    None,
}

/// News for the task of a log, from a thread that knows none of its types.
pub(crate) enum Alert {
    /// The journal has room again, or has none.
    Room,
    /// Files on disk are damaged, but the state in memory is whole.
    FilesDamaged,
    /// A record of this log in the shared journal is damaged.
    RecordsDamaged,
    /// The member has founded its cluster.
    Founded,
    /// This run of a peer may have missed messages, or its host has fallen silent.
    ContactChanged(NodeId, Life),
    /// The member has to end.
    End(StopReason),
}

/// Function that queues an alert. It never waits.
pub(crate) type Alerts = Arc<dyn Fn(Alert) + Send + Sync>;

/// Files of a log.
pub(crate) trait Records: Send + Sync {
    /// Waits until no record of an earlier run is under way.
    fn settle(&self) -> BoxFuture<'_, Result<(), JournalError>> {
        Box::pin(async { Ok(()) })
    }

    /// Opens the files for a run. Blocks on the disk.
    fn open(&self, settings: &Settings) -> Result<(Store<AnyDisk>, AnyDisk), RecoveryError>;

    /// Sets the files aside that are not to be kept, and returns their number. Blocks on the disk.
    fn repair(&self, settings: &Settings, keep: Keep) -> Result<usize, JournalError>;

    /// Has the records of a run written, and its files checked. `None` if it keeps none on disk.
    fn start(&self, opened: Opened, alerts: Alerts) -> Result<Option<Files>, StartError>;
}

/// Files of a log that has recovered.
pub(crate) struct Opened {
    pub(crate) disk: AnyDisk,
    /// `None` unless the log has a journal of its own.
    pub(crate) journal: Option<Journal<AnyDisk>>,
    /// `None` unless its records are in a shared journal.
    pub(crate) stream: Option<StreamId>,
    /// Last record.
    pub(crate) durable: Mark,
}

/// Files of a log that runs.
pub(crate) struct Files {
    pub(crate) writer: Box<dyn Writer>,
    /// Tells the last durable record.
    pub(crate) durable: Observer,
    pub(crate) checked: Checked,
    pub(crate) last_check: LastCheck,
}

/// Journal as one run of a log sees it.
pub(crate) trait Writer: Send + Sync {
    /// Returns the thread of the journal, which may serve other logs, too.
    fn thread(&self) -> &JournalThread;

    /// Queues all records. If the journal has failed they are dropped, which the watermark reports.
    fn append(&self, records: &mut Vec<JournalRecord>);

    /// Syncs records on this thread if that is quick: see [`JournalThread::try_commit_inline`].
    /// Otherwise they may be queued, or left in `records`.
    fn sync_inline(&self, records: &mut Vec<JournalRecord>, limit: Duration) -> Option<Mark>;

    fn reclaim(&self, below: Mark);

    /// Gives up the records that the log had before a repair or a removal.
    fn forget_former(&self) {}

    /// Returns the error of the journal, or `None` if its thread panicked.
    fn failure(&self) -> Option<JournalError>;

    /// Waits until all queued records are durable, and an own thread has ended.
    fn close(self: Box<Self>) -> BoxFuture<'static, Result<(), StopReason>>;
}

/// Way to the other members of a log.
pub(crate) trait Peers: Send + Sync {
    /// Connects a run of the log.
    fn connect<'a>(
        &'a self,
        parts: &'a LogParts,
        identity: RunIdentity,
        inbox: Arc<dyn Inbox>,
        verifier: &'a Arc<Verifier>,
    ) -> BoxFuture<'a, Result<Connected, StartError>>;
}

/// Ids of this member, its disk and its process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunIdentity {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) life: Life,
}

/// Connections of a run, and the parts that exist once for each transport.
pub(crate) struct Connected {
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) links: Arc<Links>,
    pub(crate) repeater: Arc<Repeater>,
}

/// Frames of an iteration, each with its receiver and the only connection that may take it.
pub(crate) type Frames = Vec<(NodeId, ConnectionId, Frame)>;

/// Treatment of the messages to one peer.
pub(crate) enum Addressing<'a> {
    Plain,
    /// They need this header, and the name of the log.
    Wrapped(FrameHeader, &'a LogName),
    /// The peer must get none.
    Refused,
}

/// Connections as one run of a log sees them. The defaults are those of a transport of its own.
pub(crate) trait Connections: Send + Sync {
    fn transport(&self) -> &Transport;

    fn addressing(&self, _to: NodeId) -> Addressing<'_> {
        Addressing::Plain
    }

    /// Sends the frames of an iteration. Returns the number of those that are lost.
    fn send(&self, frames: &mut Frames) -> usize;

    /// Returns `false` if other logs are busy on the same connections.
    fn is_alone(&self) -> bool {
        true
    }

    /// Returns the heartbeats of the host, if it vouches for the log.
    fn host(&self) -> Option<&Mutex<HostHeartbeats<ConnectionId>>> {
        None
    }

    /// Notes the other members of the configuration in force.
    fn set_members(&self, _members: &mut dyn Iterator<Item = NodeId>) {}

    /// Returns the turns in which logs use a thread for [`Self::verify`], if they have to take any.
    fn decisions(&self) -> Option<&Semaphore> {
        None
    }

    /// Returns the time for a tick of the admission that is `due` then. It is later if many logs want one.
    fn tick_at(&self, due: Instant) -> Instant {
        due
    }

    /// Calls `decide` once, and carries out its verdict. Blocks on the disk.
    fn verify(&self, verifier: &Verifier, decide: &mut dyn FnMut() -> Verdict);

    /// Ends the use of the connections. Own ones have `grace` to send what is queued.
    fn close(&self, grace: Duration) -> BoxFuture<'_, ()>;
}
