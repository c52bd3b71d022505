//! Sending side of a link, which decides how much the log may send.
//!
//! The log holds the entries that the peer lacks; this side holds only numbers. It gives the log its credit
//! ([`Credit::Only`]), counts the data sent, and processes the confirmations.

mod mode;

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_core::{ActiveMode, Credit, Instant, LinkStatus, NodeId, Position, ReplicationMode};

use crate::LinkLimits;
use crate::body_fetch::timeout;
use crate::body_speed::BodySpeed;
use crate::in_flight::{InFlight, Kind, Load, Span};
use crate::send_window::{Departure, SendWindow};

#[derive(Clone, Debug)]
pub(crate) struct Sender {
    peer: NodeId,
    direction: ReplicationMode,
    flow: ActiveMode,
    /// Set while the leader lets its followers relay bodies.
    relays: bool,
    /// Set while the peer leaves the leader's link to others that lag.
    pub(crate) yields: bool,
    /// Bytes sent in this run.
    sent: u64,
    /// Bytes confirmed by the current run of the peer, or given up with an earlier run, and the time of the last
    /// confirmation.
    done: (u64, Instant),
    /// Limit up to which the peer has requested data.
    grant: u64,
    flights: VecDeque<InFlight>,
    /// Bytes in flight that are requested bodies.
    requested: u64,
    /// Total of bytes sent after the last message without bodies.
    last_hollow: u64,
    send_window: SendWindow,
    /// Time from sending to confirmation of the last confirmed message.
    last_trip: Duration,
    body_speed: BodySpeed,
    /// Time at which a message without bodies was last confirmed.
    filled: Instant,
    /// Number of bytes up to which the window was too small for the data to be sent.
    limited: u64,
    /// Last log index in flight, and the first message in flight that the peer can be expected to accept.
    ahead: (Position, u64),
    told: Told,
    probe: Probe,
    progress: Progress,
    totals: Totals,
}

/// Credit that the log was last given.
#[derive(Clone, Copy, Debug)]
struct Told {
    /// Unused part of the credit.
    left: u64,
    /// Set if the log may send nothing.
    closed: bool,
    /// Set if the credit must be given again.
    stale: bool,
}

/// Time of the next question for the state of the data in flight.
#[derive(Clone, Copy, Debug)]
struct Probe {
    at: Option<Instant>,
    wait: Duration,
}

/// Progress of the peer relative to the commit index.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// Last log index that the peer has confirmed.
    reached: Position,
    behind: bool,
    /// Time since which the peer has been nearly caught up.
    near: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    messages: u64,
    bytes: u64,
    hollow: u64,
    confirmed: u64,
}

impl Sender {
    /// Bytes in flight to a peer that yields. Their confirmations show sooner than heartbeats when the queue is gone.
    const YIELDING: u64 = 4 << 10;

    pub(crate) fn new(
        peer: NodeId,
        direction: ReplicationMode,
        budget: &LinkLimits,
        now: Instant,
    ) -> Self {
        Self {
            peer,
            direction,
            flow: mode::flow(direction, false),
            relays: false,
            yields: false,
            sent: 0,
            done: (0, now),
            grant: 0,
            flights: VecDeque::new(),
            requested: 0,
            last_hollow: 0,
            send_window: SendWindow::new(budget),
            last_trip: Duration::ZERO,
            body_speed: BodySpeed::default(),
            filled: Instant::ZERO,
            limited: 0,
            ahead: (Position::ZERO, 0),
            told: Told {
                left: 0,
                closed: false,
                stale: true,
            },
            probe: Probe {
                at: None,
                wait: budget.probe_after,
            },
            progress: Progress {
                reached: Position::ZERO,
                behind: false,
                near: None,
            },
            totals: Totals::default(),
        }
    }

    /// Starts the counters at `sent`, with nothing in flight.
    pub(crate) fn counting_from(mut self, sent: u64) -> Self {
        (self.sent, self.done.0) = (sent, sent);
        self
    }

