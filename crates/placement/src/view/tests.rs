//! Tests of the verdicts and plans that follow from given reports.

use std::sync::Arc;

use quorate_core::{Configuration, Epoch, Position, Timestamp};

use super::*;
use crate::planner::Planner;
use crate::report::{CopyReport, Details, Lead, Pace, Phase, Progress, Stall};
use crate::trouble::{Trouble, Troubles};
use crate::{HostRecord, LogId, LogSpec, Order, ReadCopies};

const COPY: CopyId = CopyId::new(LogId::new(1), 0);

/// Five hosts, and one log that wants three copies. Its first host leads it.
struct Bench {
    catalog: Catalog,
    /// Reports of the hosts that run.
    reports: BTreeMap<u64, Report>,
    heard: Heard,
    planner: Planner,
    settings: Settings,
    seconds: u64,
}

fn ids(hosts: &[u64]) -> Vec<NodeId> {
    hosts.iter().copied().map(NodeId).collect()
}

fn live(leads: bool) -> CopyReport {
    let progress = Progress {
        sealing: None,
        pace: Pace::Live,
        stores: true,
        serves: true,
        applies: true,
        lead: leads.then(Lead::default),
        voters: Vec::new(),
    };
    CopyReport {
        condition: Condition::Whole,
        leads,
        progress,
        ..CopyReport::default()
    }
}

impl Bench {
    fn new(hosts: &[u64]) -> Self {
        let report = |id: u64| {
            let own = hosts.contains(&id).then(|| (COPY, live(id == hosts[0])));
            Report {
                id: NodeId(id),
                serial: u64::MAX,
                is_confirmed: true,
                hears: (1..=5).map(NodeId).collect(),
                kinds: ["k".to_owned()].into(),
                copies: own
                    .into_iter()
                    .chain([(CopyId::CATALOG, live(id == 1))])
                    .collect(),
                ..Report::default()
            }
        };
        let mut this = Self {
            catalog: Catalog::default(),
            reports: (1..=5).map(|id| (id, report(id))).collect(),
            heard: Heard::new(Instant::ZERO),
            planner: Planner::new(Instant::ZERO, Epoch::default()),
            settings: Settings::new(NodeId(1), HostRecord::default(), BTreeMap::new()),
            seconds: 0,
        };
        for id in 1..=5 {
            this.order(Order::Add(NodeId(id), HostRecord::default()));
        }
        this.order(Order::create("a", "k", LogSpec::default().copies(3)));
        this.order(Order::Found {
            copy: COPY,
            lost: None,
            founders: ids(hosts),
        });
        this.order(Order::Born(COPY, 7));
        this
    }

    fn order(&mut self, order: Order) {
        self.catalog
            .apply(Timestamp::ZERO, order)
            .expect("a valid order");
    }

    fn report(&mut self, host: u64) -> &mut Report {
        self.reports.get_mut(&host).expect("the host runs")
    }

    fn progress(&mut self, host: u64, copy: CopyId) -> &mut Progress {
        let copy = self.report(host).copies.entry(copy).or_insert(live(false));
        &mut copy.progress
    }

    /// Plans for so many seconds, and undoes each move. Returns the hosts that the moves have named.
    fn run(&mut self, seconds: u64) -> Vec<Vec<u64>> {
        let mut moves = Vec::new();
        for _ in 0..seconds {
            self.seconds += 1;
            let now = Instant::ZERO + Duration::from_secs(self.seconds);
            for report in self.reports.values() {
                self.heard
                    .note(now, self.seconds, Arc::new(report.clone()), true);
            }
            self.heard.advance(now, self.catalog.serial);
            let view = View::new(
                &self.catalog,
                ids(&[1, 2, 3]),
                &self.heard,
                &self.settings,
                Instant::ZERO,
            );
            let mut orders = Vec::new();
            self.planner.plan(
                &view,
                &Configuration::default(),
                Timestamp::ZERO,
                &mut orders,
            );
            for (number, change) in self.catalog.open_changes() {
                moves.push(change.hosts.iter().map(|host| host.get()).collect());
                orders.push(Order::Undo(number, String::new()));
            }
            for order in orders {
                self.order(order);
            }
        }
        moves
    }

