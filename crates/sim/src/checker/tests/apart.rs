//! Violations of protocols that decide positions one by one.

use quorate_core::Configuration;

use super::*;

/// Creates an accepted value at a position that is decided by itself.
fn accepted(at: u64, (accepted, born): (u64, u64), command: &'static [u8]) -> Vec<Remembered> {
    vec![Remembered::Accepted {
        first: Position(at),
        runs: vec![run(accepted, born, command)],
        cuts: false,
    }]
}

fn apart() -> Checkers {
    Checkers::new(3, 0b111, Rules::majorities(3, false), Guarantee::Kept)
}

#[test]
fn a_quorum_of_disks_in_one_epoch_chooses_before_anybody_says_so() {
    let mut checkers = apart();
    stored(&mut checkers, &[0, 1, 2], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &accepted(1, (1, 1), b"a"));
    assert!(broken(checkers.on_commit(0, epoch(1), &commit(1, 1, b"a"))).contains("B10"));
    stored(&mut checkers, &[1], 2, &accepted(1, (1, 1), b"a"));
    checkers
        .on_commit(0, epoch(1), &commit(1, 1, b"a"))
        .unwrap();
    // Other members accept the same value in later epochs, and it stays chosen.
    stored(&mut checkers, &[2], 2, &promise(2, 3));
    stored(&mut checkers, &[2], 3, &accepted(1, (2, 1), b"a"));
    checkers.on_persist(2, Mark(4), 0, promise(3, 3)).unwrap();
    let other = checkers.on_persist(2, Mark(5), 0, accepted(1, (3, 3), b"b"));
    assert!(broken(other).contains("P5"));
}

#[test]
fn acceptances_in_different_epochs_are_not_one_choice() {
    let mut checkers = apart();
    for (host, round) in [(0, 1), (1, 2)] {
        stored(&mut checkers, &[host], 1, &promise(round, 1));
        stored(&mut checkers, &[host], 2, &accepted(1, (round, 1), b"a"));
    }
    assert!(broken(checkers.on_commit(0, epoch(2), &commit(1, 1, b"a"))).contains("A5"));
}

#[test]
fn a_later_proposal_that_was_made_before_the_choice_is_seen_with_the_choice() {
    let mut checkers = apart();
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[2], 1, &promise(2, 3));
    stored(&mut checkers, &[2], 2, &accepted(1, (2, 2), b"b"));
    stored(&mut checkers, &[0], 2, &accepted(1, (1, 1), b"a"));
    checkers
        .on_persist(1, Mark(2), 0, accepted(1, (1, 1), b"a"))
        .unwrap();
    assert!(broken(checkers.on_synced(1, Mark(2))).contains("P5"));
}

#[test]
fn a_second_value_in_one_ballot_is_seen_written_or_sent() {
    let mut checkers = apart();
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &accepted(3, (1, 1), b"a"));
    let second = checkers.on_persist(1, Mark(2), 0, accepted(3, (1, 1), b"b"));
    assert!(broken(second).contains("P20"));
    let sent = Claim::Proposes {
        first: Position(3),
        runs: vec![run(1, 1, b"c")],
    };
    assert!(broken(checkers.on_claims(0, &[sent])).contains("P20"));
}

#[test]
fn what_is_accepted_below_the_promise_is_seen() {
    let mut checkers = apart();
    stored(&mut checkers, &[0], 1, &promise(2, 1));
    for round in [1, 3] {
        let other = checkers.on_persist(0, Mark(2), 0, accepted(1, (round, 1), b"a"));
        assert!(broken(other).contains("P2"));
    }
}

#[test]
fn an_acknowledgement_in_another_epoch_than_that_of_the_disk_is_seen() {
    let mut checkers = apart();
    stored(&mut checkers, &[0], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &accepted(2, (1, 1), b"a"));
    stored(&mut checkers, &[0], 3, &promise(2, 2));
    let claim = |round, first, end| Claim::Accepted {
        epoch: epoch(round),
        first: Position(first),
        end: Position(end),
    };
    checkers.on_claims(0, &[claim(1, 2, 3)]).unwrap();
    for lie in [claim(2, 2, 3), claim(1, 1, 3), claim(1, 2, 4)] {
        assert!(broken(checkers.on_claims(0, &[lie])).contains("D1"));
    }
}

