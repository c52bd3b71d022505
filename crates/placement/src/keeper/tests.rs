//! Tests of the decisions on copies and reports that simulated runs lack.

mod disks;
mod histories;
mod joining;
mod moves;
mod primaries;

use quorate_core::{Durability, Epoch, Position, RoleKind, Status};

use super::*;
use crate::report::{
    Call, CommitIndex, Condition, CopyReport, Details, Lead, Message, Pace, Progress, Report,
    Stall, Verdict,
};
use crate::{CopyState, HostRecord, Log, LogId, LogSpec};

const CLUSTER: u64 = 5;
const HISTORY: u64 = 7;
const COPY: CopyId = CopyId::new(LogId::new(1), 0);

/// Keeper of host 1 of three. The catalog has one log, which was founded on that host.
struct Bench {
    keeper: Keeper,
    local: Local,
    /// Report of host 2, unless that is silent.
    report: Option<Report>,
    /// `true` if reads of the catalog succeed.
    has_quorum: bool,
    /// `false` if the tasks of the copy go on until the test ends them.
    ends_tasks: bool,
    orders: Vec<Order>,
    millis: u64,
}

/// Returns an open copy that follows, and whose configuration is at this log index.
fn running(history: u64, voters: &[u64], configured: u64) -> CopyState {
    let (voters, at): (Vec<_>, _) = (
        voters.iter().copied().map(NodeId).collect(),
        Position(configured),
    );
    let status = Status {
        role: RoleKind::Follower,
        epoch: Epoch::default(),
        leader: Some(NodeId(3)),
        last: at,
        durable: at,
        committed: at,
        compacted: Position::ZERO,
        bytes: 0,
        configured: at,
    };
    let mut log = LogState::new(status, Arc::new(Configuration::founding(&voters, &[])));
    log.history = Some(history);
    CopyState {
        is_open: true,
        log: Some(log),
        ..stored()
    }
}

fn stored() -> CopyState {
    CopyState {
        is_stored: true,
        ..CopyState::default()
    }
}

/// Returns the report of host 2, whose copy is in this condition.
fn report(condition: Condition) -> Report {
    Report {
        id: NodeId(2),
        cluster: Some(CLUSTER),
        is_confirmed: true,
        copies: [(COPY, CopyReport::assumed(condition))].into(),
        details: details(),
        ..Report::default()
    }
}

/// Returns the details of a host of this release.
fn details() -> Details {
    Details {
        catalog_version: 3,
        ..Details::default()
    }
}

impl Bench {
    fn new(copy: Option<CopyState>, edit: impl FnOnce(&mut Log)) -> Self {
        let mut catalog = Catalog::default();
        let hosts = (1..=3).map(|id| Order::Add(NodeId(id), HostRecord::at("a")));
        let (lost, founders) = (None, vec![NodeId(1)]);
        let log = [
            Order::create("n", "k", LogSpec::default().copies(1)),
            Order::Found {
                copy: COPY,
                lost,
                founders,
            },
            Order::Born(COPY, HISTORY),
        ];
        for order in hosts.chain(log) {
            (catalog.apply(Timestamp::ZERO, order)).expect("a valid order");
        }
        edit(Arc::make_mut(
            catalog.logs.get_mut(&COPY.log).expect("it exists"),
        ));
        let mut local = Local {
            catalog: Some(Arc::new(catalog)),
            copies: [(CopyId::CATALOG, running(CLUSTER, &[1, 2, 3], 0))].into(),
            ..Local::default()
        };
        local.copies.extend(copy.map(|copy| (COPY, copy)));
        let mut settings = Settings::new(NodeId(1), HostRecord::at("a"), BTreeMap::new());
        (settings.listens, settings.trusts_peers) = (false, true);
        Self {
            keeper: Keeper::new(settings, Instant::ZERO, 1, None),
            local,
            report: None,
            has_quorum: true,
            ends_tasks: true,
            orders: Vec::new(),
            millis: 0,
        }
    }

    fn receive(&mut self, from: u64, message: &Message) {
        let now = self.keeper.now();
        self.keeper.receive(now, NodeId(from), &message.encode());
    }

    /// Takes turns for so many seconds. Returns the tasks of the copy, without repetitions.
    fn run(&mut self, seconds: u64) -> Vec<Task> {
        let mut tasks = Vec::new();
        self.orders.clear();
        for _ in 0..4 * seconds {
            self.millis += 250;
            if let Some(report) = self.report.clone() {
                self.receive(2, &Message::Report(self.millis, report.into()));
            }
            let (now, wall) = (
                Instant::from_nanos(self.millis * 1_000_000),
                Timestamp::ZERO,
            );
            for action in self.keeper.turn(Clock { now, wall }, &self.local) {
                match action {
                    Action::Read => {
                        let catalog = self.local.catalog.as_ref();
                        self.keeper.on_read(catalog.filter(|_| self.has_quorum));
                    }
                    Action::Propose(orders) => {
                        self.orders.extend(orders);
                        self.keeper.on_proposed();
                    }
                    Action::Copy(COPY, task) => {
                        tasks.push(task);
                        if self.ends_tasks {
                            self.keeper.on_done(COPY);
                        }
                    }
                    _ => {}
                }
            }
        }
        tasks.dedup();
        tasks
    }
}

