//! The one record that describes a copy of a log, in the runtime and in the simulator.

use std::time::{Duration, SystemTime};

use quorate_core::{
    Durability, Halted, Incarnation, Life, Mark, NodeId, Participation, Position, ReplicatedLog,
    SealStatus, SnapshotMeta, StateMachine, Status, Timestamp,
};
use quorate_replica::{Health, SnapshotFetch, TransferReason};

use super::{Engine, JournalStatus};
use crate::HistoryStatus;

/// Facts about one copy of a log. `quorate-placement` judges them.
///
/// [`Engine::describe`] fills the fields up to [`Self::sealing`], and the driver adds the others.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct CopyStatus {
    /// Status of the protocol.
    pub log: Status,
    /// Last log index that it has applied. Each command has one, so this also counts them.
    pub applied: Position,
    /// Version of its state machine that is in force.
    pub version: u16,
    /// Its newest snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// Size of its last complete snapshot and of all entries that it has applied since.
    pub bytes: u64,
    /// Snapshot that it fetches.
    pub fetch: Option<SnapshotFetch>,
    /// Number of commands whose outcome is unknown.
    pub commands_open: usize,
    /// Size of these commands.
    pub command_bytes_open: u64,
    /// Number of pending reads.
    pub reads_open: usize,
    /// Size of the committed entries that it has yet to apply.
    pub backlog_bytes: u64,
    /// `true` while it gives no vote, because it has to catch up first.
    pub is_returning: bool,
    /// Log index since which its state differs from that of the majority.
    pub differs_since: Option<Position>,
    /// Log index since which the states differ, once it is clear that no majority agrees on one.
    pub disputed_since: Option<Position>,
    /// The same at once, although a majority may yet decide.
    pub undecided_since: Option<Position>,
    /// `true` if it serves nobody for that reason.
    pub is_held_by_dispute: bool,
    /// Log index up to which its replay has given the commands other results than they had.
    pub other_results_at: Option<Position>,
    /// `true` if it has run old commands with another build, until a copy confirms the result.
    pub is_unconfirmed: bool,
    /// `true` if its disk is full.
    pub is_disk_full: bool,
    /// `true` if its disk is so full that it takes no entries, not even deletes.
    pub is_exhausted: bool,
    /// `true` if its memory is full.
    pub is_memory_full: bool,
    /// `true` if each quorum needs a full disk.
    pub is_quorum_full: bool,
    /// `true` if the leader knows a member whose memory is full.
    pub is_member_memory_full: bool,
    /// Reason for which its last snapshot was not written.
    pub unsaved: Option<Unsaved>,
    /// `true` if it refuses commands, because its log fills up while it is [`Unsaved::Undecodable`].
    pub is_unstorable: bool,
    /// `true` if the last snapshot that it has fetched did not fit on the disk.
    pub lacks_room_to_fetch: bool,
    /// Member for which this leader slows the writes down.
    pub slows_writes_for: Option<NodeId>,
    /// Future voter whose gap does not shrink, and for which this leader slows no writes down.
    pub outpaced: Option<NodeId>,
    /// `true` if it leads, and `advance` has long left the wake-up of its machine in the past.
    pub has_stuck_wakeup: bool,
    /// `true` if it is the only voter, but stores a later configuration that has others.
    pub is_gaining_voters: bool,
    /// Its way to the next generation of its log.
    pub sealing: SealStatus,

    /// Its host.
    pub id: NodeId,
    /// Id of its disk.
    pub incarnation: Incarnation,
    /// Its start number.
    pub life: Life,
    /// Status of its journal.
    pub journal: JournalStatus,
    /// `true` if so many records wait for the disk that it takes no requests.
    pub is_journal_behind: bool,
    /// `true` if its host has recently refused calls, because it is late. Only the copy of the
    /// catalog has it.
    pub is_host_overloaded: bool,
    /// Time until the first certificate of its host expires. Only the catalog's copy has it.
    pub certificate_valid_for: Option<Duration>,
    /// Latencies of its disk and its links.
    pub measured: Health,
    /// Events since its start.
    pub counters: Counters,
    /// Number of changes of role, epoch or leader, also before a repair.
    pub leader_changes: u64,
    /// Number of times that its state was found to differ, also before a repair.
    pub differences: u64,
    /// Its place in the history of its log.
    pub history: Option<HistoryStatus>,
    /// Time at which the last check of its files has ended.
    pub files_checked_at: Option<SystemTime>,
    /// Names of the files that were damaged then.
    pub damaged_files: Vec<String>,
    /// Build of its state machine. It is only filled in if there is trouble with builds.
    pub build: Option<String>,
    /// Name by which an operator can accept other results. It is only filled in if there are any.
    pub program: Option<String>,
    /// Another build, whose commands a start after a crash would run again.
    pub former_build: Option<String>,
    /// Command that its state machine could not apply.
    pub halted: Option<Halted>,
    /// `true` once its event loop has ended for good.
    pub has_ended: bool,
    /// Time for which its event loop has been within the state machine. All else is that old.
    pub applying_for: Duration,
    /// `true` if it has recently stayed there for long.
    pub was_slow: bool,
    /// The kind of such a machine, if that does not say that it may be slow.
    pub slow_kind: Option<String>,
    /// `None` if its host has no archive. It is only filled in while the copy leads.
    pub archive: Option<Box<ArchiveStatus>>,
    /// Findings of the program's task for this log. They are only filled in while the copy leads.
    pub program_findings: Vec<ProgramFinding>,
}