    fn health(&mut self) -> Health {
        self.run(1);
        self.health_without_planning()
    }

    fn health_without_planning(&self) -> Health {
        Health::of(&View::new(
            &self.catalog,
            ids(&[1, 2, 3]),
            &self.heard,
            &self.settings,
            Instant::ZERO,
        ))
    }
}

#[test]
fn a_copy_that_catches_up_is_not_live_and_is_given_any_time() {
    let mut bench = Bench::new(&[1, 2, 3]);
    assert!(bench.health().is_ok());
    bench.progress(3, COPY).pace = Pace::CatchingUp;
    assert!(bench.run(1_000).is_empty());
    let health = bench.health();
    assert!(health.logs[0].serves && !health.is_settled());
    assert_eq!(health.logs[0].live_copies, 2);
}

#[test]
fn stalls_add_up_unless_the_copy_is_live_for_a_while_between_them() {
    for (live_seconds, is_replaced) in [(5, true), (11, false)] {
        let mut bench = Bench::new(&[1, 2, 3]);
        let mut moves = Vec::new();
        for _ in 0..2 {
            bench.progress(3, COPY).pace = Pace::Stalled(Stall::Hangs);
            moves.extend(bench.run(200));
            bench.progress(3, COPY).pace = Pace::Live;
            moves.extend(bench.run(live_seconds));
        }
        assert_eq!(moves.contains(&vec![1, 2, 4]), is_replaced, "{moves:?}");
    }
}

#[test]
fn crashes_make_a_crash_loop_and_planned_stops_do_not() {
    for (phase, is_loop) in [(Phase::Running, true), (Phase::Stopping, false)] {
        let mut bench = Bench::new(&[1, 2, 3]);
        bench.report(3).details = Details {
            phase,
            ..Details::default()
        };
        for run in 1..=4 {
            bench.report(3).run = run;
            bench.run(2);
        }
        assert_eq!(
            bench
                .health()
                .to_string()
                .contains("host 3 is in a crash loop"),
            is_loop
        );
        bench.run(10);
        assert!(bench.health().is_ok());
    }
}

#[test]
fn a_copy_that_catches_up_after_a_crash_loop_is_given_any_time() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.progress(3, COPY).pace = Pace::CatchingUp;
    for run in 1..=4 {
        bench.report(3).run = run;
        bench.run(2);
    }
    assert!(bench.run(1_000).is_empty());
}

#[test]
fn nothing_moves_if_all_copies_stall_or_a_third_of_the_hosts() {
    let all_copies = [(1, COPY), (2, COPY), (3, COPY)];
    let two_hosts = [
        (2, COPY),
        (2, CopyId::CATALOG),
        (3, COPY),
        (3, CopyId::CATALOG),
    ];
    for stalled in [&all_copies[..], &two_hosts] {
        let mut bench = Bench::new(&[1, 2, 3]);
        for (host, copy) in stalled {
            bench.progress(*host, *copy).pace = Pace::Stalled(Stall::Failure("no way".into()));
        }
        assert!(bench.run(400).is_empty());
        assert!(bench.health().to_string().contains("is stalled: no way"));
    }
}

#[test]
fn a_repair_does_not_wait_for_an_order_that_keeps_failing() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.settings.replace_after = Duration::from_secs(5);
    bench.order(Order::Move(COPY.log, ids(&[1, 2, 4])));
    // The next attempt is a minute away.
    assert_eq!(bench.run(80).len(), 7);
    bench.reports.remove(&3);
    assert_eq!(bench.run(6), [[1, 2, 5]]);
}

#[test]
fn a_sole_voter_grows_only_once_it_can_have_three() {
    let mut bench = Bench::new(&[1]);
    for host in 3..=5 {
        bench.report(host).is_full = true;
    }
    assert!(bench.run(10).is_empty());
    bench.report(5).is_full = false;
    assert_eq!(bench.run(2), [[1, 2, 5]]);
}