/// Returns the report of host 2 with the progress of its copy.
fn current(condition: Condition, progress: Progress) -> Report {
    let mut report = report(condition);
    report.copies.entry(COPY).or_default().progress = progress;
    report
}

#[test]
fn a_report_counts_only_from_its_own_host_in_this_cluster() {
    let mut bench = Bench::new(None, |_| {});
    bench.run(1);
    for (from, cluster, counts) in [
        (3, CLUSTER, false),
        (2, CLUSTER + 1, false),
        (2, CLUSTER, true),
    ] {
        let mut theirs = report(Condition::Whole);
        theirs.cluster = Some(cluster);
        bench.receive(from, &Message::Report(1, theirs.into()));
        assert_eq!(bench.keeper.hears(NodeId(2)), counts);
    }
}

#[test]
fn a_full_cluster_refuses_a_further_host_and_keeps_few_reports() {
    let mut bench = Bench::new(None, |_| {});
    let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it has one"));
    for id in 1..=Catalog::HOSTS_MAX as u64 {
        catalog.inherit_host(NodeId(id), HostRecord::at("a"), crate::HostState::Active);
    }
    bench.run(1);
    let of = |id| Report {
        id: NodeId(id),
        ..report(Condition::Whole)
    };
    assert!(bench.keeper.refusal(&of(2)).is_none());
    assert!(bench.keeper.refusal(&of(99)).is_some());
    for id in 2..1_000 {
        bench.receive(id, &Message::Report(1, of(id).into()));
    }
    assert!(bench.keeper.hears(NodeId(2)) && !bench.keeper.hears(NodeId(999)));
}

#[test]
fn a_host_founds_some_logs_at_once_in_their_order_and_passes_those_that_hang() {
    let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), |_| {});
    let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it has one"));
    for number in 2..=201 {
        let (copy, lost) = (CopyId::new(LogId::new(number), 0), None);
        let create = Order::create(number.to_string(), "k", LogSpec::default());
        let founders = (1..=3).map(NodeId).collect();
        for order in [
            create,
            Order::Found {
                copy,
                lost,
                founders,
            },
        ] {
            (catalog.apply(Timestamp::ZERO, order)).expect("a valid order");
        }
    }
    let opened = |bench: &mut Bench, seconds| {
        bench.run(seconds);
        let copies = bench.keeper.copies.iter().filter(|it| it.1.is_busy);
        copies.map(|it| it.0.log.get()).collect::<Vec<_>>()
    };
    let upto = |last| (2..=last).collect::<Vec<_>>();
    assert_eq!(opened(&mut bench, 1), upto(65));
    let first = CopyId::new(LogId::new(2), 0);
    (bench.local.copies).insert(first, running(HISTORY, &[1, 2, 3], 0));
    assert_eq!(opened(&mut bench, 1), upto(66));
    assert_eq!(opened(&mut bench, 3), upto(130));
}

#[test]
fn a_copy_is_live_once_it_has_applied_a_recent_commit_index_of_its_leader() {
    use crate::Standing::{CatchingUp, Live, Stalled};
    let mut bench = Bench::new(Some(running(HISTORY, &[1, 2], 0)), |log| {
        log.hosts.push(NodeId(2));
    });
    let mut after = |seconds, leader_committed, edit: fn(&mut LogState)| {
        let committed = Some(CommitIndex(Position(leader_committed)));
        let lead = Some(Lead {
            committed,
            ..Lead::default()
        });
        bench.report = Some(current(
            Condition::Whole,
            Progress {
                lead,
                ..Progress::default()
            },
        ));
        for _ in 0..seconds {
            let copy = bench
                .local
                .copies
                .get_mut(&COPY)
                .and_then(|copy| copy.log.as_mut());
            let state = copy.expect("it runs");
            state.status.leader = Some(NodeId(2));
            edit(state);
            bench.run(1);
        }
        bench.keeper.view().logs[0].copies[0].standing
    };
    let apply_one: fn(&mut LogState) = |state| {
        state.applied = state.applied.next();
        state.status.committed = state.applied;
    };
    assert_eq!(after(19, 20, apply_one), CatchingUp);
    assert_eq!(after(1, 20, apply_one), Live);
    assert_eq!(after(60, 20, |_| {}), Live, "the log is idle");
    assert_eq!(after(4, 99, |_| {}), Live);
    assert_eq!(after(2, 99, |_| {}), Stalled);
    assert_eq!(
        after(60, 99, |state| state.status.compacted = Position(99)),
        CatchingUp,
        "it loads"
    );
    assert_eq!(after(79, 99, apply_one), Live);
    assert_eq!(
        after(1, 99, |state| state.copy.unsaved =
            Some(quorate_engine::Unsaved::NoRoom)),
        Stalled
    );
    assert_eq!(after(1, 99, |state| state.copy.unsaved = None), Live);
    assert_eq!(
        after(1, 99, |state| state.copy.differs_since = Some(Position(98))),
        Stalled
    );
}

