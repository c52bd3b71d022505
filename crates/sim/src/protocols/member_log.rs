//! One log type for voters and for learners that only pull.

use std::convert::identity;
use std::time::Duration;

use quorate_core::{
    Appended, Batch, ByteBudget, Committed, Configuration, Epoch, Founders, Input, Instant,
    LinkStatus, Mark, NodeId, Outbox, Participation, PeerStatus, PersistedState, Position,
    ReplicatedLog, RestoreError, SenderInfo, SnapshotMeta, Status, SurvivingLog, VisitBatches,
    WriteAck,
};
use quorate_replication::{Frame, LearnedRecord, Learner, LearnerConfig, Linked, LinkedConfig};
use serde::{Deserialize, Serialize};

/// A voter or a learner.
pub enum MemberLog<L: ReplicatedLog> {
    Voter(Box<Linked<L>>, Outbox<Linked<L>>),
    Learner(Box<Learner<L>>, Outbox<Learner<L>>),
}

/// Config of a voter or a learner.
pub enum MemberConfig<C> {
    Voter(Box<LinkedConfig<C>>),
    Learner(Box<LearnerConfig>),
}

/// Record of a voter or a learner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MemberRecord<R> {
    Log(R),
    Learned(LearnedRecord),
}

impl<R: quorate_core::Record> quorate_core::Record for MemberRecord<R> {
    fn appended(&self) -> Option<Appended> {
        match self {
            Self::Log(record) => record.appended(),
            Self::Learned(_) => None,
        }
    }
}

impl<R: VisitBatches> VisitBatches for MemberRecord<R> {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        match self {
            Self::Log(record) => record.batches(visit),
            Self::Learned(record) => record.batches(visit),
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        match self {
            Self::Log(record) => record.batches_mut(visit),
            Self::Learned(record) => record.batches_mut(visit),
        }
    }
}

/// Evaluates the same expression for either variant.
macro_rules! either {
    ($member:expr, $log:ident => $what:expr) => {
        match $member {
            MemberLog::Voter($log, _) => $what,
            MemberLog::Learner($log, _) => $what,
        }
    };
}

impl<L: ReplicatedLog> ReplicatedLog for MemberLog<L> {
    type Config = MemberConfig<L::Config>;
    type Message = Frame<L::Message>;
    type Record = MemberRecord<L::Record>;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(config: Self::Config, budget: &ByteBudget) -> Self::Config {
        match config {
            MemberConfig::Voter(config) => {
                MemberConfig::Voter(Box::new(Linked::<L>::within(*config, budget)))
            }
            MemberConfig::Learner(config) => {
                MemberConfig::Learner(Box::new(Learner::<L>::within(*config, budget)))
            }
        }
    }

    fn founders(config: &mut Self::Config, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        match config {
            MemberConfig::Voter(config) => Linked::<L>::founders(config, new),
            MemberConfig::Learner(config) => Learner::<L>::founders(config, new),
        }
    }

    fn restore(
        config: Self::Config,
        now: Instant,
        memory: PersistedState<'_, Self::Record>,
    ) -> Result<Self, RestoreError> {
        let PersistedState {
            records,
            durable,
            snapshot,
            configuration,
        } = memory;
        Ok(match config {
            MemberConfig::Voter(config) => {
                let mut records = records.map(|(mark, record)| match record {
                    MemberRecord::Log(record) => (mark, record),
                    MemberRecord::Learned(_) => panic!("a learner's record in a voter's journal"),
                });
                let memory = PersistedState {
                    records: &mut records,
                    durable,
                    snapshot,
                    configuration,
                };
                let log = Linked::restore(*config, now, memory)?;
                Self::Voter(Box::new(log), Outbox::new())
            }
            MemberConfig::Learner(config) => {
                let mut records = records.map(|(mark, record)| match record {
                    MemberRecord::Learned(record) => (mark, record),
                    MemberRecord::Log(_) => panic!("a voter's record in a learner's journal"),
                });
                let memory = PersistedState {
                    records: &mut records,
                    durable,
                    snapshot,
                    configuration,
                };
                let log = Learner::restore(*config, now, memory)?;
                Self::Learner(Box::new(log), Outbox::new())
            }
        })
    }

