//! Relaying: the leader sends each body to one follower, its *carrier*, from which the others fetch it.
//!
//! Carriers take turns, so that each passes on less than the leader sends. Two hops are enough to use the leader's whole link
//! for new data (Li, Chou, Zhang: *Mutualcast*, 2004). `bottleneck.rs` decides when to relay.

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_core::{
    ActiveMode, Instant, LinkReason, NodeId, Output, Position, ReplicatedLog, Status,
};
use smallvec::SmallVec;

use crate::bottleneck::{Bottleneck, Meter};
use crate::fairness::RoundTrip;
use crate::frame::BodyRequest;
use crate::linked::{Linked, Out, Peer};

/// State of relaying at a leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Relay {
    meter: Meter,
    bottleneck: Bottleneck,
    /// Carriers of recent batches, in the order of the log. Peers are sent a batch at different times, and all must be told the
    /// same carrier.
    assigned: VecDeque<Assignment>,
    /// First log index that was not assigned yet.
    next: Position,
    /// Lowest load among the carriers at the last assignment. A peer that becomes a carrier starts from there.
    floor: u64,
    /// `true` if a peer has yielded to another in the current period.
    pub(crate) has_yielded: bool,
}

#[derive(Clone, Copy, Debug)]
struct Assignment {
    first: Position,
    last: Position,
    carrier: NodeId,
}

/// A peer as a carrier.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Carrier {
    /// Bytes assigned to it.
    load: u64,
    /// Time until which it gets no turn, because others could not fetch a body from it.
    skipped_until: Instant,
    /// Its lag at the end of the last period.
    lag: Duration,
    /// Number of consecutive periods of relaying in which its lag has grown.
    growing: u32,
}

impl Carrier {
    /// Number of periods after which a growing lag is no accident.
    const TREND: u32 = 3;

    pub(crate) const fn falls_behind(&self) -> bool {
        self.growing >= Self::TREND
    }

    /// Takes the lag at the end of a period. If others have yielded, one period follows in which they do not.
    fn on_period(&mut self, lag: Duration, has_yielded: bool) {
        let has_grown = lag > core::mem::replace(&mut self.lag, lag);
        self.growing = match (has_yielded, has_grown) {
            (true, _) => self.growing.min(Self::TREND - 1),
            (false, true) => self.growing.saturating_add(1),
            (false, false) => 0,
        };
    }
}

impl Relay {
    pub(crate) const fn is_on(&self) -> bool {
        self.bottleneck.relaying().is_some()
    }

    /// Returns the carrier of the entry at `at`, if it has one.
    pub(crate) fn carrier(&self, at: Position) -> Option<NodeId> {
        let index = self.assigned.partition_point(|one| one.last < at);
        let found = self.assigned.get(index).filter(|one| one.first <= at);
        found.map(|one| one.carrier)
    }
}

impl<L: ReplicatedLog> Linked<L> {
    /// Measures the commits of this leader, and starts or ends relaying.
    pub(crate) fn check_bottleneck(&mut self, now: Instant, status: &Status, out: &mut Out<L>) {
        let confirmed = self.peers.iter().map(|peer| peer.sender.confirmed()).sum();
        let Some(period) = self.relay.meter.note(now, status, confirmed) else {
            return;
        };
        let adapting = self.peers.iter().filter(|peer| peer.sender.adapts());
        if adapting.count() < 2 {
            return self.end_relaying(now, out);
        }
        let since = self.relay.bottleneck.relaying();
        let has_yielded = core::mem::take(&mut self.relay.has_yielded);
        for peer in &mut self.peers {
            let lag = peer.sender.lag(now, &self.watch.history, &self.name.budget);
            // A lag from direct sending says nothing about relaying.
            let lag = since.map_or(Duration::ZERO, |_| lag);
            peer.carrier.on_period(lag, has_yielded);
        }
        if since.is_some() && has_yielded {
            // The rate of this period says nothing about relaying.
            return;
        }
        let shortest = self.quorum_round_trip(RoundTrip::shortest);
        let last = self.quorum_round_trip(|trip| Some(trip.last));
        // Followers that take turns at the link show that it is full, even if commits are quick at times.
        let is_full = has_yielded || period.shows_queue(shortest, last);
        self.relay.bottleneck.on_period(now, period.rate, is_full);
        if self.relay.is_on() {
            if since.is_none() {
                self.relay.next = status.last.next();
            }
            self.set_relaying(true, LinkReason::Behind(period.wait), out);
        } else if let Some(since) = since {
            self.relay.assigned.clear();
            self.set_relaying(false, LinkReason::CaughtUp(now.since(since)), out);
        }
    }

    /// Ends relaying and forgets all measurements.
    pub(crate) fn end_relaying(&mut self, now: Instant, out: &mut Out<L>) {
        let relay = core::mem::take(&mut self.relay);
        self.relay.floor = relay.floor;
        if let Some(since) = relay.bottleneck.relaying() {
            self.set_relaying(false, LinkReason::CaughtUp(now.since(since)), out);
        }
    }

    fn set_relaying(&mut self, relays: bool, why: LinkReason, out: &mut Out<L>) {
        for peer in &mut self.peers {
            if let Some(event) = peer.sender.set_relaying(relays, why) {
                out.push(Output::Link(event));
            }
        }
    }

    /// Returns the round trip to a quorum, by one of the measurements for each peer.
    fn quorum_round_trip(&self, measured: impl Fn(&RoundTrip) -> Option<Duration>) -> Duration {
        let members = self.log.configuration();
        let voters = self.peers.iter().filter(|peer| members.votes(peer.id));
        let trip = |peer: &Peer<_>| measured(&peer.round_trip);
        let mut trips: SmallVec<Duration, 8> = voters.filter_map(trip).collect();
        trips.sort_unstable();
        let quorum = trips.iter().take(self.name.needed).next_back();
        quorum.copied().unwrap_or_default()
    }

    /// Assigns a carrier to each batch up to `upto`: among the peers that keep up, the one with the lowest load.
    pub(crate) fn assign_carriers(&mut self, now: Instant, upto: Position) {
        let (relay, budget) = (&mut self.relay, &self.name.budget);
        while relay.next <= upto {
            let first = relay.next;
            let Some((_, batch)) = self.log.held(first, u64::MAX) else {
                relay.next = upto.next();
                return;
            };
            relay.next = first.plus(batch.len());
            let is_fit = |peer: &&mut Peer<_>| {
                peer.sender.flow() == ActiveMode::Mixed
                    && peer.carrier.skipped_until <= now
                    && peer.sender.lag(now, &self.watch.history, budget) < budget.behind_after / 2
            };
            let fit = self.peers.iter_mut().filter(is_fit);
            let Some(peer) = fit.min_by_key(|peer| peer.carrier.load) else {
                continue;
            };
            relay.floor = relay.floor.max(peer.carrier.load);
            peer.carrier.load = relay.floor + batch.bytes();
            if relay.assigned.len() >= budget.messages_max {
                relay.assigned.pop_front();
            }
            relay.assigned.push_back(Assignment {
                first,
                last: relay.next.prev(),
                carrier: peer.id,
            });
        }
    }

    /// Skips the carrier of a body for a while, because a peer has asked the leader instead and a commit may wait for it.
    pub(crate) fn skip_carrier(&mut self, now: Instant, want: &BodyRequest) {
        if want.first > self.log.status().committed
            && let Some(index) = self.relay.carrier(want.first).and_then(|id| self.index(id))
        {
            self.peers[index].carrier.skipped_until = now + self.name.budget.restore_after;
        }
    }
}
