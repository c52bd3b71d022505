//! Queue of snapshot chunks for other members, with limits for receivers and bandwidth.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{MemberMap, list_limit};
use quorate_core::{Instant, NodeId, Position, SnapshotMeta};

use crate::ReplicaConfig;

/// Time after the last request for which a receiver counts towards the limit.
const IDLE: Duration = Duration::from_secs(5);
/// Time after the last request for which a snapshot is kept for its receiver.
///
/// The receiver may continue after an interruption. After the last chunk, it also needs time to load the state before it
/// asks for the following entries.
const HELD: Duration = Duration::from_secs(60);
/// Largest number of waiting chunks. Receivers repeat their requests.
const WAITING_MAX: usize = 256;

/// Snapshots being sent to other members.
#[derive(Debug)]
pub(crate) struct Serving {
    receivers_max: usize,
    /// Bytes per second. Zero means no limit.
    rate: u64,
    /// Bytes that may be sent now: the credit of a token bucket. It holds up to a tenth of a second's bytes, and is negative
    /// after a larger chunk.
    purse: i64,
    /// Time of the last refill.
    filled: Instant,
    /// Current and recent receivers.
    receivers: MemberMap<Receiver>,
    waiting: VecDeque<Asked>,
}

/// A member that fetches a snapshot.
#[derive(Clone, Copy, Debug)]
struct Receiver {
    asked: Instant,
    snapshot: SnapshotMeta,
    /// `true` if this member sends the snapshot, and no other one does.
    here: bool,
    /// `true` if it can load [`joined`](super::joined) snapshots.
    reads_joined: bool,
}

/// A requested chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub(crate) to: NodeId,
    pub(crate) snapshot: SnapshotMeta,
    pub(crate) offset: u64,
    pub(crate) length: u32,
    /// `true` if the receiver can load [`joined`](super::joined) snapshots.
    pub(crate) reads_joined: bool,
}

impl Serving {
    pub(crate) const fn new(config: &ReplicaConfig) -> Self {
        Self {
            receivers_max: config.snapshot_receivers_max,
            rate: config.snapshot_bytes_per_second,
            purse: 0,
            filled: Instant::ZERO,
            receivers: MemberMap::new(),
            waiting: VecDeque::new(),
        }
    }

    /// Queues a request. It is dropped if there are too many, because the receiver asks again or elsewhere.
    pub(crate) fn ask(&mut self, now: Instant, asked: Asked) {
        self.receivers.retain(|_, to| to.asked + HELD > now);
        if self.is_crowded(now, asked.to) || self.waiting.len() >= list_limit(WAITING_MAX, 2) {
            return;
        }
        let receiver = Receiver {
            asked: now,
            snapshot: asked.snapshot,
            here: true,
            reads_joined: asked.reads_joined,
        };
        self.receivers.insert(asked.to, receiver);
        // Behind the chunks of a fetch that was given up, the next one would seem dead, too.
        self.waiting
            .retain(|other| other.to != asked.to || other.snapshot == asked.snapshot);
        if !self.waiting.contains(&asked) {
            self.waiting.push_back(asked);
        }
    }

    /// Returns `true` if this receiver can load [`joined`](super::joined) snapshots.
    pub(crate) fn reads_joined(&self, to: NodeId) -> bool {
        self.receivers.get(&to).is_some_and(|one| one.reads_joined)
    }

    /// Returns `true` if this member already sends to as many others as allowed.
    pub(crate) fn is_crowded(&self, now: Instant, to: NodeId) -> bool {
        let served =
            |(id, one): &(&NodeId, &Receiver)| **id != to && one.here && one.asked + IDLE > now;
        self.receivers.iter().filter(served).count() >= self.receivers_max
    }

    /// Records that `to` will need `snapshot` or the entries behind it, but asks for no chunk now.
    pub(crate) fn hold(&mut self, now: Instant, to: NodeId, snapshot: SnapshotMeta) {
        self.receivers.retain(|_, one| one.asked + HELD > now);
        let receiver = Receiver {
            asked: now,
            snapshot,
            here: false,
            reads_joined: false,
        };
        self.receivers.insert(to, receiver);
    }