/// Finding that a program adds to the health of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramFinding {
    /// Description of the event, as the rest of a sentence about the log.
    pub what: String,
    /// The next step of an operator, as a command without a full stop.
    pub next_step: String,
    /// `true` if it puts no data and no service at risk.
    pub is_note: bool,
}

/// Progress of a leader's uploads to the archive.
#[derive(Clone, Debug, Default)]
pub struct ArchiveStatus {
    /// Last entry in the archive. Zero until this leader has caught up once.
    pub position: Position,
    /// Log time of that entry.
    pub time: Timestamp,
    /// Age of the oldest entry that is not uploaded.
    pub behind: Duration,
    /// Reason for which that is far older than it should be.
    pub delay: Option<String>,
    /// Error of the last base or deletion, which keeps old objects from expiring.
    pub growth: Option<String>,
    /// Last entry before a recent gap, and the first one behind it.
    pub gap: Option<(Position, Position)>,
    /// Reason for which the store is not this cluster's alone, or not that of all hosts.
    pub conflict: Option<String>,
    /// Objects that were found to be missing or damaged.
    pub damage: Option<String>,
    /// Distance by which log time is ahead of the clocks, if that is minutes.
    pub time_ahead: Option<Duration>,
    /// Longest delay that the store causes for any log of this host, and the reason. Only the copy
    /// of the catalog has it.
    pub store_delay: Option<(Duration, String)>,
}

/// Reason for which a snapshot was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsaved {
    /// The type of the state does not decode what it has encoded.
    Undecodable,
    /// The disk is full, or too many files are open.
    NoRoom,
}

/// Events since the start of a copy.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Counters {
    /// Messages that were dropped for lack of a connection, or of room in its queue.
    pub messages_lost: u64,
    /// Messages that could not be decoded.
    pub messages_malformed: u64,
    /// Chunks of snapshots that were not read for other members, because too many were queued.
    pub chunks_refused: u64,
    /// Changes of a link's replication mode.
    pub link_changes: u64,
    /// Automatic transfers of the leadership.
    pub transfers: u64,
    /// New leader and reason of the last of those.
    pub last_transfer: Option<(NodeId, TransferReason)>,
    /// Applied entries that a promoted leader did not have. `None` if their number is unknown.
    pub entries_lost: Option<u64>,
}

impl Counters {
    /// The counters at a start.
    pub const ZERO: Self = Self {
        messages_lost: 0,
        messages_malformed: 0,
        chunks_refused: 0,
        link_changes: 0,
        transfers: 0,
        last_transfer: None,
        entries_lost: Some(0),
    };
}

