//! A removed member stops sending once it hears that the others have a leader, and resumes when they need it.

use std::time::Duration;

use quorate_core::{
    Configuration, Input, Instant, NodeId, Outbox, Output, Position, ReplicatedLog, RoleKind,
};
use quorate_paxos::{Ballot, Message, Paxos, PaxosConfig};
use quorate_test_kit as kit;

const FIVE: Position = Position(5);
const LEADER: Ballot = Ballot {
    round: 1,
    node: NodeId(1),
};

/// Returns member 3, whose snapshot says that only 1 and 2 are members from position 5 on.
fn removed() -> Paxos {
    let snapshot = Some(kit::snapshot(FIVE.get(), LEADER.epoch()));
    let members = Some((FIVE, Configuration::founding(&[1, 2].map(NodeId), &[])));
    let config = PaxosConfig::new(NodeId(3), &[1, 2, 3].map(NodeId));
    kit::restore(config, 1, &[], snapshot, members).expect("a snapshot may be all that is left")
}

/// Delivers a message in which member `from` reports its configuration and its leader.
fn told(paxos: &mut Paxos, from: u64, configured: Position, follows: Option<Ballot>) {
    let message = Message::Gossip {
        promised: LEADER,
        configured,
        hears: Vec::new(),
        follows,
        bids: false,
        answer: follows.is_some(),
    };
    let from = NodeId(from);
    paxos.step(
        Instant::ZERO,
        Input::Receive { from, message },
        &mut Outbox::new(),
    );
}

/// Returns the number of members to which it sends within a second.
fn says(paxos: &mut Paxos, second: u64) -> usize {
    let mut out = Outbox::new();
    let now = Instant::ZERO + Duration::from_secs(second);
    paxos.step(now, Input::Tick, &mut out);
    let sends = |output: &Output<_, _>| matches!(output, Output::Send { .. });
    out.drain().filter(sends).count()
}

/// A removed member once stayed silent, although only it could tell the last voter about its vote.
#[test]
fn who_was_removed_speaks_again_to_voters_that_do_not_know_the_members_and_have_no_leader() {
    let mut paxos = removed();
    assert_eq!(says(&mut paxos, 1), 2, "it may have to tell them");
    told(&mut paxos, 1, FIVE, Some(LEADER));
    assert_eq!(says(&mut paxos, 2), 0, "they have a leader");
    told(&mut paxos, 2, Position::ZERO, Some(LEADER));
    assert_eq!(says(&mut paxos, 3), 0, "they have, and will tell 2");
    told(&mut paxos, 2, Position::ZERO, None);
    assert_eq!(says(&mut paxos, 4), 2);
}

/// A removed leader bids if it has not heard yet that a voter knows the new members.
#[test]
fn the_bid_of_a_removed_member_does_not_keep_a_voter_from_its_own() {
    let snapshot = Some(kit::snapshot(FIVE.get(), LEADER.epoch()));
    let members = Some((FIVE, Configuration::founding(&[1, 2].map(NodeId), &[])));
    let config = PaxosConfig::new(NodeId(2), &[1, 2, 3].map(NodeId));
    let timeout = config.election_timeout;
    let paxos = kit::restore(config, 1, &[], snapshot, members);
    let mut paxos: Paxos = paxos.expect("a snapshot may be all that is left");
    let mut has_bid = false;
    for step in 0..20 {
        let now = Instant::ZERO + timeout * step / 4;
        for (from, bids) in [(NodeId(1), false), (NodeId(3), true)] {
            let message = Message::Gossip {
                promised: Ballot {
                    round: 2,
                    node: NodeId(3),
                },
                configured: FIVE,
                hears: vec![NodeId(2)],
                follows: None,
                bids,
                answer: false,
            };
            paxos.step(now, Input::Receive { from, message }, &mut Outbox::new());
        }
        paxos.step(now, Input::Tick, &mut Outbox::new());
        has_bid |= paxos.status().role == RoleKind::Candidate;
    }
    assert!(has_bid);
}
