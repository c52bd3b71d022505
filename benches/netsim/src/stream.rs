//! The receiving end of a TCP connection that loses packets.
//!
//! TCP delivers in order, so a lost packet holds up every message behind it until the sender has
//! repeated the packet. The sender learns of the loss in one of two ways:
//!
//! - A later packet arrives, and its acknowledgement shows the gap. The repeated packet arrives one
//!   round trip after that later packet.
//! - Nothing follows. The sender then probes after two round trips (RFC 8985).
//!
//! The model has no congestion window, so a loss does not slow down the sender.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Instant;

/// Messages of type `T` that have arrived or were lost, and are not delivered yet.
pub(crate) struct Stream<T> {
    held: VecDeque<Held<T>>,
    /// Last result of [`Self::new_deadline`].
    deadline: Option<Instant>,
}

struct Held<T> {
    message: T,
    /// Time at which its lost packet is due again. `None` if the message is complete.
    repeated_at: Option<Instant>,
}

impl<T> Stream<T> {
    pub(crate) const fn new() -> Self {
        Self {
            held: VecDeque::new(),
            deadline: None,
        }
    }

    /// Takes a message that is due `now`. `lost` says for each of its packets whether it is lost.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        round_trip: Duration,
        message: T,
        lost: &[bool],
    ) {
        if lost.contains(&false) {
            for at in self.held.iter_mut().flat_map(|held| &mut held.repeated_at) {
                *at = (*at).min(now + round_trip);
            }
        }
        let repeated_at = match lost {
            [.., true] => Some(now + 2 * round_trip),
            _ => lost.contains(&true).then(|| now + round_trip),
        };
        self.held.push_back(Held {
            message,
            repeated_at,
        });
    }

    /// Returns the messages that can be delivered `now`. `is_lost` decides on each repeated packet.
    pub(crate) fn release(
        &mut self,
        now: Instant,
        round_trip: Duration,
        mut is_lost: impl FnMut() -> bool,
    ) -> Vec<T> {
        for held in &mut self.held {
            if held.repeated_at.is_some_and(|at| at <= now) {
                held.repeated_at = is_lost().then(|| now + 2 * round_trip);
            }
        }
        let complete = self
            .held
            .iter()
            .take_while(|held| held.repeated_at.is_none());
        let count = complete.count();
        self.held.drain(..count).map(|held| held.message).collect()
    }

    /// Returns the time for the next call of [`Self::release`], unless the caller knows it already.
    pub(crate) fn new_deadline(&mut self) -> Option<Instant> {
        let next = self.held.iter().filter_map(|held| held.repeated_at).min();
        let known = std::mem::replace(&mut self.deadline, next);
        next.filter(|_| next != known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(50);

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn lost_packet_holds_up_later_messages_for_a_round_trip() {
        let mut stream = Stream::new();
        stream.receive(at(0), ROUND_TRIP, 'a', &[false]);
        stream.receive(at(0), ROUND_TRIP, 'b', &[true]);
        stream.receive(at(5), ROUND_TRIP, 'c', &[false]);
        assert_eq!(stream.release(at(5), ROUND_TRIP, || false), ['a']);
        assert_eq!(stream.new_deadline(), Some(at(55)));
        assert_eq!(stream.release(at(55), ROUND_TRIP, || false), ['b', 'c']);
        assert_eq!(stream.new_deadline(), None);
    }

    #[test]
    fn loss_that_nothing_follows_waits_for_the_probe() {
        for (lost, due) in [([false, true], 100), ([true, false], 50)] {
            let mut stream = Stream::new();
            stream.receive(at(0), ROUND_TRIP, 'a', &lost);
            assert_eq!(stream.new_deadline(), Some(at(due)));
        }
    }

    #[test]
    fn repeated_packet_can_be_lost_again() {
        let mut stream = Stream::new();
        stream.receive(at(0), ROUND_TRIP, 'a', &[true]);
        assert_eq!(stream.release(at(100), ROUND_TRIP, || true), []);
        assert_eq!(stream.release(at(200), ROUND_TRIP, || false), ['a']);
    }
}
