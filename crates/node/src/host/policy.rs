//! Choice of the protocol at run time.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Policy, StateMachine};
use quorate_paxos::Lease as PaxosLease;
use quorate_placement::Timing;
use quorate_raft::{Lease as RaftLease, RaftConfig};
use quorate_switch::{SwitchableConfig, SwitchableLog};

use crate::host::LogConfig;
use crate::log::machines::Machines;

/// The defaults of Raft and Multi-Paxos.
pub const DEFAULT_TIMING: Timing = Timing {
    election_timeout: Duration::from_millis(300),
    lease_drift_ppm: None,
};

/// Returns the settings of Raft for these first voters and this timing.
pub fn raft_config(voters: &[NodeId], timing: Timing) -> RaftConfig {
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
    /// `"paxos/pull".parse()?`. Its records and messages are those of the protocol within `Linked`.
    ///
    /// Timeouts are the defaults, and there are no leases. Each read names its own level. With
    /// primary-backup, the first of the `voters` is the first primary.
    pub fn with_policy(
        policy: Policy,
        voters: &[NodeId],
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self::with_timing(policy, 0, voters, DEFAULT_TIMING, Arc::new(empty))
    }

    /// Describes a log that was founded with this `policy`, and has reached this `generation`.
    #[doc(hidden)]
    pub fn with_timing(
        policy: Policy,
        generation: u32,
        voters: &[NodeId],
        timing: Timing,
        empty: Arc<dyn Machines<S>>,
    ) -> Self {
        let voters = voters.to_vec();
        let config = move |id, life| {
            let mut config = SwitchableConfig::new(policy, &voters, id, life);
            config.latest = generation;
            config.raft.log = raft_config(&voters, timing);
            let paxos = &mut config.paxos.log;
            paxos.election_timeout = timing.election_timeout;
            paxos.heartbeat_interval = config.raft.log.heartbeat_interval;
            paxos.lease = timing
                .lease_drift_ppm
                .map(|drift_ppm| PaxosLease { drift_ppm });
            let patience = &mut config.primary_backup.log.patience;
            *patience = timing.election_timeout.max(*patience);
            config
        };
        Self::of::<SwitchableLog>(Box::new(config), empty).durability(policy.durability)
    }
}
