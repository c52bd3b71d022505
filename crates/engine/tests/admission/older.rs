//! Directories and peers of releases without history ids.

use quorate_core::{Incarnation, NodeId};
use quorate_engine::{Ending, OlderIntroduction, Standing};
use quorate_journal::{PeerDiskCheck, PeerDisks, inspect};

use crate::{Member, THREE, connect, founded, ids, vote};

const PEER: NodeId = NodeId(2);

/// Returns the introduction of a peer that knows this disk of the receiver, and has had these.
fn introduction(known: Option<u64>, former: &[u64]) -> OlderIntroduction {
    let mut theirs = OlderIntroduction::default();
    (theirs.founders, theirs.settled) = (ids(THREE), true);
    theirs.known = known.map(Incarnation);
    theirs.former = former.iter().copied().map(Incarnation).collect();
    theirs
}

fn accepts(member: &mut Member, id: NodeId, disk: u64) -> bool {
    let outcome = member.admission().meet_older(id, Incarnation(disk));
    outcome.unwrap().accepted
}

#[test]
fn an_older_cluster_draws_its_id_once_all_members_take_part() {
    let mut members = [1, 2, 3].map(|id| Member::older(id, THREE));
    assert!(!members[0].meet(&mut Member::older(2, &[1, 2, 4])).accepted);
    connect(&mut members[..2]);
    assert_eq!(members[0].admission().status().id, None);
    connect(&mut members);
    let ids = members.map(|mut it| it.admission().status().id);
    assert!(ids[0].is_some() && ids == [ids[0]; 3], "{ids:?}");
}

#[test]
fn an_older_peer_is_accepted_with_its_known_disk_or_one_that_replaces_it() {
    let mut member = Member::older(1, THREE);
    assert!(accepts(&mut member, PEER, 20));
    member.start().unwrap();
    assert!(!accepts(&mut member, PEER, 21));
    member
        .admission()
        .hear_older(PEER, &introduction(None, &[19, 21]));
    assert!(!accepts(&mut member, PEER, 21), "it replaces another");
    member
        .admission()
        .hear_older(PEER, &introduction(None, &[19, 20, 21]));
    let check = member.admission().recognise_older(PEER, Incarnation(21));
    assert_eq!(check, PeerDiskCheck::Same);
    assert!(accepts(&mut member, PEER, 21));
    assert!(!accepts(&mut member, PEER, 20));
}

#[test]
fn an_older_peer_is_not_accepted_until_its_disk_is_recorded() {
    let mut member = Member::older(1, THREE);
    member.disk.set_capacity(Some(0));
    assert!(!accepts(&mut member, PEER, 20));
    member.disk.set_capacity(None);
    assert!(accepts(&mut member, PEER, 20));
}

#[test]
fn an_older_peer_retires_only_a_member_without_a_history_id() {
    let [mut named, _] = founded();
    assert!(!accepts(&mut named, NodeId(3), 30));
    named.admission().on_refused_by_older(NodeId(3)).unwrap();
    assert_eq!(named.ending(), None);
    let mut older = Member::older(1, THREE);
    older.admission().on_refused_by_older(PEER).unwrap();
    older.start().unwrap();
    assert_eq!(older.ending(), Some(Ending::Retired { by: PEER }));
    let check = older.admission().recognise_older(PEER, Incarnation(20));
    assert_eq!(check, PeerDiskCheck::NoRoom);
}

#[test]
fn other_founders_of_an_older_peer_end_only_a_new_member() {
    let (new, used) = (Member::new(1, &[1, 2, 4]), Member::older(1, &[1, 2, 4]));
    for (mut member, ends) in [(new, true), (used, false)] {
        assert!(
            !member
                .admission()
                .hear_older(PEER, &introduction(None, &[]))
        );
        assert_eq!(member.is_misconfigured(), ends);
    }
}

#[test]
fn a_repaired_member_names_the_disks_that_it_replaces_and_stays_without_a_vote() {
    let mut member = Member::with(1, THREE, |it| it.repairs = true);
    for (peer, known) in [(PEER, 10), (NodeId(3), 11)] {
        assert!(
            member
                .admission()
                .hear_older(peer, &introduction(Some(known), &[]))
        );
        assert!(accepts(&mut member, peer, 10 * peer.get()));
    }
    member.start().unwrap();
    assert!(member.standing() == Standing::Admitted && !member.votes());
    let own = member.admission().credentials(None).disk();
    let former = member.admission().introduce_to_older(PEER).former;
    assert_eq!(former, [Incarnation(10), Incarnation(11), own]);
}

#[test]
fn an_empty_directory_that_an_older_release_has_used_since_is_admitted() {
    let mut member = Member::new(1, THREE);
    member.write(&vote());
    let found = inspect(member.disk.clone()).unwrap();
    let peers = PeerDisks::open(
        member.disk.clone(),
        found.cluster,
        found.member,
        found.incarnation,
    );
    peers.unwrap().replace(PEER, Incarnation(20)).unwrap();
    member.start().unwrap();
    assert_eq!(member.standing(), Standing::Admitted);
}

#[test]
fn a_log_in_memory_refuses_a_peer_that_would_misread_its_sessions() {
    let in_memory = |it: &mut quorate_engine::Settings| {
        it.journal.durability = quorate_core::Durability::Memory
    };
    let mut members = [1, 2].map(|id| Member::with(id, &[1, 2], in_memory));
    connect(&mut members);
    let theirs = members[1].admission().credentials(None);
    // An older program counts its changes from zero. The count follows the start number.
    let bytes = theirs.to_bytes();
    let ((life, _), rest) = postcard::take_from_bytes::<(u64, u64)>(&bytes).unwrap();
    let older = [&postcard::to_allocvec(&(life + 1, 0_u64)).unwrap(), rest].concat();
    let (now, older) = (members[0].now, postcard::from_bytes(&older).unwrap());
    assert!(
        members[0]
            .admission()
            .meet(now, theirs, None)
            .unwrap()
            .accepted
    );
    assert!(
        !members[0]
            .admission()
            .meet(now, older, None)
            .unwrap()
            .accepted
    );
}
