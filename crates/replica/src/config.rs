//! Settings of a replica.

use core::time::Duration;

use quorate_core::{ByteBudget, Life, NodeId};

use super::HealthConfig;

/// Id and limits of a replica. These settings bound every queue in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// Id of this member.
    pub id: NodeId,
    /// Start number of this process, higher than that of every earlier start.
    pub life: Life,
    /// Timeout of a client request. Default: 5 s.
    ///
    /// After it, a write fails as [`Failure::Unknown`](quorate_core::RequestError::Unknown) if it was ever sent to a leader, and
    /// otherwise as [`Failure::NotLeader`](quorate_core::RequestError::NotLeader).
    pub request_timeout: Duration,
    /// Time to wait for an answer from another member before a request is repeated. Default: 1 s. For writes, it doubles
    /// with each attempt.
    pub retry_interval: Duration,
    /// Target queueing delay for client commands. Default: 250 ms.
    ///
    /// If the measured completion rate means that a new command would wait longer, it is rejected as
    /// [`Failure::Overloaded`](quorate_core::RequestError::Overloaded).
    pub queueing: Duration,
    /// Shortest delay that a rejected client is told to wait. This member itself waits as long after a rejection by the
    /// leader. Default: 50 ms.
    pub retry_after: Duration,
    /// Limits for queues in bytes. Those of commands, of reads and of the backlog apply here.
    pub budget: ByteBudget,
    /// Largest number of pending commands, and of pending reads, of this member's clients. Default: 65,536.
    pub pending_max: usize,
    /// Largest command in bytes. Default: 8 MiB.
    pub command_bytes_max: u64,
    /// Size at which collected commands become a batch before the end of an iteration. Default: 256 KiB.
    pub batch_bytes_max: u64,
    /// Number of applied bytes between two snapshots.
    ///
    /// The log keeps the entries of two such intervals, so this should be at most a quarter of [`ByteBudget::log`].
    pub snapshot_every_bytes: u64,
    /// Size of a snapshot chunk on the network. Default: 256 KiB.
    pub chunk_bytes: u32,
    /// Largest number of members that receive snapshots from this one at the same time. Default: 4. Others retry or ask
    /// another member.
    pub snapshot_receivers_max: usize,
    /// Limit for sending snapshots, in bytes per second for all receivers together. Zero, the default, means no limit.
    pub snapshot_bytes_per_second: u64,
    /// Thresholds for automatic leadership transfer.
    pub health: HealthConfig,
}

impl ReplicaConfig {
    /// Returns the default settings.
    pub const fn new(id: NodeId, life: Life) -> Self {
        Self {
            id,
            life,
            request_timeout: Duration::from_secs(5),
            retry_interval: Duration::from_secs(1),
            queueing: Duration::from_millis(250),
            retry_after: Duration::from_millis(50),
            budget: ByteBudget::DEFAULT,
            pending_max: 64 * 1024,
            command_bytes_max: 8 << 20,
            batch_bytes_max: 256 << 10,
            snapshot_every_bytes: ByteBudget::DEFAULT.snapshot_every(),
            chunk_bytes: 256 << 10,
            snapshot_receivers_max: 4,
            snapshot_bytes_per_second: 0,
            health: HealthConfig::DEFAULT,
        }
    }
}
