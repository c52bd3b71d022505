//! Entries in flight to a peer.

use core::time::Duration;

use super::{Limit, RoundTrips, Window};
use crate::{Instant, Position};

/// Next entry for a peer, and unacknowledged messages.
#[derive(Clone, Debug)]
pub struct Flight {
    next: Position,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    /// It is not known where the logs diverge. One message at a time finds out.
    Probe {
        /// Last position in the message in flight, and the time of sending.
        sent: Option<(Position, Instant)>,
    },
    /// The logs match. Entries are sent as fast as the window allows.
    Stream {
        window: Window,
        /// Position at which the peer has made no progress although more was sent, and since when.
        stuck: Option<(Position, Instant)>,
    },
}

impl Flight {
    /// Creates a state that first checks if the peer has the entry before `next`.
    pub const fn probe(next: Position) -> Self {
        let state = State::Probe { sent: None };
        Self { next, state }
    }

    /// Creates a state that sends all entries from `next` on, because the peer has all before. After a loss, it starts
    /// slowly.
    pub fn stream(next: Position, limit: Limit, is_lossy: bool) -> Self {
        let window = if is_lossy {
            Window::after_loss(limit)
        } else {
            Window::new(limit)
        };
        let state = State::Stream {
            window,
            stuck: None,
        };
        Self { next, state }
    }

    /// Returns the time after which an entry counts as lost if a peer answers heartbeats without acknowledging it. An entry
    /// that was sent less than a round trip ago cannot be acknowledged yet.
    pub fn patience(heartbeat: Duration, trip: Duration) -> Duration {
        let trip = trip.min(RoundTrips::LONGEST);
        heartbeat.saturating_mul(2).max(heartbeat + trip)
    }

    /// Returns `patience`, or an endless time if the entry that the peer needs is known to be on its way. The peer has the
    /// entries up to `verified`, and those from `in_transit` on are on their way.
    ///
    /// On a full link, a second copy would wait behind the first and delay everything else.
    pub fn unless_in_transit(
        &self,
        patience: Duration,
        verified: Position,
        in_transit: Option<Position>,
    ) -> Duration {
        let needed = match self.state {
            State::Probe { .. } => self.next,
            State::Stream { .. } => verified.next(),
        };
        if in_transit.is_some_and(|first| first <= needed) {
            Duration::MAX
        } else {
            patience
        }
    }

    /// Returns the next entry to send and the bytes that the window allows. `None` if an answer must come first, or
    /// everything up to `last` was sent.
    pub fn ready(&self, last: Position) -> Option<(Position, u64)> {
        match &self.state {
            State::Probe { sent: Some(_) } => None,
            State::Probe { sent: None } => Some((self.next, u64::MAX)),
            State::Stream { .. } if self.next > last => None,
            State::Stream { window, .. } => Some((self.next, window.room())),
        }
    }

    /// Records that a message with entries up to `end` was sent.
    pub fn push(&mut self, end: Position, bytes: u64, now: Instant) {
        match &mut self.state {
            State::Probe { sent } => *sent = Some((end, now)),
            State::Stream { window, .. } => {
                self.next = end.next();
                window.push(end, bytes);
            }
        }
    }

    /// Records that the peer has the entries up to `verified`, and has synced those up to `matched`. Returns `true` if this
    /// shows where the logs diverge.
    pub fn on_report(&mut self, verified: Position, matched: Position) -> bool {
        match &mut self.state {
            State::Probe { sent } => verified >= sent.map_or(self.next.prev(), |(end, _)| end),
            State::Stream { window, .. } => {
                window.release(matched);
                self.next = self.next.max(verified.next());
                false
            }
        }
    }

    /// Records an answer to a heartbeat from a peer that has the entries up to `verified`.
    ///
    /// Returns `true` if it has made no progress for `patience` although more was sent, so that those entries must be sent
    /// again.
    pub fn on_alive(&mut self, verified: Position, now: Instant, patience: Duration) -> bool {
        let is_due = |since: Instant| now.since(since) >= patience;
        match &mut self.state {
            State::Probe { sent } => {
                sent.take_if(|(_, since)| is_due(*since));
                false
            }
            State::Stream { stuck, .. } if verified >= self.next.prev() => {
                *stuck = None;
                false
            }
            State::Stream { stuck, .. } => {
                let since = stuck.filter(|(at, _)| *at == verified);
                let (_, since) = *stuck.insert(since.unwrap_or((verified, now)));
                is_due(since)
            }
        }
    }

    /// Returns `true` if the peer may reject a message after `prev`, because one was sent.
    pub fn is_refusable(&self, prev: Position) -> bool {
        match &self.state {
            State::Probe { .. } => self.next.prev() == prev,
            State::Stream { .. } => prev < self.next,
        }
    }

    /// Returns `true` if a probe is in flight.
    pub const fn is_asking(&self) -> bool {
        matches!(self.state, State::Probe { sent: Some(_) })
    }

    /// Returns the last sent position, if the logs match.
    pub fn streamed(&self) -> Option<Position> {
        match &self.state {
            State::Probe { .. } => None,
            State::Stream { .. } => Some(self.next.prev()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit {
        bytes: 100,
        messages: 9,
    };

    const PATIENCE: Duration = Duration::from_millis(100);

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn one_message_asks_where_the_logs_part() {
        let mut flight = Flight::probe(Position(5));
        assert_eq!(flight.ready(Position(4)), Some((Position(5), u64::MAX)));
        flight.push(Position(7), 10, at(0));
        assert_eq!(flight.ready(Position(9)), None);
        assert!(flight.is_refusable(Position(4)) && !flight.is_refusable(Position(3)));
        assert!(!flight.on_report(Position(6), Position(6)));
        assert!(flight.on_report(Position(7), Position(6)));
        assert!(!flight.on_alive(Position(4), at(99), PATIENCE) && flight.is_asking());
        assert!(!flight.on_alive(Position(4), at(100), PATIENCE) && !flight.is_asking());
    }

    #[test]
    fn entries_are_lost_if_the_peer_stands_before_them_for_long() {
        let mut flight = Flight::stream(Position(5), LIMIT, false);
        flight.push(Position(7), 60, at(0));
        assert_eq!(flight.ready(Position(9)), Some((Position(8), 40)));
        assert!(!flight.on_alive(Position(4), at(10), PATIENCE));
        assert!(
            !flight.on_alive(Position(5), at(60), PATIENCE),
            "it goes on"
        );
        assert!(!flight.on_alive(Position(5), at(159), PATIENCE));
        assert!(flight.on_alive(Position(5), at(160), PATIENCE));
        assert!(!flight.on_report(Position(7), Position(7)));
        assert!(!flight.on_alive(Position(7), at(500), PATIENCE));
        assert_eq!(flight.ready(Position(9)), Some((Position(8), 100)));
        assert_eq!(flight.ready(Position(7)), None);
    }
}
