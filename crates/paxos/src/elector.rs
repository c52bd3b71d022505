//! Decides when this member may start phase 1, so that one member leads and two do not compete forever.
//!
//! Safety does not depend on it: Paxos is safe with any number of proposers. A member may bid if three conditions hold:
//! 1. It has heard of no leader for a random time. A leader counts if this member hears from it, or if a peer does and the
//!    leader hears from a quorum. A candidate that is still collecting votes counts, too.
//! 2. It is connected to a quorum in both directions: each of those peers says that it hears this member. Otherwise, its
//!    ballots would only disturb others. Members report only peers that might lead: voters, and peers with a later
//!    configuration. So a removed member is connected to nobody.
//! 3. Its disk has space.
//!
//! This also handles partial connectivity (`OmniPaxos`, `EuroSys` 2023, section 2; its elector is in section 5.2). A leader
//! that has lost its quorum stops announcing itself (quorum loss). Any member with a quorum may bid, even with the shortest
//! log, because phase 1 brings it the missing values (constrained election). And if some members hear of the leader only
//! through others, that keeps them from replacing one another in turns (chained).
//!
//! Preferred members bid first: a member waits one more election timeout for each higher priority among the voters, at most
//! three.
//!
//! Members report a leader only if they hear from it directly. So the reports end soon after the leader fails.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use quorate_core::parts::RoundTrips;
use quorate_core::{Instant, NodeId, Position, Quorum, Rng};

use crate::members::Members;
use crate::{Ballot, PaxosConfig};

#[derive(Clone, Debug)]
pub(crate) struct Elector {
    peers: Vec<Peer>,
    /// Round-trip times to the other members.
    pub(crate) trips: RoundTrips,
    /// Round-trip time with which a leader did not hear from its quorum in time, if that has happened.
    pub(crate) too_far: Option<Duration>,
    /// Sender of the current message, and for how long it withholds its promise from others.
    pub(crate) told: Option<(NodeId, Duration)>,
    /// Election timeout in the config.
    timeout: Duration,
    /// Leader of the promised ballot, after its first message.
    pub(crate) leader: Option<Ballot>,
    /// Time of the last message from that leader.
    leader_heard: Instant,
    /// Time since which no leader was heard of.
    since: Instant,
    patience: Duration,
    /// Time before which this member does not try again, because the last attempt was impossible.
    not_before: Instant,
    /// Time of the next gossip.
    pub(crate) beat_due: Instant,
    /// Highest known round.
    highest: u64,
    /// Last time at which this member and a quorum were seen to hear each other, or the start.
    pub(crate) connected: Instant,
    /// Number of additional election timeouts to wait for preferred members.
    handicap: u32,
    /// Set while this member was removed and the others have a leader. Until that time it sends nothing.
    retired: Option<Instant>,
    rng: Rng,
}

#[derive(Clone, Debug)]
struct Peer {
    id: NodeId,
    votes: bool,
    heard: Option<Instant>,
    /// Last time at which the peer said that it hears this member.
    hears_me: Option<Instant>,
    /// Position of the configuration in force at the peer.
    configured: Position,
}

impl Elector {
    pub(crate) fn new(config: &PaxosConfig, members: &Members, now: Instant) -> Self {
        let mut elector = Self {
            peers: Vec::new(),
            trips: RoundTrips::default(),
            too_far: None,
            told: None,
            timeout: config.election_timeout,
            leader: None,
            leader_heard: now,
            since: now,
            patience: Duration::ZERO,
            not_before: now,
            beat_due: now,
            highest: 0,
            connected: now,
            handicap: 0,
            retired: None,
            rng: Rng::new(config.seed ^ config.id.get().wrapping_mul(0xd134_2543_de82_ef95)),
        };
        elector.enter(config.id, members);
        elector
    }

    /// Adopts a new configuration. The state of members that stay is kept.
    pub(crate) fn enter(&mut self, me: NodeId, members: &Members) {
        let known = core::mem::take(&mut self.peers);
        let peers = members.others.iter().map(|(id, _)| {
            let known = known.iter().find(|peer| peer.id == *id);
            Peer {
                id: *id,
                votes: members.votes(*id),
                heard: known.and_then(|peer| peer.heard),
                hears_me: known.and_then(|peer| peer.hears_me),
                configured: known.map_or(Position::ZERO, |peer| peer.configured),
            }
        });
        self.peers = peers.collect();
        self.trips.retain(|id| members.index(id).is_some());
        (self.handicap, self.retired) = (members.handicap(me), None);
    }

