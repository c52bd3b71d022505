//! Inputs of an iteration, and their way to the replica.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::snapshot_format::{EntryPage, MissingEntries};
use quorate_core::{
    Change, Generation, Life, Mark, NodeId, Position, ReadOptions, ReplicatedLog, ReplicationMode,
    SenderInfo, SessionCall, SessionId, SnapshotMeta, StateMachine, Ticket,
};
use quorate_replica::{Clock, Event, ReplicaMessage, Restored};

use super::{Driver, End, Engine, SnapshotTask, Update};

/// Sender of a message, the message, and the facts that came with it.
pub type Arrival<M> = (NodeId, (ReplicaMessage<M>, SenderInfo));

/// Inputs that wait for an iteration, which takes them in the order of these fields. `R` is
/// [`Driver::Request`].
#[non_exhaustive]
pub struct Inputs<M, S, R = Request> {
    /// Last durable record. One that is known already does no harm.
    pub durable: Option<Mark>,
    /// News from the snapshot worker, the checks of files, and the admission.
    pub notices: Vec<Notice<S>>,
    /// Messages that are not [bulk](ReplicaMessage::is_bulk).
    pub control: Vec<Arrival<M>>,
    /// Messages with entries or parts of snapshots.
    pub entries: Vec<Arrival<M>>,
    /// Requests of clients and operators.
    pub requests: Vec<R>,
}

impl<M, S, R> Default for Inputs<M, S, R> {
    fn default() -> Self {
        Self {
            durable: None,
            notices: Vec::new(),
            control: Vec::new(),
            entries: Vec::new(),
            requests: Vec::new(),
        }
    }
}

impl<M, S, R> Inputs<M, S, R> {
    /// Returns `true` if an iteration would take any.
    pub const fn has(&self, accepting: Accepting) -> bool {
        self.durable.is_some()
            || !self.notices.is_empty()
            || !self.control.is_empty()
            || (accepting.entries && !self.entries.is_empty())
            || (accepting.requests && !self.requests.is_empty())
    }
}

/// Inputs that an engine can accept at the moment, beside those that it always does. The others
/// wait in the driver's bounded queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Accepting {
    /// [`Inputs::entries`].
    pub entries: bool,
    /// [`Inputs::requests`].
    pub requests: bool,
}

/// News from work that runs beside the event loop.
#[non_exhaustive]
pub enum Notice<S> {
    /// This snapshot of the own state is durable and has been read back.
    SnapshotStored(SnapshotMeta),
    /// A snapshot of the own state could not be written.
    SnapshotFailed,
    /// A snapshot was not written, because the state's type could not decode it.
    Undecodable,
    /// A chunk for another member was read.
    ChunkRead {
        /// Member that asked for it.
        to: NodeId,
        /// Its snapshot.
        snapshot: SnapshotMeta,
        /// Its offset in bytes.
        offset: u64,
        /// Its content. `None` if it cannot be read.
        data: Option<Bytes>,
    },
    /// A part of the snapshot being fetched is stored.
    Received {
        /// That snapshot.
        snapshot: SnapshotMeta,
        /// Length of the part, in bytes.
        upto: u64,
    },
    /// The snapshot being fetched is complete, verified and durable. If it holds only entries, this
    /// describes it together with the snapshots that it continues.
    Fetched(SnapshotMeta),
    /// The snapshot being fetched could not be stored.
    FetchFailed(SnapshotMeta),
    /// This state was loaded from a snapshot.
    Loaded(Box<Restored<S>>),
    /// Files on disk are damaged, but the state in memory is whole.
    FilesDamaged,
    /// A record of this log in the shared journal is damaged.
    RecordsDamaged,
    /// The admission has founded the cluster.
    Founded,
    /// The snapshot being fetched does not fit on the disk.
    NoRoomToFetch(SnapshotMeta),
    /// The entries that another member lacks were looked up.
    EntriesDescribed {
        /// That member.
        to: NodeId,
        /// Snapshot with the last of them.
        upto: SnapshotMeta,
        /// Their description. `None` if one is not on disk.
        found: Option<MissingEntries>,
    },
    /// Entries that lead to an installed snapshot were read.
    EntriesRead {
        /// Log index of the first.
        first: Position,
        /// That snapshot.
        upto: SnapshotMeta,
        /// The entries. `None` if one is not on disk.
        page: Option<EntryPage>,
    },
    /// This run of a peer has just been accepted, or its host is among those that have
    /// [changed](crate::HostTick::changed).
    ContactChanged(NodeId, Life),
}

