//! A host: a disk, two clocks, a process if one runs, and a place for each log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Configuration, Incarnation, Life, Mark, NodeId, Position};
use quorate_engine::{Admission, LogPeers, Repairs, SnapshotWorker, View};
use quorate_journal::{Keep, StreamId};
use quorate_placement::Catalog;

use super::checks::Facts;
use super::cluster::{Copy, Driver};
use super::directory::Task;
use super::engine::{AnyEngine, State};
use super::faults::Build;
use super::journal::Process;
use super::messages::{Message, Origin};
use super::stragglers::Stragglers;
use super::{Family, World};
use crate::clock::MemberClock;
use crate::disk::{DiskCopy, SimDisk};
use crate::machine::AnyMachine;
use crate::plan::PLACES_MAX;
use crate::{Cluster, Loss, Moment, Remembered, Survival};

pub(super) struct Host<'a> {
    /// Index of the member whose id it uses.
    pub(super) member: usize,
    pub(super) disk: SimDisk,
    pub(super) clock: MemberClock,
    pub(super) process: Option<Process>,
    /// Number of the process. It rises with each start and end, so that old events are ignored.
    pub(super) run: u64,
    pub(super) slots: Vec<Slot<'a>>,
    /// Keeper of its process, and the catalog that one has stored, if the hosts form a cluster.
    pub(super) driver: Option<Box<Driver>>,
    pub(super) catalog: Option<(u64, Arc<Catalog>)>,
    /// `true` while its process is started again whenever it ends.
    pub(super) is_mounted: bool,
    /// Earliest time for the next start.
    pub(super) down_until: Moment,
    pub(super) paused_until: Moment,
    /// End of the last time with a full disk.
    pub(super) full_until: Moment,
    /// Additional duration of a sync.
    pub(super) slow: Duration,
    /// `true` while no sync ends.
    pub(super) is_hung: bool,
    /// Unsynced data that survives the next loss of power.
    pub(super) survival: Survival,
    /// Installed [program](crate::Workload::programs).
    pub(super) program: u16,
    pub(super) repairs: Repairs,
    pub(super) losses: Losses,
    /// Disk id of the shared journal at the last start.
    pub(super) journal_id: Option<Incarnation>,
    /// `true` if a fault has damaged that journal.
    pub(super) is_journal_damaged: bool,
    /// Outgoing connection for each peer, and for its control and bulk lane.
    pub(super) outgoing: BTreeMap<(NodeId, bool), usize>,
    /// Incoming control connection of each peer.
    pub(super) incoming: BTreeMap<NodeId, usize>,
    /// Arrival of the last frame that it has sent to each member, on both lanes.
    pub(super) last_frames: [[Moment; 2]; PLACES_MAX],
    /// Latest process of each member whose frame has arrived.
    pub(super) heard: [u64; PLACES_MAX],
    pub(super) stragglers: Stragglers,
}

/// Fate of the disk of a member whose peers do not check its directory.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Losses {
    /// `true` once its directory exists. It must never start with an empty one again.
    pub(super) is_born: bool,
    /// `true` if it has recorded the founders. A start with other founders must be refused then.
    pub(super) has_founders: bool,
    /// `true` if the disk was corrupted or replaced, so that the member may refuse to start.
    pub(super) is_spoilt: bool,
    /// `true` if the member has refused to start. It does not start again.
    pub(super) is_refused: bool,
    /// Copy of the disk at the start of a fault that will revert to it.
    pub(super) image: Option<DiskCopy>,
    /// Latest loss of confirmed data. `None` if there was none, or the member has been readmitted.
    pub(super) loss: Option<Loss>,
    /// Time at which the disk got another id, which other members notice.
    pub(super) changed: Option<Moment>,
    /// `true` if the disk went back to an earlier state, although it should keep what it syncs.
    pub(super) is_outdated: bool,
    /// Time at which that last happened.
    pub(super) put_back: Option<Moment>,
    /// `true` if the disk lost data that it should have kept, and an operator has repaired it.
    pub(super) is_repaired: bool,
    /// `true` if it starts without `--repair` until it is refused, unlike the other members.
    pub(super) lacks_repair: bool,
}

/// Place of a log on a host.
#[derive(Default)]
pub(super) struct Slot<'a> {
    pub(super) running: Option<Running<'a>>,
    pub(super) build: Build,
    /// Number of the run. It changes with each start and end, so that old events are ignored.
    pub(super) run: u64,
    pub(super) task: Task,
    /// Settings that its own config names, if they are not those of the founders.
    pub(super) cluster: Option<Cluster>,
    pub(super) closed_until: Moment,
    /// Set if the next opening needs a repair.
    pub(super) repair: Option<Keep>,
    /// Time of the last turn.
    pub(super) ran: Moment,
    /// Requests that it has to serve after the faults, once they are sent.
    pub(super) closing: Option<Vec<usize>>,
    /// Disk id with which it was opened last.
    pub(super) disk: Incarnation,
    pub(super) facts: Facts,
    pub(super) copy: Copy,
}

