//! Batches of other members that wait at the leader, where they can still be refused.
//!
//! A member answers its client only when the batch has come back to it through the log. So the leader proposes a batch only if
//! that way is free: forwarded commands have room in the window of `slow_start`, and the member does not lag. A member cannot
//! tell either by itself, because it knows neither what the others send nor what it lacks.

use alloc::collections::VecDeque;
use core::time::Duration;

use quorate_core::parts::earlier;
use quorate_core::{
    Batch, Epoch, Instant, NodeId, Position, Rejection, ReplicatedLog, StateMachine, Status,
};
use smallvec::SmallVec;

use super::Proposal;
use super::intake::{Intake, Size};
use crate::Replica;
use crate::event::{Clock, Effects};

/// Part of the request timeout for which a batch may wait, and by which its member may lag.
const TIMEOUT_PART: u32 = 8;
/// Number of samples of the commit index. They cover the request timeout.
const SAMPLES: u32 = 32;

/// Waiting batches, and the members that lag.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    /// Batches in the order of their arrival, each with the time at which it is refused.
    waiting: VecDeque<(Proposal, Instant)>,
    /// Time at which the waiting batches must be looked at again.
    due: Option<Instant>,
    /// Time since which a batch waits only for the window, and the smallest size of such batches.
    limited: Option<(Instant, Size)>,
    /// Recent commit indexes of the leader of `epoch`, with their times.
    commits: VecDeque<(Instant, Position)>,
    epoch: Epoch,
    /// Members that lagged at the last sample, each with the part of its lag that its distance does
    /// not explain. `None` until a batch needs to know.
    lagging: Option<SmallVec<(NodeId, Duration), 4>>,
    /// Time until which a large command may be the cause of a lag.
    pub(super) large_until: Instant,
}

impl Forwards {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Records the commit index if a sample is due. Returns the time of the next one.
    fn sample(&mut self, now: Instant, status: &Status, request_timeout: Duration) -> Instant {
        if core::mem::replace(&mut self.epoch, status.epoch) != status.epoch {
            // A new leader does not know yet what the others have.
            self.commits.clear();
        }
        let step = (request_timeout / SAMPLES).max(Duration::from_millis(1));
        let next = self.commits.back().map(|(at, _)| *at + step);
        next.filter(|next| *next > now).unwrap_or_else(|| {
            if self.commits.len() >= SAMPLES as usize {
                self.commits.pop_front();
            }
            self.commits.push_back((now, status.committed));
            self.lagging = None;
            now + step
        })
    }

    /// Returns `true` if a batch waits for the window.
    pub(super) const fn is_limited(&self) -> bool {
        self.limited.is_some()
    }

    /// Returns the time at which a batch may go on or be refused, given whether the window `has_room`.
    pub(super) fn deadline(&self, has_room: impl Fn(Size) -> bool) -> Option<Instant> {
        let released = self.limited.filter(|(_, size)| has_room(*size));
        earlier(self.due, released.map(|(since, _)| since))
    }