#[test]
fn a_log_serves_by_the_voters_that_its_leader_names() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.reports.retain(|host, _| ![2, 3].contains(host));
    assert!(!bench.health().logs[0].serves);
    bench.progress(4, COPY);
    for (voters, serves) in [
        (vec![ids(&[1, 2, 4])], true),
        (vec![ids(&[1, 2, 4]), ids(&[1, 2, 3])], false),
    ] {
        bench.progress(1, COPY).voters = voters;
        assert_eq!(bench.health().logs[0].serves, serves);
    }
}

#[test]
fn the_catalog_serves_under_a_leader_whose_vote_this_host_has_missed() {
    let mut bench = Bench::new(&[3, 4, 5]);
    bench.reports.remove(&2);
    bench.report(1).copies.insert(CopyId::CATALOG, live(false));
    bench.report(4).copies.insert(CopyId::CATALOG, live(true));
    bench.progress(1, CopyId::CATALOG).stores = false;
    bench.progress(4, CopyId::CATALOG).voters = vec![ids(&[2, 3, 4])];
    assert!(bench.health().catalog.serves);
}

#[test]
fn a_host_may_stop_only_if_enough_live_copies_stay_and_hear_each_other() {
    type Trouble = fn(&mut Bench);
    let troubles: [(Trouble, &str); 4] = [
        (|bench| drop(bench.reports.remove(&4)), "host 4 is silent"),
        (
            |bench| bench.progress(4, COPY).pace = Pace::CatchingUp,
            "host 4 catches up",
        ),
        (
            |bench| bench.report(4).hears.retain(|host| host.get() != 3),
            "do not hear each other",
        ),
        (
            |bench| bench.report(4).details.phase = Phase::Stopping,
            "host 4 is stopping",
        ),
    ];
    assert_eq!(
        Bench::new(&[3, 4, 5]).health().ok_to_stop(NodeId(5)),
        Ok(())
    );
    for (trouble, reason) in troubles {
        let mut bench = Bench::new(&[3, 4, 5]);
        trouble(&mut bench);
        let health = bench.health();
        let refusal = health.ok_to_stop(NodeId(5)).expect_err(reason);
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(health.ok_to_stop(NodeId(4)), Ok(()));
    }
}

#[test]
fn a_host_may_not_stop_while_a_move_makes_a_log_depend_on_it() {
    for (goal, may_stop) in [(&[3, 4, 5][..], true), (&[4, 5], false)] {
        let mut bench = Bench::new(&[2, 3, 4]);
        bench.run(1);
        bench.order(Order::Change {
            log: COPY.log,
            after: 0,
            hosts: ids(goal),
            why: String::new(),
            evens: false,
            leader: None,
        });
        let verdict = bench.health_without_planning().ok_to_stop(NodeId(5));
        assert_eq!(verdict.is_ok(), may_stop, "{verdict:?}");
    }
}

#[test]
fn a_log_without_a_leader_names_the_silent_host_that_a_move_has_given_a_vote() {
    let mut bench = Bench::new(&[1]);
    bench.reports.remove(&4);
    let follower = CopyReport {
        votes_at: Position(5),
        ..live(false)
    };
    bench.report(1).copies.insert(COPY, follower);
    bench.progress(1, COPY).voters = vec![ids(&[1, 4])];
    let health = bench.health().to_string();
    assert!(health.contains("Host 4 has got a vote"), "{health}");
}

#[test]
fn a_move_that_keeps_a_silent_host_waits_only_if_it_would_cost_a_working_copy() {
    // An earlier move that was undone has left the log with other voters in the last two cases.
    let cases: [(&[u64], &[u64], bool); 4] = [
        (&[1, 2, 3], &[1, 3], true),
        (&[1, 2, 3], &[1, 3, 4], false),
        (&[1, 2, 3, 4], &[1, 3, 4], true),
        (&[1, 2, 4], &[1, 3, 4, 5], true),
    ];
    for (voters, hosts, waits) in cases {
        let mut bench = Bench::new(&[1, 2, 3]);
        bench.reports.remove(&3);
        bench.progress(1, COPY).voters = vec![ids(voters)];
        bench.order(Order::Move(COPY.log, ids(hosts)));
        assert_eq!(bench.run(10).is_empty(), waits, "{voters:?} to {hosts:?}");
    }
}

