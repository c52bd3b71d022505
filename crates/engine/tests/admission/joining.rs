//! Empty directories that meet a cluster which they do not fit.

use std::time::Duration;

use quorate_core::{Batch, ClusterId, Configuration, Epoch, NodeId, Position};
use quorate_engine::{Ending, Standing, StoredHistory, repair};
use quorate_journal::{DiskFault, Keep, SnapshotStore};
use quorate_raft::{Point, Record, Run, Term};

use crate::{Member, THREE, connect, founded, ids, vote};

#[test]
fn an_empty_member_with_a_wrong_list_or_backup_ends_once_the_cluster_has_a_leader() {
    let mut restored = Member::new(3, THREE);
    let owner = (
        ClusterId(1),
        NodeId(3),
        restored.admission().credentials(None).disk(),
    );
    restored.disk.lose("history");
    StoredHistory::create_restored(restored.disk.clone(), owner, 7).unwrap();
    restored.start().unwrap();
    for mut new in [Member::new(3, &[1, 3, 4]), restored] {
        let [mut first, _] = founded();
        assert!(!new.meet(&mut first).accepted);
        assert_eq!((new.standing(), new.ending()), (Standing::Empty, None));
        first.follow(THREE, 0, None);
        new.meet(&mut first);
        assert!(new.is_misconfigured());
        assert_eq!(new.meet(&mut first), quorate_engine::Outcome::default());
    }
}

#[test]
fn an_empty_member_does_not_join_a_cluster_with_another_number() {
    let [mut first, _] = founded();
    first.follow(THREE, 0, None);
    let mut new = Member::with(3, THREE, |it| it.cluster = ClusterId(2));
    assert!(!new.meet(&mut first).accepted);
    assert_eq!((new.standing(), new.ending()), (Standing::Empty, None));
    assert!(Member::new(3, THREE).meet(&mut first).accepted);
}

#[test]
fn a_new_member_that_names_the_present_members_starts_again_as_a_learner() {
    let [mut first, _] = founded();
    first.follow(&[1, 2, 4], 5, None);
    let (mut full, theirs) = (
        Member::new(4, &[1, 2, 4]),
        first.admission().credentials(None),
    );
    full.disk.set_capacity(Some(0));
    assert!(full.admission().meet(first.now, theirs, None).is_err());
    let mut new = Member::new(4, &[1, 2, 4]);
    new.meet(&mut first);
    assert_eq!(new.ending(), Some(Ending::Restart { by: NodeId(1) }));
    new.start().unwrap();
    let log = new.running.as_ref().unwrap().replica.configuration();
    assert_eq!(*log, Configuration::founding(&ids(THREE), &[NodeId(4)]));
    assert!(!new.votes());
}

#[test]
fn a_new_member_whose_disk_fails_while_it_takes_the_founders_gets_no_vote() {
    let [mut first, _] = founded();
    first.follow(&[1, 2, 4], 5, None);
    let expected = Configuration::founding(&ids(THREE), &[NodeId(4)]);
    let has_founders =
        |it: &Member| *it.running.as_ref().unwrap().replica.configuration() == expected;
    for fault in [DiskFault::Full, DiskFault::Io] {
        for call in 1.. {
            let (mut new, theirs) = (
                Member::new(4, &[1, 2, 4]),
                first.admission().credentials(None),
            );
            let planned = new.disk.calls() + call;
            new.disk.fail_call(call, fault);
            let met = new.admission().meet(first.now, theirs, None);
            if new.disk.calls() < planned {
                assert!(call > 5, "it has only {call} calls");
                break;
            }
            assert!(met.is_err(), "{fault:?} in call {call}");
            new.start().unwrap();
            if !has_founders(&new) {
                new.meet(&mut first);
                new.start().unwrap();
            }
            assert!(
                has_founders(&new) && !new.votes(),
                "{fault:?} in call {call}"
            );
        }
    }
}

#[test]
fn the_peer_that_was_heard_longest_ago_makes_room_for_the_257th() {
    let mut member = Member::new(1, THREE);
    // The ids fall, so that the oldest peer is not also the first by id.
    for id in (100..=356).rev() {
        member.now = member.now + Duration::from_millis(1);
        member.meet(&mut Member::new(id, &[id, 999]));
    }
    // A member that ends names all peers that it remembers.
    let outcome = member.admission().on_disproved(NodeId(2)).unwrap();
    assert_eq!(
        outcome.disconnect,
        (100..356).map(NodeId).collect::<Vec<_>>()
    );
}

#[test]
fn a_cluster_that_has_forgotten_its_founders_takes_only_its_members() {
    let mut first = Member::older(1, THREE);
    let batch = Batch::configuration(&Configuration::founding(&ids(THREE), &[]));
    let (prev, term) = (Point::START, Term(1));
    let runs = [Run { term, batch }].into_iter().collect();
    first.write(&Record::Append { prev, runs });
    first.disk.lose("founders");
    first.start().unwrap();
    assert!(Member::new(3, &[3, 4]).meet(&mut first).changed);
    assert!(!Member::new(4, &[3, 4]).meet(&mut first).changed);
}

#[test]
fn a_member_that_has_just_founded_alone_ends_if_another_cluster_expects_it() {
    let [mut first, _] = founded();
    for (id, ends) in [(3, true), (4, false)] {
        let mut alone = Member::new(id, &[id]);
        assert!(!alone.meet(&mut first).accepted);
        assert_eq!(alone.is_misconfigured(), ends);
    }
}

#[test]
fn an_empty_member_that_has_written_on_its_own_is_retired_and_keeps_nothing() {
    let damages: [fn(&Member); 3] = [
        |_| {},
        |it| it.disk.set_contents("head", vec![7; 8192]),
        |it| it.disk.lose("head"),
    ];
    for damage in damages {
        let mut new = Member::with(3, THREE, |it| it.repairs = true);
        new.write(&vote());
        new.start().unwrap();
        for mut member in founded() {
            assert!(!new.meet(&mut member).accepted);
        }
        assert_eq!(new.standing(), Standing::Retired);
        let snapshots = new.running.take().unwrap().snapshots;
        let writer = snapshots.write(Position(1), Epoch::default());
        writer.unwrap().finish().unwrap();
        damage(&new);
        let environment = new.environment();
        repair(&new.disk, &new.settings, environment, Keep::Undamaged).unwrap();
        let (left, _) = SnapshotStore::read_only(new.disk, ClusterId(1)).unwrap();
        assert_eq!(left.newest(), None);
    }
}

#[test]
fn an_empty_member_does_not_vouch_for_an_older_copy() {
    let mut members = founded();
    let copy = members[0].disk.fork();
    members[0].start().unwrap();
    connect(&mut members);
    let [mut older, mut witness] = members;
    older.disk = copy;
    older.start().unwrap();

    let mut new = Member::with(3, THREE, |it| it.repairs = true);
    new.meet(&mut older);
    new.meet(&mut witness);
    witness.meet(&mut new);
    assert!(!witness.meet(&mut older).accepted);
    assert_eq!(new.standing(), Standing::Empty);
}
