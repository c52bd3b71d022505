//! Raft for the explorer.

use crate::explore::{Heard, Model, Value, Vote, values};
use quorate_core::{NodeId, Position, Status};
use quorate_raft::{Message, Raft, RaftConfig, Record, Term};

/// Raft. Pre-votes make no promises, so a candidate is granted all of them at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct RaftModel {
    /// `true` to deliver refusals, which name the term of the sender.
    pub refusals: bool,
}

impl Model for RaftModel {
    type Log = Raft;

    fn config(&self, id: NodeId, members: &[NodeId]) -> RaftConfig {
        RaftConfig::new(id, members)
    }

    fn config_with(
        &self,
        id: NodeId,
        voters: &[NodeId],
        learners: &[NodeId],
        quorums: Option<(usize, usize)>,
    ) -> Option<RaftConfig> {
        let mut config = self.config(id, voters);
        config.learners = learners.to_vec();
        quorums.is_none().then_some(config)
    }

    fn before_bid(&self, _id: NodeId, _members: &[NodeId]) -> Heard<Raft> {
        Vec::new()
    }

    fn after_bid(&self, id: NodeId, members: &[NodeId], status: Status) -> Heard<Raft> {
        let term = Term(status.epoch.round);
        let yes = Message::PreVoteReply {
            term,
            campaign: term.next(),
            granted: true,
        };
        let others = members.iter().filter(|member| **member != id);
        others.map(|other| (*other, yes.clone())).collect()
    }

    /// Leaves out heartbeats, their answers, and acknowledgements of entries that are not durable, because they only affect
    /// how fast a leader sends.
    fn carries(&self, message: &Message) -> bool {
        match message {
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. } => false,
            Message::NewTerm { .. } | Message::VoteReply { granted: false, .. } => self.refusals,
            Message::Accepted {
                verified, matched, ..
            } => verified == matched,
            Message::RequestVote { .. }
            | Message::VoteReply { granted: true, .. }
            | Message::Append(_)
            | Message::Rejected { .. }
            | Message::Commit { .. }
            | Message::Snapshot { .. }
            | Message::TimeoutNow { .. } => true,
        }
    }

    /// Returns the entries for which these records are a vote.
    ///
    /// An entry of the current term is a vote for the leader's whole log up to it (section 5.4.2 of the Raft paper). Entries
    /// of former terms alone are no votes (figure 8).
    fn votes(&self, records: &[Record]) -> Vec<Vote> {
        let mut term = Term::ZERO;
        let mut log: Vec<Value> = Vec::new();
        let mut votes = Vec::new();
        for record in records {
            match record {
                Record::Vote { term: new, .. } => term = *new,
                Record::Append { prev, runs } => {
                    log.truncate(prev.position.get() as usize);
                    let all = runs.iter();
                    log.extend(all.flat_map(|run| values(run.term.epoch(), &run.batch)));
                    let newest = log.last().is_some_and(|last| last.born == term.epoch());
                    let positions = (1..).map(Position).zip(&log);
                    votes.extend(positions.filter(|_| newest).map(|(position, value)| Vote {
                        position,
                        epoch: term.epoch(),
                        value: *value,
                    }));
                }
                Record::Compacted { .. } | Record::Installed { .. } => {
                    unreachable!("nothing is compacted here")
                }
            }
        }
        votes
    }

    fn irrelevant(&self) -> &'static [&'static str] {
        &[
            "rng",
            "timeout",
            "window",
            "anomalies",
            "acknowledged",
            "told",
            "trips",
            "sync_time",
        ]
    }
}