    pub(crate) const fn sent(&self) -> u64 {
        self.sent
    }

    pub(crate) const fn flow(&self) -> ActiveMode {
        self.flow
    }

    /// Returns the number of bytes in flight, which is all that is held for the peer.
    pub(crate) const fn in_flight_bytes(&self) -> u64 {
        self.sent - self.done.0
    }

    /// Returns the total of confirmed bytes of entries, also of those whose bodies came from other members.
    pub(crate) const fn confirmed(&self) -> u64 {
        self.totals.confirmed
    }

    /// Returns the measured speed at which the peer takes large bodies.
    pub(crate) const fn body_speed(&self) -> &BodySpeed {
        &self.body_speed
    }

    /// Returns the number of bytes in flight that are requested bodies.
    pub(crate) const fn requested(&self) -> u64 {
        self.requested
    }

    /// Returns the number of bytes that may be sent now.
    fn allowance(&self, budget: &LinkLimits) -> u64 {
        if self.flights.len() >= budget.messages_max {
            return 0;
        }
        // Requests of a peer cannot exceed this member's own limit.
        let most = if self.flow.is_pull() {
            self.grant
                .saturating_sub(self.done.0)
                .min(budget.fetch_bytes)
        } else if self.last_hollow > self.done.0 {
            // The window fits this link, but missing bodies take a longer way, and later messages wait behind them.
            self.send_window.window().max(budget.fetch_bytes)
        } else {
            self.send_window.window()
        };
        let most = match self.yields {
            false => most,
            true if self.last_trip < budget.probe_after / 2 => most.min(Self::YIELDING),
            // Any credit lets one command pass, and a large one would take the link for long.
            true => 0,
        };
        most.saturating_sub(self.in_flight_bytes())
    }

    /// Returns the new credit for the log, if it must be told.
    #[inline]
    pub(crate) fn credit(&mut self, now: Instant, budget: &LinkLimits) -> Option<Credit> {
        self.arm(now, budget);
        let allowance = self.allowance(budget);
        let Told {
            left,
            closed,
            stale,
        } = self.told;
        let due = if allowance == 0 {
            !closed
        } else {
            // Small changes are not passed on while the log has enough credit.
            closed || left < allowance / 2 || left / 2 > allowance
        };
        if allowance == 0 {
            self.limited = self.sent;
        }
        if !due && !stale {
            return None;
        }
        self.told = Told {
            left: allowance,
            closed: allowance == 0,
            stale: false,
        };
        Some(Credit::Only(allowance))
    }

    /// Notes that the log has used its credit, even if the message is not sent. Otherwise it would
    /// wait for more, while this side thinks that it still has some.
    pub(crate) const fn spend(&mut self, bytes: u64) {
        self.told.left = self.told.left.saturating_sub(bytes);
    }

    /// Returns the log index from which on entries are in flight.
    pub(crate) fn in_transit(&self) -> Option<Position> {
        let current = self.flights.iter().filter(|one| one.stamp > self.ahead.1);
        current
            .map(|flight| flight.kind)
            .find_map(|kind| match kind {
                Kind::Entries(span) => span.map(|span| span.first),
                Kind::Lent => None,
            })
    }

    /// Returns `true` if all these entries are already in flight, unchanged.
    ///
    /// A log that does not know the length of a link takes late messages for lost and sends them again. On a slow link,
    /// that would delay them further.
    pub(crate) fn is_repeat(&mut self, span: &Span, bytes: u64) -> bool {
        if span.first > self.ahead.0 {
            return false;
        }
        let mut next = span.first;
        let (mut lowest, after) = (None, self.ahead.1);
        for flight in self.flights.iter().filter(|flight| flight.stamp > after) {
            if let Kind::Entries(Some(sent)) = flight.kind {
                lowest = lowest.min(Some(sent.first)).or(Some(sent.first));
                if sent.epoch == span.epoch && sent.first <= next && next <= sent.last {
                    next = sent.last.next();
                }
            }
        }
        if next > span.last {
            self.spend(bytes);
            return true;
        }
        if lowest.is_some_and(|lowest| span.first < lowest) {
            // The log starts at an earlier entry again, because the peer has not accepted those in flight.
            self.ahead.1 = self.sent;
        }
        false
    }

