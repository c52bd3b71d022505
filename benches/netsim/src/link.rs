//! One direction of a host's link: a rate, a queue, and the TCP connections that share them.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{Instant, Rng};

use crate::condition::{PAYLOAD, QUEUE, with_headers};

/// Time for which a connection with one share sends in its turn, unless a packet takes longer.
const TURN: Duration = Duration::from_micros(100);
/// Largest number of shares of a connection. TCP does not divide a full link equally.
const SHARES_MAX: u64 = 4;
/// Time after which the connections get other shares.
const SHARES_LAST: Duration = Duration::from_secs(5);

/// Link that carries messages of type `T`.
///
/// Connections put packets into one queue, in turns, while it has room. So a heartbeat waits
/// for the queue but not for the entries of other connections.
pub(crate) struct Link<T> {
    /// Bytes per second.
    rate: u64,
    /// Seed of the shares of the connections.
    seed: u64,
    /// Time at which the queue is empty.
    free: Instant,
    /// Connections that have something to send, in the order of their turns.
    connections: VecDeque<Connection<T>>,
    /// Bytes put into the queue, headers included.
    pub(crate) sent: u64,
}

struct Connection<T> {
    id: usize,
    /// Messages, each with the number of its bytes that are not in the queue yet.
    messages: VecDeque<(u64, T)>,
}

impl<T> Link<T> {
    pub(crate) const fn new(mbit: u64, seed: u64) -> Self {
        Self {
            rate: mbit * 125_000,
            seed,
            free: Instant::ZERO,
            connections: VecDeque::new(),
            sent: 0,
        }
    }

    /// Changes the rate for everything that is not in the queue yet.
    pub(crate) const fn set_rate(&mut self, mbit: u64) {
        self.rate = mbit * 125_000;
    }

    /// Drops the messages that wait in the connections whose ids `is_closed` accepts.
    pub(crate) fn close(&mut self, is_closed: impl Fn(usize) -> bool) {
        self.connections.retain(|one| !is_closed(one.id));
    }

    /// Writes a message to a connection. Returns `true` if the caller must call [`Self::pump`], because no call is due.
    pub(crate) fn write(&mut self, id: usize, bytes: u64, message: T) -> bool {
        let was_idle = self.connections.is_empty();
        match self.connections.iter_mut().find(|one| one.id == id) {
            Some(connection) => connection.messages.push_back((bytes, message)),
            None => self.connections.push_back(Connection {
                id,
                messages: VecDeque::from([(bytes, message)]),
            }),
        }
        was_idle
    }

    /// Fills the queue, and adds each complete message to `left` with the time at which it has left the link.
    ///
    /// Returns the time of the next call, or `None` if nothing waits.
    pub(crate) fn pump(&mut self, now: Instant, left: &mut Vec<(Instant, T)>) -> Option<Instant> {
        let share = (self.rate * TURN.as_micros() as u64 / 1_000_000).max(PAYLOAD);
        while self.free.since(now) <= QUEUE {
            let mut connection = self.connections.pop_front()?;
            let turn = share * shares(self.seed, connection.id, now);
            let (start, mut taken) = (self.free.max(now), 0);
            while taken < turn
                && let Some((bytes, message)) = connection.messages.pop_front()
            {
                let part = bytes.min(turn - taken);
                taken += part;
                if part < bytes {
                    connection.messages.push_front((bytes - part, message));
                } else {
                    left.push((start + self.time(taken), message));
                }
            }
            self.free = start + self.time(taken);
            self.sent += with_headers(taken);
            if !connection.messages.is_empty() {
                self.connections.push_back(connection);
            }
        }
        let waits = !self.connections.is_empty();
        waits.then(|| now + self.free.since(now).saturating_sub(QUEUE))
    }

    fn time(&self, bytes: u64) -> Duration {
        Duration::from_nanos(with_headers(bytes) * 1_000_000_000 / self.rate)
    }
}

fn shares(seed: u64, connection: usize, now: Instant) -> u64 {
    let period = now.as_nanos() / SHARES_LAST.as_nanos() as u64;
    1 + Rng::new(seed << 48 ^ period << 32 ^ connection as u64).below(SHARES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the messages in the order in which they leave, with the time in milliseconds.
    fn drain(mut link: Link<char>) -> Vec<(u64, char)> {
        let (mut left, mut next) = (Vec::new(), Some(Instant::ZERO));
        while let Some(now) = next {
            next = link.pump(now, &mut left);
        }
        let millis = |(at, message): (Instant, char)| (at.as_nanos() / 1_000_000, message);
        left.into_iter().map(millis).collect()
    }

    #[test]
    fn connections_share_the_rate_and_keep_their_order() {
        let mut link = Link::new(8, 0);
        assert!(link.write(0, 100_000, 'a'));
        assert!(!link.write(0, 10, 'b'));
        assert!(!link.write(1, 20_000, 'c'));
        // One byte takes a microsecond, and headers add 4.6 %.
        let left = drain(link);
        assert!(
            matches!(left[..], [(25..110, 'c'), (125, 'a'), (125, 'b')]),
            "{left:?}"
        );
    }

    #[test]
    fn a_heartbeat_waits_only_for_the_queue() {
        let mut link = Link::new(8, 0);
        link.write(0, 1_000_000, 'a');
        assert!(link.pump(Instant::ZERO, &mut Vec::new()).is_some());
        link.write(1, 10, 'h');
        let left = drain(link);
        assert!(matches!(left[..], [(20..35, 'h'), (1045, 'a')]), "{left:?}");
    }
}
