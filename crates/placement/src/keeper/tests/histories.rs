//! Copies and catalogs that are outdated, dropped, or of another history.

use super::*;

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
