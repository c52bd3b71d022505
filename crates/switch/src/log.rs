//! The log that runs the protocol of one generation at a time.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Decoder, Envelope, Epoch, Founders, Generation,
    Input, Instant, LinkStatus, Mark, NodeId, Outbox, Output, Participation, PeerStatus,
    PersistedState, Position, Protocol, Rejection, ReplicatedLog, RestoreError, RoleKind,
    RunningGeneration, SenderInfo, SnapshotMeta, Status, SurvivingLog, WriteAck,
};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::Linked;

use crate::encoding::{any, decode_message, decode_record};
use crate::protocols::{Entrance, Switchable};
use crate::{OfProtocol, SwitchableConfig, SwitchableMessage, SwitchableRecord};

/// Largest number of messages that wait for the first record of a generation. Further ones are lost.
const WITHHELD_MAX: usize = 256;

type Out = Outbox<SwitchableLog>;
type AnyRunning = OfProtocol<Box<Running<Raft>>, Box<Running<Paxos>>, Box<Running<PrimaryBackup>>>;

/// Evaluates an expression with `$name` as the type of a [`Protocol`].
macro_rules! with_type {
    ($protocol:expr, $name:ident => $result:expr) => {
        match $protocol {
            Protocol::Raft => {
                type $name = Raft;
                $result
            }
            Protocol::Paxos => {
                type $name = Paxos;
                $result
            }
            Protocol::PrimaryBackup => {
                type $name = PrimaryBackup;
                $result
            }
        }
    };
}

/// Log whose protocol is chosen at run time, and can differ in each generation.
pub struct SwitchableLog {
    running: AnyRunning,
    journal: Journal,
    is_retired: bool,
    /// Settings for the next generation, which also takes over the two following fields.
    config: Box<SwitchableConfig>,
    participation: Participation,
    has_room: bool,
}

struct Running<P: Switchable> {
    log: Linked<P>,
    outbox: Outbox<Linked<P>>,
}

/// The records of the present generation, which follow those of earlier ones.
#[derive(Default)]
struct Journal {
    generation: u32,
    written: Mark,
    /// First record, until the next step writes it.
    unwritten: Option<SwitchableRecord>,
    /// Mark of that record until it is durable. The protocol takes it for durable from the start,
    /// so its messages wait here.
    awaited: Option<Mark>,
    withheld: Vec<(NodeId, SwitchableMessage)>,
    /// Mark below which the next step reclaims the records of earlier generations.
    obsolete_below: Option<Mark>,
}

impl Journal {
    fn on_durable(&mut self, upto: Mark, out: &mut Out) {
        if let Some(first) = self.awaited.take_if(|first| *first <= upto) {
            self.obsolete_below = Some(first);
            for (to, message) in core::mem::take(&mut self.withheld) {
                out.send(to, message);
            }
        }
    }
}

impl<P: Switchable> Running<P> {
    /// Restores the protocol from the records of its generation, or lets it enter that.
    fn restore(
        config: &SwitchableConfig,
        mut now: Instant,
        stored: PersistedState<'_, SwitchableRecord>,
        journal: &mut Journal,
    ) -> Result<Box<Self>, RestoreError> {
        let own = P::config(config).clone();
        let number = config.number();
        let mut has_later = false;
        let records = stored.records.filter_map(|(mark, record)| {
            has_later |= record.generation > number;
            Some((mark, P::own_record(number, record)?))
        });
        let mut records = records.peekable();
        let mut first = None;
        if let Some((generation, snapshot)) = config.generation.as_ref().zip(stored.snapshot) {
            journal.obsolete_below = records.peek().map(|(mark, _)| *mark);
            if journal.obsolete_below.is_none() {
                let is_named = generation.leader == own.id && generation.leader_life == own.life;
                let leads = is_named && snapshot.epoch == generation.epoch;
                let mark = stored.durable.next();
                let configured = stored.configuration.clone();
                let record = P::entrance_record(Entrance {
                    generation,
                    snapshot,
                    configured,
                    mark,
                    leads,
                });
                journal.unwritten = Some(P::tag_record(number, record.clone()));
                journal.awaited = Some(mark);
                journal.written = mark;
                first = Some((mark, record));
                if leads {
                    // As if it had started so long ago that its election timeout has passed.
                    now = Instant::ZERO + now.since(Instant::ZERO + P::longest_wait(&own.log));
                }
            }
        }
        let of_generation = PersistedState {
            records: &mut first.into_iter().chain(&mut records),
            durable: journal.written,
            snapshot: stored.snapshot,
            configuration: stored.configuration,
        };
        let log = Linked::restore(own, now, of_generation);
        records.for_each(drop);
        if has_later {
            // The snapshot of that generation is damaged. Its promises must not be forgotten.
            let snapshot = stored
                .snapshot
                .map_or(Position::ZERO, |newest| newest.position);
            return Err(RestoreError::MissingSnapshot {
                compacted: snapshot.next(),
                snapshot,
            });
        }
        Ok(Box::new(Self {
            log: log?,
            outbox: Outbox::new(),
        }))
    }