    /// Starts a new random wait for a leader.
    pub(crate) fn wait(&mut self, now: Instant, least: Duration) {
        self.since = now;
        self.patience =
            self.rng.duration(least, least.saturating_mul(2)) + least.saturating_mul(self.handicap);
    }

    /// Restarts the wait, because there is a leader or a candidate.
    pub(crate) fn touch(&mut self, now: Instant) {
        self.since = now;
    }

    /// Delays the next attempt until `until`.
    ///
    /// The random wait is not drawn again. Otherwise, a long time without a possible leader would lengthen the wait after
    /// the next leader fails.
    pub(crate) fn postpone(&mut self, until: Instant) {
        (self.leader, self.not_before) = (None, until);
    }

    /// Returns the end of the wait, which can be later on a long link to the leader.
    pub(crate) fn deadline(&self) -> Instant {
        let silence = |leader: Ballot| self.trips.silence_max(self.timeout, leader.node);
        let timeout = self.leader.map_or(self.timeout, silence);
        let longer = timeout.saturating_sub(self.timeout);
        (self.since + self.patience + longer).max(self.not_before)
    }

    /// Records a round-trip time.
    pub(crate) fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        self.trips.note(peer, trip);
        let too_far = self.trips.too_far(self.timeout, peer);
        self.too_far = self.too_far.or(too_far);
    }

    /// Returns the time in which a quorum answers, counting only peers that were heard recently. Zero if they are no quorum.
    pub(crate) fn trip(&self, quorum: &Quorum, config: &PaxosConfig, now: Instant) -> Duration {
        let trip = |id: NodeId| {
            let peer = self.peers.iter().find(|peer| peer.id == id);
            let heard =
                peer.is_none_or(|peer| is_fresh(peer.heard, now, config.heartbeat_interval));
            Reverse(if heard {
                self.trips.to(id)
            } else {
                Duration::MAX
            })
        };
        let Reverse(trip) = quorum.position(trip);
        if trip == Duration::MAX {
            Duration::ZERO
        } else {
            trip
        }
    }

    /// Records a message from the leader of `ballot`.
    pub(crate) fn on_leader(&mut self, now: Instant, ballot: Ballot) {
        (self.leader, self.leader_heard, self.since) = (Some(ballot), now, now);
        self.trips.on_leader(now, ballot.node, self.timeout);
        // Leaders send only to members, so this one must have been added again.
        self.retired = None;
    }

    /// Records that a ballot exists.
    pub(crate) fn on_round(&mut self, ballot: Ballot) {
        self.highest = self.highest.max(ballot.round);
    }

    /// Skips rounds that this member may have used and forgotten.
    pub(crate) fn skip_rounds(&mut self, rounds: u64) {
        self.highest = self.highest.saturating_add(rounds).min(Ballot::ROUND_MAX);
    }

    /// Returns a higher round than all known ones and `promised`, or `None` if there is none.
    pub(crate) fn bid(&self, promised: Ballot) -> Option<u64> {
        let highest = self.highest.max(promised.round);
        (highest < Ballot::ROUND_MAX).then(|| highest + 1)
    }

    /// Records that any message has come from a peer.
    pub(crate) fn on_heard(&mut self, now: Instant, from: NodeId) {
        if let Some(peer) = self.peer(from) {
            peer.heard = Some(now);
        }
    }

    /// Records that the host of a peer was heard at the time `at`.
    pub(crate) fn on_host_heard(&mut self, from: NodeId, at: Instant) {
        if let Some(peer) = self.peer(from) {
            peer.heard = peer.heard.max(Some(at));
        }
        if self.leader.is_some_and(|leader| leader.node == from) {
            self.leader_heard = self.leader_heard.max(at);
            self.since = self.since.max(at);
        }
    }

    /// Lets a founder make the first bid now, or repeat its questions. The founding has shown that
    /// the members hear each other.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.beat_due = now;
        if self.highest == 0 {
            self.patience = Duration::ZERO;
            self.not_before = now;
            for peer in &mut self.peers {
                peer.heard = Some(now);
                peer.hears_me = Some(now);
            }
        }
    }

    pub(crate) fn last_heard(&self, id: NodeId) -> Option<Instant> {
        self.peers.iter().find(|peer| peer.id == id)?.heard
    }

    pub(crate) fn on_gossip(
        &mut self,
        now: Instant,
        from: NodeId,
        (promised, configured): (Ballot, Position),
        hears_me: bool,
        awaited: bool,
    ) {
        self.on_round(promised);
        if let Some(peer) = self.peer(from) {
            peer.configured = peer.configured.max(configured);
            if hears_me {
                peer.hears_me = Some(now);
            }
        }
        if awaited {
            self.since = now;
        }
    }

    /// Sets the time until which a removed member sends nothing, or `None` if it may send.
    pub(crate) const fn retire(&mut self, until: Option<Instant>) {
        self.retired = until;
    }

    /// Returns `true` if this member was removed and sends nothing.
    pub(crate) const fn is_retired(&self) -> bool {
        self.retired.is_some()
    }

    /// Ends the silence if its time is over.
    pub(crate) fn speak_again(&mut self, now: Instant) {
        self.retired.take_if(|until| *until <= now);
    }

    /// Returns the time of the next gossip, or the end of the silence.
    pub(crate) fn speaks_at(&self) -> Instant {
        self.retired.unwrap_or(self.beat_due)
    }

    /// Returns the peers heard within three heartbeat intervals that might lead in the configuration at `configured`.
    pub(crate) fn hears(&self, now: Instant, beat: Duration, configured: Position) -> Vec<NodeId> {
        let fresh = |peer: &&Peer| is_fresh(peer.heard, now, beat);
        let might = |peer: &&Peer| peer.votes || peer.configured > configured;
        let heard = self.peers.iter().filter(fresh).filter(might);
        heard.map(|peer| peer.id).collect()
    }

    /// Returns `true` if this member and a quorum hear each other.
    pub(crate) fn is_connected(
        &self,
        now: Instant,
        config: &PaxosConfig,
        members: &Members,
    ) -> bool {
        let beat = config.heartbeat_interval;
        let hears = |id: NodeId| {
            let peer = self.peers.iter().find(|peer| peer.id == id);
            peer.map_or(id == config.id, |peer| {
                is_fresh(peer.heard, now, beat) && is_fresh(peer.hears_me, now, beat)
            })
        };
        members.phase_1.reached(hears) && members.phase_2.reached(hears)
    }

    /// Returns the leader, if it was heard within three heartbeat intervals.
    pub(crate) fn follows(&self, now: Instant, beat: Duration) -> Option<Ballot> {
        let fresh = is_fresh(Some(self.leader_heard), now, beat);
        self.leader.filter(|_| fresh)
    }

    fn peer(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }
}

/// Allows for one late and one lost heartbeat.
fn is_fresh(heard: Option<Instant>, now: Instant, beat: Duration) -> bool {
    heard.is_some_and(|heard| now.since(heard) <= beat.saturating_mul(3))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Heartbeats without a quorum once lengthened the next election wait.
    #[test]
    fn a_long_time_without_a_quorum_does_not_lengthen_the_next_wait() {
        let config = PaxosConfig::new(NodeId(1), &[1, 2, 3].map(NodeId));
        let (timeout, beat) = (config.election_timeout, config.heartbeat_interval);
        let members = Members::new(&config, None).expect("three voters");
        let mut now = Instant::ZERO;
        let mut elector = Elector::new(&config, &members, now);
        elector.wait(now, timeout);
        for _ in 0..1000 {
            now = elector.deadline();
            elector.postpone(now + beat);
        }
        assert_eq!(elector.deadline(), now + beat);
        elector.touch(now);
        assert!(elector.deadline() <= now + timeout * 2);
        let ballot = Ballot {
            round: 1,
            node: NodeId(2),
        };
        elector.on_leader(now, ballot);
        assert!(elector.deadline() <= now + timeout * 2);
    }
}
