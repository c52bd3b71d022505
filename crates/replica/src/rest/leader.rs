//! Conditions under which a leader rests while hosts vouch for its followers.

use core::time::Duration;

use quorate_core::{Instant, Message, NodeId, Position, Relation, ReplicatedLog, StateMachine};

use super::Rest;
use super::vouched::{Need, PERIOD, Word};
use crate::{Replica, crowd};

/// Time after which followers that lag, and store nothing, no longer keep their leader awake. Their
/// disk may hang for hours. They still get the heartbeats of a rest, and each answer is acted on.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(10);

/// Distance of the followers that are heard from the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    last: Position,
    /// Sum of the entries that they lack.
    entries: u64,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    pub(super) fn need_of_leader(&mut self, now: Instant, has_work: bool) -> Need {
        let own = self.config.id;
        let due = self.rest.next_heartbeat(now, own, &self.log);
        let has_peers = other_members(own, &self.log).next().is_some();
        let vouched = &mut self.rest.vouched;
        vouched.owes_message = has_peers && (vouched.owes_message || due <= now);
        let has_work = has_work
            || !self.is_settled()
            || !self.reads.questions.is_empty()
            // It has yet to hand over.
            || !self.log.configuration().votes(own)
            || (self.rest).has_lagging_follower(now, self.leading.status.last, &self.log);
        let words = self.rest.vouched.peers.values();
        if self.log.elects() && !self.rest.hears_quorum(own, &self.log) {
            let silent = words.filter(|word| word.is_silent).map(|word| word.heard);
            let heard = silent.max().filter(|_| !self.rest.vouched.owes_message);
            heard.map_or(Need::Tick, |heard| {
                self.rest
                    .need_in_silence(self.config.id, now, has_work, heard)
            })
        } else if self.rest.vouched.owes_message {
            Need::Tick
        } else if has_work {
            Need::Work
        } else {
            Need::Rest(words.fold(due, |first, word| first.min(self.rest.vouched.end_of(word))))
        }
    }
}

impl<M: Message> Rest<M> {
    /// Notes a message that the log sends.
    #[inline]
    pub(crate) fn on_sending(&mut self, now: Instant, message: &M) {
        if self.vouched.is_in_force && crowd::is_heartbeat(message) {
            self.vouched.owes_message = false;
            self.vouched.sent_at = now;
        }
    }

    /// Returns `true` if `peer` follows this leader, and its host is heard.
    pub(crate) fn hears_follower(&self, peer: NodeId) -> bool {
        self.word_of_follower(peer)
            .is_some_and(|word| !word.is_silent)
    }

    fn word_of_follower(&self, peer: NodeId) -> Option<&Word> {
        let word = self.vouched.peers.get(&peer)?;
        (word.relation == Some(Relation::Follows)).then_some(word)
    }

    /// Returns the time of the next heartbeat. A write that all members confirm stands for one.
    fn next_heartbeat(&self, now: Instant, own: NodeId, log: &impl ReplicatedLog) -> Instant {
        let arrival = |peer| self.word_of_follower(peer).map(|word| word.arrived);
        let oldest = other_members(own, log).map(arrival).min();
        let all_heard = oldest.map_or(now, |oldest| oldest.unwrap_or(Instant::ZERO));
        all_heard.max(self.vouched.sent_at) + PERIOD
    }

    /// Returns `true` if a follower that is heard lacks entries, unless that has long not changed.
    fn has_lagging_follower(
        &mut self,
        now: Instant,
        last: Position,
        log: &impl ReplicatedLog,
    ) -> bool {
        let peers = log.peers();
        let heard = peers.iter().filter(|peer| self.hears_follower(peer.id));
        let entries = heard
            .map(|peer| last.get().abs_diff(peer.matched.get()))
            .sum();
        let lag = Lag { last, entries };
        let unchanged = self.vouched.lag.filter(|(former, _)| *former == lag);
        let since = unchanged.map_or(now, |(_, since)| since);
        self.vouched.lag = Some((lag, since));
        entries > 0 && now.since(since) < STUCK_AFTER
    }

    fn hears_quorum(&self, own: NodeId, log: &impl ReplicatedLog) -> bool {
        let is_heard = |id| id == own || self.hears_follower(id);
        if other_members(own, log).all(is_heard) {
            return true;
        }
        let configuration = log.configuration();
        let voters = other_members(own, log).filter(|id| configuration.votes(*id));
        let heard = 1 + voters.filter(|id| is_heard(*id)).count();
        heard >= log.largest_quorum().unwrap_or(0)
            && configuration
                .quorum()
                .is_ok_and(|quorum| quorum.reached(is_heard))
    }
}

fn other_members(own: NodeId, log: &impl ReplicatedLog) -> impl Iterator<Item = NodeId> {
    let members = log.configuration().members().iter();
    members.map(|member| member.id).filter(move |id| *id != own)
}
