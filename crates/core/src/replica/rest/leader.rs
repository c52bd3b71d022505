//! Conditions under which a leader rests while hosts vouch for its followers.

use super::vouched::{Need, PERIOD, Word};
use crate::replica::event::{Effect, Effects};
use crate::replica::{Replica, ReplicaMessage, crowd};
use crate::{Instant, NodeId, Relation, ReplicatedLog, StateMachine};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    pub(super) fn need_of_leader(&mut self, now: Instant, has_work: bool) -> Need {
        let due = self.next_heartbeat(now);
        let has_peers = self.other_members().next().is_some();
        let vouched = &mut self.rest.vouched;
        vouched.owes_message = has_peers && (vouched.owes_message || due <= now);
        let has_work = has_work
            || !self.is_settled()
            || !self.reads.questions.is_empty()
            // It has yet to hand over.
            || !self.log.configuration().votes(self.config.id)
            || self.has_lagging_follower();
        let words = self.rest.vouched.peers.values();
        if self.log.elects() && !self.hears_quorum() {
            let silent = words.filter(|word| word.is_silent).map(|word| word.heard);
            let heard = silent.max().filter(|_| !self.rest.vouched.owes_message);
            heard.map_or(Need::Tick, |heard| {
                self.need_in_silence(now, has_work, heard)
            })
        } else if self.rest.vouched.owes_message {
            Need::Tick
        } else if has_work {
            Need::Work
        } else {
            Need::Rest(words.fold(due, |first, word| first.min(self.rest.vouched.end_of(word))))
        }
    }

    /// Tells the followers of a commit without the usual delay, unless they have committed it early.
    pub(super) fn send_notices(&mut self, out: &mut Effects<L, S>) {
        for (to, message) in self.notices.take_all() {
            if self.early_commits.told(to) < self.leading.status.committed {
                let parcel = ReplicaMessage::Log(message);
                out.push(Effect::Send { to, parcel });
            }
        }
    }

    /// Notes a message that the log sends.
    #[inline]
    pub(crate) fn on_sending(&mut self, now: Instant, message: &L::Message) {
        if self.rest.vouched.is_in_force && crowd::is_heartbeat(message) {
            self.rest.vouched.owes_message = false;
            self.rest.vouched.sent_at = now;
        }
    }

    /// Returns `true` if `peer` follows this leader, and its host is heard.
    pub(crate) fn hears_follower(&self, peer: NodeId) -> bool {
        self.word_of_follower(peer)
            .is_some_and(|word| !word.is_silent)
    }

    fn word_of_follower(&self, peer: NodeId) -> Option<&Word> {
        let word = self.rest.vouched.peers.get(&peer)?;
        (word.relation == Some(Relation::Follows)).then_some(word)
    }

    fn other_members(&self) -> impl Iterator<Item = NodeId> {
        let members = self.log.configuration().members().iter();
        members
            .map(|member| member.id)
            .filter(|id| *id != self.config.id)
    }

    /// Returns the time of the next heartbeat. A write that all members confirm stands for one.
    fn next_heartbeat(&self, now: Instant) -> Instant {
        let arrival = |peer| self.word_of_follower(peer).map(|word| word.arrived);
        let oldest = self.other_members().map(arrival).min();
        let all_heard = oldest.map_or(now, |oldest| oldest.unwrap_or(Instant::ZERO));
        all_heard.max(self.rest.vouched.sent_at) + PERIOD
    }

    fn has_lagging_follower(&self) -> bool {
        let last = self.leading.status.last;
        let peers = self.log.peers();
        peers
            .iter()
            .any(|peer| peer.matched != last && self.hears_follower(peer.id))
    }

    fn hears_quorum(&self) -> bool {
        let is_heard = |id| id == self.config.id || self.hears_follower(id);
        if self.other_members().all(is_heard) {
            return true;
        }
        let configuration = self.log.configuration();
        let voters = self.other_members().filter(|id| configuration.votes(*id));
        let heard = 1 + voters.filter(|id| is_heard(*id)).count();
        heard >= self.log.largest_quorum().unwrap_or(0)
            && configuration
                .quorum()
                .is_ok_and(|quorum| quorum.reached(is_heard))
    }
}