#[test]
fn no_move_keeps_a_silent_host_that_has_lost_its_vote() {
    // In the second case, a move that was undone has given the vote of host 3 to host 4.
    for (voters, next) in [([1, 2, 3], [1, 3, 4]), ([1, 2, 4], [1, 2, 4])] {
        let mut bench = Bench::new(&[1, 2, 3]);
        bench.reports.retain(|host, _| ![3, 5].contains(host));
        bench.progress(1, COPY).voters = vec![ids(&voters)];
        assert_eq!(bench.run(10).len(), 0, "host 3 may still come back");
        bench.order(Order::Host(NodeId(2), HostState::Draining));
        assert_eq!(bench.run(10)[0], next, "{voters:?}");
    }
}

#[test]
fn a_log_is_not_replaced_while_silent_hosts_may_go_on_with_it() {
    let mut bench = Bench::new(&[3, 4, 5]);
    bench.run(1);
    bench.reports.retain(|host, _| *host < 4);
    bench.run(4);
    bench.order(Order::CreateReplacement {
        former: COPY.log,
        spec: LogSpec::default().copies(1),
        restorer: NodeId(1),
    });
    let new = CopyId::new(LogId::new(2), 0);
    bench.order(Order::Born(new, 8));
    bench.report(1).copies.insert(new, live(true));
    bench.run(400);
    let health = bench.health().to_string();
    assert!(
        health.contains("hosts 3 4 5 have not confirmed"),
        "{health}"
    );

    bench.report(3).details.last_log = new.log;
    bench.order(Order::Host(NodeId(5), HostState::Draining));
    bench.run(2);
    assert_eq!(bench.catalog.find("a").map(|(id, _)| id), Some(new.log));
}

#[test]
fn the_health_shows_the_progress_of_a_fetch_and_says_that_writes_are_slowed() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.progress(3, COPY).pace = Pace::CatchingUp;
    let copy = bench
        .report(3)
        .copies
        .get_mut(&COPY)
        .expect("it has a copy");
    copy.condition = Condition::Fetching {
        stored: 2 << 20,
        size: 8 << 20,
        attempt: 1,
    };
    let health = bench.health().to_string();
    assert!(
        health.contains("25 % of 8 MiB") && !health.contains("slowed"),
        "{health}"
    );
    let lead = bench.progress(1, COPY).lead.as_mut().expect("it leads");
    lead.slows_writes_for = Some(NodeId(3));
    assert!(bench.health().to_string().contains("Writes are slowed"));
}

/// Lets the copies on these hosts halt at this log index.
fn halt(bench: &mut Bench, hosts: &[u64], index: u64) {
    for &host in hosts {
        let progress = bench.progress(host, COPY);
        progress.serves = false;
        progress.applies = false;
        let copy = bench.report(host).copies.entry(COPY).or_default();
        copy.condition = Condition::Failed {
            why: "boom".into(),
            is_lasting: false,
        };
        copy.notes.troubles = Troubles(vec![Trouble::Halted {
            index: Position(index),
            why: String::new(),
        }]);
    }
}

fn subjects(bench: &mut Bench) -> Vec<Subject> {
    bench
        .health()
        .findings
        .iter()
        .map(|finding| finding.about)
        .collect()
}

