//! A simulated host: a disk, two clocks, and a process if one is running.

pub(crate) mod start;
pub(crate) mod store;
pub(crate) mod writer;

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{
    Life, Mark, Position, Record, Replica, ReplicatedLog, SessionLimits, SnapshotMeta,
    SnapshotStream, StateMachine,
};
use quorate_host::{Admission, Failure, Recovered, RecoveryError};
use quorate_journal::{Journal, JournalError, JournalRecord, Keep, SnapshotError};

use crate::Moment;
use crate::clock::MemberClock;
use crate::disk::{DiskCopy, SimDisk};
use crate::plan::Loss;
use crate::tap::{TappedLog, TappedMachine, TappedSnapshot};

pub(crate) use start::{StartConfig, Started};
pub(crate) use store::{Back, SnapshotFiles};
pub(crate) use writer::Written;

/// Loss of data that the member had confirmed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Returns {
    /// Latest loss. `None` if there was none, or the member has been readmitted.
    pub(crate) loss: Option<Loss>,
    /// `true` if the member knows of the loss.
    pub(crate) excluded: bool,
    /// Time at which the disk was replaced by an empty one, which other members notice.
    pub(crate) changed: Option<Moment>,
    /// The disk went back to an earlier state, although it should keep what it syncs.
    pub(crate) outdated: bool,
    /// Time at which that last happened.
    pub(crate) put_back: Option<Moment>,
    /// The disk lost data that it should have kept, and an operator allowed the member to return.
    pub(crate) repaired: bool,
}

/// A simulated host.
pub(crate) struct Host<L: ReplicatedLog, S: StateMachine> {
    pub(crate) disk: SimDisk,
    pub(crate) clock: MemberClock,
    pub(crate) process: Option<Process<L, S>>,
    /// Number that rises with every start and stop, so that events of a former process are ignored.
    pub(crate) run: u64,
    /// Start number of the member.
    pub(crate) life: Life,
    /// `true` once its directory exists. It must never start with an empty one again.
    pub(crate) born: bool,
    /// Start that recorded the founders. Later starts with other founders must be rejected.
    pub(crate) founded: Option<u64>,
    /// `true` if the disk was corrupted or replaced, so that the member may refuse to start.
    pub(crate) spoilt: bool,
    /// Copy of the disk at the start of a fault that will revert to it.
    pub(crate) image: Option<DiskCopy>,
    /// Loss of confirmed data.
    pub(crate) returns: Returns,
    /// `true` if the member has refused to start. It does not start again.
    pub(crate) refused: bool,
    /// Time of the last step of a process.
    pub(crate) ran: Moment,
    /// End of a pause of the process.
    pub(crate) paused: Moment,
    /// Position of the configuration that the member uses. `None` if it must be checked again.
    pub(crate) configured: Option<Position>,
    /// Time of the next scheduled tick.
    pub(crate) wake: Option<Moment>,
    /// Number of consecutive ticks after which the deadline was still in the past.
    pub(crate) idle_ticks: u32,
    /// Additional duration of a sync.
    pub(crate) slow: std::time::Duration,
    /// First position at which the member's state differed from that of the majority, until they agree again.
    pub(crate) differs: Option<Position>,
    /// Installed [program](crate::Workload::programs).
    pub(crate) program: u16,
    /// Time at which the member first switched its version.
    pub(crate) switched: Option<Moment>,
}

/// A running member.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Process<L: ReplicatedLog, S: StateMachine> {
    pub(crate) replica: Replica<TappedLog<L>, TappedMachine<S>>,
    pub(crate) admission: Admission<SimDisk>,
    pub(crate) journal: Journal<SimDisk>,
    pub(crate) snapshots: SnapshotFiles<S>,
    pub(crate) queue: VecDeque<JournalRecord>,
    /// `true` while the journal writes or syncs.
    pub(crate) busy: bool,
    pub(crate) reclaim: Option<Mark>,
    pub(crate) room: bool,
    /// Highest durable mark that the replica knows.
    pub(crate) told: Mark,
    /// `true` if committed entries wait to be applied in a later event.
    pub(crate) applying: bool,
    /// `true` once it has asked a leader for a read index.
    pub(crate) has_asked: bool,
    /// End of the last snapshot task. One thread executes them in order.
    pub(crate) errands: Moment,
    /// Number of records that the log has written, as far as the checkers have seen them.
    pub(crate) written: u64,
    /// Last position that an operator's snapshot must include.
    pub(crate) ordered: Position,
    /// Position at which the reader of the feed continues.
    pub(crate) feed: Position,
}

