//! Choice of the protocol at run time.

use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::Timing;
use quorate_core::{NodeId, Policy, Protocol, ReplicatedLog, StateMachine};
use quorate_paxos::{Lease as PaxosLease, Paxos, PaxosConfig};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
use quorate_raft::{Lease as RaftLease, Raft, RaftConfig};
use quorate_replication::{Linked, LinkedConfig};

use crate::host::LogConfig;
use crate::log::machines::Machines;

/// The defaults of Raft and Multi-Paxos.
pub(crate) const DEFAULT_TIMING: Timing = Timing {
    election_timeout: Duration::from_millis(300),
    lease_drift_ppm: None,
};

pub(crate) fn raft_config(voters: &[NodeId], timing: Timing) -> RaftConfig {
    let mut config = RaftConfig::for_voters(voters);
    config.election_timeout = timing.election_timeout;
    config.heartbeat_interval = config.heartbeat_interval.min(timing.election_timeout / 6);
    config.lease = timing
        .lease_drift_ppm
        .map(|drift_ppm| RaftLease { drift_ppm });
    config
}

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
        Self::with_timing(policy, voters, DEFAULT_TIMING, Arc::new(empty))
    }

    pub(crate) fn with_timing(
        policy: Policy,
        voters: &[NodeId],
        timing: Timing,
        empty: Arc<dyn Machines<S>>,
    ) -> Self {
        let raft = raft_config(voters, timing);
        let log = match policy.protocol {
            Protocol::Raft => Self::linked::<Raft>(policy, voters, raft, empty),
            Protocol::Paxos => {
                let config = PaxosConfig {
                    election_timeout: raft.election_timeout,
                    heartbeat_interval: raft.heartbeat_interval,
                    lease: timing
                        .lease_drift_ppm
                        .map(|drift_ppm| PaxosLease { drift_ppm }),
                    ..PaxosConfig::for_voters(voters)
                };
                Self::linked::<Paxos>(policy, voters, config, empty)
            }
            Protocol::PrimaryBackup => {
                let mut config = PrimaryBackupConfig::for_voters(voters);
                config.write_ack = policy.write_ack;
                config.patience = config.patience.max(timing.election_timeout);
                Self::linked::<PrimaryBackup>(policy, voters, config, empty)
            }
        };
        log.durability(policy.durability)
    }

    fn linked<L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static>(
        policy: Policy,
        voters: &[NodeId],
        config: L::Config,
        empty: Arc<dyn Machines<S>>,
    ) -> Self {
        let voters = voters.to_vec();
        let linked =
            move |id, life| LinkedConfig::new(config.clone(), id, life, &voters, policy.strategy);
        Self::of::<Linked<L>>(Box::new(linked), empty)
    }
}