    fn step(
        &mut self,
        now: Instant,
        input: Input<SwitchableMessage>,
        journal: &mut Journal,
        out: &mut Out,
    ) {
        if let Some(input) = input.try_map(|message| P::own_message(journal.generation, message)) {
            self.log.step(now, input, &mut self.outbox);
        }
        self.pass_on(journal, out);
    }

    fn pass_on(&mut self, journal: &mut Journal, out: &mut Out) {
        if let Some(record) = journal.unwritten.take() {
            let mark = journal.written;
            out.push(Output::Persist { mark, record });
        }
        if let Some(below) = journal.obsolete_below.take() {
            out.push(Output::Reclaim { below });
        }
        let number = journal.generation;
        for output in self.outbox.drain() {
            if let Output::Persist { mark, .. } = output {
                journal.written = mark;
            }
            match output.map(
                |frame| P::tag_message(number, frame),
                |record| P::tag_record(number, record),
            ) {
                Output::Send { to, message } if journal.awaited.is_some() => {
                    if journal.withheld.len() < WITHHELD_MAX {
                        journal.withheld.push((to, message));
                    }
                }
                output => out.push(output),
            }
        }
    }
}

/// Implements methods by calling them on the running protocol.
macro_rules! forward {
    ($(fn $name:ident(&self $(, $argument:ident: $kind:ty)*) $(-> $result:ty)?;)*) => {$(
        fn $name(&self $(, $argument: $kind)*) $(-> $result)? {
            any!(&self.running, running => running.log.$name($($argument),*))
        }
    )*};
    ($(fn $name:ident(&mut self $(, $argument:ident: $kind:ty)*) $(-> $result:ty)?;)*) => {$(
        fn $name(&mut self $(, $argument: $kind)*) $(-> $result)? {
            any!(&mut self.running, running => running.log.$name($($argument),*))
        }
    )*};
}

impl ReplicatedLog for SwitchableLog {
    type Config = SwitchableConfig;
    type Message = SwitchableMessage;
    type Record = SwitchableRecord;
    /// Drivers ask [`Self::elects`] instead.
    const ELECTS: bool = false;
    const CAN_BE_REPAIRED: bool = true;

    fn within(config: SwitchableConfig, budget: &ByteBudget) -> SwitchableConfig {
        SwitchableConfig {
            raft: Linked::<Raft>::within(config.raft, budget),
            paxos: Linked::<Paxos>::within(config.paxos, budget),
            primary_backup: Linked::<PrimaryBackup>::within(config.primary_backup, budget),
            ..config
        }
    }

    fn member_id(config: &mut SwitchableConfig, id: NodeId) -> NodeId {
        Linked::<Raft>::member_id(&mut config.raft, id);
        Linked::<Paxos>::member_id(&mut config.paxos, id);
        Linked::<PrimaryBackup>::member_id(&mut config.primary_backup, id)
    }

    fn reseed(config: &mut SwitchableConfig, seed: u64) {
        Linked::<Raft>::reseed(&mut config.raft, seed);
        Linked::<Paxos>::reseed(&mut config.paxos, seed);
    }

