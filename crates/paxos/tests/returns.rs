//! Members without data, and the inputs that end a bid or that a leader must not count.

use std::time::Duration;

use quorate_core::{
    Batch, Change, ChangeError, Configuration, Input, Life, NodeId, Output, Participation,
    Position, Rejection, ReplicatedLog, RoleKind, SenderInfo, Serial, Ticket, Timestamp,
};
use quorate_paxos::{
    Accepted, Ballot, Message, Offer, Paxos, PaxosConfig, Promise, Quorums, Value, Vote,
};
use quorate_test_kit::{Out, Solo, rejection, snapshot};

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

/// Lets member 5 bid in round 2, by request of member 4.
fn bidding(mut paxos: Solo<Paxos>) -> Solo<Paxos> {
    let (ballot, chosen) = (ballot(1, 4), Position::ZERO);
    receive(&mut paxos, 4, Message::Bid { ballot, chosen });
    assert_eq!(paxos.log.status().role, RoleKind::Candidate);
    paxos
}

fn noop_of(leader: Ballot) -> Message {
    promise(2, leader, Batch::noop(Timestamp::ZERO))
}

fn accepted(upto: u64) -> Message {
    Message::Accepted(Accepted {
        ballot: ballot(2, 5),
        round: 0,
        chosen: Position::ZERO,
        taken: [(1, upto + 1)].into_iter().collect(),
    })
}

/// Makes member 5 the leader, with all its slots chosen.
fn leading(paxos: Solo<Paxos>) -> Solo<Paxos> {
    let mut paxos = bidding(paxos);
    for from in 1..=3 {
        receive(&mut paxos, from, noop_of(ballot(1, 4)));
    }
    let last = paxos.log.status().last;
    for from in 1..=2 {
        receive(&mut paxos, from, accepted(last.get()));
    }
    let status = paxos.log.status();
    assert_eq!((status.role, status.committed), (RoleKind::Leader, last));
    paxos
}

#[test]
fn an_acceptor_that_restarts_with_fewer_slots_is_told_and_does_not_count() {
    let mut paxos = leading(empty_member());
    let chosen = paxos.log.status().committed;
    for (life, durable) in [(1, chosen), (2, Position::ZERO)] {
        let mut info = SenderInfo::default();
        (info.life, info.durable) = (Some(Life(life)), Some(durable));
        paxos.log.on_sender(paxos.now, NodeId(1), &info);
    }
    paxos.write(4);
    paxos.sync();
    for from in 1..=2 {
        receive(&mut paxos, from, accepted(chosen.next().get()));
    }
    assert_eq!(paxos.log.status().committed, chosen);
    assert!(paxos.log.disproves(NodeId(1)));
    receive(&mut paxos, 3, accepted(chosen.next().get()));
    assert_eq!(paxos.log.status().committed, chosen.next());
}

#[test]
fn a_leader_steps_down_when_it_is_excluded_or_its_disk_is_full() {
    let mut excluded = leading(empty_member());
    excluded
        .log
        .participate(excluded.now, Participation::Excluded);
    excluded.wait(0);
    assert_eq!(excluded.log.status().role, RoleKind::Follower);
    let mut full = leading(empty_member());
    full.step(Input::Room { available: false });
    assert_eq!(full.try_write(4), Some(Rejection::NoRoom));
}

#[test]
fn a_leader_rejects_what_would_break_its_quorums_or_limits() {
    let mut config = PaxosConfig::new(NodeId(5), &[1, 2, 3, 4, 5].map(NodeId));
    config.quorums = Some(Quorums {
        phase_1: 4,
        phase_2: 2,
    });
    let limit = config.uncommitted_bytes_max as usize;
    let mut paxos = leading(Solo::new(config));
    let (ticket, round, force) = (Ticket(7), None, true);
    let two = Configuration::founding(&[4, 5].map(NodeId), &[]);
    let change = Change::Set(two.members().to_vec());
    let outputs = paxos.step(Input::Reconfigure { ticket, change });
    assert_eq!(rejection(&outputs), Some(ChangeError::Quorums.into()));
    let batch = Batch::configuration(&two);
    for input in [
        Input::Propose { ticket, batch },
        Input::Promote {
            ticket,
            round,
            force,
        },
    ] {
        assert_eq!(rejection(&paxos.step(input)), Some(Rejection::Unsupported));
    }
    assert!(matches!(
        paxos.try_write(limit),
        Some(Rejection::TooLarge { .. })
    ));
}

