//! Changes between roles, and the promises made with them.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use quorate_core::parts::{LeaderLease, Proposals, ReadRounds, RoundTrips, VoteHold};
use quorate_core::{Instant, NodeId, Output, Position, Rejection};

use crate::raft::{Out, Raft};
use crate::role::{Ballots, Follower, Leader, PreCampaign, Role};
use crate::{Message, Record, Term};

impl Raft {
    /// Becomes a follower in the same term, or in one that was just adopted.
    pub(crate) fn become_follower(&mut self, now: Instant, leader: Option<NodeId>, out: &mut Out) {
        assert_ne!(leader, Some(self.config.id), "nobody follows itself");
        let committed = self.log.committed();
        let next = Role::Follower(Follower {
            leader,
            verified: committed,
            acknowledged: Position::ZERO,
            leader_stored: Position::ZERO,
        });
        let before = mem::replace(&mut self.role, next);
        if !matches!(before, Role::Follower(_)) || leader.is_some() {
            self.await_leader(now);
        }
        if let Role::Leader(mut leader) = before {
            if let Some(transfer) = &mut self.transfer {
                // An election may take several attempts.
                let trip = self.trips.to(transfer.to);
                transfer.until = now + RoundTrips::timeout(self.config.election_timeout, trip) * 4;
            }
            let why = self.not_leader();
            for ticket in leader.reads.drain() {
                out.push(Output::Reject { ticket, why });
            }
        }
    }

    /// Becomes a pre-candidate, from any role but leader. The term stays.
    pub(crate) fn become_pre_candidate(&mut self, now: Instant, out: &mut Out) {
        assert!(
            !matches!(self.role, Role::Leader(_)),
            "a leader steps down first"
        );
        assert!(self.may_campaign(), "no vote or no room");
        self.timer.restart(now, self.config.election_timeout);
        self.bids = self.bids.saturating_add(1);
        let fresh = Ballots::new(now);
        // Answers may take longer than the timeout, so answers to earlier attempts count, too.
        let campaign = match &mut self.role {
            Role::PreCandidate(asked) => {
                let recent = now.since(asked.willing.since) < RoundTrips::LONGEST;
                PreCampaign {
                    willing: if recent { asked.willing.clone() } else { fresh },
                    votes: asked.votes.take(),
                }
            }
            Role::Candidate(votes) => PreCampaign {
                willing: fresh,
                votes: Some(votes.clone()),
            },
            Role::Follower(_) | Role::Leader(_) => PreCampaign {
                willing: fresh,
                votes: None,
            },
        };
        self.role = Role::PreCandidate(campaign);
        let (term, last) = (self.hard.term, self.last());
        self.ask_voters(&Message::PreVote { term, last }, out);
        self.on_grant(now, self.config.id, out);
    }

    /// Becomes a candidate in the next term. Term and vote are one record, and no message is sent before it is durable.
    ///
    /// `transfer` is `true` if the leader has requested this.
    pub(crate) fn become_candidate(&mut self, now: Instant, transfer: bool, out: &mut Out) {
        assert!(
            transfer || matches!(self.role, Role::PreCandidate(_)),
            "pre-vote comes first"
        );
        self.timer.restart(now, self.config.election_timeout);
        self.role = Role::Candidate(Ballots::new(now));
        self.promise(self.hard.term.next(), Some(self.config.id), out);
        let (term, last) = (self.hard.term, self.last());
        let question = Message::RequestVote {
            term,
            last,
            transfer,
        };
        self.ask_voters(&question, out);
    }

    /// Becomes the leader of the term that it campaigned in.
    pub(crate) fn become_leader(&mut self, now: Instant, out: &mut Out) {
        let votes = match &self.role {
            Role::Candidate(votes) => Some(votes),
            Role::PreCandidate(campaign) => campaign.votes.as_ref(),
            Role::Follower(_) | Role::Leader(_) => None,
        };
        let since = votes.expect("only a candidate is elected").since;
        assert!(
            self.hard.vote == Some(self.config.id) && self.hard.mark <= self.disk.durable(),
            "its own vote is on disk"
        );
        self.counted = false;
        let next = self.log.last().position.next();
        let mut leader = Leader {
            first_own: next,
            peers: Vec::new(),
            proposals: Proposals::default(),
            heartbeat_due: now + self.config.heartbeat_interval,
            since: now,
            elected_in: now.since(since),
            reads: ReadRounds::default(),
            lease: LeaderLease::default(),
            change: None,
        };
        leader.renew_peers(self.members.peers(), next, now);
        self.role = Role::Leader(leader);
        // Heartbeats come first, because they prevent other elections even if entries must wait.
        self.beat(now, out);
        self.append_noop(now, out);
    }

