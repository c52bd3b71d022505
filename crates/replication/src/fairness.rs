//! Keeps followers together while they share the leader's full link.
//!
//! TCP connections do not get equal shares of a full link. Commits follow the fastest ones, so the others would fall further and
//! further behind. Therefore a peer that is up to date yields to one that lags, but only while its round trip shows a queue (as
//! in LEDBAT, RFC 6817). A peer that is slow for reasons of its own fills no such queue, and so holds up nobody.
//!
//! While followers relay, it is their links that a peer which lags has to share. They usually have room for it to catch up, so
//! the others yield only while its lag keeps growing.

use core::time::Duration;

use quorate_core::{Instant, ReplicatedLog};

use crate::linked::{Linked, Peer};
use crate::send_window::Extreme;

/// Round trip of the control messages to a peer.
#[derive(Clone, Debug)]
pub(crate) struct RoundTrip {
    /// Last measurement. Zero if there is none.
    pub(crate) last: Duration,
    shortest: Extreme<Duration>,
}

impl RoundTrip {
    /// Time for which the shortest round trip is remembered at least.
    const MEMORY: Duration = Duration::from_secs(60);
    /// Additional delay that shows a queue.
    const QUEUE: Duration = Duration::from_millis(10);

    pub(crate) const fn new() -> Self {
        Self {
            last: Duration::ZERO,
            shortest: Extreme::new(),
        }
    }

    pub(crate) fn note(&mut self, now: Instant, trip: Duration) {
        self.last = trip;
        self.shortest.note(now, Self::MEMORY, trip, Ord::min);
    }

    /// Returns the round trip without queues, if it was measured.
    pub(crate) fn shortest(&self) -> Option<Duration> {
        self.shortest.best(Ord::min)
    }

    fn shows_queue(&self) -> bool {
        self.last > Self::QUEUE
            && self
                .last
                .saturating_sub(self.shortest().unwrap_or_default())
                > Self::QUEUE
    }
}

impl<L: ReplicatedLog> Linked<L> {
    /// Decides which peers yield to others.
    pub(crate) fn share_link(&mut self, now: Instant) {
        let (history, budget) = (&self.watch.history, &self.name.budget);
        let relays = self.relay.is_on();
        let lag = |peer: &Peer<_>| peer.sender.lag(now, history, budget);
        // Commits must not wait for a peer that has been away, or is dead.
        let lagging = || budget.behind_after / 4..budget.behind_after.saturating_mul(3);
        let needs_link = |peer: &Peer<_>| {
            lagging().contains(&lag(peer))
                && peer.sender.stalled_for(now) < budget.behind_after / 2
                && (!relays || peer.carrier.falls_behind())
        };
        let is_queued = |peer: &Peer<_>| peer.round_trip.shows_queue();
        let is_contended = self.peers.iter().any(is_queued) && self.peers.iter().any(needs_link);
        for peer in &mut self.peers {
            peer.sender.yields = is_contended && is_queued(peer) && lag(peer) < lagging().start / 2;
            self.relay.has_yielded |= peer.sender.yields;
        }
    }
}