    /// Returns `true` if a large message without a log index is on its way, such as a promise with
    /// its votes. The peer repeats its question meanwhile, and copies would delay the first answer.
    pub(crate) fn is_answering(&self, now: Instant, budget: &LinkLimits) -> bool {
        self.flights.iter().any(|flight| {
            let is_large = matches!(flight.load, Load::Whole(_));
            let until = flight.departure.at + timeout(budget.body_timeout, flight.bytes);
            is_large && matches!(flight.kind, Kind::Entries(None)) && now < until
        })
    }

    /// Counts a message that is sent. `bytes` is its counted size, `bodies` the size of its bodies, and `hollow` that
    /// of the bodies left out.
    pub(crate) fn on_sent(
        &mut self,
        now: Instant,
        kind: Kind,
        (bytes, bodies, hollow): (u64, u64, u64),
        budget: &LinkLimits,
    ) {
        if self.flights.is_empty() {
            self.done.1 = now;
        }
        self.sent += bytes;
        self.spend(bytes);
        match kind {
            Kind::Entries(Some(span)) => self.ahead.0 = self.ahead.0.max(span.last),
            Kind::Entries(None) => {}
            Kind::Lent => self.requested += bytes,
        }
        let load = if hollow > 0 {
            self.last_hollow = self.sent;
            Load::Hollow
        } else if bodies >= budget.hollow_bytes {
            self.body_speed.on_sent(now, bodies);
            Load::Whole(bodies)
        } else {
            Load::Small
        };
        self.flights.push_back(InFlight {
            stamp: self.sent,
            bytes,
            load,
            kind,
            departure: Departure {
                at: now,
                done: self.done,
            },
        });
        self.totals.messages += 1;
        self.totals.bytes += bodies;
        self.totals.hollow += hollow;
    }

    /// Processes the peer's confirmation of `done` bytes and its limit `grant`.
    pub(crate) fn on_report(&mut self, now: Instant, done: u64, grant: u64, budget: &LinkLimits) {
        if done > self.sent {
            // More than was sent cannot be done.
            return;
        }
        self.grant = self.grant.max(grant);
        if done <= self.done.0 {
            return;
        }
        self.done = (done, now);
        while let Some(flight) = self.flights.front().copied() {
            if flight.stamp > done {
                break;
            }
            self.flights.pop_front();
            self.land(now, &flight);
            let limited = flight.stamp <= self.limited;
            self.send_window
                .on_confirmed(now, flight.departure, flight.stamp, limited);
        }
        if self.flights.is_empty() {
            self.ahead.0 = Position::ZERO;
        }
        self.probe = Probe {
            at: None,
            wait: budget.probe_after,
        };
    }

    fn land(&mut self, now: Instant, flight: &InFlight) {
        self.last_trip = now.since(flight.departure.at);
        match flight.load {
            Load::Small => {}
            Load::Hollow => self.filled = now,
            Load::Whole(bytes) => {
                let left = flight.departure.at;
                // The time says something about this link only if most of it was not spent behind a message that waited
                // for bodies.
                let alone = 2 * now.since(self.filled.max(left)) >= now.since(left);
                self.body_speed
                    .on_confirmed(now, alone.then_some(left), bytes);
            }
        }
        match flight.kind {
            Kind::Entries(Some(span)) => {
                self.progress.reached = span.last;
                self.totals.confirmed += flight.bytes;
            }
            Kind::Entries(None) => {}
            Kind::Lent => self.requested -= flight.bytes,
        }
    }