    /// Removes receivers that have caught up with their snapshot.
    ///
    /// Only the leader knows that. Other members keep a snapshot for a shorter time, because the entries after it come from
    /// the leader.
    pub(crate) fn settle(
        &mut self,
        now: Instant,
        leads: bool,
        is_at: impl Fn(NodeId, Position) -> bool,
    ) {
        let kept = if leads { HELD } else { IDLE };
        self.receivers
            .retain(|id, to| to.asked + kept > now && !is_at(*id, to.snapshot.position));
    }

    /// Handles a chunk that could not be read because the snapshot was deleted. Nothing needs to be kept for the receiver.
    pub(crate) fn lack(&mut self, to: NodeId, snapshot: SnapshotMeta) {
        let lacks = |one: &Receiver| one.snapshot == snapshot;
        if self.receivers.get(&to).is_some_and(lacks) {
            self.receivers.remove(&to);
        }
    }

    /// Returns all snapshots being fetched. They must be kept, and so must the entries behind them.
    pub(crate) fn held(&self) -> Vec<SnapshotMeta> {
        let mut held: Vec<SnapshotMeta> = Vec::new();
        for receiver in self.receivers.values() {
            if !held.contains(&receiver.snapshot) {
                held.push(receiver.snapshot);
            }
        }
        held
    }

