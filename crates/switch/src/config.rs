//! Settings of a log for each protocol that it may get.

use quorate_core::{Generation, Life, NodeId, Policy, Protocol};
use quorate_paxos::PaxosConfig;
use quorate_primary_backup::PrimaryBackupConfig;
use quorate_raft::RaftConfig;
use quorate_replication::LinkedConfig;

/// Settings of a [`SwitchableLog`](crate::SwitchableLog).
#[derive(Clone, Debug)]
pub struct SwitchableConfig {
    /// Settings for Raft.
    pub raft: LinkedConfig<RaftConfig>,
    /// Settings for Multi-Paxos.
    pub paxos: LinkedConfig<PaxosConfig>,
    /// Settings for primary-backup. A later generation has its own acknowledgement.
    pub primary_backup: LinkedConfig<PrimaryBackupConfig>,
    /// Number of the latest generation that is known to exist. An earlier one starts retired.
    pub latest: u32,
    /// Protocol of the first generation, which its records and messages do not name.
    pub(crate) first: Protocol,
    /// Generation of the newest snapshot, unless that is the first.
    pub(crate) generation: Option<Generation>,
}

impl SwitchableConfig {
    /// Returns the default settings of a log that these `voters` have founded with this `policy`.
    pub fn new(policy: Policy, voters: &[NodeId], id: NodeId, life: Life) -> Self {
        let primary_backup = PrimaryBackupConfig {
            write_ack: policy.write_ack,
            ..PrimaryBackupConfig::for_voters(voters)
        };
        let mode = policy.strategy;
        Self {
            raft: LinkedConfig::new(RaftConfig::for_voters(voters), id, life, voters, mode),
            paxos: LinkedConfig::new(PaxosConfig::for_voters(voters), id, life, voters, mode),
            primary_backup: LinkedConfig::new(primary_backup, id, life, voters, mode),
            latest: 0,
            first: policy.protocol,
            generation: None,
        }
    }

    /// Adds founders without a vote.
    pub fn with_learners(mut self, learners: &[NodeId]) -> Self {
        for list in [
            &mut self.raft.members,
            &mut self.raft.log.learners,
            &mut self.paxos.members,
            &mut self.paxos.log.learners,
            &mut self.primary_backup.members,
            &mut self.primary_backup.log.learners,
        ] {
            list.extend(learners);
        }
        self
    }

    /// Returns the settings with which the files of such a log are read, while it does not run.
    pub fn for_reading(policy: Policy, voters: &[NodeId]) -> Self {
        Self::new(policy, voters, NodeId::ZERO, Life(1))
    }

    /// Returns the number of the present generation.
    pub(crate) fn number(&self) -> u32 {
        self.generation.as_ref().map_or(0, |present| present.number)
    }

    /// Returns the protocol of the present generation.
    pub(crate) fn protocol(&self) -> Protocol {
        self.generation
            .as_ref()
            .map_or(self.first, |present| present.policy.protocol)
    }
}