    fn founders(
        config: &mut SwitchableConfig,
        instead: Option<&Founders>,
    ) -> Option<(NodeId, Founders)> {
        let raft = Linked::<Raft>::founders(&mut config.raft, instead);
        let paxos = Linked::<Paxos>::founders(&mut config.paxos, instead);
        let primary_backup = Linked::<PrimaryBackup>::founders(&mut config.primary_backup, instead);
        match config.first {
            Protocol::Raft => raft,
            Protocol::Paxos => paxos,
            Protocol::PrimaryBackup => primary_backup,
        }
    }

    fn first_record(
        config: &SwitchableConfig,
        base: Position,
    ) -> Option<(Epoch, SwitchableRecord)> {
        with_type!(config.first, P => {
            let (epoch, record) = P::first_record(&<P as Switchable>::config(config).log, base)?;
            Some((epoch, P::tag_record(0, record)))
        })
    }

    fn message_decoder<E: Envelope>(
        config: &SwitchableConfig,
    ) -> Decoder<(E::Of<SwitchableMessage>, SenderInfo)> {
        with_type!(config.first, P => decode_message::<P, E>)
    }

    fn record_decoder(config: &SwitchableConfig) -> Decoder<SwitchableRecord> {
        with_type!(config.first, P => decode_record::<P>)
    }

    fn set_generation(config: &mut SwitchableConfig, generation: &Generation) {
        config.primary_backup.log.write_ack = generation.policy.write_ack;
        config.generation = Some(generation.clone());
    }

    fn restore(
        config: SwitchableConfig,
        now: Instant,
        stored: PersistedState<'_, SwitchableRecord>,
    ) -> Result<Self, RestoreError> {
        let mut journal = Journal {
            generation: config.number(),
            written: stored.durable,
            ..Journal::default()
        };
        let running = match config.protocol() {
            Protocol::Raft => {
                OfProtocol::Raft(Running::restore(&config, now, stored, &mut journal)?)
            }
            Protocol::Paxos => {
                OfProtocol::Paxos(Running::restore(&config, now, stored, &mut journal)?)
            }
            Protocol::PrimaryBackup => {
                OfProtocol::PrimaryBackup(Running::restore(&config, now, stored, &mut journal)?)
            }
        };
        Ok(Self {
            running,
            is_retired: config.number() < config.latest,
            journal,
            config: Box::new(config),
            participation: Participation::Full,
            has_room: true,
        })
    }

    fn surviving(
        config: &SwitchableConfig,
        records: &mut dyn Iterator<Item = (Mark, SwitchableRecord)>,
    ) -> Option<SurvivingLog> {
        let number = config.number();
        let mut has_later = false;
        let records = records.inspect(|(_, record)| has_later |= record.generation > number);
        let surviving = with_type!(config.protocol(), P => {
            let own = |(mark, record)| Some((mark, P::own_record(number, record)?));
            P::surviving(&<P as Switchable>::config(config).log, &mut records.filter_map(own))
        });
        surviving.filter(|_| !has_later)
    }

    fn take_back(&mut self, now: Instant, log: SurvivingLog, out: &mut Out) -> bool {
        !self.is_retired
            && any!(&mut self.running, running => {
                let follows = running.log.take_back(now, log, &mut running.outbox);
                running.pass_on(&mut self.journal, out);
                follows
            })
    }

    fn step(&mut self, now: Instant, input: Input<SwitchableMessage>, out: &mut Out) {
        match input {
            Input::Room { available } => self.has_room = available,
            Input::Direct {
                peer: None,
                direction,
            } => {
                self.config.raft.direction = direction;
                self.config.paxos.direction = direction;
                self.config.primary_backup.direction = direction;
            }
            Input::Durable { upto } if !self.is_retired => self.journal.on_durable(upto, out),
            Input::Propose { ticket, .. }
            | Input::Read { ticket }
            | Input::Promote { ticket, .. }
            | Input::Reconfigure { ticket, .. }
            | Input::Transfer { ticket, .. }
                if self.is_retired =>
            {
                let Status { leader, epoch, .. } = self.status();
                let why = Rejection::NotLeader { leader, epoch };
                out.push(Output::Reject { ticket, why });
            }
            _ => {}
        }
        if !self.is_retired {
            any!(&mut self.running, running => running.step(now, input, &mut self.journal, out));
        }
    }

