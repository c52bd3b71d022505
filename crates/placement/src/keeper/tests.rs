//! Tests of the decisions on copies and reports that simulated runs lack.

mod disks;
mod joining;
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

#[test]
fn a_copy_of_another_history_is_set_aside_once_a_quorum_confirms_the_catalog() {
    // The catalog gives this host the log, or another one.
    for host in [1, 2] {
        let mut bench = Bench::new(Some(running(8, &[1, 2], 0)), |log| {
            log.hosts = vec![NodeId(host)];
        });
        bench.has_quorum = false;
        assert_eq!(bench.run(3), []);
        bench.has_quorum = true;
        assert_eq!(bench.run(3), [Task::SetAside]);
        assert!(!bench.keeper.serves(COPY));
    }
    let in_memory = |log: &mut Log| log.policy.durability = Durability::Memory;
    let mut bench = Bench::new(Some(running(8, &[1], 0)), in_memory);
    assert_eq!(bench.run(1), [Task::Remove]);
}

#[test]
fn a_copy_whose_log_comes_back_while_it_stops_serves_only_once_it_is_open_again() {
    let place = |bench: &mut Bench, hosts: &[u64]| {
        let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it exists"));
        catalog.serial += 1;
        let log = Arc::make_mut(catalog.logs.get_mut(&COPY.log).expect("it exists"));
        log.hosts = hosts.iter().copied().map(NodeId).collect();
    };
    let open = running(HISTORY, &[1, 2], 0);
    let mut bench = Bench::new(Some(open.clone()), |_| {});
    bench.ends_tasks = false;
    place(&mut bench, &[2]);
    assert_eq!(bench.run(3), [Task::Close]);

    place(&mut bench, &[1, 2]);
    bench.run(1);
    assert!(!bench.keeper.serves(COPY));

    bench.ends_tasks = true;
    bench.keeper.on_done(COPY);
    bench.local.copies.insert(COPY, stored());
    assert!(matches!(bench.run(1)[..], [Task::Open(_)]));
    bench.local.copies.insert(COPY, open);
    bench.run(1);
    assert!(bench.keeper.serves(COPY));
}

#[test]
fn a_sole_voter_serves_only_once_the_catalog_and_its_heirs_show_no_successor() {
    let heirs = |log: &mut Log| log.heirs = vec![NodeId(2)];
    let (why, is_lasting) = (String::new(), false);
    let cases = [
        (false, Some(Condition::CatchingUp), false),
        (true, None, false),
        (true, Some(Condition::Closed), false),
        (true, Some(Condition::Failed { why, is_lasting }), false),
        (true, Some(Condition::CatchingUp), true),
    ];
    for (has_quorum, heir, serves) in cases {
        let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), heirs);
        (bench.has_quorum, bench.report) = (has_quorum, heir.clone().map(report));
        bench.run(1);
        assert_eq!(bench.run(1) == [Task::Close], !serves, "{heir:?}");
        assert_eq!(bench.keeper.serves(COPY), serves, "{heir:?}");
    }
}

#[test]
fn an_older_sole_voter_is_set_aside_although_it_was_first_seen_in_a_restart() {
    let mut restarting = running(HISTORY, &[1], 0);
    restarting.log.as_mut().expect("it runs").is_returning = true;
    let mut bench = Bench::new(Some(restarting), |log| log.settled = Position(5));
    bench.run(1);
    assert!(!bench.keeper.serves(COPY));
    bench.local.copies.insert(COPY, running(HISTORY, &[1], 0));
    assert_eq!(bench.run(1), [Task::SetAside]);
}

#[test]
fn a_log_that_is_being_replaced_is_not_served_by_a_host_that_is_cut_off() {
    for is_replaced in [false, true] {
        let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), |_| {});
        if is_replaced {
            let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it exists"));
            let replacement = Order::CreateReplacement {
                former: COPY.log,
                spec: LogSpec::default().copies(1),
                restorer: NodeId(2),
            };
            for order in [Order::Upgrade, replacement] {
                (catalog.apply(Timestamp::ZERO, order)).expect("a valid order");
            }
        }
        bench.report = Some(Report {
            copies: [].into(),
            ..report(Condition::Closed)
        });
        bench.run(2);
        assert!(bench.keeper.serves(COPY));
        bench.report = None;
        bench.run(3);
        assert_eq!(bench.keeper.serves(COPY), !is_replaced);
    }
}

