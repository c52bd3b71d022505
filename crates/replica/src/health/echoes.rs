//! Round trips to the other members, measured with every control message.
//!
//! Each control message contains the sender's clock, and an echo: the clock value of the last message in the other direction
//! plus the time since its arrival. So a follower knows the round trip to its leader, although it only answers heartbeats.

use core::time::Duration;

use quorate_core::parts::{MemberMap, RoundTrips};
use quorate_core::{Instant, NodeId, SenderInfo};

/// Latest message of each member, and the measured round trips.
#[derive(Debug, Default)]
pub(crate) struct Echoes {
    /// Arrival of the first message. Echoes of earlier clock values may belong to the clock before a restart.
    began: Option<Instant>,
    last: MemberMap<Last>,
    trips: RoundTrips,
}

#[derive(Clone, Copy, Debug)]
struct Last {
    /// Clock of the sender.
    sent: Duration,
    /// Time of arrival.
    at: Instant,
    /// Time of the last measurement.
    measured: Option<Instant>,
    /// Arrival of the last message with an echo.
    answered: Option<Instant>,
    shortest: Option<Duration>,
}

impl Echoes {
    /// Largest age of an echo. Over a longer time, different clock speeds would distort it.
    const OLDEST: Duration = Duration::from_secs(1);
    /// Shortest interval between measurements, so that messages delayed by the same stall count as one sample.
    const EVERY: Duration = Duration::from_millis(100);

    /// Processes a message from `from`. Returns the round trip if a new measurement is due.
    pub(crate) fn on_sender(
        &mut self,
        now: Instant,
        from: NodeId,
        info: &SenderInfo,
    ) -> Option<Duration> {
        let before = self.last.get(&from).and_then(|last| last.measured);
        let due = before.is_none_or(|at| now.since(at) >= Self::EVERY);
        let clock = |at: Instant| at.since(Instant::ZERO);
        let began = clock(*self.began.get_or_insert(now));
        let echo = info.echo.filter(|echo| due && *echo >= began);
        let trip = echo.and_then(|echo| clock(now).checked_sub(echo));
        if let Some(trip) = trip {
            self.trips.note(from, trip);
        }
        if let Some(sent) = info.sent {
            let measured = if trip.is_some() { Some(now) } else { before };
            let last = Last {
                sent,
                at: now,
                measured,
                answered: info.echo.map(|_| now).or(self.answered(from)),
                shortest: trip.into_iter().chain(self.shortest(from)).min(),
            };
            self.last.insert(from, last);
        }
        trip
    }

    /// Returns the last time at which a message of `from` showed that it hears this member.
    pub(crate) fn answered(&self, from: NodeId) -> Option<Instant> {
        self.last.get(&from)?.answered
    }

    /// Returns the shortest timeout for a question that `leader` must confirm with a quorum.
    ///
    /// That needs two round trips, one to the leader and one from there. The timeout is half as long again.
    pub(crate) fn answer(&self, leader: NodeId) -> Duration {
        self.trips.to(leader).min(RoundTrips::LONGEST) * 3
    }

    /// Does the same for a leader that may be unknown.
    pub(crate) fn answer_of(&self, leader: Option<NodeId>) -> Duration {
        leader.map_or(Duration::ZERO, |leader| self.answer(leader))
    }

    /// Returns the round trip to `peer`, or zero.
    pub(crate) fn trip(&self, peer: NodeId) -> Duration {
        self.trips.to(peer)
    }

    /// Returns the shortest round trip to `peer` so far. Unlike the others, it includes no queue.
    pub(crate) fn shortest(&self, peer: NodeId) -> Option<Duration> {
        self.last.get(&peer)?.shortest
    }

    /// Returns the echo for a message to `to`.
    pub(crate) fn to(&self, to: NodeId, now: Instant) -> Option<Duration> {
        let last = self.last.get(&to)?;
        let held = now.since(last.at);
        (held <= Self::OLDEST).then(|| last.sent + held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_round_trip_is_measured_without_the_time_that_the_other_waited() {
        let (one, other) = (NodeId(1), NodeId(2));
        let (mut here, mut there) = (Echoes::default(), Echoes::default());
        let question = SenderInfo {
            sent: Some(ms(1_000)),
            ..SenderInfo::default()
        };
        // The other clock has another origin. Each direction takes 150 ms.
        assert_eq!(there.on_sender(at(77_150), one, &question), None);
        assert_eq!(here.on_sender(at(1_000), NodeId(4), &question), None);
        let answer = SenderInfo {
            sent: Some(ms(77_190)),
            echo: there.to(one, at(77_190)),
            ..SenderInfo::default()
        };
        assert_eq!(here.on_sender(at(1_340), other, &answer), Some(ms(300)));
        assert_eq!(here.on_sender(at(1_341), other, &answer), None, "too soon");
        assert_eq!(there.to(one, at(79_000)), None, "too old");
        assert_eq!(here.to(NodeId(3), at(1_341)), None);
    }

    /// After a reboot, a primary took such an echo for a round trip of a week. It waited as long before it sent lost entries
    /// again, and nothing was committed.
    #[test]
    fn an_echo_of_the_clock_before_a_restart_is_no_round_trip() {
        let mut echoes = Echoes::default();
        let info = |echo| SenderInfo {
            sent: Some(ms(7)),
            echo: Some(ms(echo)),
            ..SenderInfo::default()
        };
        let week = 7 * 24 * 3_600_000;
        assert_eq!(echoes.on_sender(at(week), NodeId(1), &info(5_000)), None);
        let trip = echoes.on_sender(at(week + 200), NodeId(1), &info(week + 150));
        assert_eq!(trip, Some(ms(50)));
    }
}