    fn generation(&self) -> Option<RunningGeneration> {
        Some(RunningGeneration {
            number: self.journal.generation,
            is_retired: self.is_retired,
        })
    }

    fn retire(&mut self) {
        self.is_retired = true;
    }

    fn begin_generation(
        &mut self,
        now: Instant,
        next: &Generation,
        snapshot: SnapshotMeta,
        configuration: Option<(Position, Configuration)>,
    ) -> Result<(), RestoreError> {
        let mut config = (*self.config).clone();
        Self::set_generation(&mut config, next);
        let Journal {
            written, unwritten, ..
        } = &self.journal;
        let stored = PersistedState {
            records: &mut core::iter::empty(),
            // A log that has started retired has not written its first record.
            durable: if unwritten.is_some() {
                written.prev()
            } else {
                *written
            },
            snapshot: Some(snapshot),
            configuration,
        };
        let former = core::mem::replace(self, Self::restore(config, now, stored)?);
        if former.participation != Participation::Full {
            self.participate(now, former.participation);
        }
        if !former.has_room {
            self.has_room = false;
            let available = false;
            any!(&mut self.running, running => {
                running.log.step(now, Input::Room { available }, &mut running.outbox);
            });
        }
        Ok(())
    }

    fn participate(&mut self, now: Instant, participation: Participation) {
        self.participation = participation;
        any!(&mut self.running, running => running.log.participate(now, participation));
    }

    fn deadline(&self) -> Option<Instant> {
        any!(&self.running, running => running.log.deadline()).filter(|_| !self.is_retired)
    }

    fn status(&self) -> Status {
        let mut status = any!(&self.running, running => running.log.status());
        if self.is_retired {
            status.leader = None;
            if status.role != RoleKind::Learner {
                status.role = RoleKind::Follower;
            }
        }
        status
    }

    fn peers(&self) -> Vec<PeerStatus> {
        if self.is_retired {
            return Vec::new();
        }
        any!(&self.running, running => running.log.peers())
    }

    fn lease(&self, now: Instant) -> Option<Position> {
        any!(&self.running, running => running.log.lease(now)).filter(|_| !self.is_retired)
    }

    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        any!(&self.running, running => running.log.stored_with(peer)).filter(|_| !self.is_retired)
    }

    forward! {
        fn elects(&self) -> bool;
        fn too_far(&self) -> Option<Duration>;
        fn configuration(&self) -> &Configuration;
        fn rewritten_bytes(&self) -> Option<u64>;
        fn last_configuration(&self) -> Option<Configuration>;
        fn write_ack(&self) -> WriteAck;
        fn heartbeat_interval(&self) -> Option<Duration>;
        fn largest_quorum(&self) -> Option<usize>;
        fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed>;
        fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)>;
        fn ballot_at(&self, at: Position) -> Option<Epoch>;
        fn is_sound(&self) -> bool;
        fn links(&self) -> Vec<LinkStatus>;
        fn describe(&self, info: &mut SenderInfo);
        fn disproves(&self, peer: NodeId) -> bool;
        fn disproved_by(&self) -> Option<NodeId>;
    }

    forward! {
        fn expect_snapshot(&mut self, snapshot: SnapshotMeta, configured: Option<(Position, Configuration)>);
        fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool;
        fn on_host_heard(&mut self, peer: NodeId, at: Instant);
        fn set_next_heartbeat(&mut self, at: Instant);
        fn campaign_first(&mut self, now: Instant);
        fn on_round_trip(&mut self, peer: NodeId, trip: Duration);
        fn on_sender(&mut self, now: Instant, from: NodeId, info: &SenderInfo);
    }
}