impl CopyStatus {
    /// Returns the record of a copy without troubles that has applied all that is committed.
    pub const fn new(log: Status) -> Self {
        Self {
            log,
            applied: log.committed,
            version: 1,
            snapshot: None,
            bytes: 0,
            fetch: None,
            commands_open: 0,
            command_bytes_open: 0,
            reads_open: 0,
            backlog_bytes: 0,
            is_returning: false,
            differs_since: None,
            disputed_since: None,
            undecided_since: None,
            is_held_by_dispute: false,
            other_results_at: None,
            is_unconfirmed: false,
            is_disk_full: false,
            is_exhausted: false,
            is_memory_full: false,
            is_quorum_full: false,
            is_member_memory_full: false,
            unsaved: None,
            is_unstorable: false,
            lacks_room_to_fetch: false,
            slows_writes_for: None,
            outpaced: None,
            has_stuck_wakeup: false,
            is_gaining_voters: false,
            sealing: SealStatus::IMPOSSIBLE,
            id: NodeId(0),
            incarnation: Incarnation(0),
            life: Life(0),
            journal: JournalStatus {
                durability: Durability::Memory,
                written: Mark(0),
                durable: Mark(0),
                bytes_under_way: 0,
                has_room: true,
            },
            is_journal_behind: false,
            is_host_overloaded: false,
            certificate_valid_for: None,
            measured: Health {
                disk: None,
                link: None,
            },
            counters: Counters::ZERO,
            leader_changes: 0,
            differences: 0,
            history: None,
            files_checked_at: None,
            damaged_files: Vec::new(),
            build: None,
            program: None,
            former_build: None,
            halted: None,
            has_ended: false,
            applying_for: Duration::ZERO,
            was_slow: false,
            slow_kind: None,
            archive: None,
            program_findings: Vec::new(),
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    /// Brings its part of a record up to date. It allocates only right after a start.
    pub fn describe(&self, copy: &mut CopyStatus) {
        let replica = &self.replica;
        let status = replica.describe();
        copy.log = replica.status();
        copy.applied = replica.applied();
        copy.version = replica.machine().version_in_use();
        copy.snapshot = replica.snapshot();
        copy.bytes = status.stored_bytes;
        copy.fetch = status.fetch;
        (copy.commands_open, copy.command_bytes_open, copy.reads_open) = replica.open();
        copy.backlog_bytes = replica.backlog_bytes();
        copy.is_returning = replica.participation() == Participation::Excluded;
        copy.differs_since = status.differs_since;
        copy.disputed_since = status.disputed_since;
        copy.undecided_since = status.undecided_since;
        copy.is_held_by_dispute = status.is_held_by_dispute;
        copy.other_results_at = status.other_results_at;
        copy.is_unconfirmed = replica.is_unconfirmed();

        let space = replica.disk_space(self.now);
        copy.is_disk_full = space.is_full;
        copy.is_exhausted = space.is_exhausted;
        copy.is_memory_full = space.is_memory_full;
        copy.is_quorum_full = space.is_quorum_full;
        copy.is_member_memory_full = space.is_voter_memory_full;
        let unsaved = self.space.unsaved(copy.snapshot);
        // Nothing would repeat a needless snapshot, so its failure would never end.
        copy.unsaved = unsaved.filter(|_| !status.is_last_snapshot_needless);
        copy.is_unstorable = self.space.is_unstorable && unsaved == Some(Unsaved::Undecodable);
        copy.lacks_room_to_fetch = self.space.lacks_room_to_fetch(copy.snapshot);

        copy.slows_writes_for = status.slows_writes_for;
        copy.outpaced = status.outpaced;
        copy.has_stuck_wakeup = status.has_stuck_wakeup;
        copy.sealing = replica.seal_status();
        copy.is_gaining_voters =
            copy.log.committed < self.recovered_last && self.is_gaining_voters();
    }

    /// Multi-Paxos puts a configuration into force once it knows that to be chosen, and a restart
    /// can make it forget.
    fn is_gaining_voters(&self) -> bool {
        let voters = self.replica.configuration().voters();
        let last = || self.replica.log().last_configuration();
        voters.len() == 1 && last().is_some_and(|last| last.voters() != voters)
    }
}
