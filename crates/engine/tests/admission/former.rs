//! Directories of releases without history ids, and peers that are too old.

use quorate_core::{Incarnation, NodeId};
use quorate_engine::{Outcome, Standing};
use quorate_journal::{PeerDisks, inspect};

use crate::{Member, THREE, connect, founded, vote};

const PEER: NodeId = NodeId(2);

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
fn a_peer_that_would_misread_drawn_sessions_is_refused() {
    let without_id = [1, 2].map(|id| Member::older(id, THREE));
    for [mut one, mut two] in [founded(), without_id] {
        two.start().unwrap();
        // Such a peer counts its changes from zero. The count follows the start number.
        let bytes = two.admission().credentials(None).to_bytes();
        let ((life, _), rest) = postcard::take_from_bytes::<(u64, u64)>(&bytes).unwrap();
        let bytes = [&postcard::to_vec(&(life, 0_u64)).unwrap(), rest].concat();
        let theirs = postcard::from_bytes(&bytes).unwrap();
        let now = one.now;
        let outcome = one.admission().meet(now, theirs, None).unwrap();
        assert_eq!(outcome, Outcome::default());
        assert!(one.meet(&mut two).accepted);
    }
}