#[test]
fn a_bid_ends_if_promises_show_two_values_of_one_ballot() {
    let mut paxos = bidding(empty_member());
    let Message::Promise(mut other) = noop_of(ballot(1, 4)) else {
        unreachable!("it is a promise");
    };
    other.votes[0].value.born = ballot(1, 3);
    receive(&mut paxos, 1, noop_of(ballot(1, 4)));
    receive(&mut paxos, 2, Message::Promise(other));
    assert_eq!(paxos.log.anomalies(), 1);
    assert_eq!(paxos.log.status().role, RoleKind::Follower);
}

#[test]
fn a_promise_does_not_count_if_it_reports_votes_of_a_later_ballot() {
    let mut paxos = bidding(empty_member());
    receive(&mut paxos, 1, noop_of(ballot(1, 4)));
    receive(&mut paxos, 2, noop_of(ballot(3, 4)));
    assert_eq!(paxos.log.anomalies(), 1);
    assert_eq!(paxos.log.status().role, RoleKind::Candidate);
}

#[test]
fn a_bid_ends_if_a_snapshot_replaces_the_slots_that_it_has_asked_for() {
    let (mut paxos, ballot) = (empty_member(), ballot(1, 4));
    let (meta, configuration) = (snapshot(9, ballot.epoch()), None);
    let offer = Box::new(Offer {
        meta,
        configuration,
    });
    receive(&mut paxos, 4, Message::Snapshot { ballot, offer });
    let mut paxos = bidding(paxos);
    let snapshot = snapshot(8, ballot.epoch());
    assert!(
        paxos.step(Input::Fetched { snapshot }).is_empty(),
        "not offered"
    );
    paxos.step(Input::Fetched { snapshot: meta });
    let status = paxos.log.status();
    assert_eq!(
        (status.role, status.committed),
        (RoleKind::Follower, Position(9))
    );
}

#[test]
fn a_second_value_for_a_slot_in_one_ballot_is_not_accepted() {
    let mut paxos = empty_member();
    let accept = |born| {
        let batch = Batch::noop(Timestamp::ZERO);
        Message::Accept {
            ballot: ballot(2, 4),
            chosen: Position::ZERO,
            first: Position(1),
            values: [Value { born, batch }].into_iter().collect(),
        }
    };
    receive(&mut paxos, 4, accept(ballot(2, 4)));
    assert!(receive(&mut paxos, 4, accept(ballot(1, 3))).is_empty());
    assert_eq!(paxos.log.anomalies(), 1);
}

#[test]
fn the_promise_of_a_learner_does_not_count() {
    let mut config = PaxosConfig::new(NodeId(5), &[3, 4, 5].map(NodeId));
    config.learners = vec![NodeId(1)];
    let mut paxos = bidding(Solo::new(config));
    assert!(receive(&mut paxos, 1, noop_of(ballot(1, 4))).is_empty());
    assert_eq!(paxos.log.status().role, RoleKind::Candidate);
}

#[test]
fn a_bid_ends_if_the_members_change_meanwhile() {
    let (mut paxos, ballot, chosen) = (empty_member(), ballot(1, 4), Position(1));
    let batch = Batch::configuration(&Configuration::founding(&[3, 4, 5].map(NodeId), &[]));
    let (first, values) = (
        chosen,
        [Value {
            born: ballot,
            batch,
        }]
        .into_iter()
        .collect(),
    );
    // The configuration comes into force only once the promise is durable.
    paxos.receive(
        4,
        Message::Accept {
            ballot,
            chosen,
            first,
            values,
        },
    );
    paxos.receive(4, Message::Bid { ballot, chosen });
    assert_eq!(paxos.log.status().role, RoleKind::Candidate);
    paxos.sync();
    let status = paxos.log.status();
    assert_eq!(
        (status.role, status.configured),
        (RoleKind::Follower, chosen)
    );
}
