//! The decision to draw the ids of sessions.

use crate::{Member, THREE, connect, founded};

impl Member {
    fn draws(&mut self) -> bool {
        self.admission().status().draw_session(7).is_some()
    }
}

#[test]
fn ids_are_drawn_once_every_member_was_heard() {
    let [mut one, _] = founded();
    assert!(!one.draws());
    one.meet(&mut Member::new(3, THREE));
    assert!(one.draws());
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
fn a_log_of_a_catalog_does_not_wait_for_an_absent_founder() {
    let mut members =
        [1, 2].map(|id| Member::with(id, THREE, |settings| settings.has_catalog = true));
    connect(&mut members);
    assert!(members.iter_mut().all(Member::draws));
}

#[test]
fn a_history_of_an_older_release_keeps_plain_session_ids() {
    let mut members = [1, 2].map(|id| Member::older(id, &[1, 2]));
    connect(&mut members);
    let [mut one, _] = members;
    assert!(one.admission().status().id.is_some());
    assert!(!one.draws());
}