#[test]
fn a_halt_is_that_of_the_log_once_no_copy_works_and_until_the_last_is_mended() {
    let mut bench = Bench::new(&[3, 4, 5]);
    halt(&mut bench, &[4, 5], 9);
    assert_eq!(
        subjects(&mut bench),
        [4, 5].map(|host| Subject::Copy(COPY.log, NodeId(host)))
    );
    assert!(bench.health().ok_to_stop(NodeId(3)).is_err());

    halt(&mut bench, &[3], 9);
    assert_eq!(subjects(&mut bench), [Subject::Log(COPY.log)]);
    let health = bench.health();
    assert_eq!(
        health.findings[0].what(),
        "it has failed on hosts 3 4 5: boom"
    );
    assert_eq!(health.ok_to_stop(NodeId(3)), Ok(()));

    bench
        .report(5)
        .copies
        .entry(COPY)
        .or_default()
        .notes
        .is_fault_shared = true;
    bench.report(3).copies.insert(COPY, live(true));
    assert_eq!(subjects(&mut bench), [Subject::Log(COPY.log)]);
    assert_eq!(bench.health().ok_to_stop(NodeId(4)), Ok(()));
    assert!(
        bench.health().ok_to_stop(NodeId(3)).is_err(),
        "only this host answers"
    );
}

#[test]
fn a_halted_log_forbids_a_stop_only_if_that_would_lose_its_data() {
    use quorate_core::Durability;
    for (durability, may_stop) in [(Durability::default(), true), (Durability::Memory, false)] {
        let mut bench = Bench::new(&[3, 4, 5]);
        let log = bench.catalog.logs.get_mut(&COPY.log).expect("it exists");
        Arc::make_mut(log).policy.durability = durability;
        halt(&mut bench, &[3, 4, 5], 9);
        assert_eq!(bench.health().ok_to_stop(NodeId(4)), Ok(()));
        bench.progress(5, COPY).stores = false;
        assert_eq!(bench.health().ok_to_stop(NodeId(4)).is_ok(), may_stop);
    }
}

#[test]
fn a_silent_host_is_one_finding_and_a_lost_quorum_names_the_disk_to_keep() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.reports.remove(&3);
    assert_eq!(subjects(&mut bench), [Subject::Host(NodeId(3))]);

    let mut bench = Bench::new(&[3, 4, 5]);
    let empty = CopyReport {
        condition: Condition::CatchingUp,
        ..CopyReport::default()
    };
    for host in [3, 5] {
        bench.report(host).copies.insert(COPY, empty.clone());
    }
    let step = bench.health().findings[0].next_step();
    assert!(step.starts_with("keep the directory of host 4,"), "{step}");
}

#[test]
fn a_catalog_whose_other_hosts_are_empty_needs_a_new_cluster() {
    let mut bench = Bench::new(&[3, 4, 5]);
    for host in [1, 2] {
        bench.report(host).copies.clear();
    }
    let finding = &bench.health().findings[0];
    let step = finding.next_step();
    assert!(step.contains("of host 3,"), "{step}");
    assert!(
        matches!(finding.steps()[..], [Step::RescueAll(_)]),
        "{step}"
    );
}

/// Returns the reason for which the log misses a goal.
fn reason(bench: &mut Bench, goal: crate::Goal) -> String {
    let mut unmet = bench.health().logs.swap_remove(0).unmet.into_iter();
    let found = unmet.find(|unmet| unmet.goal == goal);
    found.expect("the goal is missed").why
}

#[test]
fn the_health_names_the_dead_host_that_has_the_backup_of_a_restore() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.order(Order::Create {
        name: "restored".to_owned(),
        kind: "k".to_owned(),
        spec: LogSpec::default(),
        restorer: Some(NodeId(5)),
    });
    let names_host = |bench: &mut Bench| {
        let health = bench.health();
        let outage = health.logs[1].outage().expect("it does not serve yet");
        outage.contains("host 5 has its backup, and is silent")
    };
    assert!(!names_host(&mut bench));
    bench.reports.remove(&5);
    bench.run(10);
    assert!(names_host(&mut bench));
}

#[test]
fn the_health_says_why_a_log_keeps_a_copy_too_many() {
    let mut bench = Bench::new(&[1, 2, 3, 4]);
    // The copy that has to go is live, and one that stays is not.
    bench.order(Order::Host(NodeId(4), HostState::Draining));
    bench.progress(3, COPY).pace = Pace::CatchingUp;
    assert!(bench.run(10).is_empty());
    let why = reason(&mut bench, crate::Goal::Copies);
    let expected = "it has 4 copies, not 3, but waits until all are live";
    assert!(why.contains(expected), "{why}");
}

