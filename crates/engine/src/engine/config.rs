//! Settings of an engine.

use std::time::Duration;

use quorate_core::{ByteBudget, Durability};

/// Settings of an [`Engine`](super::Engine).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct EngineConfig {
    /// Limits on the work of an iteration, and waiting times.
    pub limits: RuntimeLimits,
    /// Budget of the replica. The engine uses `journal`, `backlog` and `log`.
    pub budget: ByteBudget,
    /// Durability of the journal. With [`Durability::Memory`], records count as durable at once,
    /// and the driver gets none. Default: [`Durability::Fsync`].
    pub durability: Durability,
    /// Parts that the log shares with the others of its host. Default: [`Shares::Nothing`].
    pub shares: Shares,
    /// `true` if any command may take long. Otherwise the engine learns that from the first.
    pub may_be_slow: bool,
    /// Memory that the entries of a record take beside their weight, in bytes.
    pub record_overhead: u64,
    /// `true` if the driver has [`Io::vouch`](super::Io::vouch) and [`Io::contact`](super::Io::contact).
    pub has_host: bool,
    /// `true` if the member campaigns as soon as it has founded the log.
    pub leads_first: bool,
    /// `true` if the log [saves turns](quorate_replica::Replica::save_turns) while others are busy.
    pub saves_turns: bool,
}

impl EngineConfig {
    /// Returns the default settings for a replica with this budget.
    pub fn new(budget: ByteBudget) -> Self {
        Self {
            limits: RuntimeLimits::default(),
            budget,
            durability: Durability::Fsync,
            shares: Shares::Nothing,
            may_be_slow: false,
            record_overhead: 0,
            has_host: false,
            leads_first: false,
            saves_turns: false,
        }
    }
}

/// Parts that a log shares with the others of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shares {
    /// The log has its own memory budget and connections.
    Nothing,
    /// The log gives way under [pressure](super::Io::pressure), and wakes regularly to look.
    Memory,
    /// The log also wakes [together with the others](crate::on_grid) while it is quiet.
    MemoryAndConnections,
}

/// Limits on the work and the waiting times of the runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeLimits {
    /// Bytes of committed commands that are applied in one iteration of the event loop. Default: 512 KiB.
    ///
    /// Clients and other members wait for the end of the iteration, so slow commands are applied a few at a time.
    pub apply_bytes_per_turn: u64,
    /// Time limit for syncing small writes inline, on the replica's task. Default: 1 ms.
    ///
    /// Inline syncs save two thread wake-ups. If the previous sync took longer than this, the journal thread syncs
    /// instead. Zero disables inline syncs.
    pub sync_here_max: Duration,
    /// Time that a stopping member gives its pending requests, and then its links, to finish. Default: 1 s.
    pub stop_grace: Duration,
    /// Delay before the next attempt after a failed snapshot. Default: 5 s.
    pub snapshot_retry: Duration,
}

impl Default for RuntimeLimits {
    fn default() -> Self {
        Self {
            apply_bytes_per_turn: 512 << 10,
            sync_here_max: Duration::from_millis(1),
            stop_grace: Duration::from_secs(1),
            snapshot_retry: Duration::from_secs(5),
        }
    }
}