impl<L: ReplicatedLog, S: StateMachine> Process<L, S> {
    /// Creates a process that has done nothing yet.
    fn new(
        member: Recovered<SimDisk, TappedLog<L>, TappedMachine<S>>,
        session_limits: SessionLimits,
    ) -> Self {
        Self {
            replica: member.replica,
            admission: member.admission,
            journal: member.journal.expect("every member has a journal"),
            snapshots: SnapshotFiles::new(member.snapshots, session_limits),
            queue: VecDeque::new(),
            busy: false,
            reclaim: None,
            room: true,
            told: member.durable,
            applying: false,
            has_asked: false,
            errands: Moment::START,
            written: 0,
            ordered: Position::ZERO,
            feed: Position(1),
        }
    }
}

/// A snapshot to be written.
pub(crate) struct Taking<S: StateMachine> {
    pub(crate) position: Position,
    pub(crate) epoch: quorate_core::Epoch,
    pub(crate) image: SnapshotStream<TappedSnapshot<S::Snapshot>>,
}

/// Reason for the end of a process.
#[derive(Clone, Debug)]
pub(crate) enum Exit {
    /// The disk failed. It may work again after a restart.
    #[allow(dead_code, reason = "read in traces, through Debug")]
    Disk(String),
    /// The content of the disk is corrupt or missing. The member does not start again, unless a repair keeps this part.
    Refused(String, Option<Keep>),
}

impl From<JournalError> for Exit {
    fn from(error: JournalError) -> Self {
        match error {
            JournalError::Io { .. } | JournalError::NoRoom { .. } => Self::Disk(error.to_string()),
            _ => Self::Refused(error.to_string(), Failure::Journal(&error).keep()),
        }
    }
}

impl From<SnapshotError> for Exit {
    fn from(error: SnapshotError) -> Self {
        match &error {
            SnapshotError::Io { .. } | SnapshotError::Full { .. } => Self::Disk(error.to_string()),
            _ => Self::Refused(error.to_string(), Failure::Snapshots(&error).keep()),
        }
    }
}

impl From<RecoveryError> for Exit {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Journal(error) => error.into(),
            RecoveryError::Snapshots(error) => error.into(),
            error => Self::Refused(error.to_string(), error.keep()),
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Host<L, S> {
    pub(crate) fn new(disk: SimDisk, clock: MemberClock) -> Self {
        Self {
            disk,
            clock,
            process: None,
            run: 0,
            born: false,
            founded: None,
            spoilt: false,
            life: Life::ZERO,
            image: None,
            returns: Returns::default(),
            refused: false,
            ran: Moment::START,
            paused: Moment::START,
            configured: None,
            wake: None,
            idle_ticks: 0,
            slow: std::time::Duration::ZERO,
            differs: None,
            program: 0,
            switched: None,
        }
    }

    /// Replaces the result of disk calls by an error if the host lost power, because then no process is left to see it.
    pub(crate) fn unless_dead<T>(&self, outcome: Result<T, Exit>) -> Result<T, Exit> {
        match outcome {
            Ok(_) if self.disk.is_dead() => Err(Exit::Disk("the machine lost power".to_owned())),
            outcome => outcome,
        }
    }

    /// Ends the process. Returns `false` if there was none.
    pub(crate) fn kill(&mut self) -> bool {
        self.run += 1;
        self.wake = None;
        (self.configured, self.differs) = (None, None);
        self.paused = Moment::START;
        self.process.take().is_some()
    }

    /// Ends the process and replaces the disk by an empty one.
    pub(crate) fn wipe(&mut self, now: Moment) {
        self.kill();
        self.disk.wipe();
        self.born = false;
        // The record of its founders is lost, too. Only other members could notice that it names others.
        self.founded = None;
        self.returns.changed = Some(now);
    }
}

/// Converts a record to a journal entry, and returns its fingerprint, too.
pub(crate) fn entry<R: Record>(mark: Mark, record: &R) -> (JournalRecord, u64) {
    let encoded = quorate_core::encode(record);
    let print = crate::checker::fingerprint(mark.0, &encoded.to_bytes());
    let entry = JournalRecord {
        mark,
        head: encoded.head,
        bodies: encoded.bodies,
    };
    (entry, print)
}

/// Task for the snapshot files of a host.
pub(crate) enum Errand {
    /// Write the snapshot that is being taken.
    Take,
    /// Read a chunk.
    Read {
        to: quorate_core::NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        length: u32,
    },
    /// Prepare to receive a snapshot.
    Receive(SnapshotMeta),
    /// Store a chunk.
    Write {
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
    },
    /// Load a snapshot as the state.
    Load(SnapshotMeta),
}
