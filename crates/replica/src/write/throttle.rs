//! The last resort for a member that cannot catch up: the leader slows the writes down.
//!
//! A member that fetches a snapshot tells the leader how much it has received. The leader compares
//! that with what clients have written meanwhile. If the gap has hardly shrunk for five retry
//! intervals, and the log lacks a live voter, it admits writes at half the receiver's rate until
//! that has caught up. Proposals wait for their turn as they do for [a disk](crate::space).
//!
//! So no write is slowed for a silent member, for a learner that is not going to vote, or for a new
//! copy beside healthy voters. The leader reports such a new copy, so that its move can be undone.

use core::time::Duration;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Instant, NodeId, PeerStatus, Position, ReplicatedLog, SenderInfo, StateMachine,
};

use crate::Replica;

/// Number of retry intervals for which a fetch is measured, and after which a member is silent.
const INTERVALS: u32 = 5;
/// Time for which writes that stay below the rate save up credit.
const BURST: Duration = Duration::from_millis(100);

/// A leader's measurements of the members that fetch, and its limit for writes.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Weight of all proposals of this leader.
    written: u64,
    rounds: MemberMap<Round>,
    limit: Option<Limit>,
}

/// Progress of a member since it last completed a fetch.
#[derive(Clone, Copy, Debug)]
struct Round {
    began: Instant,
    /// Bytes that the member had received then.
    received_before: u64,
    /// [`Throttle::written`] then.
    written_before: u64,
    /// Bytes that it has received now.
    received: u64,
    /// Time until which it counts as fetching or loading, unless it receives more.
    expected_by: Instant,
    /// `true` if the member is among the [expected voters](Replica::expect_voters).
    is_expected: bool,
    /// `true` if its gap does not shrink, and no write is slowed for it.
    is_outpaced: bool,
}

/// Limit for the writes, while one member catches up.
#[derive(Clone, Copy, Debug)]
struct Limit {
    receiver: NodeId,
    bytes_per_second: u64,
    /// Time until which the proposals so far have used the rate up.
    paid_until: Instant,
    /// Time of the last iteration of the event loop.
    now: Instant,
    /// Time of the next look at the receiver.
    look_at: Instant,
    /// Commit index at the last look.
    committed: Position,
    /// Last log index that the receiver has stored, and the time of its last progress.
    advanced: (Position, Instant),
}

impl Throttle {
    pub(crate) fn on_proposed(&mut self, now: Instant, weight: u64) {
        self.written += weight;
        if let Some(limit) = &mut self.limit {
            let nanos = u128::from(weight) * 1_000_000_000 / u128::from(limit.bytes_per_second);
            let cost = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
            let unused = now.since(limit.paid_until).saturating_sub(BURST);
            limit.paid_until = limit.paid_until + unused + cost;
        }
    }

    /// Returns `true` if a proposal has to wait.
    pub(crate) fn holds_back(&self, now: Instant) -> bool {
        self.limit.is_some_and(|limit| limit.paid_until > now)
    }