#[test]
fn a_promise_that_leaves_out_or_alters_what_is_on_disk_is_seen() {
    let mut checkers = apart();
    stored(&mut checkers, &[0], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &accepted(2, (1, 1), b"a"));
    stored(&mut checkers, &[0], 3, &accepted(4, (1, 1), b"b"));
    let vote = |at, round, command| (Position(at), run(round, 1, command));
    let tells = |first, end: Option<u64>, runs: &[(Position, Run)]| Claim::Tells {
        first: Position(first),
        end: end.map(Position),
        runs: runs.to_vec(),
    };
    let truths = [
        tells(1, None, &[vote(2, 1, b"a"), vote(4, 1, b"b")]),
        tells(1, Some(4), &[vote(2, 1, b"a")]),
        tells(3, None, &[vote(4, 1, b"b")]),
        tells(5, None, &[]),
    ];
    checkers.on_claims(0, &truths).unwrap();
    let lies = [
        tells(1, None, &[vote(2, 1, b"a")]),
        tells(1, None, &[vote(4, 1, b"b")]),
        tells(1, Some(4), &[vote(2, 2, b"a")]),
        tells(1, Some(4), &[vote(2, 1, b"b")]),
        tells(3, None, &[vote(3, 1, b"x"), vote(4, 1, b"b")]),
        tells(3, None, &[]),
    ];
    for lie in lies {
        assert!(broken(checkers.on_claims(0, &[lie])).contains("P14"));
    }
    let base = Remembered::Base {
        upto: Position(2),
        keeps: true,
    };
    stored(&mut checkers, &[0], 4, &[base]);
    let forgotten = tells(2, None, &[vote(4, 1, b"b")]);
    assert!(broken(checkers.on_claims(0, &[forgotten])).contains("P14"));
}

#[test]
fn a_snapshot_that_is_not_there_and_a_choice_that_nobody_made_are_seen() {
    let mut checkers = apart();
    let upto = Position(1);
    assert!(broken(checkers.on_claims(0, &[Claim::Covers { upto }])).contains("D1"));
    assert!(broken(checkers.on_claims(0, &[Claim::Chosen { upto }])).contains("P8"));
    let hint = vec![Remembered::Chosen { upto }];
    assert!(broken(checkers.on_persist(0, Mark(1), 0, hint.clone())).contains("D3"));
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0, 1], 2, &accepted(1, (1, 1), b"a"));
    checkers
        .on_commit(0, epoch(1), &commit(1, 1, b"a"))
        .unwrap();
    checkers.on_snapshot(0, upto);
    checkers
        .on_claims(0, &[Claim::Covers { upto }, Claim::Chosen { upto }])
        .unwrap();
    stored(&mut checkers, &[0], 3, &hint);
    // This disk does not have the value that its record reports as chosen.
    checkers.on_persist(2, Mark(1), 0, hint).unwrap();
    assert!(broken(checkers.on_synced(2, Mark(1))).contains("D3"));
}

#[test]
fn holes_and_votes_renewed_are_marked() {
    let mut checkers = apart();
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0, 1], 2, &accepted(2, (1, 1), b"a"));
    stored(&mut checkers, &[0], 3, &promise(2, 2));
    stored(&mut checkers, &[0], 4, &accepted(2, (2, 1), b"a"));
    assert_eq!(checkers.marks().len(), 3);
}

/// Creates a configuration at the first position.
fn stop((accepted, born): (u64, u64), voters: &[u64], learners: &[u64]) -> Vec<Remembered> {
    let ids = |ids: &[u64]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
    let members = Configuration::founding(&ids(voters), &ids(learners));
    vec![Remembered::Accepted {
        first: Position(1),
        runs: vec![Run {
            accepted: epoch(accepted),
            born: epoch(born),
            batch: Batch::configuration(&members),
        }],
        cuts: false,
    }]
}

