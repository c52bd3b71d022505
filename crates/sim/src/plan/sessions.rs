//! Draws limits for the session table, because a run would never reach the default ones.

use std::time::Duration;

use quorate_core::Rng;
use quorate_replica::SessionLimits;

use super::Plan;
use super::draw::pick;

impl Plan {
    /// Returns the limits, which are the same on all members after every start.
    pub(crate) fn session_limits(&self) -> SessionLimits {
        let usual = SessionLimits::default();
        let mut dice = Rng::new(self.seed ^ 0x6b65_6570_7300);
        if dice.one_in(2) {
            return usual;
        }
        let (replies, weight) = (
            *pick(&mut dice, &[1, 3, usual.replies]),
            *pick(&mut dice, &[300, 1_000, usual.weight]),
        );
        // Clients without a session wait until another one expires.
        let brief = |ttl| ttl <= Duration::from_secs(3);
        let few = self.clients.sessions.is_some_and(brief) && dice.one_in(4);
        SessionLimits {
            sessions: if few { 2 } else { usual.sessions },
            replies,
            weight,
        }
    }
}