    /// Returns the time at which a waiting proposal may go on.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let limit = self.limit.filter(|limit| limit.paid_until > limit.now)?;
        Some(limit.paid_until.min(limit.look_at))
    }

    /// Returns the member for which this leader slows the writes down, so that it can catch up.
    #[inline]
    pub(crate) fn slows_writes_for(&self) -> Option<NodeId> {
        self.limit.map(|limit| limit.receiver)
    }

    /// Returns an expected voter whose gap does not shrink, although the log has all its voters.
    #[inline]
    pub(crate) fn outpaced(&self) -> Option<NodeId> {
        let mut rounds = self.rounds.iter();
        let found = rounds.find(|(_, round)| round.is_expected && round.is_outpaced);
        found.map(|(member, _)| *member)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Says which members are going to vote. That holds for the fetches that are under way.
    pub fn expect_voters(&mut self, voters: &[NodeId]) {
        for (member, round) in self.throttle.rounds.iter_mut() {
            round.is_expected = voters.contains(member);
        }
    }

    /// Measures a member that fetches, and sets the limit if its gap does not shrink.
    pub(crate) fn on_receiver(&mut self, now: Instant, from: NodeId, info: &SenderInfo) {
        // Messages with entries carry no facts, and every other one has the clock.
        if info.sent.is_none() || !self.leads() {
            return;
        }
        let Some((received, length)) = info.fetched else {
            self.throttle.rounds.remove(&from);
            return;
        };
        let window = self.config.retry_interval * INTERVALS;
        let new = Round {
            began: now,
            received_before: received,
            written_before: self.throttle.written,
            received,
            expected_by: now + window,
            is_expected: false,
            is_outpaced: false,
        };
        let round = self.throttle.rounds.get_or_insert_with(from, || new);
        // A pause of the member says nothing about the rate of its link.
        let resumes = received > round.received && now > round.expected_by;
        if received < round.received || resumes {
            *round = new;
        }
        let has_advanced = core::mem::replace(&mut round.received, received) < received;
        if !has_advanced {
            return;
        }
        let elapsed = now.since(round.began);
        // Loading shows no progress. It gets as long as the transfer has taken.
        let loading = if received >= length {
            elapsed
        } else {
            Duration::ZERO
        };
        round.expected_by = now + window.max(loading);
        let mut round = *round;
        if elapsed < window {
            return;
        }
        let affordable = self.affordable(received - round.received_before, length);
        let rate = u128::from(affordable / 2) * 1_000_000_000 / elapsed.as_nanos().max(1);
        let bytes_per_second = u64::try_from(rate).unwrap_or(u64::MAX).max(1);
        // A gap that shrinks by less than a tenth of what arrives would take too long to close.
        let is_shrinking = self.throttle.written - round.written_before < affordable / 10 * 9;
        let is_lacking = !is_shrinking && self.lacks_live_voter(now, from);
        round.is_outpaced = !is_shrinking && !is_lacking;
        self.throttle.rounds.insert(from, round);
        if let Some(limit) = &mut self.throttle.limit {
            if limit.receiver == from {
                limit.bytes_per_second = bytes_per_second;
            }
        } else if is_lacking && (round.is_expected || self.is_promised_a_vote(from)) {
            self.throttle.limit = Some(Limit {
                receiver: from,
                bytes_per_second,
                paid_until: now,
                now,
                look_at: now + self.config.retry_interval,
                committed: self.leading.status.committed,
                advanced: (Position::ZERO, now),
            });
        }
    }

    /// Returns the bytes that clients can write without widening the gap, while a member receives
    /// `received` bytes of a snapshot of `length`.
    fn affordable(&self, received: u64, length: u64) -> u64 {
        // Without entries on disk, all that is written during a fetch has to stay in the log.
        let kept = self.config.snapshot_every_bytes;
        if (self.snapshots.shares_entries() && !self.disks.is_full) || length <= kept {
            return received;
        }
        (u128::from(received) * u128::from(kept) / u128::from(length)) as u64
    }

    /// Returns `true` if `member` votes, or is promoted automatically once it has caught up.
    fn is_promised_a_vote(&self, member: NodeId) -> bool {
        let members = self.log.configuration();
        members.votes(member)
            || members
                .member(member)
                .is_some_and(|member| member.wish.is_some())
    }

    /// Returns `true` if `receiver` is a voter, or a member beside a voter that is silent.
    fn lacks_live_voter(&self, now: Instant, receiver: NodeId) -> bool {
        let members = self.log.configuration();
        let is_lacking = |peer: &PeerStatus| members.votes(peer.id) && self.is_silent(now, peer);
        members.votes(receiver)
            || (members.contains(receiver) && self.peers().iter().any(is_lacking))
    }

    fn is_silent(&self, now: Instant, peer: &PeerStatus) -> bool {
        now.since(peer.heard) >= self.config.retry_interval * INTERVALS
    }

    /// Lifts the limit once the receiver has caught up, makes no progress, or is not needed.
    pub(crate) fn follow_receivers(&mut self, now: Instant) {
        let Some(mut limit) = self.throttle.limit else {
            return;
        };
        limit.now = now;
        if limit.look_at > now {
            self.throttle.limit = Some(limit);
            return;
        }
        let peers = self.peers();
        let peer = peers.iter().find(|peer| peer.id == limit.receiver);
        let Some(peer) = peer.filter(|peer| !self.is_silent(now, peer)) else {
            self.throttle.rounds.remove(&limit.receiver);
            self.throttle.limit = None;
            return;
        };
        let round = self.throttle.rounds.get(&peer.id);
        let is_fetching = round.is_some_and(|round| round.expected_by > now);
        if is_fetching || peer.matched > limit.advanced.0 {
            limit.advanced = (peer.matched, now);
        }
        // The log may hold many entries that it lacks, so the end of the last fetch is too early.
        let has_caught_up = !is_fetching && peer.matched >= limit.committed;
        let is_stuck = now.since(limit.advanced.1) >= self.config.retry_interval * INTERVALS;
        let is_needed = !has_caught_up && !is_stuck && self.lacks_live_voter(now, peer.id);
        limit.look_at = now + self.config.retry_interval;
        limit.committed = self.leading.status.committed;
        self.throttle.limit = is_needed.then_some(limit);
    }
}
