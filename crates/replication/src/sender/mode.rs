//! Active mode of a link. It follows from the configured mode, from the peer's lag, and from whether followers relay bodies.

use core::time::Duration;

use quorate_core::{ActiveMode, Instant, LinkEvent, LinkReason, ReplicationMode};

use super::Sender;
use crate::LinkLimits;
use crate::lag::History;

impl Sender {
    /// Returns `true` if the configured mode lets the link adapt to the network.
    pub(crate) const fn adapts(&self) -> bool {
        matches!(
            self.direction,
            ReplicationMode::Mixed | ReplicationMode::Auto
        )
    }

    /// Returns `true` if the active mode may change with time.
    pub(crate) fn is_watched(&self, budget: &LinkLimits) -> bool {
        self.adapts() && (self.progress.behind || !self.is_at_rest(budget))
    }

    /// Returns the age of the oldest committed entry that the peer has not confirmed.
    pub(crate) fn lag(&self, now: Instant, history: &History, budget: &LinkLimits) -> Duration {
        if self.is_at_rest(budget) {
            Duration::ZERO
        } else {
            history.lag(now, self.progress.reached)
        }
    }

    /// Records if followers relay bodies, which turns `auto` into `mixed`.
    pub(crate) fn set_relaying(&mut self, relays: bool, why: LinkReason) -> Option<LinkEvent> {
        let changed = core::mem::replace(&mut self.relays, relays) != relays;
        (changed && self.direction == ReplicationMode::Auto).then(|| self.turn(why))
    }

    /// Sets the replication mode.
    pub(crate) fn direct(&mut self, direction: ReplicationMode) -> Option<LinkEvent> {
        let changed = direction != self.direction;
        self.direction = direction;
        (self.progress.behind, self.progress.near) = (false, None);
        changed.then(|| self.turn(LinkReason::Directed))
    }

    /// Changes the active mode if the peer has fallen behind or caught up.
    pub(crate) fn check_lag(
        &mut self,
        now: Instant,
        history: &History,
        budget: &LinkLimits,
    ) -> Option<LinkEvent> {
        if !self.is_watched(budget) {
            self.progress.near = None;
            return None;
        }
        let lag = self.lag(now, history, budget);
        if !self.progress.behind {
            self.progress.behind = lag >= budget.behind_after;
            return self
                .progress
                .behind
                .then(|| self.turn(LinkReason::Behind(lag)));
        }
        if lag > budget.behind_after / 4 {
            self.progress.near = None;
            return None;
        }
        let near = now.since(*self.progress.near.get_or_insert(now));
        if near < budget.restore_after {
            return None;
        }
        (self.progress.behind, self.progress.near) = (false, None);
        Some(self.turn(LinkReason::CaughtUp(near)))
    }

    fn turn(&mut self, why: LinkReason) -> LinkEvent {
        let from = self.flow;
        let mode = match self.direction {
            ReplicationMode::Auto if self.relays => ReplicationMode::Mixed,
            configured => configured,
        };
        self.flow = flow(mode, self.progress.behind);
        self.told.stale = true;
        LinkEvent {
            peer: self.peer,
            direction: self.direction,
            from,
            to: self.flow,
            why,
        }
    }
}

/// Returns the active mode for a configured one.
pub(super) const fn flow(direction: ReplicationMode, behind: bool) -> ActiveMode {
    match (direction, behind) {
        (ReplicationMode::Push, _) | (ReplicationMode::Auto, false) => ActiveMode::Push,
        (ReplicationMode::Pull, _) | (ReplicationMode::Auto, true) => ActiveMode::Pull,
        (ReplicationMode::Mixed, false) => ActiveMode::Mixed,
        (ReplicationMode::Mixed, true) => ActiveMode::Catchup,
    }
}
