//! Health of the members, and automatic leadership transfer to a healthier one.
//!
//! Heartbeats do not notice a disk or link that becomes slow without failing (a *gray failure*, Huang et al., `HotOS` 2017).
//! So each voter measures the latency of its own writes and the round trip to a quorum. Voters exchange these values
//! occasionally, while something is written. The leader transfers leadership if one of its values stays far worse than that
//! of a voter that has caught up. It also transfers it to a healthy voter with a higher priority. [`Cooldown`] limits how often
//! that happens. Safety does not depend on any of this.

mod cooldown;
pub(crate) mod echoes;
mod gauge;
mod tend;

use core::fmt;
use core::time::Duration;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Configuration, Epoch, Instant, Life, Mark, NodeId, Position, Rejection, Ticket,
};
use serde::{Deserialize, Serialize};

use self::cooldown::Cooldown;
pub use self::cooldown::TransferCooldown;
use self::echoes::Echoes;
use self::gauge::{DiskGauge, LinkGauge};

/// Thresholds for automatic leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthConfig {
    /// Interval at which voters exchange their measurements. Zero disables them and automatic transfers.
    pub every: Duration,
    /// Factor by which the leader must be slower than its successor.
    pub ratio: u32,
    /// Disk latency up to which a disk never counts as slow.
    pub disk_floor: Duration,
    /// Round trip up to which links never count as slow.
    pub link_floor: Duration,
    /// Time for which the leader must be slower.
    pub sustained: Duration,
    /// Shortest time between two transfers. It doubles with each transfer that soon follows the one before.
    pub hold_off: Duration,
    /// Upper limit for that time.
    pub hold_off_max: Duration,
}

impl HealthConfig {
    /// Default settings.
    pub const DEFAULT: Self = Self {
        every: Duration::from_millis(500),
        ratio: 4,
        disk_floor: Duration::from_millis(20),
        link_floor: Duration::from_millis(50),
        sustained: Duration::from_secs(3),
        hold_off: Duration::from_secs(10),
        hold_off_max: Duration::from_secs(600),
    };
}

/// Measurements of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Latency of a durable write. `None` if it was not measured recently.
    pub disk: Option<Duration>,
    /// Round trip to a quorum of the voters. `None` if it was not measured recently.
    pub link: Option<Duration>,
}

impl Health {
    /// Returns the approximate latency of a quorum write. Missing values count as zero.
    pub(crate) fn of_a_write(self) -> Duration {
        self.disk.unwrap_or_default() + self.link.unwrap_or_default()
    }
}

/// Reason for an automatic leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferReason {
    /// The leader's disk is much slower than that of the successor.
    SlowDisk,
    /// The leader's round trip to a quorum is much longer than that of the successor.
    SlowLinks,
    /// The successor has a higher priority, or the leader's state machine has panicked.
    Priority,
}

impl fmt::Display for TransferReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SlowDisk => "slow disk",
            Self::SlowLinks => "slow links",
            Self::Priority => "priority",
        })
    }
}

/// Progress of an automatic leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferProgress {
    /// The transfer has been requested.
    Ordered,
    /// The other member leads in this epoch.
    Done(Epoch),
    /// The log has rejected or cancelled the transfer.
    Refused(Rejection),
}

/// Health of this member and the others.
#[derive(Debug)]
pub(crate) struct Healths {
    config: HealthConfig,
    disk: DiskGauge,
    links: LinkGauge,
    /// Round trips to all members, measured with every message.
    pub(crate) echoes: Echoes,
    /// Time of the next exchange. `None` if there is nothing new.
    next: Option<Instant>,
    /// Latest measurements of the other members, with the time of their arrival.
    told: MemberMap<(Health, Instant)>,
    cooldown: Cooldown,
    watch: Watch,
    /// Commit index that this member had yet to apply at an earlier exchange, and the time of that.
    unapplied: Option<(Position, Instant)>,
    /// Number of writes in the present interval, and the end of that.
    writes: (u32, Instant),
    /// Time until which the leader wants measurements.
    asked_until: Instant,
}

/// Reasons for a transfer, as the leader observes them.
#[derive(Debug, Default)]
struct Watch {
    /// Epoch in which this member leads.
    epoch: Option<Epoch>,
    /// Current reason and the time since when it applies.
    amiss: Option<(TransferReason, Instant)>,
    /// Transfer in progress: request id, target and reason.
    ordered: Option<(Ticket, NodeId, TransferReason)>,
}

impl Healths {
    pub(crate) fn new(config: HealthConfig, life: Life) -> Self {
        Self {
            config,
            disk: DiskGauge::default(),
            links: LinkGauge::new(life),
            echoes: Echoes::default(),
            next: None,
            told: MemberMap::new(),
            cooldown: Cooldown::default(),
            watch: Watch::default(),
            unapplied: None,
            writes: (0, Instant::ZERO),
            asked_until: Instant::ZERO,
        }
    }

    pub(crate) fn on_durable(&mut self, now: Instant, upto: Mark) {
        self.disk.on_durable(now, upto);
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.next
    }

    pub(crate) fn own(&self, now: Instant, configuration: &Configuration) -> Health {
        let others = configuration.voters().len() / 2;
        Health {
            disk: self.disk.value(now, self.patience()),
            link: self.links.value(now, others, self.patience()),
        }
    }

    /// Returns the age up to which measurements are valid.
    const fn patience(&self) -> Duration {
        self.config.every.saturating_mul(4)
    }

    fn is_new(&self, now: Instant, at: Instant) -> bool {
        now.since(at) <= self.patience()
    }

    /// Returns `true` if a member's measurements are good, or at least as good as `own`.
    fn is_well(&self, health: Health, own: Health) -> bool {
        let fine = |value: Option<Duration>, own: Option<Duration>, floor| {
            value.is_none_or(|value| value <= own.unwrap_or_default().max(floor))
        };
        fine(health.disk, own.disk, self.config.disk_floor / 2)
            && fine(health.link, own.link, self.config.link_floor / 2)
    }

    /// Returns the reason for which a member with the measurements `other` should replace this leader, or `None`.
    fn against(&self, own: Health, other: Health, preferred: bool) -> Option<TransferReason> {
        let worse = |own: Option<Duration>, other: Option<Duration>, floor| {
            let (Some(own), Some(other)) = (own, other) else {
                return false;
            };
            own > floor && own > other.saturating_mul(self.config.ratio)
        };
        if !self.is_well(other, own) {
            None
        } else if worse(own.disk, other.disk, self.config.disk_floor) {
            Some(TransferReason::SlowDisk)
        } else if worse(own.link, other.link, self.config.link_floor) {
            Some(TransferReason::SlowLinks)
        } else {
            preferred.then_some(TransferReason::Priority)
        }
    }
}
