//! Choice of the protocol at run time.

use std::sync::Arc;

use quorate_core::{NodeId, Policy, Protocol, ReplicatedLog, StateMachine};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
use quorate_raft::{Raft, RaftConfig};
use quorate_replication::{Linked, LinkedConfig};

use crate::host::LogConfig;

impl<S: StateMachine> LogConfig<S> {
    /// Chooses the protocol, the replication mode and the durability by a policy, such as
    /// `"paxos/pull".parse()?`. The log is then that of `quorate-kv`: the protocol within `Linked`.
    ///
    /// Timeouts are the defaults, and there are no leases. Each read names its own level. With
    /// primary-backup, the first of the `voters` is the first primary.
    pub fn with_policy(
        policy: Policy,
        voters: &[NodeId],
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        let (write_ack, empty) = (policy.write_ack, Arc::new(empty));
        let log = match policy.protocol {
            Protocol::Raft => {
                Self::linked::<Raft>(policy, voters, RaftConfig::for_voters(voters), empty)
            }
            Protocol::Paxos => {
                Self::linked::<Paxos>(policy, voters, PaxosConfig::for_voters(voters), empty)
            }
            Protocol::PrimaryBackup => {
                let config = PrimaryBackupConfig {
                    write_ack,
                    ..PrimaryBackupConfig::for_voters(voters)
                };
                Self::linked::<PrimaryBackup>(policy, voters, config, empty)
            }
        };
        log.durability(policy.durability)
    }

    fn linked<L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static>(
        policy: Policy,
        voters: &[NodeId],
        config: L::Config,
        empty: Arc<dyn Fn() -> S + Send + Sync>,
    ) -> Self {
        let voters = voters.to_vec();
        let linked =
            move |id, life| LinkedConfig::new(config.clone(), id, life, &voters, policy.strategy);
        Self::of::<Linked<L>>(Box::new(linked), empty)
    }
}
