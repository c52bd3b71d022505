//! Moves that wait, go on, or are undone.

use super::*;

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