#[test]
fn a_drain_is_advised_only_if_the_catalog_would_take_it() {
    for (copies, may_drain) in [(4, true), (5, false)] {
        let mut bench = Bench::new(&[1, 2, 3]);
        let copy = CopyId::new(LogId::new(2), 0);
        bench.order(Order::create("b", "k", LogSpec::default().copies(copies)));
        bench.order(Order::Found {
            copy,
            lost: None,
            founders: ids(&[1, 2, 3, 4, 5][..copies]),
        });
        bench.order(Order::Born(copy, 8));
        bench.reports.retain(|host, _| ![3, 4].contains(host));
        bench.run(10);
        let health = bench.health();
        let findings = health.logs[0].findings.iter();
        let steps: Vec<_> = findings.flat_map(Finding::steps).collect();
        let drain = Step::Drain(NodeId(3));
        assert_eq!(steps.contains(&drain), may_drain, "{steps:?}");
        assert_eq!(steps.contains(&Step::AddHost), !may_drain);
    }
}

#[test]
fn the_health_says_why_a_silent_read_copy_is_not_replaced() {
    for (silent, is_braked) in [(&[4][..], false), (&[4, 3], true)] {
        let mut bench = Bench::new(&[1, 2, 5]);
        bench.order(Order::Upgrade);
        bench.order(Order::ReadCopies {
            log: COPY.log,
            wanted: ReadCopies::default().anywhere(1),
            is_first: false,
        });
        bench.order(Order::Readers {
            log: COPY.log,
            after: 0,
            hosts: ids(&[4]),
        });
        bench.reports.retain(|host, _| !silent.contains(host));
        bench.run(10);
        let why = reason(&mut bench, crate::Goal::ReadCopies);
        assert_eq!(why.contains("none is replaced"), is_braked, "{why}");
    }
}

#[test]
fn deleted_copies_do_not_make_their_host_count_as_down() {
    let mut bench = Bench::new(&[1, 2, 3]);
    for run in 1..=4 {
        bench.report(3).run = run;
        bench.run(2);
    }
    assert!(bench.heard.is_down(NodeId(3)), "it is in a crash loop");
    let copies = &mut bench.report(3).copies;
    copies.remove(&COPY);
    copies.insert(CopyId::new(LogId::new(2), 0), live(false));
    bench.run(1);
    assert!(bench.heard.is_in_crash_loop(NodeId(3), COPY));
    assert!(!bench.heard.is_down(NodeId(3)));
}

#[test]
fn a_log_returns_to_a_named_host_only_once_the_crashes_of_its_copy_are_forgotten() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.progress(4, COPY).pace = Pace::CatchingUp;
    for run in 1..=4 {
        bench.report(4).run = run;
        bench.run(2);
    }
    // The other copies of the host become stable meanwhile.
    bench.run(15);
    bench.report(4).copies.remove(&COPY);
    bench.order(Order::Move(COPY.log, ids(&[1, 2, 4])));
    assert!(bench.run(8).is_empty());
    assert_eq!(bench.run(5).first(), Some(&vec![1, 2, 4]));
}

#[test]
fn a_log_whose_only_host_dies_while_it_grows_moves_on_without_that_host() {
    let mut bench = Bench::new(&[5]);
    let first = bench.run(5).remove(0);
    // The move was undone in the catalog, but its new hosts had become voters.
    bench.reports.remove(&5);
    for host in first.iter().filter(|host| **host != 5) {
        let leads = *host == first[0];
        bench.report(*host).copies.insert(COPY, live(leads));
    }
    bench.run(310);
    let later = bench.run(200);
    assert!(!later.is_empty());
    for hosts in later {
        assert!(hosts.len() == 3 && !hosts.contains(&5), "{hosts:?}");
    }
}

#[test]
fn a_leader_that_was_starved_is_not_said_to_miss_itself() {
    let mut bench = Bench::new(&[1, 2, 3]);
    bench.report(1).hears.remove(&NodeId(1));
    assert_eq!(bench.health().findings, []);
}

