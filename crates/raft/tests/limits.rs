//! All queues and logs have limits, and requests beyond them are rejected with the reason.

use std::time::Duration;

use quorate_core::{Epoch, Input, NodeId, Output, Position, SnapshotMeta};
use quorate_raft::{Append, Message, Point, Raft, RaftConfig, Run, Term};
use quorate_test_kit::limits::{Limited, Limits, Runs, confirm};
use quorate_test_kit::{self as kit, Out, Solo, limit_tests};

use crate::support::OfRaft;

limit_tests!(OfRaft, config());

fn config() -> RaftConfig {
    RaftConfig {
        gather: false,
        ..RaftConfig::new(NodeId(1), &[NodeId(1), NodeId(2)])
    }
}

impl Limited for OfRaft {
    fn limits(config: &mut RaftConfig) -> Limits<'_> {
        Limits {
            uncommitted_bytes_max: &mut config.uncommitted_bytes_max,
            log_bytes_max: &mut config.log_bytes_max,
            reads_max: &mut config.reads_max,
            window: &mut config.window,
        }
    }

    fn leader(config: RaftConfig) -> Solo<Raft> {
        let (mut leader, term, granted) = (Solo::new(config), Term(1), true);
        leader.time_out();
        let willing = Message::PreVoteReply {
            term: Term(0),
            campaign: term,
            granted,
        };
        leader.receive(2, willing);
        leader.sync();
        leader.receive(2, Message::VoteReply { term, granted });
        leader
    }

    fn follower(config: RaftConfig) -> Solo<Raft> {
        Solo::new(config)
    }

    fn epoch(n: u64) -> Epoch {
        Term(n).epoch()
    }

    fn accepted(epoch: Epoch, position: Position) -> Message {
        Message::Accepted {
            term: Term(epoch.round),
            verified: position,
            matched: position,
        }
    }

    fn append(epoch: Epoch, prev: kit::Point, commit: Position, runs: Runs) -> Message {
        let runs = runs.into_iter().map(|(epoch, batch)| Run {
            term: Term(epoch.round),
            batch,
        });
        let (position, term) = (prev.0, Term(prev.1.round));
        Message::Append(Append {
            term: Term(epoch.round),
            prev: Point { position, term },
            commit,
            runs: runs.collect(),
        })
    }

    fn heartbeat(epoch: Epoch, commit: Position) -> Message {
        Message::Heartbeat {
            term: Term(epoch.round),
            commit,
            round: 1,
        }
    }

    fn is_append(message: &Message) -> bool {
        matches!(message, Message::Append(_))
    }

    fn is_refusal(message: &Message) -> bool {
        matches!(message, Message::Rejected { .. })
    }
}

/// The log still reaches back to the older snapshot, because another member needs the entries after it.
#[test]
fn who_was_offered_a_snapshot_that_is_gone_is_offered_the_newest() {
    let snapshot = |position| kit::snapshot(position, Term(1).epoch());
    let compact = |position| Input::Compact {
        upto: Position(2),
        snapshot: snapshot(position),
    };
    let mut config = config();
    config.voters.push(NodeId(3));
    let mut leader = OfRaft::leader(config);
    confirm::<OfRaft>(&mut leader, 1);
    for position in 2..=4 {
        leader.write(10);
        confirm::<OfRaft>(&mut leader, position);
    }
    leader.step(compact(3));
    leader.now = leader.now + Duration::from_millis(100);
    let lacks_all = Message::HeartbeatReply {
        term: Term(1),
        round: 0,
        verified: Position(0),
        matched: Position(0),
    };
    assert_eq!(offered(&leader.receive(3, lacks_all)), Some(snapshot(3)));
    leader.step(compact(4));
    let mut without = |position| {
        let snapshot = snapshot(position);
        offered(&leader.step(Input::Gone { snapshot }))
    };
    assert_eq!(without(2), None, "it was not offered");
    assert_eq!(without(3), Some(snapshot(4)));
}

fn offered(outputs: &[Out<Raft>]) -> Option<SnapshotMeta> {
    outputs.iter().find_map(|output| match output {
        Output::Send {
            message: Message::Snapshot { meta, .. },
            ..
        } => Some(*meta),
        _ => None,
    })
}
