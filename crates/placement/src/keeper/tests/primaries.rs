//! Logs whose primary is gone or was replaced.

use super::*;
use crate::Standing;

fn bench(level: &str, voters: &[u64]) -> Bench {
    Bench::new(Some(running(HISTORY, voters, 0)), |log| {
        let policy = format!("primary-backup/push/{level}/local");
        log.policy = policy.parse().expect("a policy");
        log.hosts = voters.iter().copied().map(NodeId).collect();
        log.copies = voters.len().try_into().expect("a few");
    })
}

fn state(bench: &mut Bench) -> &mut LogState {
    let copy = bench.local.copies.get_mut(&COPY).expect("it is there");
    copy.log.as_mut().expect("it runs")
}

#[test]
fn a_majority_promotes_a_backup_at_quorum_and_all() {
    for (level, promotes) in [("one", false), ("quorum", true), ("all", true)] {
        let mut bench = bench(level, &[1, 2, 3]);
        state(&mut bench).status.leader = None;
        assert_eq!(bench.run(12), [], "{level}");
        let other = bench.report.insert(report(Condition::Whole));
        other.copies.entry(COPY).or_default().orphan = Some(Position::ZERO);
        assert_eq!(bench.run(12).contains(&Task::Promote), promotes, "{level}");
        let health = bench.keeper.view();
        let why = health.logs[0].outage().expect("it has no primary");
        assert_eq!(why.contains("promote"), !promotes, "{why}");
    }
}

#[test]
fn a_founder_that_has_not_learned_of_the_birth_helps_to_replace_the_primary() {
    for is_returning in [false, true] {
        let mut bench = Bench::new(Some(running(HISTORY, &[1, 2, 3], 0)), |log| {
            log.policy = "primary-backup/push/quorum/local"
                .parse()
                .expect("a policy");
            log.hosts = (1..=3).map(NodeId).collect();
            log.history = None;
        });
        bench.has_quorum = false;
        state(&mut bench).status.leader = None;
        state(&mut bench).is_returning = is_returning;
        assert_eq!(bench.run(12), []);
        let own = bench.keeper.heard.copy(NodeId(1), COPY);
        assert_eq!(own.expect("it runs").orphan.is_some(), !is_returning);

        let other = bench.report.insert(report(Condition::Whole));
        other.copies.entry(COPY).or_default().orphan = Some(Position::ZERO);
        assert_eq!(bench.run(12).contains(&Task::Promote), !is_returning);
        assert!(!bench.keeper.serves(COPY));
    }
}

#[test]
fn the_health_says_why_a_lone_primary_gets_no_new_backups() {
    let mut bench = bench("one", &[1, 2, 3]);
    let status = &mut state(&mut bench).status;
    status.role = RoleKind::Leader;
    status.leader = Some(NodeId(1));
    bench.run(12);
    let log = &bench.keeper.view().logs[0];
    assert!(log.serves);
    let why = "host 2 is silent, and the log has no quorum that could replace it";
    assert!(log.unmet[0].why.contains(why), "{:?}", log.unmet);
}

#[test]
fn without_a_majority_at_all_the_health_names_the_backup_to_promote() {
    let mut bench = bench("all", &[1, 2]);
    state(&mut bench).status.leader = None;
    bench.report = Some(report(Condition::CatchingUp));
    assert_eq!(bench.run(12), []);
    let health = bench.keeper.view();
    let why = health.logs[0].outage().expect("it has no primary");
    assert!(why.contains("promote the copy on host 1"), "{why}");
}

#[test]
fn a_primary_with_a_successor_is_not_live_even_if_it_commits_by_itself() {
    for (round, standing) in [(1, Standing::Live), (3, Standing::Stalled)] {
        let mut bench = bench("one", &[1, 2]);
        let status = &mut state(&mut bench).status;
        status.role = RoleKind::Leader;
        status.leader = Some(NodeId(1));
        status.epoch.round = 2;
        bench.run(2);
        let mut progress = Progress::default();
        progress.lead.insert(Lead::default()).epoch.round = round;
        bench.report = Some(current(Condition::Whole, progress));
        for _ in 0..7 {
            let own = state(&mut bench);
            own.applied = own.status.committed;
            own.status.committed = own.applied.next();
            bench.run(1);
        }
        assert_eq!(bench.keeper.view().logs[0].copies[0].standing, standing);
    }
}

#[test]
fn a_backup_that_a_restart_has_stopped_in_a_transfer_finishes_it_at_the_level_one() {
    for (own_epoch, others_last, promotes) in [(true, 0, true), (true, 1, false), (false, 0, false)]
    {
        let mut bench = bench("one", &[1, 2]);
        let status = &mut state(&mut bench).status;
        status.leader = None;
        status.epoch.node = NodeId(if own_epoch { 1 } else { 2 });
        let other = bench.report.insert(report(Condition::Whole));
        other.copies.entry(COPY).or_default().orphan = Some(Position(others_last));
        assert_eq!(bench.run(12).contains(&Task::Promote), promotes);
    }
}
