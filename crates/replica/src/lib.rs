//! One member of a cluster: a log, a state machine, and everything that clients and operators need around them.
//!
//! [`Replica`] works with any [`ReplicatedLog`]. The tokio node and the simulator run the same one.
//! It does no I/O, and reads no clock.
//!
//! This crate is internal to Quorate, and may change in any release. Programs use `quorate`.
//!
//! Each concern has a folder. The head of its `mod.rs` describes the path from request to answer.
//!
//! | folder | concern |
//! |---|---|
//! | `write/` | commands: batched, forwarded to the leader, proposed, applied at most once |
//! | `read/` | reads at each [level](quorate_core::ReadLevel) |
//! | `session/` | commands that are applied exactly once, although the client retries them ([`SessionCall`](quorate_core::SessionCall)) |
//! | `snapshot/` | snapshots: taken, fetched from another member, sent to another member, installed |
//! | `member/` | membership changes, leadership transfers, members that return without their data |
//! | `health/` | slow disks and links, and the automatic leadership transfer away from them |
//! | `log_time/` | the clock that decides when keys and sessions expire |
//! | `comparison/` | digests that members compare, the repair of a state that differs, and the check of a replay |
//! | `rest/` | ticks and heartbeats that a log without work leaves out |
//! | `space.rs`, `reserve.rs` | full disks and full memory |
//! | `seal.rs` | the change of a running log to another protocol |
//!
//! A driver calls [`Replica::step`] for each event and [`Replica::flush`] once for each iteration of its loop. `flush` gives the
//! concerns their turns, in the order of `concerns.rs`. The log stands in between: each of its outputs goes to the concern that it belongs to. Committed entries
//! wait until the driver calls [`Replica::apply`], so that a backlog does not delay heartbeats.
//!
//! A request ends with a reply, with a [`RequestError`] that says that it had no effect, or with [`RequestError::Unknown`].
//!
//! [`RequestError`]: quorate_core::RequestError
//! [`RequestError::Unknown`]: quorate_core::RequestError::Unknown
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod apply;
mod comparison;
mod concerns;
mod condition;
mod config;
mod crowd;
mod event;
mod feed;
mod hashes;
mod health;
mod log_time;
mod member;
mod panicked;
mod parcel;
mod read;
mod receive;
mod reserve;
mod rest;
mod saves;
mod seal;
mod session;
mod snapshot;
mod space;
mod state;
mod status;
mod timers;
mod view;
mod write;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt::{self, Debug};

use quorate_core::parts::MemberMap;
use quorate_core::{
    Configuration, Epoch, Input, Instant, Outbox, Output, Position, Rejection, ReplicatedLog,
    RoleKind, SenderInfo, Serial, SnapshotMeta, StateMachine, Status, Ticket,
};

use self::comparison::Comparison;
use self::concerns::Concerns;
use self::condition::Condition;
pub use self::config::ReplicaConfig;
pub use self::event::{AutoPromotionProgress, Clock, Effect, Effects, Event};
pub use self::feed::{AppliedCommands, StoredCommands};
use self::health::Healths;
pub use self::health::{Health, HealthConfig, TransferCooldown, TransferProgress, TransferReason};
use self::log_time::timekeeping::Timekeeping;
pub use self::log_time::wall_clocks::ClockDifference;
pub use self::member::orders::{MemberOrder, OrderAnswer};
use self::member::orders::{Order, Orders};
use self::member::promotions::Promotions;
use self::member::returning::Returning;
pub use self::parcel::{ReplicaEnvelope, ReplicaMessage};
use self::read::rounds::Reads;
pub use self::reserve::SharedSegment;
pub use self::rest::HostContact;
use self::saves::Saves;
pub use self::session::table::SessionLimits;
pub use self::snapshot::fetch_progress::SnapshotFetch;
pub use self::snapshot::image::{Restored, SnapshotStream};
use self::snapshot::install::Installing;
pub use self::snapshot::kept::StateNote;
pub use self::snapshot::missing::EntryTask;
use self::snapshot::schedule::Snapshots;
use self::snapshot::send_queue::Serving;
pub use self::space::{DiskSpace, Disks};
use self::state::{Backlog, Panics, State};
pub use self::status::ReplicaStatus;
use self::view::LogView;
use self::write::early_commit::EarlyCommits;
use self::write::notices::Notices;
use self::write::programs::Programs;
use self::write::queue::Writes;
use self::write::throttle::Throttle;
use self::write::versions::Versions;

