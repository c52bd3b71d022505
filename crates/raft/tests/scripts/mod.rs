//! Script tests. [`quorate_test_kit::script`] explains them, and lists the common commands.
//!
//! ```text
//! members 3 [learners 1] [lease PPM] [gather]
//! load N TERM | 1 1 4         put N in TERM, with a log of these terms
//! found N 1 2 3               start N with an empty disk and a config with these voters, and itself as a learner
//! repeat FROM TO KIND         the kinds are append, vote and timeout
//! ```

use quorate_core::{Batch, CommandId, Epoch, NodeId, Output, Position, Report};
use quorate_raft::{Lease, Message, Point, Raft, RaftConfig, Record, Run, Term};
use quorate_test_kit::script::{self, Cluster, Dialect, reason};
use quorate_test_kit::{Member, Out};

use crate::support::OfRaft;

#[test]
fn every_script_plays_as_reviewed() {
    script::play_all::<OfRaft>(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts"), 20);
}

impl Dialect for OfRaft {
    const EPOCH_LETTER: char = 't';
    const SUMMARY_HAS_MEMBERS: bool = false;

    fn configs(words: &[&str]) -> Vec<RaftConfig> {
        let named = |name| {
            let at = words.iter().position(|word| *word == name);
            at.map_or(0, |at| number(words[at + 1]))
        };
        let (voters, drift_ppm) = (number(words[0]) as usize, named("lease") as u32);
        let ids: Vec<_> = (1..=voters as u64 + named("learners"))
            .map(NodeId)
            .collect();
        let config = |id: &NodeId| RaftConfig {
            id: *id,
            gather: words.contains(&"gather"),
            learners: ids[voters..].to_vec(),
            lease: (drift_ppm > 0).then_some(Lease { drift_ppm }),
            ..RaftConfig::new(ids[0], &ids[..voters])
        };
        ids.iter().map(config).collect()
    }

    fn run(cluster: &mut Cluster<Self>, words: &[&str]) {
        match *words {
            ["load", id, term, "|", ref terms @ ..] => {
                load(cluster, number(id), Term(number(term)), terms);
            }
            ["found", id, ref voters @ ..] => {
                let id = NodeId(number(id));
                let config = RaftConfig {
                    id,
                    voters: voters.iter().map(|word| NodeId(number(word))).collect(),
                    learners: vec![id],
                    ..cluster.member(1).config.clone()
                };
                cluster.add(id, config);
            }
            _ => panic!("no command {words:?}"),
        }
    }

    fn kind(message: &Message) -> &'static str {
        match message {
            Message::Append(_) => "append",
            Message::TimeoutNow { .. } => "timeout",
            Message::RequestVote { .. } => "vote",
            Message::Heartbeat { .. } | Message::HeartbeatReply { .. } => "heartbeat",
            _ => "other",
        }
    }

    fn show_epoch(epoch: Epoch) -> String {
        epoch.to_string()
    }

    fn show_output(_: u64, output: Out<Raft>) -> String {
        match output {
            Output::Reject { ticket, why } => format!("rejected {ticket}: {}", reason(why)),
            Output::Install { snapshot } => format!("install {}", Point::from(snapshot)),
            Output::Report(Report::Reconfigured { ticket, at }) => {
                format!("order {ticket} done: members as at {at}")
            }
            Output::Report(Report::Transferred { ticket, to, epoch }) => {
                format!("order {ticket} done: {to} leads in t{epoch}")
            }
            Output::Report(Report::Declined { ticket, why }) => {
                format!("order {ticket} given up: {}", reason(why))
            }
            other => unreachable!("Raft says no such thing: {other:?}"),
        }
    }

    fn anomalies(log: &Raft) -> u64 {
        log.anomalies()
    }
}

fn number(word: &str) -> u64 {
    word.parse().unwrap()
}

/// Rewrites a member's disk. Entry `n` of the log is a command that names its position and term.
fn load(cluster: &mut Cluster<OfRaft>, id: u64, term: Term, terms: &[&str]) {
    let mut member = Member::new(NodeId(id), cluster.member(id).config.clone());
    let voted_for = None;
    member.write(member.written.next(), &Record::Vote { term, voted_for });
    let mut prev = Point::START;
    for (sequence, term) in (1..).zip(terms) {
        let (position, term) = (Position(sequence), Term(number(term)));
        let label = CommandId {
            sequence,
            ..CommandId::default()
        };
        let batch = Batch::one(label, format!("{position}@{term}").into());
        let runs = [Run { term, batch }].into_iter().collect();
        member.write(member.written.next(), &Record::Append { prev, runs });
        prev = Point { position, term };
    }
    member.sync(member.written);
    member.start(cluster.time(id)).unwrap();
    *cluster.member(id) = member;
}