    fn surviving(
        config: &Self::Config,
        records: &mut dyn Iterator<Item = (Mark, Self::Record)>,
    ) -> Option<SurvivingLog> {
        let MemberConfig::Voter(config) = config else {
            return None;
        };
        let mut records = records.map_while(|(mark, record)| match record {
            MemberRecord::Log(record) => Some((mark, record)),
            MemberRecord::Learned(_) => None,
        });
        Linked::<L>::surviving(config, &mut records)
    }

    fn take_back(&mut self, now: Instant, lost: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        let Self::Voter(log, outbox) = self else {
            return false;
        };
        let follows = log.take_back(now, lost, outbox);
        let outputs = outbox.drain();
        outputs.for_each(|output| out.push(output.map(identity, MemberRecord::Log)));
        follows
    }

    fn step(&mut self, now: Instant, input: Input<Self::Message>, out: &mut Outbox<Self>) {
        match self {
            Self::Voter(log, outbox) => {
                log.step(now, input, outbox);
                outbox
                    .drain()
                    .for_each(|output| out.push(output.map(identity, MemberRecord::Log)));
            }
            Self::Learner(log, outbox) => {
                log.step(now, input, outbox);
                outbox
                    .drain()
                    .for_each(|output| out.push(output.map(identity, MemberRecord::Learned)));
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        either!(self, log => log.deadline())
    }

    fn status(&self) -> Status {
        either!(self, log => log.status())
    }

    fn configuration(&self) -> &Configuration {
        either!(self, log => log.configuration())
    }

    fn peers(&self) -> Vec<PeerStatus> {
        either!(self, log => log.peers())
    }

    fn lease(&self, now: Instant) -> Option<Position> {
        either!(self, log => log.lease(now))
    }

    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        either!(self, log => log.stored_with(peer))
    }

    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        either!(self, log => log.chosen(at, bytes_max))
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        either!(self, log => log.held(at, bytes_max))
    }

    fn last_configuration(&self) -> Option<Configuration> {
        either!(self, log => log.last_configuration())
    }

    fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool {
        either!(self, log => log.keep_offer(snapshot))
    }

    fn expect_snapshot(
        &mut self,
        snapshot: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) {
        either!(self, log => log.expect_snapshot(snapshot, configured));
    }

    fn write_ack(&self) -> WriteAck {
        either!(self, log => log.write_ack())
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        either!(self, log => log.heartbeat_interval())
    }

    fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        either!(self, log => log.on_host_heard(peer, at));
    }

    fn set_next_heartbeat(&mut self, at: Instant) {
        either!(self, log => log.set_next_heartbeat(at));
    }

    fn campaign_first(&mut self, now: Instant) {
        either!(self, log => log.campaign_first(now));
    }

    fn largest_quorum(&self) -> Option<usize> {
        either!(self, log => log.largest_quorum())
    }

    fn is_sound(&self) -> bool {
        either!(self, log => log.is_sound())
    }

    fn links(&self) -> Vec<LinkStatus> {
        either!(self, log => log.links())
    }

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        either!(self, log => log.on_round_trip(peer, trip));
    }

    fn describe(&self, info: &mut SenderInfo) {
        either!(self, log => log.describe(info));
    }

    fn on_sender(&mut self, now: Instant, from: NodeId, info: &SenderInfo) {
        either!(self, log => log.on_sender(now, from, info));
    }

    fn participate(&mut self, now: Instant, participation: Participation) {
        either!(self, log => log.participate(now, participation));
    }

    fn disproves(&self, peer: NodeId) -> bool {
        either!(self, log => log.disproves(peer))
    }

    fn disproved_by(&self) -> Option<NodeId> {
        either!(self, log => log.disproved_by())
    }
}