/// One member: its copy of the log `L`, and the state machine `S` that applies it.
pub struct Replica<L: ReplicatedLog, S: StateMachine> {
    config: ReplicaConfig,
    log: L,
    state: State<S>,
    /// Concerns that the next flush has to run.
    due: Concerns,
    condition: Condition,
    backlog: Backlog,
    panics: Panics<S::Snapshot>,
    comparison: Comparison,
    saves: Saves,
    writes: Writes,
    reads: Reads,
    snapshots: Snapshots,
    installing: Installing,
    entry_tasks: VecDeque<EntryTask>,
    throttle: Throttle,
    promotions: Promotions,
    serving: Serving,
    health: Healths,
    leading: Leading,
    time: Box<Timekeeping>,
    returning: Returning,
    notices: Notices<L::Message>,
    early_commits: EarlyCommits,
    versions: Versions,
    programs: Programs,
    /// Whether each member that was heard reads values with a hash.
    hash_readers: MemberMap<bool>,
    disks: Disks,
    rest: rest::Rest<L::Message>,
    crowd: crowd::Crowd,
    sealing: seal::Sealing<L::Message>,
    former_entries: feed::FormerEntries,
    outbox: Outbox<L>,
    /// Room in which the reply to a session's command is encoded.
    reply_buffer: Vec<u8>,
}

/// The state of leadership, as this member knows it.
#[derive(Debug)]
struct Leading {
    /// The status of the log after the last step.
    status: Status,
    /// The highest epoch that this member can have led before its last start.
    former: Epoch,
    /// The newest attempt of each member that has forwarded commands to this one.
    attempts: MemberMap<Serial>,
    /// The last ticket given to the log.
    ticket: Ticket,
    /// `true` if the disk has room for entries.
    room: bool,
    /// The time at which this leader looks again whether log time has to advance.
    advance: Option<Instant>,
    /// The last no-op that has advanced log time, while it holds the next one back.
    noop: Option<log_time::Noop>,
    /// Orders of operators that are not answered yet.
    orders: Orders,
    /// The configuration that the driver was told last.
    told: Configuration,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Creates the replica of a restored log and the state of the snapshot that it was restored with.
    pub fn new(config: ReplicaConfig, log: L, restored: Restored<S>) -> Self {
        let snapshot = restored.snapshot;
        let stored = (snapshot, restored.lacks_state, restored.sizes);
        let saves = Saves::new(restored.resumed());
        let mut state = State::of(restored);
        let initial = snapshot.is_none() && state.machine.disk_state().is_none();
        let panics = Panics {
            applying: None,
            is_advancing: false,
            initial: initial.then(|| state.machine.initial_snapshot()),
        };
        let leading = Leading {
            status: log.status(),
            former: log.status().epoch,
            attempts: MemberMap::new(),
            ticket: Ticket::ZERO,
            room: true,
            advance: None,
            noop: None,
            orders: Orders::new(config.life),
            told: log.configuration().clone(),
        };
        Self {
            writes: Writes::new(&config),
            reads: Reads::new(&config),
            snapshots: Snapshots::new(&config, stored, state.configured()),
            installing: Installing::default(),
            entry_tasks: VecDeque::new(),
            throttle: Throttle::default(),
            promotions: Promotions::default(),
            serving: Serving::new(&config),
            health: Healths::new(config.health, config.life),
            config,
            log,
            state,
            due: Concerns::ALL,
            condition: Condition::default(),
            backlog: Backlog::default(),
            panics,
            comparison: Comparison::default(),
            saves,
            leading,
            time: Box::default(),
            returning: Returning::new(),
            notices: Notices::default(),
            early_commits: EarlyCommits::default(),
            versions: Versions::default(),
            programs: Programs::default(),
            hash_readers: MemberMap::new(),
            disks: Disks::default(),
            rest: rest::Rest::default(),
            crowd: crowd::Crowd::default(),
            sealing: seal::Sealing::default(),
            former_entries: feed::FormerEntries::default(),
            outbox: Outbox::new(),
            reply_buffer: Vec::new(),
        }
    }

