//! Members without data: those that have lost it, and new ones.

use std::time::Duration;

use quorate_core::{
    Batch, Life, NodeId, Output, Position, ReplicatedLog, RoleKind, Serial, Timestamp,
};
use quorate_paxos::{Ballot, Message, Offer, Paxos, PaxosConfig, Promise, Value, Vote};
use quorate_test_kit::{Out, Solo, snapshot};

fn ballot(round: u64, node: u64) -> Ballot {
    let node = NodeId(node);
    Ballot { round, node }
}

/// Returns member 5 of five, with an empty journal.
fn empty_member() -> Solo<Paxos> {
    let mut member = Solo::new(PaxosConfig::new(NodeId(5), &[1, 2, 3, 4, 5].map(NodeId)));
    member.now = member.now + Duration::from_millis(1);
    member
}

/// Delivers a message, and makes all records durable. Returns the outputs.
fn receive(paxos: &mut Solo<Paxos>, from: u64, message: Message) -> Vec<Out<Paxos>> {
    let mut outputs = paxos.receive(from, message);
    if outputs
        .iter()
        .any(|output| matches!(output, Output::Persist { .. }))
    {
        outputs.extend(paxos.sync());
    }
    outputs
}

/// Returns a promise of this round to member 5, with a value that `leader` proposed in slot 1.
fn promise(round: u64, leader: Ballot, batch: Batch) -> Message {
    let vote = Vote {
        first: Position(1),
        ballot: leader,
        value: Value {
            born: leader,
            batch,
        },
    };
    Message::Promise(Box::new(Promise {
        ballot: ballot(round, 5),
        at: Position(1),
        next: None,
        votes: vec![vote],
        chosen: Position::ZERO,
        forgotten: None,
    }))
}

#[test]
fn only_a_promise_that_was_asked_for_after_a_return_counts() {
    let mut paxos = empty_member();
    let (ballot_of_4, chosen) = (ballot(1, 4), Position::ZERO);
    let bid = Message::Bid {
        ballot: ballot_of_4,
        chosen,
    };
    receive(&mut paxos, 4, bid);
    let (life, number) = (Life(7), 1);
    let proof = Batch::readmission(NodeId(4), Serial { life, number });
    let stale = |round| promise(round, ballot_of_4, Batch::noop(Timestamp::ZERO));
    let shows_return = |round| promise(round, ballot(2, 1), proof.clone());

    receive(&mut paxos, 4, stale(2));
    receive(&mut paxos, 2, shows_return(2));
    receive(&mut paxos, 4, stale(2));
    receive(&mut paxos, 2, shows_return(3));
    assert_eq!(paxos.log.status().role, RoleKind::Candidate);
    // Member 4 need not have this no-op: it may have been readmitted by another one.
    receive(&mut paxos, 4, stale(3));
    assert_eq!(paxos.log.status().role, RoleKind::Leader);
}

#[test]
fn a_new_member_fetches_the_snapshot_that_a_restored_cluster_began_with() {
    let mut paxos = empty_member();
    let config = PaxosConfig::new(NodeId(1), &[NodeId(1)]);
    let (epoch, _) = Paxos::first_record(&config, Position(100)).unwrap();
    let meta = snapshot(100, epoch);
    let offer = Box::new(Offer {
        meta,
        configuration: None,
    });
    let ballot = ballot(1, 1);
    let outputs = receive(&mut paxos, 1, Message::Snapshot { ballot, offer });
    let fetches =
        |output: &_| matches!(output, Output::Fetch { snapshot, .. } if *snapshot == meta);
    assert!(outputs.iter().any(fetches), "{outputs:?}");
}