/// Request of a client or an operator. The driver chooses the ticket, which the answer repeats.
#[derive(Debug)]
#[non_exhaustive]
pub enum Request {
    /// Proposes a command, or opens or closes a session.
    Write(Ticket, WriteKind, Bytes),
    /// Reads the state.
    Read(Ticket, ReadOptions),
    /// Switches to the newest version of commands.
    Switch(Ticket),
    /// Makes this member the leader: see [`Replica::promote`](quorate_replica::Replica::promote).
    Promote {
        /// Id of the order.
        ticket: Ticket,
        /// Number of the appointment. `None` takes the next free one.
        round: Option<u64>,
        /// `true` if the other members are not asked for newer entries.
        force: bool,
    },
    /// Changes the members.
    Reconfigure(Ticket, Change),
    /// Transfers leadership to this voter, or to the best suited one.
    Transfer(Ticket, Option<NodeId>),
    /// Sets the replication mode of the link to this peer, or of all links. It has no answer.
    SetReplicationMode(Option<NodeId>, ReplicationMode),
    /// Seals the generation with this number. It has no answer.
    Seal(u32),
    /// Tells the member of the generation that follows a seal. It has no answer.
    Succeed(Arc<Generation>),
    /// Says whether a seal is planned. It has no answer.
    ExpectSeal(bool),
    /// Tells a leader who is going to vote. It has no answer.
    ExpectVoters(Vec<NodeId>),
    /// Deletes the entries that stay on disk only for other members and for feeds. It has no answer.
    ForgetEntries,
}

/// Way in which a command is passed to the replica.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum WriteKind {
    /// The state machine checks the command first.
    Plain,
    /// The caller has checked the command on its own thread, so the state machine need not.
    Checked,
    /// It belongs to a session.
    Session(SessionCall),
}