    /// Adopts a higher term without voting in it.
    pub(crate) fn adopt(&mut self, now: Instant, term: Term, out: &mut Out) {
        self.promise(term, None, out);
        self.become_follower(now, None, out);
    }

    /// Writes term and vote. Waiting messages of the former term are dropped.
    pub(crate) fn promise(&mut self, term: Term, vote: Option<NodeId>, out: &mut Out) {
        let hard = &self.hard;
        assert!(
            term > hard.term || (term == hard.term && (hard.vote.is_none() || hard.vote == vote)),
            "terms rise and a vote is given once"
        );
        let record = Record::Vote {
            term,
            voted_for: vote,
        };
        let mark = self.persist(record, out);
        if term > self.hard.term {
            self.disk.drop_held();
            self.hard.entered = mark;
            self.trips.forget_leader();
        }
        (self.hard.term, self.hard.vote, self.hard.mark) = (term, vote, mark);
    }

    /// Returns the rejection of a request that needs the leader.
    pub(crate) fn not_leader(&self) -> Rejection {
        Rejection::NotLeader {
            leader: self.known_leader(),
            epoch: self.epoch(),
        }
    }

    /// Returns the leader of the term that [`Status`](quorate_core::Status) shows.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        if self.hard.spoken < self.hard.term {
            return None;
        }
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.config.id),
        }
    }

    /// Waits for a leader. A member that is a quorum on its own need not, unless it has withheld its vote for another.
    pub(crate) fn await_leader(&mut self, now: Instant) {
        let alone = self.members.decides_alone(self.config.id) && self.config.lease.is_none();
        let least = if alone {
            Duration::ZERO
        } else {
            self.config.election_timeout
        };
        self.timer.restart(now, least);
    }

    /// Returns the time at which this member seeks to lead if it hears nothing. It waits longer if its priority is lower
    /// than that of other voters, and on a long link to its leader.
    pub(crate) fn campaign_at(&self) -> Instant {
        let step = self.config.election_timeout;
        let longer = self.leader_timeout().saturating_sub(step);
        let patience = step.saturating_mul(self.members.handicap()) + longer;
        // It also withholds the vote from itself.
        let free = self
            .vote_hold
            .as_ref()
            .map_or(Instant::ZERO, VoteHold::until);
        free.max(self.timer.deadline() + patience + self.time_for_votes())
    }

    /// Returns the further time for an election in which this member has voted, if its disk is slow. The others may need as
    /// long for their votes, and a new election would depose the winner before it is heard.
    fn time_for_votes(&self) -> Duration {
        /// A longer write says little about the next.
        const SYNC_MAX: Duration = Duration::from_secs(2);
        let least = self.config.election_timeout;
        let excess = self.sync_time.last.min(SYNC_MAX).saturating_sub(least);
        let awaits_winner = match &self.role {
            Role::Candidate(_) => true,
            Role::Follower(follower) => follower.leader.is_none() && self.hard.vote.is_some(),
            Role::PreCandidate(_) | Role::Leader(_) => false,
        };
        // An entry of this term shows that its election is over, so the slow write was no vote.
        let is_decided = self.last().term == self.hard.term;
        if excess.is_zero() || !awaits_winner || is_decided {
            return Duration::ZERO;
        }
        // Members must not campaign in step after this wait either.
        let percent = self.timer.timeout().as_nanos() * 100 / least.as_nanos().max(1);
        excess * 3 * percent.min(200) as u32 / 100
    }

    /// Returns the time without messages after which a follower gives up its leader or the candidate that it has voted for.
    pub(crate) fn leader_timeout(&self) -> Duration {
        let leader = match &self.role {
            Role::Follower(follower) => follower.leader.or(self.hard.vote),
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => None,
        };
        let least = self.config.election_timeout;
        leader.map_or(least, |leader| self.trips.silence_max(least, leader))
    }

    /// Returns the time at which this member acts on the silence of its leader. One that may not campaign only forgets it, so
    /// that its status says that there is none.
    pub(crate) fn gives_up_at(&self) -> Option<Instant> {
        let is_led = matches!(&self.role, Role::Follower(follower) if follower.leader.is_some());
        if self.may_campaign() {
            return Some(self.campaign_at());
        }
        is_led.then(|| self.campaign_at() + self.config.election_timeout)
    }

    /// Returns the election timeout, or a longer one if answers take `trip`.
    pub(crate) fn timeout(&self, trip: Duration) -> Duration {
        RoundTrips::timeout(self.config.election_timeout, trip)
    }
}
