//! Multi-Paxos for the explorer.

use crate::explore::{Heard, Model, Vote, values};
use quorate_core::{NodeId, Position, Status};
use quorate_paxos::{Ballot, Message, Paxos, PaxosConfig, Quorums, Record};

/// Multi-Paxos. Gossip makes no promises, so a candidate receives all the gossip it needs before it starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct PaxosModel {
    /// `true` to deliver refusals, which name the promised ballot.
    pub refusals: bool,
}

impl Model for PaxosModel {
    type Log = Paxos;

    fn config(&self, id: NodeId, members: &[NodeId]) -> PaxosConfig {
        PaxosConfig::new(id, members)
    }

    fn config_with(
        &self,
        id: NodeId,
        voters: &[NodeId],
        learners: &[NodeId],
        quorums: Option<(usize, usize)>,
    ) -> Option<PaxosConfig> {
        let mut config = self.config(id, voters);
        config.learners = learners.to_vec();
        config.quorums = quorums.map(|(phase_1, phase_2)| Quorums { phase_1, phase_2 });
        Some(config)
    }

    fn before_bid(&self, id: NodeId, members: &[NodeId]) -> Heard<Paxos> {
        let gossip = Message::Gossip {
            promised: Ballot::ZERO,
            configured: Position::ZERO,
            hears: members.to_vec(),
            follows: None,
            bids: false,
            answer: false,
        };
        let others = members.iter().filter(|member| **member != id);
        others.map(|other| (*other, gossip.clone())).collect()
    }

    fn after_bid(&self, _id: NodeId, _members: &[NodeId], _status: Status) -> Heard<Paxos> {
        Vec::new()
    }

    /// Leaves out heartbeats and answers that accept nothing, because they only affect how fast a leader sends.
    fn carries(&self, message: &Message) -> bool {
        match message {
            Message::Gossip { .. } | Message::Heartbeat { .. } => false,
            Message::Nack { .. } => self.refusals,
            Message::Accepted(accepted) => !accepted.taken.is_empty(),
            Message::Prepare { .. }
            | Message::Promise(_)
            | Message::Accept { .. }
            | Message::Chosen { .. }
            | Message::Snapshot { .. }
            | Message::Bid { .. } => true,
        }
    }

    fn votes(&self, records: &[Record]) -> Vec<Vote> {
        let mut votes = Vec::new();
        for record in records {
            match record {
                Record::Promise { .. } => {}
                Record::Accept {
                    ballot,
                    first,
                    values: accepted,
                    ..
                } => {
                    let all = accepted.iter();
                    let all = all.flat_map(|value| values(value.born.epoch(), &value.batch));
                    let positions = (first.get()..).map(Position).zip(all);
                    votes.extend(positions.map(|(position, value)| Vote {
                        position,
                        epoch: ballot.epoch(),
                        value,
                    }));
                }
                Record::Checkpoint { .. } => unreachable!("nothing is compacted here"),
            }
        }
        votes
    }

    fn irrelevant(&self) -> &'static [&'static str] {
        &["rng", "patience", "window", "anomalies", "told", "trips"]
    }
}
