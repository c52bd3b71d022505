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

#[test]
fn a_leader_without_room_for_entries_has_failed_and_passes_on_the_lead() {
    for is_exhausted in [false, true] {
        let mut copy = running(HISTORY, &[1, 2, 3], 0);
        let state = copy.log.as_mut().expect("it runs");
        (state.status.role, state.status.leader) = (RoleKind::Leader, Some(NodeId(1)));
        state.is_exhausted = is_exhausted;
        let mut bench = Bench::new(Some(copy), |log| {
            log.hosts = (1..=3).map(NodeId).collect();
            log.leader = Some(NodeId(1));
        });
        let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it exists"));
        catalog.is_managed = true;
        let other = bench.report.insert(report(Condition::Whole));
        other.hears = [NodeId(1)].into();
        let tasks = bench.run(2);
        let passes_on = tasks.contains(&Task::Transfer(NodeId(2)));
        assert_eq!(passes_on, is_exhausted, "{tasks:?}");
        let own = bench.keeper.heard.copy(NodeId(1), COPY).expect("it runs");
        let has_failed = matches!(own.condition, Condition::Failed { .. });
        assert_eq!(has_failed, is_exhausted);
    }
}
