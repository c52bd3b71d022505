//! Conditions under which a follower rests while a host vouches for its leader.
//!
//! A leader does not wait for its commit index or its heartbeat to be confirmed. So a follower that
//! misses either asks for a heartbeat.

use core::time::Duration;

use quorate_core::{Instant, NodeId, Relation, ReplicatedLog, StateMachine};

use super::leader::STUCK_AFTER;
use super::vouched::{Need, PERIOD, Vouched, Word, facts_for};
use crate::Replica;
use crate::event::Effects;

/// Time by which the heartbeat of a resting leader may be late.
const SLACK: Duration = Duration::from_millis(400);

impl Vouched {
    pub(super) fn word_of_leader(&self, leader: Option<NodeId>) -> Option<(NodeId, Word)> {
        let word = self.peers.get(&leader?)?;
        leader.zip((word.relation == Some(Relation::Leads)).then_some(*word))
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    pub(super) fn need_of_follower(
        &mut self,
        now: Instant,
        has_work: bool,
        patience: Duration,
        out: &mut Effects<L, S>,
    ) -> Need {
        let Some((leader, word)) = self.rest.vouched.word_of_leader(self.leading.status.leader)
        else {
            return Need::Tick;
        };
        let status = self.leading.status;
        // A leader tells no commit of entries that this follower has not stored, so asking is futile.
        let is_stuck =
            status.durable < status.last && now.since(self.rest.active_at) >= STUCK_AFTER;
        let awaits_commit = status.committed < status.last && !is_stuck;
        let has_work = has_work || status.durable < status.last;
        let mut due = word.arrived + PERIOD + SLACK + self.rest.vouched.lateness / 2;
        if awaits_commit {
            // A leader that still waits for a quorum sends a heartbeat before that.
            due = due.min(self.rest.vouched.led_at.max(self.rest.active_at) + patience * 2);
        }
        let vouched = &mut self.rest.vouched;
        let is_due = due.max(vouched.sent_at + patience) <= now && !word.is_silent;
        if core::mem::take(&mut vouched.owes_message) || is_due {
            vouched.sent_at = now;
            out.push(facts_for(leader));
        }
        if word.is_silent {
            return self.rest.need_in_silence(
                self.config.id,
                now,
                has_work || awaits_commit,
                word.heard,
            );
        }
        vouched.ask_at = Some(due.max(vouched.sent_at + patience));
        // The leader may hold the commit back for longer than an election timeout.
        if has_work || (awaits_commit && !self.crowd.can_wait(now)) {
            Need::Work
        } else {
            Need::Rest(vouched.end_of(&word))
        }
    }
}
