//! Wall clocks of the members, as the leader knows them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{Instant, NodeId, Timestamp};

/// Latest wall-clock times of the other members.
#[derive(Debug, Default)]
pub(crate) struct WallClocks {
    heard: BTreeMap<NodeId, (Timestamp, Instant)>,
    /// Reported differences. `None` stands for log time.
    reported: BTreeMap<Option<NodeId>, i64>,
}

/// A clock that differs much from those of the other members, or agrees with them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockDifference {
    /// Member with this wall clock. `None` for log time, which decides when keys and sessions expire.
    pub member: Option<NodeId>,
    /// Difference from the clocks of the members in milliseconds. Negative if the clock is behind.
    pub ahead_millis: i64,
}

impl ClockDifference {
    /// Smallest difference that is reported, in milliseconds. Delayed messages cause up to two seconds.
    const LARGE: u64 = 5_000;

    /// Returns `true` if an operator should act. Otherwise an earlier difference is gone.
    pub const fn is_large(&self) -> bool {
        self.ahead_millis.unsigned_abs() >= Self::LARGE
    }
}

impl WallClocks {
    /// Age up to which a clock counts.
    pub(crate) const RECENT: Duration = Duration::from_secs(10);

    /// Stores the wall-clock time of `from`, which was `wall` when the message was sent.
    pub(crate) fn hear(&mut self, now: Instant, from: NodeId, wall: Timestamp) {
        if self.heard.insert(from, (wall, now)).is_none() {
            // Removes members that have left.
            self.heard
                .retain(|_, (_, at)| now.since(*at) <= Self::RECENT);
        }
    }

    /// Takes the clock of `peer` as having run on until the time `until`.
    pub(crate) fn run_on(&mut self, peer: NodeId, until: Instant) {
        if let Some((wall, at)) = self.heard.get_mut(&peer) {
            let millis = until.since(*at).as_millis() as u64;
            *wall = wall.plus_millis(millis);
            *at = *at + Duration::from_millis(millis);
        }
    }

    /// Returns `true` if `own` and the members that it has heard `within` this time are a majority of the `voters`.
    pub(crate) fn hears_majority(
        &self,
        now: Instant,
        within: Duration,
        own: NodeId,
        voters: &[NodeId],
    ) -> bool {
        let is_heard = |id| (self.heard.get(id)).is_some_and(|(_, at)| now.since(*at) <= within);
        let heard = voters.iter().filter(|id| **id == own || is_heard(*id));
        2 * heard.count() > voters.len()
    }