#[test]
fn a_silent_host_may_commit_to_a_dropped_log_until_the_other_copies_have_stopped() {
    let mut bench = Bench::new(Some(running(HISTORY, &[1, 2, 3], 0)), |log| {
        log.hosts = [1, 2, 3].map(NodeId).into();
    });
    let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it exists"));
    let before = catalog.clone();
    let may_commit = |bench: &Bench| bench.keeper.may_still_commit(COPY.log, &before);
    (catalog.apply(Timestamp::ZERO, Order::Drop(COPY.log))).expect("a valid order");
    bench.report = Some(report(Condition::Closed));
    assert_eq!(bench.run(2), [Task::Remove]);
    assert!(may_commit(&bench), "with its own copy");

    bench.local.copies.remove(&COPY);
    let mut with_another_log = report(Condition::Founded);
    let copy = with_another_log.copies.remove(&COPY).expect("it has one");
    (with_another_log.copies).insert(CopyId::new(LogId::new(2), 0), copy);
    bench.report = Some(with_another_log);
    bench.run(2);
    assert!(!may_commit(&bench));

    bench.report = None;
    bench.run(4);
    assert!(may_commit(&bench), "with another silent host");

    bench.report = Some(report(Condition::Founded));
    bench.run(2);
    assert!(may_commit(&bench), "with host 2");

    let third = Report {
        id: NodeId(3),
        ..report(Condition::Founded)
    };
    bench.receive(3, &Message::Report(bench.millis, third.into()));
    assert!(!may_commit(&bench), "all are heard");
}

#[test]
fn a_copy_that_its_log_may_count_on_is_opened_instead_of_deleted() {
    let moved = |log: &mut Log| (log.hosts, log.settled) = (vec![NodeId(2)], Position(5));
    let run = |copy| Bench::new(Some(copy), moved).run(3);
    let closed = |configured| CopyState {
        is_open: false,
        ..running(HISTORY, &[1, 2], configured)
    };
    for copy in [stored(), closed(6)] {
        assert!(matches!(run(copy)[..], [Task::Open(ref it)] if !it.founds));
    }
    assert_eq!(run(running(HISTORY, &[1, 2], 6)), []);
    for copy in [CopyState::default(), closed(5)] {
        assert_eq!(run(copy), [Task::Remove]);
    }
}

#[test]
fn an_empty_log_does_not_take_the_place_of_a_backup() {
    let restoring = |log: &mut Log| (log.history, log.is_restoring) = (None, true);
    let mut bench = Bench::new(None, restoring);
    bench.local.imports.insert("n".to_owned());
    assert_eq!((bench.run(1), bench.orders.len()), (vec![], 0));
    bench.local.imports.clear();
    assert_eq!(bench.run(1), []);
    assert_eq!(bench.orders.first(), Some(&Order::Drop(COPY.log)));

    // The other founders of a replaced log have the backup.
    let mut bench = Bench::new(None, |log| {
        restoring(log);
        (log.birth, log.founders) = (1, vec![NodeId(1), NodeId(2)]);
    });
    bench.run(1);
    let task = &bench.keeper.copies[&CopyId::new(COPY.log, 1)].last_task;
    assert!(matches!(task, Some((_, Task::Open(it))) if !it.founds));
}

#[test]
fn a_stored_catalog_of_another_cluster_gives_way_to_that_of_the_log() {
    let mut bench = Bench::new(None, |_| {});
    let later = Catalog {
        serial: 99,
        ..Catalog::default()
    };
    let (settings, stored) = (bench.keeper.settings.clone(), (CLUSTER + 1, later.into()));
    bench.keeper = Keeper::new(settings, Instant::ZERO, 1, Some(stored));
    bench.run(1);
    assert_eq!(bench.keeper.cluster(), Some(CLUSTER));
    assert_eq!(Some(bench.keeper.catalog()), bench.local.catalog.as_ref());
}

