//! Time that passes between a keeper and its logs.
//!
//! The driver of `quorate-node` spawns a task for each action. So an action reaches its log after
//! the turn that has decided on it, and the keeper takes further turns before it hears the result.

use std::time::Duration;

use quorate_core::Rng;

use super::driver::KeeperEvent;
use crate::world::phases::Phase;
use crate::world::{Event, World};

/// Source of the delays in one run.
pub(super) struct Delays(Rng);

impl Delays {
    pub(super) const fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    /// Draws a delay. A long delay is a fault, so a cluster that has to settle gets none.
    fn draw(&mut self, is_disturbed: bool) -> Duration {
        let longest = match self.0.below(16) {
            0 if is_disturbed => 1_500,
            1..=3 if is_disturbed => 300,
            0..=7 => 30,
            _ => 2,
        };
        self.0
            .duration(Duration::ZERO, Duration::from_millis(longest))
    }
}

impl World<'_> {
    /// Schedules an event after a delay. Returns the event instead if this run has no delays.
    pub(super) fn delay(&mut self, host: usize, event: KeeperEvent) -> Option<KeeperEvent> {
        let is_disturbed = self.phase == Phase::Faults || self.cluster().overlap.is_under_way();
        let Some(delays) = &mut self.cluster_mut().delays else {
            return Some(event);
        };
        let delay = delays.draw(is_disturbed);
        self.after(delay, Event::Keeper(host, self.hosts[host].run, event));
        None
    }
}