    /// Returns the age of the oldest committed entry after `matched`.
    fn lag(&self, now: Instant, matched: Position) -> Duration {
        let oldest = self.commits.iter().find(|(_, upto)| *upto > matched);
        oldest.map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Offers the batch of another member to the log, now or after a short wait, or refuses it.
    pub(super) fn queue_forward(
        &mut self,
        clock: Clock,
        proposal: Proposal,
        out: &mut Effects<L, S>,
    ) {
        // A no-op has no client, and a member that is being readmitted may well lag.
        if proposal.batch.is_noop() {
            return self.offer(clock, proposal, out);
        }
        if self.has_taken(&proposal.batch) {
            // The first copy is on its way back. A second one would take the links of all members, and delay it further.
            return;
        }
        let (now, config) = (clock.now, &self.config);
        // The refusal must arrive before the member repeats the batch, or the outcome would be unknown there.
        let wait = config.request_timeout / TIMEOUT_PART + self.writes.intake.base();
        let until = now + wait.min(config.retry_interval / 2);
        // The first batch meets this check when it is proposed.
        if !self.writes.forwards.waiting.is_empty()
            && let Err(retry_after) = self.writes.admit(&proposal.batch)
        {
            return self.refuse(now, &proposal, Rejection::Overloaded { retry_after }, out);
        }
        let size = Size::of_batch(&proposal.batch);
        *self.writes.intake.waiting.of(size) += Intake::weight_of(&proposal.batch);
        let forwards = &mut self.writes.forwards;
        forwards.waiting.push_back((proposal, until));
        forwards.due = Some(now);
        self.release_forwards(clock, out);
    }

    /// Offers the waiting batches whose way is free, and refuses those that have waited too long.
    pub(super) fn release_forwards(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let now = clock.now;
        let (status, timeout) = (&self.leading.status, self.config.request_timeout);
        let next_sample = self.writes.forwards.sample(now, status, timeout);
        let due = (self.writes.forwards).deadline(|size| self.writes.has_room_for_forwards(size));
        if due.is_none_or(|due| due > now) {
            return;
        }
        let (mut due, mut limited) = (None, None);
        // A member that lags must not hold up the others. The batches of each member keep their order.
        let mut held = SmallVec::<NodeId, 4>::new();
        for _ in 0..self.writes.forwards.waiting.len() {
            let Some((proposal, until)) = self.writes.forwards.waiting.pop_front() else {
                break;
            };
            let size = Size::of_batch(&proposal.batch);
            let is_first = !held.contains(&proposal.from);
            let is_next = is_first && !self.lags(now, proposal.from, size);
            let is_free = is_next && self.writes.has_room_for_forwards(size);
            let forwards = &mut self.writes.forwards;
            if !is_free && now < until {
                due = earlier(due, Some(until.min(next_sample)));
                if is_next && (limited.is_none() || size == Size::Small) {
                    limited = Some((now, size));
                }
                held.extend(is_first.then_some(proposal.from));
                forwards.waiting.push_back((proposal, until));
                continue;
            }
            *self.writes.intake.waiting.of(size) -= Intake::weight_of(&proposal.batch);
            if is_free {
                self.offer(clock, proposal, out);
            } else {
                let retry_after = self.config.retry_after;
                self.refuse(now, &proposal, Rejection::Overloaded { retry_after }, out);
            }
        }
        (self.writes.forwards.due, self.writes.forwards.limited) = (due, limited);
    }

    /// Returns `true` if this member has applied the batch, or has proposed it as the current leader.
    fn has_taken(&self, batch: &Batch) -> bool {
        let label = batch.label();
        let origins = &self.state.bookkeeping.origins;
        let is_applied = |offset| {
            let sequence = label.sequence.saturating_add(offset);
            origins.contains(label.origin, label.life, sequence)
        };
        self.writes.intake.is_proposed(batch) || (0..batch.len()).all(is_applied)
    }

    /// Returns `true` if a member lacks entries that were committed longer ago than its distance explains.
    fn lags(&mut self, now: Instant, member: NodeId, size: Size) -> bool {
        let least = self.config.request_timeout / TIMEOUT_PART;
        // A refusal of small commands does little against a lag that large ones cause. So the small
        // ones go on for as long as they get back in time.
        let is_spared = size == Size::Small && now < self.writes.forwards.large_until;
        let allowed = if is_spared {
            self.config.request_timeout / 2
        } else {
            least
        };
        let lagging = self.writes.forwards.lagging.take().unwrap_or_else(|| {
            let peers = self.log.peers().into_iter().filter_map(|peer| {
                let lag = self.writes.forwards.lag(now, peer.matched);
                let lag = lag.saturating_sub(self.health.echoes.answer(peer.id) / 2);
                // A member that has confirmed nothing to this leader is not slow, but new or diverged. A diverged backup
                // can even need a longer log before a snapshot fits it.
                (peer.matched > Position::ZERO && lag > least).then_some((peer.id, lag))
            });
            peers.collect()
        });
        let lagging = self.writes.forwards.lagging.insert(lagging);
        lagging
            .iter()
            .any(|(id, lag)| *id == member && *lag > allowed)
    }
}