#[test]
fn only_a_present_catalog_of_the_own_cluster_ends_a_host() {
    let mut bench = Bench::new(None, |_| {});
    bench.run(1);
    let present = bench.keeper.catalog.serial;
    for (cluster, serial, ends) in [
        (CLUSTER + 1, present, false),
        (CLUSTER, present - 1, false),
        (CLUSTER, present, true),
    ] {
        let (name_hash, verdict) = (None, Verdict::Removed);
        bench.receive(
            2,
            &Message::Call(Call {
                cluster,
                name_hash,
                serial,
                verdict,
            }),
        );
        assert_eq!(matches!(bench.keeper.actions[..], [.., Action::End]), ends);
    }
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

/// Returns a leader that moves its log to host 2, which has sent this report.
fn moving(report: Report) -> Bench {
    let mut copy = running(HISTORY, &[1], 0);
    copy.log.as_mut().expect("it runs").status.role = RoleKind::Leader;
    let mut bench = Bench::new(Some(copy), |_| {});
    let change = Order::Change {
        log: COPY.log,
        after: 0,
        hosts: vec![NodeId(2)],
        why: String::new(),
        evens: false,
        leader: None,
    };
    let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it has one"));
    assert_eq!(catalog.apply(Timestamp::ZERO, change), Ok(1));
    bench.report = Some(Report {
        serial: catalog.serial,
        ..report
    });
    bench
}

#[test]
fn a_move_is_undone_if_the_new_host_is_full_or_too_slow_but_not_while_data_arrives() {
    let fetching = |stored, attempt| Condition::Fetching {
        stored,
        size: 9,
        attempt,
    };
    let is_undone = |bench: &mut Bench, seconds| {
        bench.run(seconds);
        bench.orders.iter().any(|it| matches!(it, Order::Undo(..)))
    };
    let full = Report {
        is_full: true,
        ..report(fetching(1, 1))
    };
    assert!(is_undone(&mut moving(full), 2));
    assert!(is_undone(&mut moving(report(fetching(1, 5))), 2));
    let mut slowed = moving(report(fetching(1, 5)));
    let copy = slowed.local.copies.get_mut(&COPY).expect("it has one");
    copy.log.as_mut().expect("it runs").copy.slows_writes_for = Some(NodeId(2));
    assert!(!is_undone(&mut slowed, 2));
    let health = slowed.keeper.health().to_string();
    assert!(health.contains("writes are slowed down"), "{health}");
    let mut bench = moving(report(fetching(1, 4)));
    assert!(!is_undone(&mut bench, 50));
    bench.report.as_mut().expect("it is heard").copies = report(fetching(2, 4)).copies;
    assert!(!is_undone(&mut bench, 50));
    assert!(is_undone(&mut bench, 20));
}

/// Returns the reason for undoing a move whose gap does not shrink in this `attempt`.
fn reason_for_gap(attempt: u64, durability: Durability, is_disk_full: bool) -> Option<String> {
    let mut bench = moving(report(Condition::Fetching {
        stored: 1,
        size: 9,
        attempt,
    }));
    let catalog = Arc::make_mut(bench.local.catalog.as_mut()?);
    Arc::make_mut(catalog.logs.get_mut(&COPY.log)?)
        .policy
        .durability = durability;
    let mut copy = running(HISTORY, &[1], 1);
    let state = copy.log.as_mut()?;
    state.status.role = RoleKind::Leader;
    state.configuration = Configuration::founding(&[NodeId(1)], &[NodeId(2)]).into();
    state.copy.is_disk_full = is_disk_full;
    bench.local.copies.insert(COPY, copy);
    assert!(bench.run(2).contains(&Task::ExpectVoters(vec![NodeId(2)])));
    bench
        .local
        .copies
        .get_mut(&COPY)?
        .log
        .as_mut()?
        .copy
        .outpaced = Some(NodeId(2));
    bench.run(1);
    bench.orders.into_iter().find_map(|order| match order {
        Order::Undo(_, why) => Some(why),
        _ => None,
    })
}

#[test]
fn a_move_whose_gap_does_not_shrink_is_undone_in_its_second_round_with_what_is_short() {
    assert_eq!(reason_for_gap(1, Durability::Fsync, false), None);
    for (durability, is_disk_full, shortage) in [
        (Durability::Fsync, false, "the link"),
        (Durability::Fsync, true, "the disk of host 1"),
        (Durability::Memory, false, "memory is short"),
    ] {
        let why = reason_for_gap(2, durability, is_disk_full).expect("it is undone");
        assert!(why.contains(shortage), "{why}");
    }
}

#[test]
fn a_member_that_the_catalog_does_not_reach_loses_its_priority_in_a_move() {
    let mut bench = moving(report(Condition::Whole));
    let log = bench
        .local
        .copies
        .get_mut(&COPY)
        .and_then(|it| it.log.as_mut());
    let log = log.expect("it runs");
    let prefer = quorate_core::Change::Prefer(NodeId(2), 2);
    let members = Configuration::founding(&[NodeId(1), NodeId(2)], &[]).changed(&prefer);
    log.configuration = members.expect("a valid change").into();
    log.peers = vec![crate::Peer::new(NodeId(2), Position::ZERO, Duration::ZERO)];
    bench.report.as_mut().expect("it is heard").serial = 0;
    let last = bench.run(10).pop();
    let Some(Task::Reconfigure(quorate_core::Change::Set(members))) = last else {
        panic!("{last:?}");
    };
    assert_eq!(members[1].priority, 1);
}

#[test]
fn a_sole_voter_waits_for_an_heir_whose_copy_is_held() {
    let heirs = |log: &mut Log| log.heirs = vec![NodeId(2)];
    let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), heirs);
    // An heir that has become the only voter says this after a start, and shows no configuration.
    bench.report = Some(Report {
        is_confirmed: false,
        ..report(Condition::Held(
            "it waits for a quorum of the catalog".to_owned(),
        ))
    });
    bench.run(2);
    assert!(!bench.keeper.serves(COPY));
    let health = bench.keeper.health().to_string();
    let reason = ". The copy on host 1 is closed: it waits for host 2";
    assert!(health.contains(reason), "{health}");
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