    /// Removes and returns the next chunk that may be sent now.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Asked> {
        if self.rate == 0 {
            return self.waiting.pop_front();
        }
        let earned = u128::from(self.rate) * now.since(self.filled).as_nanos() / 1_000_000_000;
        if earned > 0 {
            // A fraction of a byte is lost with each refill, but the time is not, so that slow rates work.
            let earned = i64::try_from(earned).unwrap_or(i64::MAX);
            let most = i64::try_from(self.rate / 10).unwrap_or(i64::MAX).max(1);
            (self.purse, self.filled) = (self.purse.saturating_add(earned).min(most), now);
        }
        if self.purse <= 0 {
            return None;
        }
        // Requests may overtake each other, and only the chunk at its first gap shows a receiver
        // that its fetch advances.
        let to = self.waiting.front()?.to;
        let own = self.waiting.iter().enumerate();
        let own = own.filter(|(_, asked)| asked.to == to);
        let (first, _) = own.min_by_key(|(_, asked)| asked.offset)?;
        let asked = self.waiting.remove(first)?;
        self.purse -= i64::from(asked.length);
        // Receivers take turns, because one that long gets nothing gives its fetch up.
        let waiting = self.waiting.make_contiguous();
        waiting.sort_by_key(|other| other.to == asked.to);
        Some(asked)
    }

    /// Returns the time at which the next chunk may be sent.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.waiting.is_empty() {
            return None;
        }
        let lacking = u128::from(self.purse.min(0).unsigned_abs()) + 1;
        let nanos = lacking * 1_000_000_000 / u128::from(self.rate.max(1)) + 1;
        Some(self.filled + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Life};

    use super::*;

    fn serving(receivers: usize, rate: u64) -> Serving {
        Serving::new(&ReplicaConfig {
            snapshot_receivers_max: receivers,
            snapshot_bytes_per_second: rate,
            ..ReplicaConfig::new(NodeId(1), Life(1))
        })
    }

    fn piece(to: u64, offset: u64) -> Asked {
        Asked {
            to: NodeId(to),
            snapshot: SnapshotMeta {
                position: Position(1),
                epoch: Epoch::default(),
                bytes: 1 << 20,
                checksum: 0,
            },
            offset,
            length: 1000,
            reads_joined: false,
        }
    }

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn no_more_members_are_served_at_once_than_the_config_says() {
        let mut serving = serving(2, 0);
        for to in [2, 3, 4] {
            serving.ask(at(0), piece(to, 0));
        }
        let served: Vec<_> = core::iter::from_fn(|| serving.next(at(0))).collect();
        assert_eq!(served, [piece(2, 0), piece(3, 0)]);
        serving.ask(at(4000), piece(2, 1000));
        serving.ask(at(6000), piece(4, 0));
        assert_eq!(serving.next(at(6000)), Some(piece(2, 1000)));
        assert_eq!(serving.next(at(6000)), Some(piece(4, 0)), "3 has gone");
    }

    #[test]
    fn what_is_being_fetched_is_held_until_it_has_arrived_or_nobody_has_asked_for_long() {
        let mut serving = serving(4, 0);
        let snapshot = piece(2, 0).snapshot;
        serving.ask(at(0), piece(2, 0));
        serving.ask(at(0), piece(3, 0));
        serving.settle(at(50_000), true, |_, _| false);
        assert_eq!(serving.held(), [snapshot]);
        serving.settle(at(50_000), true, |id, _| id == NodeId(2));
        assert_eq!(serving.held(), [snapshot], "3 is not there yet");
        serving.settle(at(60_000), true, |_, _| false);
        assert_eq!(serving.held(), [], "3 has not asked for a minute");
        serving.ask(at(60_000), piece(3, 0));
        serving.settle(at(64_000), false, |_, _| false);
        assert_eq!(serving.held(), [snapshot]);
        serving.settle(at(66_000), false, |_, _| false);
        assert_eq!(serving.held(), [], "another leads");
    }

    #[test]
    fn a_snapshot_that_is_not_here_any_more_is_not_held() {
        let mut serving = serving(4, 0);
        let snapshot = piece(2, 0).snapshot;
        let position = Position(9);
        serving.ask(at(0), piece(2, 0));
        serving.lack(
            NodeId(2),
            SnapshotMeta {
                position,
                ..snapshot
            },
        );
        assert_eq!(serving.held(), [snapshot], "it has turned to another");
        serving.lack(NodeId(2), snapshot);
        assert_eq!(serving.held(), []);
    }

    #[test]
    fn no_more_bytes_leave_in_a_second_than_the_config_says() {
        let mut serving = serving(9, 10_000);
        let (mut sent, mut now, mut offset) = (0, at(1000), 0);
        while now < at(11_000) {
            for to in 2..5 {
                serving.ask(now, piece(to, offset));
            }
            offset += 1000;
            while let Some(asked) = serving.next(now) {
                sent += u64::from(asked.length);
            }
            now = serving.deadline().expect("more waits");
        }
        assert!((99_000..=103_000).contains(&sent), "{sent} in ten seconds");
    }

    #[test]
    fn receivers_take_turns_and_get_nothing_of_a_fetch_that_they_have_given_up() {
        let mut serving = serving(2, 1000);
        let mut former = piece(3, 0);
        former.snapshot.checksum = 1;
        for asked in [former, piece(2, 0), piece(2, 1000), piece(3, 0)] {
            serving.ask(at(0), asked);
        }
        let served: Vec<_> = (1..9)
            .filter_map(|second| serving.next(at(1000 * second)))
            .collect();
        assert_eq!(served, [piece(2, 0), piece(3, 0), piece(2, 1000)]);
    }

    #[test]
    fn each_receiver_gets_its_first_gap_first() {
        let mut serving = serving(2, 1000);
        for asked in [piece(2, 2000), piece(3, 1000), piece(2, 1000), piece(3, 0)] {
            serving.ask(at(0), asked);
        }
        let served: Vec<_> = (1..9)
            .filter_map(|second| serving.next(at(1000 * second)))
            .collect();
        let in_order = [piece(2, 1000), piece(3, 0), piece(2, 2000), piece(3, 1000)];
        assert_eq!(served, in_order);
    }

    #[test]
    fn what_is_asked_for_twice_waits_once_and_the_queue_is_bounded() {
        let mut serving = serving(1, 1);
        for offset in 0..1000 {
            serving.ask(at(0), piece(2, offset));
            serving.ask(at(0), piece(2, offset));
        }
        assert_eq!(serving.waiting.len(), WAITING_MAX);
    }
}
