//! Cooldown between automatic leadership transfers.

use core::time::Duration;

use quorate_core::Instant;
use serde::{Deserialize, Serialize};

use super::HealthConfig;

/// Cooldown that ends at `until`. It doubles with each transfer that soon follows the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cooldown {
    until: Option<Instant>,
    level: u32,
}

/// Remaining cooldown, as members tell each other, so that it also applies to the next leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferCooldown {
    /// Remaining time.
    pub(super) left: Duration,
    /// Number of times it has doubled.
    pub(super) level: u32,
}

impl Cooldown {
    pub(super) fn rests(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Starts a cooldown for a new leader. Slowness after an election may be caused by the election, or affect all members.
    pub(super) fn on_leader(&mut self, now: Instant, config: &HealthConfig) {
        self.until = self.until.max(Some(now + config.hold_off));
    }

    /// Records a transfer and starts the next cooldown.
    pub(super) fn on_hand_over(&mut self, now: Instant, config: &HealthConfig) {
        let before = hold(self.level, config);
        let soon = self.until.is_some_and(|until| now < until + before);
        self.level = if soon {
            self.level.saturating_add(1)
        } else {
            0
        };
        self.until = Some(now + hold(self.level, config));
    }

    pub(super) fn told(&self, now: Instant) -> TransferCooldown {
        TransferCooldown {
            left: self.until.map_or(Duration::ZERO, |until| until.since(now)),
            level: self.level,
        }
    }

    /// Adopts the cooldown of another member if it is longer.
    pub(super) fn hear(&mut self, now: Instant, rest: TransferCooldown, config: &HealthConfig) {
        if !rest.left.is_zero() {
            let left = rest.left.min(config.hold_off_max);
            self.until = self.until.max(Some(now + left));
            self.level = self.level.max(rest.level);
        }
    }
}

fn hold(level: u32, config: &HealthConfig) -> Duration {
    let doubled = 2_u32.checked_pow(level).unwrap_or(u32::MAX);
    let hold = config.hold_off.saturating_mul(doubled);
    hold.min(config.hold_off_max)
}