/// Returns the report of host 2 with the progress of its copy.
fn current(condition: Condition, progress: Progress) -> Report {
    let mut report = report(condition);
    report.copies.entry(COPY).or_default().progress = progress;
    report
}

#[test]
fn a_move_to_a_disk_that_fills_up_is_undone_with_that_reason() {
    let pace = Pace::Stalled(Stall::NoRoomToFetch);
    let during_the_fetch = current(
        Condition::CatchingUp,
        Progress {
            pace,
            ..Progress::default()
        },
    );
    let afterwards = Report {
        is_full: true,
        ..report(Condition::Whole)
    };
    for report in [during_the_fetch, afterwards] {
        let mut bench = moving(report);
        bench.run(2);
        let has_reason =
            |order: &Order| matches!(order, Order::Undo(_, why) if why.contains("no room"));
        assert!(bench.orders.iter().any(has_reason), "{:?}", bench.orders);
    }
}

#[test]
fn a_move_waits_for_a_host_that_reports_while_its_disk_is_slow() {
    let mut report = current(Condition::Closed, Progress::default());
    report.hears.insert(NodeId(1));
    let mut bench = moving(report);
    bench.run(200);
    assert!(
        !bench
            .orders
            .iter()
            .any(|order| matches!(order, Order::Undo(..)))
    );
}

#[test]
fn a_new_copy_gets_its_vote_only_once_it_has_applied_the_log() {
    let Some(mut state) = running(HISTORY, &[1], 0).log else {
        panic!("it runs");
    };
    let (own, new) = (NodeId(1), NodeId(2));
    state.configuration = Arc::new(Configuration::founding(&[own], &[new]));
    state.peers.push(crate::Peer {
        id: new,
        matched: state.status.last,
        silent_for: Duration::ZERO,
    });
    let step = |live| {
        let members = members::Members {
            own,
            state: &state,
            reached: vec![own, new],
            whole: vec![own, new],
            live,
            behind: Vec::new(),
        };
        members.step(&[own, new])
    };
    assert!(matches!(step(vec![own]), members::Step::WaitFor(host) if host == new));
    assert!(matches!(step(vec![own, new]), members::Step::Share(hosts, _) if hosts == [new]));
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

#[test]
fn a_paxos_copy_in_memory_is_stranded_unless_it_knows_that_the_move_of_its_peer_is_chosen() {
    for (protocol, is_stranded) in [("raft", false), ("paxos", true)] {
        // It has the entry of a move, which is not in force yet.
        let mut copy = running(HISTORY, &[1, 2], 1);
        copy.log.as_mut().expect("it runs").status.last = Position(5);
        let mut bench = Bench::new(Some(copy), |log| {
            log.policy = protocol.parse().expect("a policy");
            log.policy.durability = Durability::Memory;
            log.hosts.push(NodeId(2));
        });
        let peer = bench.report.insert(report(Condition::Whole));
        peer.copies.entry(COPY).or_default().stranded_at = Some(Position(5));
        bench.run(2);
        let own = bench.keeper.heard.copy(NodeId(1), COPY).expect("it runs");
        assert_eq!(own.stranded_at.is_some(), is_stranded, "{protocol}");
    }
}