#[test]
fn a_host_with_an_older_catalog_may_not_stop() {
    let mut bench = Bench::new(None, |log| log.hosts = vec![NodeId(2)]);
    let serial = bench.local.catalog.as_ref().expect("it exists").serial;
    bench
        .local
        .copies
        .insert(CopyId::CATALOG, running(CLUSTER, &[2, 3], 0));
    for ahead in [0, 1] {
        bench.report = Some(Report {
            serial: serial + ahead,
            ..current(Condition::Whole, Progress::default())
        });
        let asked = bench.keeper.now();
        bench.run(20);
        let verdict = bench.keeper.ok_to_stop(asked).expect("it has waited");
        let lacks_catalog = verdict
            .as_ref()
            .is_err_and(|why| why.contains("lacks the latest catalog"));
        assert_eq!(lacks_catalog, ahead > 0, "{verdict:?}");
    }
}

#[test]
fn nothing_expires_in_the_archive_until_each_host_had_time_to_tell_its_setting() {
    let mut bench = Bench::new(None, |_| {});
    bench.report = Some(report(Condition::Whole));
    bench.run(1);
    assert_eq!(bench.keeper.longest_keep(), None);
    bench.run(60);
    assert_eq!(bench.keeper.longest_keep(), Some(Duration::ZERO));

    // Release 0.1.4 tells only of its uploads.
    let mut older = report(Condition::Whole);
    older.copies.entry(COPY).or_default().notes.archive.0 = Some(crate::Archived::default());
    assert!(bench.keeper.hosts_know_archive_format(2, false));
    bench.report = Some(older);
    bench.run(1);
    assert_eq!(bench.keeper.longest_keep(), None);
    assert!(!bench.keeper.hosts_know_archive_format(2, false));
}

#[test]
fn a_log_does_not_serve_while_the_program_of_its_only_copy_awaits_the_catalog() {
    let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), |_| ());
    for awaits_catalog in [false, true, false] {
        let copy = bench.local.copies.get_mut(&COPY).expect("it is there");
        let state = copy.log.as_mut().expect("it runs");
        (state.status.role, state.status.leader) = (RoleKind::Leader, Some(NodeId(1)));
        state.awaits_catalog = awaits_catalog;
        bench.run(2);
        let log = &bench.keeper.view().logs[0];
        let mut causes = log.findings.iter().map(|finding| &finding.cause);
        assert_eq!(log.serves, !awaits_catalog);
        assert_eq!(
            causes.any(|cause| *cause == crate::Cause::AwaitsCatalog),
            awaits_catalog
        );
    }
}

#[test]
fn a_backup_is_not_promoted_by_the_policy_of_an_earlier_generation() {
    for (generation, tasks) in [(0, vec![Task::Promote]), (1, Vec::new())] {
        let mut copy = running(HISTORY, &[1, 2], 0);
        let state = copy.log.as_mut().expect("it runs");
        state.status.leader = None;
        state.copy.sealing.generation.number = generation;
        let mut bench = Bench::new(Some(copy), |log| {
            log.policy = "primary-backup/push/quorum".parse().expect("a policy");
            log.hosts.push(NodeId(2));
        });
        let other = bench.report.insert(report(Condition::Whole));
        other.copies.entry(COPY).or_default().orphan = Some(Position::ZERO);
        assert_eq!(bench.run(12), tasks);
    }
}

#[test]
fn a_sole_copy_that_has_been_halted_since_its_start_keeps_its_host_unready_for_a_minute() {
    use crate::Excuse;
    let mut halted = running(HISTORY, &[1], 0);
    halted.failure = Some("boom".into());
    halted.log.as_mut().expect("it runs").status.committed = Position(1);
    halted.log.as_mut().expect("it runs").copy.halted =
        Some(quorate_core::Halted::at(Position(1), "boom".into()));
    let mut bench = Bench::new(Some(halted), |_| ());
    bench.run(50);
    assert_eq!(bench.keeper.excuse(COPY), Excuse::None);
    // It is opened again, and replays its way to that command.
    let mut replaying = running(HISTORY, &[1], 0);
    replaying.log.as_mut().expect("it runs").status.leader = None;
    bench.local.copies.insert(COPY, replaying);
    bench.run(11);
    assert_eq!(bench.keeper.excuse(COPY), Excuse::Any);
}

#[test]
fn the_rate_of_commands_leaves_out_what_a_copy_catches_up_on() {
    let mut state = running(HISTORY, &[1], 0).log.expect("it runs");
    let mut meter = Meter::default();
    let looks = [
        (0, 0, false),
        (5, 9000, true),
        (10, 9100, true),
        (11, 9100, true),
        (15, 9100, true),
    ];
    let rates = looks.map(|(seconds, applied, is_live)| {
        state.applied = Position(applied);
        meter
            .usage(
                Instant::ZERO + Duration::from_secs(seconds),
                &state,
                is_live,
            )
            .commands_per_second
    });
    assert_eq!(rates, [0, 0, 20, 20, 0]);
}
