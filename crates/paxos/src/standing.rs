//! Decides whether this member still belongs to the cluster, and which messages about leaders it believes.

use alloc::vec::Vec;

use quorate_core::{Instant, NodeId, Position};

use crate::paxos::{Out, Paxos};
use crate::role::Proposer;
use crate::{Ballot, Message};

/// Number of election timeouts for which a removed member is silent. Then it asks again, because the member that told it so may
/// have been wrong, and silent members could never find out.
const SILENCE: u32 = 20;

impl Paxos {
    /// Returns a message that tells which members this one hears, and whether there is a leader.
    pub(crate) fn gossip(&self, now: Instant) -> Message {
        let beat = self.config.heartbeat_interval;
        let configured = self.members.configured();
        let follows = match &self.proposer {
            Proposer::Leading(_) => Some(self.acceptor.promised()),
            Proposer::Preparing(_) => None,
            Proposer::Idle => self.elector.follows(now, beat),
        };
        Message::Gossip {
            promised: self.acceptor.durable_promise(),
            configured,
            // Nobody may count on an excluded member.
            hears: if self.is_excluded() {
                Vec::new()
            } else {
                self.elector.hears(now, beat, configured)
            },
            follows: follows.filter(|_| self.acceptor.is_promise_durable()),
            bids: matches!(self.proposer, Proposer::Preparing(_))
                && self.acceptor.is_promise_durable(),
            answer: false,
        }
    }

    /// Returns `true` if this member believes what a peer says about leaders. `answer` says that the peer does not count this
    /// member as one.
    ///
    /// The peer is right only if it knows a later configuration. Otherwise it was founded with other members, and its leader is
    /// not this member's. It may even know a later configuration that only its own members have chosen. So a member that is
    /// connected to a quorum of those it knows decides with them. It believes others once it has been without that quorum for
    /// an election timeout.
    pub(crate) fn believes(&mut self, now: Instant, configured: Position, answer: bool) -> bool {
        if self.elector.is_connected(now, &self.config, &self.members) {
            self.elector.connected = now;
        }
        let alone = now.since(self.elector.connected) >= self.config.election_timeout;
        let later = configured > self.members.configured();
        !answer || !self.members.voter || later && alone
    }

    /// Returns `true` if a peer votes, or may do so in its later configuration.
    pub(crate) fn may_bid(&self, peer: NodeId, configured: Position) -> bool {
        self.members.votes(peer) || configured > self.members.configured()
    }

    /// Takes what a peer tells about its configuration and its leader.
    pub(crate) fn on_view(
        &mut self,
        now: Instant,
        (from, configured): (NodeId, Position),
        (believed, answer, follows): (bool, bool, Option<Ballot>),
        out: &mut Out,
    ) {
        if believed {
            self.on_leader_of_others(now, configured, (answer, follows), out);
        } else {
            self.on_standing(now, false, out);
        }
        if !answer {
            self.answer_stranger(now, from, configured, out);
        }
    }

    /// Decides whether this member was removed, from the leader that a peer follows.
    fn on_leader_of_others(
        &mut self,
        now: Instant,
        configured: Position,
        (answer, follows): (bool, Option<Ballot>),
        out: &mut Out,
    ) {
        if configured >= self.members.configured() {
            let led = follows.is_some_and(|leader| leader.node != self.config.id);
            self.on_standing(now, answer && led, out);
        } else if follows.is_none() {
            // The peer does not know the members yet and has no leader. Perhaps nobody else is left that could tell it.
            self.on_standing(now, false, out);
        }
    }

    /// Records if this member was removed while others have a leader.
    fn on_standing(&mut self, now: Instant, gone: bool, out: &mut Out) {
        match &self.proposer {
            Proposer::Idle => self.retire(now, gone),
            Proposer::Preparing(_) if gone => {
                self.step_down(now, out);
                self.retire(now, true);
            }
            // It transfers leadership in time, or meets a higher ballot.
            Proposer::Preparing(_) | Proposer::Leading(_) => {}
        }
    }

    /// Tells a removed member whether there is a leader. If it knows a later configuration, also tells it that it is heard,
    /// because it may have to lead: the members do not know their own configuration yet.
    fn answer_stranger(&self, now: Instant, from: NodeId, configured: Position, out: &mut Out) {
        if self.members.index(from).is_some() || from == self.config.id {
            return;
        }
        let mut message = self.gossip(now);
        if let Message::Gossip { hears, answer, .. } = &mut message {
            *answer = true;
            if configured > self.members.configured() {
                hears.push(from);
            }
        }
        out.send(from, message);
    }

    /// Falls silent for a long time, or speaks again.
    fn retire(&mut self, now: Instant, gone: bool) {
        let silence = self.config.election_timeout * SILENCE;
        self.elector.retire(gone.then(|| now + silence));
    }
}