#[test]
fn what_is_proposed_behind_an_open_stop_sign_or_one_for_other_voters_is_seen() {
    let mut checkers = Checkers::new(4, 0b111, Rules::majorities(3, false), Guarantee::Kept);
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &stop((1, 1), &[1, 2, 4], &[]));
    let behind = |checkers: &mut Checkers, mark, round| {
        checkers.on_persist(0, Mark(mark), 0, accepted(2, (round, round), b"a"))
    };
    assert!(broken(behind(&mut checkers, 3, 1)).contains("stop-sign"));
    stored(&mut checkers, &[1], 2, &stop((1, 1), &[1, 2, 4], &[]));
    assert!(broken(behind(&mut checkers, 3, 1)).contains("stop-sign"));
    stored(&mut checkers, &[0], 3, &promise(2, 1));
    behind(&mut checkers, 4, 2).unwrap();
}

#[test]
fn behind_a_stop_sign_for_the_same_voters_its_epoch_goes_on() {
    let mut checkers = Checkers::new(4, 0b111, Rules::majorities(3, false), Guarantee::Kept);
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0, 1], 2, &stop((1, 1), &[1, 2, 3], &[4]));
    stored(&mut checkers, &[0], 3, &accepted(2, (1, 1), b"a"));
}

#[test]
fn behind_a_stop_sign_only_the_disks_of_the_new_voters_choose() {
    let mut checkers = Checkers::new(4, 0b111, Rules::majorities(3, false), Guarantee::Kept);
    let next = stop((1, 1), &[1, 2, 4], &[]);
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[0, 1], 2, &next);
    let Remembered::Accepted { runs, .. } = &next[0] else {
        unreachable!("it was just made")
    };
    let chosen = Committed {
        first: Position(1),
        epoch: epoch(1),
        batch: runs[0].batch.clone(),
    };
    checkers.on_commit(0, epoch(1), &chosen).unwrap();
    stored(&mut checkers, &[0], 3, &promise(2, 1));
    stored(&mut checkers, &[2, 3], 1, &promise(2, 1));
    stored(&mut checkers, &[0], 4, &accepted(2, (2, 2), b"a"));
    stored(&mut checkers, &[2], 2, &accepted(2, (2, 2), b"a"));
    let second = commit(2, 2, b"a");
    assert!(broken(checkers.on_commit(0, epoch(2), &second)).contains("A5"));
    stored(&mut checkers, &[3], 2, &accepted(2, (2, 2), b"a"));
    checkers.on_commit(0, epoch(2), &second).unwrap();
}

/// Such a member may follow a leader that was replaced long ago.
#[test]
fn what_an_excluded_member_has_written_chooses_nothing_after_a_restart_either() {
    let mut checkers = apart();
    let value = || accepted(1, (1, 1), b"a");
    stored(&mut checkers, &[0, 1], 1, &promise(1, 1));
    stored(&mut checkers, &[1], 2, &value());
    let mut found = vec![(Mark(1), 0, promise(1, 1))];
    checkers.on_loss(0);
    let recovered = checkers.on_recovered(0, Position(0), found.clone());
    recovered.unwrap();
    checkers.on_excluded(0);
    stored(&mut checkers, &[0], 2, &value());
    found.push((Mark(2), 0, value()));
    checkers.on_loss(0);
    checkers.on_recovered(0, Position(0), found).unwrap();
    assert!(broken(checkers.on_commit(1, epoch(1), &commit(1, 1, b"a"))).contains("B10"));
    // The disk is empty now. Before the member is told so, what it writes counts, even if it is the same.
    checkers.on_loss(0);
    checkers.on_recovered(0, Position(0), vec![]).unwrap();
    stored(&mut checkers, &[0], 1, &promise(1, 1));
    stored(&mut checkers, &[0], 2, &value());
    checkers
        .on_commit(1, epoch(1), &commit(1, 1, b"a"))
        .unwrap();
}