#[test]
fn a_host_that_is_heard_is_never_to_be_started() {
    for is_managed in [true, false] {
        let mut bench = Bench::new(&[1, 2, 3]);
        bench.order(Order::Manage(is_managed));
        bench.progress(3, COPY).pace = Pace::Stalled(Stall::CutOff(NodeId(1)));
        let steps = bench.health().findings[0].steps();
        assert_eq!(steps, [Step::CheckLinks(Hosts(ids(&[3, 1])))]);
    }
}

#[test]
fn a_copy_that_only_a_rescue_can_help_points_to_that() {
    let mut bench = Bench::new(&[3, 4, 5]);
    for host in [3, 5] {
        let empty = CopyReport::assumed(Condition::CatchingUp);
        bench.report(host).copies.insert(COPY, empty);
    }
    let health = bench.health().to_string();
    let advice = "only a rescue can end that: take the steps for the lost quorum";
    assert!(health.contains(advice), "{health}");
}

#[test]
fn the_store_is_not_blamed_for_the_archive_of_a_log_that_has_halted() {
    let behind = Trouble::ArchiveBehind {
        seconds: 30,
        why: "the member has stopped".to_owned(),
    };
    let halted = Trouble::Halted {
        index: Position(9),
        why: "the state machine panicked: x".to_owned(),
    };
    for (troubles, is_blamed) in [(vec![behind.clone()], true), (vec![halted, behind], false)] {
        let mut bench = Bench::new(&[1, 2, 3]);
        let copy = bench.report(1).copies.get_mut(&COPY).expect("it has one");
        copy.notes.troubles = Troubles(troubles);
        let health = bench.health().to_string();
        assert_eq!(health.contains("the store"), is_blamed, "{health}");
    }
}

#[test]
fn the_first_step_for_a_halt_fits_its_reason() {
    let reasons = [
        ("the state machine panicked: x", "correct the state machine"),
        (
            "in `advance`, the state machine panicked: x",
            "correct `advance`",
        ),
        ("the process has ended twice", "retry the log"),
        ("the database is damaged", "if that reason is a full disk"),
    ];
    for (why, step) in reasons {
        let halted = Trouble::Halted {
            index: Position(9),
            why: why.to_owned(),
        };
        let cause = Cause::Shared(Hosts(ids(&[1])), halted);
        let said = Finding::new(Subject::Log(COPY.log), cause, Level::Down).next_step();
        assert!(said.starts_with(step), "{said}");
    }
}

#[test]
fn a_certificate_is_a_note_before_it_expires_and_then_forbids_a_stop() {
    let day = Duration::from_hours(24);
    let cases = [
        (day * 15, None),
        (day * 14, Some(Level::Note)),
        (Duration::ZERO, Some(Level::Degraded)),
    ];
    for (valid_for, level) in cases {
        let mut bench = Bench::new(&[1, 2, 3]);
        let copies = &mut bench.report(3).copies;
        let troubles = &mut copies.entry(CopyId::CATALOG).or_default().notes.troubles;
        troubles.0.extend(Trouble::of_certificate(valid_for));
        let health = bench.health();
        assert_eq!(health.findings.first().map(|finding| finding.level), level);
        assert_eq!(health.ok_to_stop(NodeId(3)).is_err(), valid_for.is_zero());
        assert_eq!(health.ok_to_stop(NodeId(2)), Ok(()));
    }
}

#[test]
fn the_health_has_a_note_well_before_the_limit_of_logs() {
    let mut bench = Bench::new(&[1, 2, 3]);
    let has_note = |bench: &Bench| {
        let notes = bench.health_without_planning().notes;
        notes.concat().contains("creates none beyond 4000")
    };
    for number in 2..3600 {
        let log = Arc::clone(&bench.catalog.logs[&COPY.log]);
        bench.catalog.logs.insert(LogId::new(number), log);
    }
    assert!(!has_note(&bench));
    bench.catalog.last_log = LogId::new(3599);
    bench.order(Order::create("b", "k", LogSpec::default()));
    assert!(has_note(&bench));
}
