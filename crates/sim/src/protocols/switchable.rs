//! The log of a `Cluster`, which can change its protocol, for the simulator.

use quorate_core::{NodeId, Policy, Protocol as Kind};
use quorate_switch::{
    OfProtocol, SwitchableConfig, SwitchableLog, SwitchableMessage, SwitchableRecord,
};

use super::{
    PAXOS_LINKED, PRIMARY_BACKUP, PRIMARY_BACKUP_LINKED, PaxosProtocol, RAFT_LINKED, RaftProtocol,
};
use crate::{Claim, Cluster, Member, Protocol, Remembered, Rules};

/// A log that is founded with this protocol. Each start of a member draws its own mode.
#[derive(Clone, Copy, Debug)]
pub(super) struct SwitchableProtocol(pub(super) Kind);

impl Protocol for SwitchableProtocol {
    type Log = SwitchableLog;
    type Notes = ();

    fn name(&self) -> &'static str {
        "switchable"
    }

    fn config(&self, member: &Member) -> SwitchableConfig {
        let policy = Policy {
            protocol: self.0,
            ..Policy::default()
        };
        let mut config =
            SwitchableConfig::new(policy, &member.cluster.members, member.id, member.life);
        config.raft = RAFT_LINKED.linked_config(member);
        config.paxos = PAXOS_LINKED.linked_config(member);
        config.primary_backup = PRIMARY_BACKUP_LINKED.linked_config(member);
        config
    }

    fn set_latest_generation(&self, config: &mut SwitchableConfig, number: u32) {
        config.latest = number;
    }

    fn generation_of(&self, record: &SwitchableRecord) -> u32 {
        record.generation
    }

    fn rules(&self, cluster: &Cluster) -> Rules {
        Rules::majorities(cluster.members.len(), self.0 != Kind::Paxos)
    }

    fn is_appointed(&self) -> bool {
        true
    }

    fn readmits(&self) -> bool {
        true
    }

    fn remembered(&self, record: &SwitchableRecord) -> Vec<Remembered> {
        match &*record.value {
            OfProtocol::Raft(record) => RaftProtocol.remembered(record),
            OfProtocol::Paxos(record) => PaxosProtocol.remembered(record),
            OfProtocol::PrimaryBackup(record) => PRIMARY_BACKUP.remembered(record),
        }
    }

    fn claims(&self, from: NodeId, to: NodeId, message: &SwitchableMessage) -> Vec<Claim> {
        match &*message.value {
            OfProtocol::Raft(frame) => RAFT_LINKED.claims(from, to, frame),
            OfProtocol::Paxos(frame) => PAXOS_LINKED.claims(from, to, frame),
            OfProtocol::PrimaryBackup(frame) => PRIMARY_BACKUP_LINKED.claims(from, to, frame),
        }
    }

    fn describe(&self, message: &SwitchableMessage) -> String {
        let text = match &*message.value {
            OfProtocol::Raft(frame) => RAFT_LINKED.describe(frame),
            OfProtocol::Paxos(frame) => PAXOS_LINKED.describe(frame),
            OfProtocol::PrimaryBackup(frame) => PRIMARY_BACKUP_LINKED.describe(frame),
        };
        format!("g{} {text}", message.generation)
    }
}