    /// Resets the link after a restart of the peer. Data in flight and its requests are lost.
    pub(crate) fn on_new_run(&mut self, now: Instant) {
        self.done = (self.sent, now);
        self.flights.clear();
        self.body_speed.on_lost();
        (self.requested, self.grant) = (0, 0);
        self.ahead = (Position::ZERO, self.sent);
        self.told.stale = true;
        self.probe.at = None;
    }

    /// Returns `true` if nothing is in flight although more could be: the peer has everything that the log would send.
    fn is_at_rest(&self, budget: &LinkLimits) -> bool {
        self.flights.is_empty() && self.allowance(budget) > 0
    }

    /// Sets the time of the next question, if anything is in flight or nothing may be sent.
    fn arm(&mut self, now: Instant, budget: &LinkLimits) {
        if self.is_at_rest(budget) {
            self.probe.at = None;
        } else if self.probe.at.is_none() {
            let trips = self
                .send_window
                .round_trip()
                .unwrap_or_default()
                .saturating_mul(4);
            // After a pause of this member, the shortest round trip may include the pause.
            let wait = self.probe.wait.max(trips).min(probe_wait_max(budget));
            self.probe.at = Some(now + wait);
        }
    }

    /// Returns `true` if it is time to ask the peer for the state of the data in flight.
    pub(crate) fn is_probe_due(&mut self, now: Instant, budget: &LinkLimits) -> bool {
        let due = self.probe.at.is_some_and(|at| at <= now);
        if due {
            self.probe.at = None;
            self.probe.wait = (self.probe.wait * 2).min(probe_wait_max(budget));
        }
        due
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.probe.at
    }

    /// Returns the time for which the peer has confirmed nothing of the data in flight.
    pub(crate) const fn stalled_for(&self, now: Instant) -> Duration {
        now.since(self.done.1)
    }

    /// Returns `true` if the peer confirms data in good time.
    pub(crate) fn is_lively(&self, now: Instant, budget: &LinkLimits) -> bool {
        let oldest = self.flights.front().map(|flight| flight.departure.at);
        oldest.is_none_or(|at| now.since(at) < budget.body_timeout)
    }

    pub(crate) fn status(&self, budget: &LinkLimits) -> LinkStatus {
        LinkStatus {
            peer: self.peer,
            direction: self.direction,
            flow: self.flow,
            window: (!self.flow.is_pull()).then(|| self.send_window.window()),
            credit: self.allowance(budget),
            flying: self.in_flight_bytes(),
            round_trip: self.send_window.round_trip(),
            messages: self.totals.messages,
            bytes: self.totals.bytes,
            hollow: self.totals.hollow,
        }
    }
}

/// Returns the longest time without a confirmation before the peer is asked.
fn probe_wait_max(budget: &LinkLimits) -> Duration {
    budget.probe_after.saturating_mul(16)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guards against taking a pause of the sender for the round-trip time, which would delay the detection of lost
    /// messages.
    #[test]
    fn a_round_trip_of_one_that_stood_still_does_not_put_off_the_next_question() {
        let (budget, at) = (LinkLimits::default(), |seconds| {
            Instant::ZERO + Duration::from_secs(seconds)
        });
        let mut source = Sender::new(NodeId(2), ReplicationMode::Push, &budget, at(0));
        source.on_sent(at(0), Kind::Entries(None), (100, 100, 0), &budget);
        source.on_report(at(60), 100, 10_000, &budget);
        source.on_sent(at(60), Kind::Entries(None), (100, 100, 0), &budget);
        source.arm(at(60), &budget);
        assert_eq!(
            source.send_window.round_trip(),
            Some(Duration::from_secs(60))
        );
        let asks = source.deadline().expect("something is under way");
        assert_eq!(asks, at(60) + 16 * budget.probe_after);
    }
}
