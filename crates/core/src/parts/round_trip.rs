//! Round-trip times to the other members, and timeouts that are long enough for them.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{Instant, NodeId};

/// Recent round-trip times of a member.
///
/// They lengthen the timeouts in the config and never shorten them. So a local network keeps its quick failover, and members
/// on different continents need no other settings.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips {
    ways: Vec<Way>,
    leader: Option<Arrivals>,
}

/// Arrivals of the messages of the leader that was heard last.
#[derive(Clone, Debug)]
struct Arrivals {
    from: NodeId,
    last: Instant,
    /// End and length of the latest gap that could lengthen a timeout.
    gap: Option<(Instant, Duration)>,
    /// The shorter of the latest two such gaps, and the time until which it counts.
    repeated: Option<(Instant, Duration)>,
}

/// Round-trip times to one member.
#[derive(Clone, Debug)]
struct Way {
    peer: NodeId,
    /// Latest samples, the newest first.
    recent: [Option<Duration>; 3],
    /// Their median. Every deadline needs it.
    median: Duration,
}

impl RoundTrips {
    /// Longest round trip that lengthens timeouts.
    ///
    /// Two satellite hops in each direction take about one second. Longer times are caused by stalls, and waiting for those
    /// would prolong an outage.
    pub const LONGEST: Duration = Duration::from_secs(2);

    /// Time for which a gap between the messages of a leader counts.
    const GAP_AGE_MAX: Duration = Duration::from_secs(10);

    /// Records a message of `leader`. `least` is the timeout in the config.
    pub fn on_leader(&mut self, now: Instant, leader: NodeId, least: Duration) {
        let Some(arrivals) = self.leader.as_mut().filter(|known| known.from == leader) else {
            self.leader = Some(Arrivals {
                from: leader,
                last: now,
                gap: None,
                repeated: None,
            });
            return;
        };
        let gap = now.since(core::mem::replace(&mut arrivals.last, now));
        if gap > least / 2 {
            let before = arrivals.gap.replace((now, gap));
            arrivals.repeated =
                before.map(|(at, before)| (at + Self::GAP_AGE_MAX, before.min(gap)));
        }
    }

    /// Forgets the messages of the leader, because its term is over.
    pub const fn forget_leader(&mut self) {
        self.leader = None;
    }

    /// Returns the time for which a follower waits for the next message of `leader`: `least`, or more on a long link.
    ///
    /// The first message takes a round trip. Later ones follow each other as they were sent, however long the link is. So
    /// only gaps that keep coming lengthen the wait, and a slow link does not delay the election after its leader has failed.
    pub fn silence_max(&self, least: Duration, leader: NodeId) -> Duration {
        let by_trip = || Self::timeout(least, self.to(leader));
        let Some(arrivals) = self.leader.as_ref().filter(|known| known.from == leader) else {
            return by_trip();
        };
        let repeated = arrivals
            .repeated
            .filter(|(until, _)| arrivals.last < *until);
        repeated.map_or(least, |(_, gap)| (gap * 2).clamp(least, by_trip()))
    }

    /// Records a round-trip time.
    pub fn note(&mut self, peer: NodeId, trip: Duration) {
        match self.ways.iter_mut().find(|way| way.peer == peer) {
            Some(way) => {
                way.recent = [Some(trip), way.recent[0], way.recent[1]];
                way.median = median(way.recent);
            }
            None => self.ways.push(Way {
                peer,
                recent: [Some(trip), None, None],
                median: trip,
            }),
        }
    }

    /// Removes all members for which `keep` returns `false`.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.ways.retain(|way| keep(way.peer));
    }

    /// Returns the median of the last three round trips to `peer`, so that one late answer has no effect. Zero if there are
    /// none.
    pub fn to(&self, peer: NodeId) -> Duration {
        let way = self.ways.iter().find(|way| way.peer == peer);
        way.map_or(Duration::ZERO, |way| way.median)
    }

    /// Returns `least`, or one and a half times `trip` if that is longer, because an answer may take half as long again as
    /// earlier ones.
    pub fn timeout(least: Duration, trip: Duration) -> Duration {
        least.max(trip.min(Self::LONGEST) * 3 / 2)
    }

    /// Returns the round trip to `peer` if it is too long for a timeout of `least`, even after the timeout is lengthened.
    pub fn too_far(&self, least: Duration, peer: NodeId) -> Option<Duration> {
        let trip = self.to(peer);
        (trip > Self::LONGEST && trip > least).then_some(trip)
    }
}

/// Returns the lower median of the known samples.
fn median(mut recent: [Option<Duration>; 3]) -> Duration {
    recent.sort_unstable();
    let known = recent.iter().flatten().count();
    // Unknown samples sort first.
    let median = recent[3 - known..].get(known.saturating_sub(1) / 2);
    median.copied().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn one_late_answer_changes_nothing_and_two_do() {
        let (mut trips, peer) = (RoundTrips::default(), NodeId(2));
        assert_eq!(trips.to(peer), Duration::ZERO);
        trips.note(peer, ms(400));
        assert_eq!(trips.to(peer), ms(400), "the first one counts at once");
        for (sample, median) in [(10, 10), (10, 10), (900, 10), (10, 10), (900, 900)] {
            trips.note(peer, ms(sample));
            assert_eq!(trips.to(peer), ms(median));
        }
        trips.retain(|id| id != peer);
        assert_eq!(trips.to(peer), Duration::ZERO);
    }

    #[test]
    fn a_follower_waits_by_repeated_gaps_and_not_by_the_round_trip() {
        let (mut trips, leader, least) = (RoundTrips::default(), NodeId(2), ms(300));
        trips.note(leader, ms(2700));
        assert_eq!(
            trips.silence_max(least, leader),
            ms(3000),
            "its first message"
        );
        let mut now = Instant::ZERO;
        let mut after = |gap| {
            now = now + ms(gap);
            trips.on_leader(now, leader, least);
            trips.silence_max(least, leader).as_millis()
        };
        let waits = [0, 50, 1400, 50, 400, 50, 1900, 1900].map(&mut after);
        assert_eq!(waits, [300, 300, 300, 300, 800, 800, 800, 3000]);
        assert_eq!((0..200).map(|_| after(50)).last(), Some(300));
        trips.forget_leader();
        assert_eq!(trips.silence_max(least, leader), ms(3000));
    }

    #[test]
    fn a_timeout_is_lengthened_within_bounds_and_never_shortened() {
        let timeout = |trip| RoundTrips::timeout(ms(300), trip);
        assert_eq!(timeout(ms(1)), ms(300));
        assert_eq!(timeout(ms(400)), ms(600));
        assert_eq!(timeout(Duration::from_secs(3600)), ms(3000));
        assert_eq!(RoundTrips::timeout(ms(9000), ms(400)), ms(9000));
    }
}