    /// Processes one event.
    pub fn step(&mut self, clock: Clock, event: Event<L::Message>, out: &mut Effects<L, S>) {
        let now = clock.now;
        if !matches!(event, Event::Durable { .. }) {
            self.name_all_concerns();
        }
        match event {
            Event::Tick => {
                self.on_tick(now, out);
                self.release_checked(clock, out);
            }
            Event::Receive { from, parcel } => {
                self.on_parcel(clock, (from, &SenderInfo::default()), parcel, out);
            }
            Event::Durable { upto } => {
                self.health.on_durable(now, upto);
                self.returning.durable = upto;
                self.step_log(now, Input::Durable { upto }, out);
                // A driver that syncs in its own loop may not flush again before its next event.
                let (status, own) = (&self.leading.status, self.config.id);
                self.early_commits.announce(own, status, &self.log, out);
            }
            Event::Room { available } => {
                self.leading.room = available;
                self.step_log(now, Input::Room { available }, out);
            }
            Event::Direct { peer, direction } => {
                self.step_log(now, Input::Direct { peer, direction }, out);
            }
            Event::SnapshotStored { snapshot } => self.on_snapshot_stored(now, snapshot, out),
            Event::SnapshotFailed => self.snapshots.on_failed(now + self.config.retry_interval),
            Event::ChunkRead {
                to,
                snapshot,
                offset,
                data,
            } => self.on_chunk_read(now, to, (snapshot, offset, data), out),
            Event::Received { snapshot, upto } => {
                if let Some(fetch) = self.snapshots.fetch_of(snapshot) {
                    fetch.on_stored(upto);
                }
            }
            Event::Fetched { snapshot } => self.on_fetched(now, snapshot, out),
            Event::FetchFailed { snapshot } => self.snapshots.on_fetch_failed(snapshot),
        }
    }

    /// Fails every pending request, because the member stops.
    pub fn fail_pending(&mut self, out: &mut Effects<L, S>) {
        self.rest.take_leave(out);
        self.fail_requests(out);
    }

    /// Fails all pending requests of a member that goes on.
    fn fail_requests(&mut self, out: &mut Effects<L, S>) {
        self.writes
            .abandon(|ticket, failure| out.push(Effect::Fail { ticket, failure }));
        self.reads
            .abandon(|ticket, failure| out.push(Effect::Fail { ticket, failure }));
    }

    /// Returns the state machine, as of [`Self::applied`].
    pub const fn machine(&self) -> &S {
        &self.state.machine
    }

    /// Returns the index of the last applied command.
    pub const fn applied(&self) -> Position {
        self.state.applied
    }

    /// Returns a fingerprint of the replicated state. It is the same on every member at the same [`Self::applied`].
    pub fn digest(&self) -> u64 {
        self.state.bookkeeping.digest(&self.state.machine)
    }