    /// Returns the clocks of the `voters` at `now`, in ascending order. `own` is that of this member.
    pub(crate) fn shown(
        &self,
        now: Instant,
        own: (NodeId, Timestamp),
        voters: &[NodeId],
    ) -> Vec<(Timestamp, NodeId)> {
        let shown = voters.iter().filter_map(|id| {
            if *id == own.0 {
                return Some((own.1, *id));
            }
            let (wall, at) = *self.heard.get(id)?;
            let age = now.since(at);
            let wall = wall.plus_millis(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
            (age <= Self::RECENT).then_some((wall, *id))
        });
        let mut shown: Vec<_> = shown.collect();
        shown.sort_unstable();
        shown
    }

    /// Returns new differences between `time` and each of the clocks `shown`, and between `time` and log time.
    ///
    /// A difference is new if it is large and was not reported, has doubled since the report, or is gone.
    pub(crate) fn differences(
        &mut self,
        time: Timestamp,
        log_time: Timestamp,
        shown: &[(Timestamp, NodeId)],
    ) -> Vec<ClockDifference> {
        let clocks = shown.iter().map(|(wall, id)| (*wall, Some(*id)));
        let differences = clocks.chain([(log_time, None)]).map(|(shown, member)| {
            let ahead = i128::from(shown.0) - i128::from(time.0);
            ClockDifference {
                member,
                ahead_millis: ahead.clamp(i64::MIN.into(), i64::MAX.into()) as i64,
            }
        });
        let is_new = |difference: &ClockDifference| {
            let ahead = difference.ahead_millis;
            let before = self.reported.get(&difference.member).copied();
            if difference.is_large() {
                let least = before.map_or(0, |before| before.unsigned_abs().saturating_mul(2));
                let turned = before.is_some_and(|before| (before < 0) != (ahead < 0));
                let is_new = turned || ahead.unsigned_abs() >= least;
                if is_new {
                    self.reported.insert(difference.member, ahead);
                }
                is_new
            } else {
                // A margin avoids alternating reports for a difference close to the limit.
                let is_gone = ahead.unsigned_abs() < ClockDifference::LARGE / 2;
                is_gone && self.reported.remove(&difference.member).is_some()
            }
        };
        differences.filter(is_new).collect()
    }

    /// Forgets all reports after a loss of leadership. The next leader reports.
    pub(crate) fn forget_reports(&mut self) {
        self.reported.clear();
    }
}

/// Returns the lower median of the clocks of all voters, or `None` if fewer than a majority are known.
///
/// `shown` contains the known clocks in ascending order. Unknown ones count as behind. So while most clocks are right, the
/// median is not ahead of all right ones.
pub(crate) fn median(shown: &[(Timestamp, NodeId)], voters: usize) -> Option<Timestamp> {
    let unknown = voters.checked_sub(shown.len())?;
    let middle = voters.checked_sub(1)? / 2;
    let (wall, _) = shown.get(middle.checked_sub(unknown)?)?;
    Some(*wall)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::ZERO;
    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn shown(walls: &[u64]) -> Vec<(Timestamp, NodeId)> {
        let walls = walls.iter().map(|wall| (Timestamp(*wall), NodeId(*wall)));
        walls.collect()
    }

    #[test]
    fn the_median_of_known_clocks_is_this() {
        let golden: [(usize, &[u64], Option<u64>); 15] = [
            (1, &[5], Some(5)),
            (1, &[], None),
            (2, &[5], None),
            (2, &[5, 9], Some(5)),
            (3, &[5], None),
            (3, &[5, 9], Some(5)),
            (3, &[5, 7, 9], Some(7)),
            (4, &[5, 7], None),
            (4, &[5, 7, 9], Some(5)),
            (4, &[5, 7, 8, 9], Some(7)),
            (5, &[5, 7], None),
            (5, &[5, 7, 9], Some(5)),
            (5, &[5, 6, 7, 9], Some(6)),
            (5, &[5, 6, 7, 8, 9], Some(7)),
            (0, &[], None),
        ];
        for (voters, walls, expected) in golden {
            let found = median(&shown(walls), voters);
            assert_eq!(found, expected.map(Timestamp), "{walls:?} of {voters}");
        }
    }

    #[test]
    fn clocks_go_on_since_they_were_heard_and_are_forgotten_after_a_while() {
        let mut clocks = WallClocks::default();
        clocks.hear(START, NodeId(2), Timestamp(7_000));
        clocks.hear(START, NodeId(4), Timestamp(1));
        let own = (NodeId(1), Timestamp(9_000));
        let at = |now: Duration| clocks.shown(START + now, own, &VOTERS);
        let both = |two| alloc::vec![(Timestamp(two), NodeId(2)), (Timestamp(9_000), NodeId(1))];
        assert_eq!(at(Duration::ZERO), both(7_000));
        assert_eq!(at(Duration::from_millis(1_500)), both(8_500));
        let late = WallClocks::RECENT + Duration::from_millis(1);
        assert_eq!(at(late), [(Timestamp(9_000), NodeId(1))]);
    }

    #[test]
    fn a_large_difference_is_reported_once_and_when_it_doubles_turns_or_goes() {
        let mut clocks = WallClocks::default();
        let mut look = |ahead: i64| {
            let wall = Timestamp(100_000u64.saturating_add_signed(ahead));
            let time = Timestamp(100_000);
            let all = clocks.differences(time, time, &[(wall, NodeId(2))]);
            assert!(all.iter().all(|one| one.member == Some(NodeId(2))));
            all.first().map(|one| (one.ahead_millis, one.is_large()))
        };
        let looks = [
            (4_999, None),
            (5_000, Some((5_000, true))),
            (9_999, None),
            (10_000, Some((10_000, true))),
            (4_000, None),
            (2_000, Some((2_000, false))),
            (0, None),
            (-6_000, Some((-6_000, true))),
            (6_000, Some((6_000, true))),
        ];
        for (ahead, expected) in looks {
            assert_eq!(look(ahead), expected, "{ahead}");
        }
    }

    #[test]
    fn log_time_that_is_far_ahead_is_reported() {
        let mut clocks = WallClocks::default();
        let found = clocks.differences(Timestamp(0), Timestamp(7_200_000), &[]);
        let expected = ClockDifference {
            member: None,
            ahead_millis: 7_200_000,
        };
        assert_eq!(found, [expected]);
        clocks.forget_reports();
        let found = clocks.differences(Timestamp(0), Timestamp(7_200_000), &[]);
        assert_eq!(found, [expected]);
    }
}
