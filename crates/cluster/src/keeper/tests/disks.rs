//! Disks that are slow, or hang.

use super::*;
use crate::Standing;

fn own_standing(bench: &Bench) -> Standing {
    bench.keeper.view().logs[0].copies[0].standing
}

#[test]
fn a_disk_hangs_once_it_has_finished_nothing_for_five_seconds() {
    let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), |_| {});
    let copy = bench.local.copies.get_mut(&COPY).expect("it is there");
    let status = &mut copy.log.as_mut().expect("it runs").status;
    status.role = RoleKind::Leader;
    status.leader = Some(NodeId(1));
    for work in 0..3 {
        bench.local.disk_work = Some(work);
        bench.run(4);
        assert_eq!(own_standing(&bench), Standing::Live);
    }
    bench.run(2);
    assert_eq!(own_standing(&bench), Standing::Stalled);
    // One finished write does not show that it is well.
    bench.local.disk_work = None;
    bench.run(4);
    assert_eq!(own_standing(&bench), Standing::Stalled);
    bench.run(2);
    assert_eq!(own_standing(&bench), Standing::Live);
}