    /// Returns the newest durable snapshot of this member.
    pub const fn snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshots.newest()
    }

    /// Returns the status of the log.
    pub const fn status(&self) -> Status {
        self.leading.status
    }

    /// Returns the members. [`Effect::Configured`] reports each change.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Returns the log.
    pub const fn log(&self) -> &L {
        &self.log
    }

    /// Returns the number of pending client commands, their size in bytes, and the number of pending reads.
    pub const fn open(&self) -> (usize, u64, usize) {
        let (commands, bytes) = self.writes.open();
        (commands, bytes, self.reads.open())
    }

    /// Returns the state of writes, reads and readmission, by which the explorer of `quorate-sim`
    /// tells replicas apart.
    pub fn request_state(&self) -> impl Debug {
        let requests = (&self.writes, &self.reads, &self.time, &self.notices);
        (
            requests,
            &self.leading,
            &self.early_commits,
            &self.returning,
        )
    }

    fn step_log(&mut self, now: Instant, input: Input<L::Message>, out: &mut Effects<L, S>) {
        let rejected = self.feed(now, input, out);
        debug_assert!(rejected.is_none(), "only proposals and reads are rejected");
    }

    /// Steps the log and carries out its outputs. Returns the rejection, if `input` is a proposal that the log rejects.
    fn feed(
        &mut self,
        now: Instant,
        input: Input<L::Message>,
        out: &mut Effects<L, S>,
    ) -> Option<Rejection> {
        self.take_back_promises(now, out);
        self.rest_on_input(now, &input, out);
        let proposal = match &input {
            Input::Propose { ticket, .. } => Some(*ticket),
            _ => None,
        };
        self.crowd.awaits_first_answer &= !matches!(input, Input::Receive { .. });
        // Other heartbeats than those of a tick confirm reads.
        let mut omits = (!matches!(input, Input::Tick)).then_some(false);
        let mut outbox = core::mem::take(&mut self.outbox);
        self.log.step(now, input, &mut outbox);
        let mut rejected = None;
        for output in outbox.drain() {
            match output {
                Output::Reject { ticket, why } if Some(ticket) == proposal => rejected = Some(why),
                Output::Send { message, .. }
                    if crowd::is_heartbeat(&message)
                        && *omits
                            .get_or_insert_with(|| self.crowd.omits_heartbeats(now, &self.log)) => {
                }
                output => self.on_output(now, output, out),
            }
        }
        self.outbox = outbox;
        self.on_status(out);
        rejected
    }

    fn on_output(
        &mut self,
        now: Instant,
        output: Output<L::Message, L::Record>,
        out: &mut Effects<L, S>,
    ) {
        let is_step_of_write = match &output {
            Output::Persist { .. } | Output::Send { .. } => true,
            Output::Commit(run) => run.batch.is_of_clients(),
            _ => false,
        };
        if !is_step_of_write {
            self.name_all_concerns();
        }
        match output {
            Output::Persist { mark, record } => {
                self.measure_write(now, mark);
                self.returning.written = mark;
                out.push(Effect::Persist { mark, record });
            }
            Output::Send { to, message } => {
                self.rest.on_sending(now, &message);
                self.notices.pass(now, to, message, |message| {
                    let parcel = ReplicaMessage::Log(message);
                    out.push(Effect::Send { to, parcel });
                });
            }
            Output::Commit(run) => {
                self.time.on_committed(now, &run.batch);
                let origin = run.batch.label().origin;
                self.note_proof(&run);
                self.notices.on_committed(now, &run.batch);
                if origin != self.config.id && self.early_commits.told(origin) < run.last() {
                    self.notices.owe(origin);
                }
                if !self.precedes_seal(&run) || !self.condition.may_queue() {
                    // It is void, or the log keeps it for the next start. A leader still measures how
                    // fast commands complete.
                    self.writes.on_applied(&run.batch);
                    return;
                }
                if let Some(run) = self.saves.unapplied(run) {
                    self.backlog.bytes += run.batch.weight();
                    self.backlog.runs.push_back(run);
                }
            }
            Output::ReadReady { ticket, at } => self.on_read_answer(now, ticket, Ok(at), out),
            Output::Reject { ticket, why } => match self.leading.orders.answer(ticket) {
                Some(asked) => asked.tell(OrderAnswer::Declined(why), out),
                None if self.on_wish_answer(ticket, Err(why), out) => {}
                None if self.health.on_transfer_answer(ticket, Err(why), out) => {}
                None => self.on_read_answer(now, ticket, Err(why), out),
            },
            Output::Fetch { from, snapshot } => self.on_fetch(now, from, snapshot, out),
            Output::Install { snapshot } => self.on_install(snapshot, out),
            Output::Reclaim { below } => out.push(Effect::Reclaim { below }),
            Output::Link(event) => out.push(Effect::Link(event)),
            Output::Snapshot { from } => self.snapshots.demand(from),
            Output::Report(report) => self.on_report(report, out),
        }
    }

    fn on_status(&mut self, out: &mut Effects<L, S>) {
        let status = self.log.status();
        let before = core::mem::replace(&mut self.leading.status, status);
        if before.leader.is_none() && status.leader.is_some() {
            self.returning.on_leader();
        }
        let roles = |status: &Status| (status.epoch, status.role, status.leader, status.configured);
        if roles(&before) != roles(&status) || self.is_log_nearly_full() {
            self.name_all_concerns();
        }
        if (before.epoch, before.role) != (status.epoch, status.role) {
            self.crowd.awaits_first_answer = false;
            self.reads.questions.clear();
            self.early_commits.on_leadership();
            self.promotions = Promotions::default();
            self.writes.intake.on_leadership();
            self.disks.on_leadership(status.last);
            self.throttle = Throttle::default();
            self.leading.advance = None;
            self.leading.noop = None;
            self.comparison.on_leadership(status.last);
            // An appointed leader goes on from its own log. A later snapshot on its disk would keep it from storing its own.
            if !self.log.elects() && self.leads() {
                (self.snapshots.fetch, self.snapshots.seeking) = (None, None);
            }
            // The next leader may complete the change that this one has started.
            for asked in self.leading.orders.give_up(Order::Reconfigure) {
                asked.tell(OrderAnswer::Undecided, out);
            }
        }
        // A configuration that is not committed yet, or is lost because less than a quorum has acknowledged it, may be replaced
        // by another one at the same index within one step.
        let open = before.configured > before.committed.min(status.committed);
        // The same holds for one behind a seal.
        let moved = before.configured != status.configured || open || before.epoch != status.epoch;
        if moved && self.leading.told != *self.log.configuration() {
            self.leading.told = self.log.configuration().clone();
            self.versions.on_members();
            self.name_all_concerns();
            out.push(Effect::Configured(self.leading.told.clone()));
        }
    }

    const fn view(&self) -> LogView<'_, L> {
        LogView::new(&self.config, &self.log, &self.leading)
    }

    fn leads(&self) -> bool {
        self.leading.status.role == RoleKind::Leader
    }

    /// Returns a new ticket for a request to the log.
    fn next_ticket(&mut self) -> Ticket {
        self.leading.ticket = self.leading.ticket.next();
        self.leading.ticket
    }
}

impl<L: ReplicatedLog, S: StateMachine> Debug for Replica<L, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("id", &self.config.id)
            .field("status", &self.leading.status)
            .field("applied", &self.state.applied)
            .finish_non_exhaustive()
    }
}