/// An open log.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Running<'a> {
    pub(super) engine: Box<dyn AnyEngine + 'a>,
    /// State of the engine after its last turn.
    pub(super) state: State,
    pub(super) admission: Admission<SimDisk>,
    /// View that the admission has got last.
    pub(super) view: View,
    pub(super) snapshots: SnapshotWorker<SimDisk, AnyMachine>,
    /// End of the last snapshot task. One thread executes them in order.
    pub(super) snapshots_until: Moment,
    pub(super) life: Life,
    /// Number of changes in its credentials.
    pub(super) serial: u64,
    /// Set if it shares the journal and the connections of a host.
    pub(super) shared: Option<Shared>,
    /// Size of the messages with entries that the engine has not taken yet, in bytes.
    pub(super) queued_bytes: u64,
    /// Times of the next wake-up of the engine, and of the next tick of the admission.
    pub(super) wake: Option<Moment>,
    pub(super) tick: Option<Moment>,
    /// Arrival of the last message from each member.
    pub(super) heard: [Moment; PLACES_MAX],
    /// Last time at which its state machine has kept it from taking a turn.
    pub(super) hung_at: Moment,
    /// `true` if a turn without an input is scheduled.
    pub(super) has_turn: bool,
    /// Number of consecutive wake-ups after which the deadline was still in the past.
    pub(super) idle_ticks: u32,
    /// Records that no checker has seen, because the directory belongs to no history yet.
    pub(super) unchecked: Unchecked,
    /// Position of the configuration that it uses. `None` if that must be checked again.
    pub(super) configured: Option<Position>,
    /// Last configuration that it has committed in this run, with its position.
    pub(super) last_committed: Option<(Position, Configuration)>,
    /// `true` if it was seen excluded since the start, and not readmitted.
    pub(super) was_excluded: bool,
    /// `true` once it has asked a leader for a read index.
    pub(super) has_asked: bool,
    /// `true` if it has committed something in this turn.
    pub(super) has_committed: bool,
    /// Last position that an operator's snapshot must include.
    pub(super) ordered: Position,
    /// Position at which the reader of the feed continues.
    pub(super) feed: Position,
    /// Seal that it has committed itself, unless it has fetched a state or had to free memory since.
    pub(super) own_seal: Option<Position>,
}

/// Parts that a log has of the journal and the connections of its host.
pub(super) struct Shared {
    /// `None` if it keeps nothing on disk.
    pub(super) stream: Option<StreamId>,
    /// `true` until the journal may forget the records from before a repair.
    pub(super) has_former_records: bool,
    pub(super) peers: LogPeers<Message>,
    /// Senders of the last greetings that have arrived, and of those that the admission has accepted.
    pub(super) greeted: BTreeMap<NodeId, Origin>,
    pub(super) accepted: BTreeMap<NodeId, Origin>,
}

/// Number, fingerprint and meaning of a record.
pub(super) type CheckedRecord = (Mark, u64, Vec<Remembered>);

/// Contents of a disk at a start, and what was written since.
#[derive(Default)]
pub(super) struct Unchecked {
    pub(super) snapshot: Position,
    pub(super) recovered: Vec<CheckedRecord>,
    pub(super) persisted: Vec<CheckedRecord>,
    pub(super) synced: Mark,
}

impl Running<'_> {
    /// Returns the bytes that count against the memory budget of the host.
    pub(super) const fn held_bytes(&self) -> u64 {
        self.state.held_bytes + self.queued_bytes
    }
}

impl World<'_> {
    /// Adds a host with an empty disk and without a task for any log. It does not start yet.
    pub(super) fn add_host(&mut self, member: usize) -> usize {
        let disk = SimDisk::new(self.rng.fork());
        disk.short_reads(self.plan.around.short_reads);
        disk.allow_direct(self.plan.seed % 2 == 1);
        let (boot, ahead) = (self.rng.below(1 << 50), self.rng.below(4_000));
        self.hosts.push(Host {
            member,
            disk,
            clock: MemberClock::new(boot, ahead.cast_signed() - 2_000),
            process: None,
            run: 0,
            slots: self.logs.iter().map(|_| Slot::default()).collect(),
            driver: None,
            catalog: None,
            is_mounted: false,
            down_until: Moment::START,
            paused_until: Moment::START,
            full_until: Moment::START,
            slow: Duration::ZERO,
            is_hung: false,
            survival: Survival::Sectors,
            program: 0,
            repairs: Repairs::new(self.allows_repairs()),
            losses: Losses::default(),
            journal_id: None,
            is_journal_damaged: false,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            last_frames: [[Moment::START; 2]; PLACES_MAX],
            heard: [0; PLACES_MAX],
            stragglers: Stragglers::default(),
        });
        for history in &mut self.histories {
            history.checkers.add_host(member);
        }
        self.hosts.len() - 1
    }

    /// Returns `true` if members start as those of `quorate-kv --repair` do.
    pub(super) fn allows_repairs(&self) -> bool {
        match self.family {
            Family::Faults => false,
            Family::Histories => self.plan.allows_repairs(),
            Family::Hosts => true,
        }
    }

    /// Returns the memory budget of each host, in bytes.
    pub(super) const fn budget(&self) -> u64 {
        // A log that ignores the pressure has to exceed it.
        self.plan.limits.log_bytes / 4
    }
}

impl Host<'_> {
    /// Returns the open logs.
    pub(super) fn open_logs(&self) -> impl Iterator<Item = &Running<'_>> {
        self.slots.iter().filter_map(|slot| slot.running.as_ref())
    }

    /// Returns the bytes that its logs hold, and their number.
    pub(super) fn memory(&self) -> (u64, u64) {
        let held = self.open_logs().map(Running::held_bytes);
        held.fold((0, 0), |(bytes, logs), one| (bytes + one, logs + 1))
    }
}
