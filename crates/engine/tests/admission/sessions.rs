//! The decision to draw the ids of sessions.

use quorate_core::NodeId;
use quorate_engine::Outcome;

use crate::{Member, THREE, connect, founded};

impl Member {
    fn draws(&mut self) -> bool {
        self.admission().status().draw_session(7).is_some()
    }

    /// Restarts `other`, and meets it as if it ran commit `6edbacbe`, which counts from zero.
    fn meet_as_older(&mut self, other: &mut Self) -> Outcome {
        other.start().unwrap();
        let bytes = other.admission().credentials(None).to_bytes();
        let ((life, _), rest) = postcard::take_from_bytes::<(u64, u64)>(&bytes).unwrap();
        let older = [&postcard::to_allocvec(&(life, 0_u64)).unwrap(), rest].concat();
        let now = self.now;
        self.admission()
            .meet(now, postcard::from_bytes(&older).unwrap(), None)
            .unwrap()
    }
}

#[test]
fn ids_are_drawn_only_once_every_member_understands_them() {
    let [mut one, mut two] = founded();
    assert!(!one.draws(), "the third member may be older");
    assert!(one.meet_as_older(&mut two).accepted);
    one.meet(&mut Member::new(3, THREE));
    assert!(!one.draws(), "the second member is older");

    two.start().unwrap();
    assert!(one.meet(&mut two).accepted);
    assert!(one.draws());
    assert!(!one.meet_as_older(&mut two).accepted);
    let disk = two.admission().credentials(None).disk();
    assert!(
        !one.admission()
            .meet_older(NodeId(2), disk)
            .unwrap()
            .accepted
    );
}

#[test]
fn the_decision_outlasts_a_restart_and_spreads_while_a_member_is_down() {
    let [mut one, mut two] = founded();
    one.meet(&mut Member::new(3, THREE));
    one.start().unwrap();
    assert!(one.draws() && !two.draws());
    let bytes = one.admission().credentials(None).to_bytes();
    let ((_, serial), _) = postcard::take_from_bytes::<(u64, u64)>(&bytes).unwrap();
    assert_eq!(serial >> 32, 0x1_0001, "the format on the wire");
    two.meet(&mut one);
    assert!(two.draws());
}

#[test]
fn a_member_that_only_a_peer_knows_holds_the_decision_up() {
    let [mut one, mut two] = founded();
    two.follow(&[1, 2, 3, 4], 9, None);
    one.meet(&mut two);
    one.meet(&mut Member::new(3, THREE));
    assert!(!one.draws());
}

#[test]
fn an_older_program_that_was_removed_is_disconnected() {
    let [mut one, mut two] = founded();
    assert!(one.meet_as_older(&mut two).accepted);
    one.follow(&[1], 9, None);
    let now = one.now;
    assert_eq!(one.admission().tick(now).unwrap().disconnect, [NodeId(2)]);
    assert!(one.draws());
}

#[test]
fn a_log_of_a_catalog_does_not_wait_for_an_absent_founder() {
    let mut members =
        [1, 2].map(|id| Member::with(id, THREE, |settings| settings.has_catalog = true));
    connect(&mut members);
    assert!(members.iter_mut().all(Member::draws));
}

#[test]
fn a_history_of_an_older_release_keeps_its_way_back() {
    let mut members = [1, 2].map(|id| Member::older(id, &[1, 2]));
    connect(&mut members);
    let [mut one, mut two] = members;
    assert!(one.admission().status().id.is_some());
    assert!(!one.draws());
    assert!(one.meet_as_older(&mut two).accepted);
}