impl WriteKind {
    /// Returns the kind of a command with this session, number, and number up to which replies
    /// were received.
    pub const fn at((session, sequence, received): (SessionId, u64, u64)) -> Self {
        Self::Session(SessionCall::Apply {
            session,
            sequence,
            received,
        })
    }
}

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    pub(super) fn take_inputs<D: Driver<L, S>>(
        &mut self,
        clock: Clock,
        accepting: Accepting,
        inputs: &mut Inputs<L::Message, S, D::Request>,
        driver: &mut D,
    ) -> Result<(), End> {
        if let Some(upto) = inputs.durable.take()
            && self.journal.on_durable(upto)
        {
            self.step(clock, Event::Durable { upto }, driver);
        }
        for notice in inputs.notices.drain(..) {
            self.replica.name_all_concerns();
            self.on_notice(clock, notice, driver);
        }
        self.follow_space(clock, driver);
        let was_unconfirmed = self.replica.is_unconfirmed();
        self.receive(clock, &mut inputs.control, usize::MAX);
        if accepting.entries || self.space.holds_entries {
            let unfit = self.first_unfit(&inputs.entries);
            self.space.holds_entries = unfit.is_some();
            self.receive(clock, &mut inputs.entries, unfit.unwrap_or(usize::MAX));
        }
        // The doubt that an empty member shares must be durable before the old commands are.
        if self.replica.is_unconfirmed() && !was_unconfirmed {
            let recorded = driver.io().record_doubt();
            recorded.map_err(|error| End::DoubtUnrecorded(error.to_string()))?;
        }
        if accepting.requests {
            for request in inputs.requests.drain(..) {
                let request = driver.accept(request, clock, &mut self.replica);
                if !matches!(request, Some(Request::Write(..) | Request::Read(..))) {
                    // The driver may have shown the state to somebody, or have changed the replica.
                    self.replica.note_reader(clock.now);
                    self.replica.name_all_concerns();
                }
                if let Some(request) = request {
                    self.on_request(clock, request, driver);
                }
            }
        }
        Ok(())
    }

    /// Takes room in the journal for messages, and returns the place of the first that finds none.
    fn first_unfit(&mut self, arrivals: &[Arrival<L::Message>]) -> Option<usize> {
        if !self.space.leaves_reserve {
            return None;
        }
        arrivals
            .iter()
            .position(|(_, (message, _))| !self.replica.take_room_for(message))
    }

    fn receive(&mut self, clock: Clock, arrivals: &mut Vec<Arrival<L::Message>>, most: usize) {
        if arrivals.is_empty() {
            return;
        }
        for (from, (message, mut info)) in arrivals.drain(..most.min(arrivals.len())) {
            self.replica
                .receive_in_place(clock, from, message, &mut info, &mut self.effects);
        }
    }

    fn on_notice(&mut self, clock: Clock, notice: Notice<S>, driver: &mut impl Driver<L, S>) {
        let event = match notice {
            Notice::SnapshotStored(snapshot) => {
                self.replay_cost.on_snapshot_stored(clock.now);
                if self.space.is_full {
                    // The space of deleted data has to come back.
                    driver.queue_snapshot_task(SnapshotTask::ForgetEntries);
                }
                Event::SnapshotStored { snapshot }
            }
            Notice::SnapshotFailed | Notice::Undecodable => {
                let is_undecodable = matches!(notice, Notice::Undecodable);
                self.space
                    .on_snapshot_failed(self.replica.snapshot(), is_undecodable);
                self.snapshot_failed_at = Some(clock.now + self.config.limits.snapshot_retry);
                let update = Update::SnapshotFailed { is_undecodable };
                return driver.io().on_update(update);
            }
            Notice::ChunkRead {
                to,
                snapshot,
                offset,
                data,
            } => Event::ChunkRead {
                to,
                snapshot,
                offset,
                data,
            },
            Notice::Received { snapshot, upto } => Event::Received { snapshot, upto },
            Notice::Fetched(snapshot) => Event::Fetched { snapshot },
            Notice::FetchFailed(snapshot) => {
                self.replica.on_fetch_refused(snapshot);
                Event::FetchFailed { snapshot }
            }
            Notice::NoRoomToFetch(snapshot) => {
                self.space.on_no_room_to_fetch(self.replica.snapshot());
                Event::FetchFailed { snapshot }
            }
            Notice::EntriesDescribed { to, upto, found } => {
                let out = &mut self.effects;
                return (self.replica).on_entries_described(clock.now, to, upto, found, out);
            }
            Notice::EntriesRead { first, upto, page } => {
                return (self.replica).on_entries_read(first, upto, page, &mut self.effects);
            }
            Notice::Loaded(restored) => {
                self.replica.on_snapshot_dropped();
                self.replica.loaded(*restored, &mut self.effects);
                let failed = self.replica.failed_command().cloned();
                return driver.io().on_update(Update::FailedCommand(failed));
            }
            Notice::FilesDamaged => {
                // If the state is not usable now, the next check asks again.
                self.replica.request_snapshot();
                driver.queue_snapshot_task(SnapshotTask::ForgetEntries);
                return;
            }
            Notice::RecordsDamaged => return self.replace_records(clock),
            Notice::Founded => return self.on_founded(clock),
            Notice::ContactChanged(peer, life) => {
                self.campaign_first(clock);
                return (self.replica).on_contact_changed(peer, life, &mut self.effects);
            }
        };
        self.step(clock, event, driver);
    }

    fn on_founded(&mut self, clock: Clock) {
        self.replica.found(clock.now);
        self.awaits_first_leader = self.config.leads_first;
        self.campaign_first(clock);
    }

    fn campaign_first(&mut self, clock: Clock) {
        if self.awaits_first_leader {
            self.replica.campaign_first(clock.now);
        }
    }

    fn on_request(&mut self, clock: Clock, request: Request, driver: &mut impl Driver<L, S>) {
        let (replica, out) = (&mut self.replica, &mut self.effects);
        match request {
            Request::Write(ticket, kind, command) => match kind {
                WriteKind::Plain => replica.submit(clock, ticket, command, out),
                WriteKind::Checked => replica.submit_checked(clock, ticket, command, out),
                WriteKind::Session(call) => replica.call(clock, ticket, call, command, out),
            },
            Request::Read(ticket, options) => {
                replica.read(clock, ticket, options, out);
                if !options.level.is_linearizable() {
                    // A read that is ready must run before the next call into the replica changes
                    // the state.
                    self.perform_and_flush(clock, driver);
                }
            }
            Request::Seal(generation) => replica.seal(clock, generation, out),
            Request::Succeed(next) => _ = replica.succeed(&next, out),
            Request::ExpectSeal(is_expected) => replica.expect_seal(is_expected),
            Request::ExpectVoters(voters) => replica.expect_voters(&voters),
            Request::ForgetEntries => _ = driver.queue_snapshot_task(SnapshotTask::ForgetEntries),
            Request::Switch(ticket) => replica.switch_version(clock, ticket, out),
            Request::Promote {
                ticket,
                round,
                force,
            } => replica.promote(clock, ticket, (round, force), out),
            Request::Reconfigure(ticket, change) => replica.reconfigure(clock, ticket, change, out),
            Request::Transfer(ticket, to) => replica.transfer(clock, ticket, to, out),
            Request::SetReplicationMode(peer, direction) => {
                self.step(clock, Event::Direct { peer, direction }, driver);
            }
        }
    }
}
