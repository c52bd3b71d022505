//! Hosts that found a cluster, are refused, or ask for a removed id.

use super::*;
use crate::{ArchiveContent, HostState};

/// Returns the keeper of an empty host 1, which is its only seed.
fn empty(edit: impl FnOnce(&mut Settings)) -> Keeper {
    let seeds = [(NodeId(1), "a".to_owned())].into();
    let mut settings = Settings::new(NodeId(1), HostRecord::at("a"), seeds);
    edit(&mut settings);
    Keeper::new(settings, Instant::ZERO, 1, None)
}

/// Takes a turn so many seconds after the start. Returns `true` if that opens the catalog.
fn opens_catalog(keeper: &mut Keeper, seconds: u64, local: &Local) -> bool {
    let now = Instant::ZERO + Duration::from_secs(seconds);
    let wall = Timestamp::ZERO;
    let actions = keeper.turn(Clock { now, wall }, local);
    (actions.iter()).any(|action| matches!(action, Action::Copy(..)))
}

#[test]
fn a_seed_founds_by_itself_only_if_it_may_and_its_archive_is_empty() {
    for (awaits_init, archive, needs_order) in [
        (false, ArchiveContent::Nothing, false),
        (true, ArchiveContent::Nothing, true),
        (false, ArchiveContent::Cluster, true),
        (false, ArchiveContent::Unknown(String::new()), true),
    ] {
        let mut keeper = empty(|settings| settings.awaits_init = awaits_init);
        let local = Local {
            archive,
            ..Local::default()
        };
        assert_eq!(keeper.order_founding(&[]), Founding::Listening);
        assert_eq!(opens_catalog(&mut keeper, 60, &local), !needs_order);
        assert_eq!(keeper.order_founding(&[]), Founding::Ordered);
        assert_eq!(opens_catalog(&mut keeper, 61, &local), needs_order);
    }
}

#[test]
fn a_seed_that_misses_another_tells_the_operator_to_start_that() {
    let mut keeper = empty(|settings| {
        settings.seeds.insert(NodeId(2), "b".to_owned());
    });
    assert!(!opens_catalog(&mut keeper, 60, &Local::default()));
    let why = keeper.why_empty().expect("it is empty");
    assert!(why.contains("start host 2 with the same seeds"), "{why}");
}

#[test]
fn an_order_to_found_counts_only_from_a_seed_for_this_run_and_for_a_moment() {
    for (from, run, seconds, counts) in [
        (1, 1, 61, true),
        (2, 1, 61, false),
        (1, 2, 61, false),
        (1, 1, 70, false),
    ] {
        let mut keeper = empty(|settings| settings.awaits_init = true);
        let now = Instant::ZERO + Duration::from_secs(60);
        keeper.receive(now, NodeId(from), &Message::Found(run, Vec::new()).encode());
        assert_eq!(
            opens_catalog(&mut keeper, seconds, &Local::default()),
            counts
        );
    }
}

#[test]
fn a_removed_id_goes_to_a_host_that_asks_and_is_trusted_once_no_log_lists_it() {
    let is_added = |reuses_id, is_trusted, members: &[u64]| {
        let mut bench = Bench::new(None, |_| {});
        let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it has one"));
        for order in [
            Order::Host(NodeId(2), HostState::Leaving),
            Order::Remove(NodeId(2)),
        ] {
            catalog
                .apply(Timestamp::ZERO, order)
                .expect("a valid order");
        }
        bench.local.copies = [(CopyId::CATALOG, running(CLUSTER, members, 0))].into();
        bench.keeper.settings.trusts_peers = is_trusted;
        bench.report = Some(Report {
            id: NodeId(2),
            // The address of the former host proves nothing.
            record: HostRecord::at("a"),
            details: Details {
                reuses_id,
                ..details()
            },
            ..Report::default()
        });
        bench.run(2);
        bench
            .orders
            .contains(&Order::Add(NodeId(2), HostRecord::at("a")))
    };
    assert!(is_added(true, true, &[1, 3]));
    assert!(!is_added(false, true, &[1, 3]));
    assert!(!is_added(true, false, &[1, 3]));
    assert!(!is_added(true, true, &[1, 2, 3]));
}

#[test]
fn a_host_under_a_removed_id_ends_only_for_a_later_removal() {
    let mut keeper = empty(|settings| settings.reuses_id = true);
    let mut ends = |serial, verdict| {
        keeper.on_call(
            NodeId(2),
            Call {
                cluster: CLUSTER,
                name_hash: None,
                serial,
                verdict,
            },
        );
        matches!(keeper.actions[..], [Action::End])
    };
    assert!(!ends(5, Verdict::Removed));
    assert!(!ends(6, Verdict::Member(BTreeMap::new())));
    assert!(!ends(5, Verdict::Removed));
    assert!(ends(7, Verdict::Removed));
}

#[test]
fn another_history_is_reported_and_stops_only_a_lone_host_that_it_counts_on() {
    for (hosts, is_confirmed, serves) in [(1, true, false), (1, false, true), (3, true, true)] {
        let mut bench = Bench::new(Some(running(HISTORY, &[1], 0)), |_| {});
        let catalog = Arc::make_mut(bench.local.catalog.as_mut().expect("it has one"));
        catalog.hosts.retain(|id, _| id.get() <= hosts);
        let is_reported = |bench: &Bench| {
            bench
                .keeper
                .health()
                .problems
                .concat()
                .contains("another history")
        };
        bench.report = Some(Report {
            cluster: Some(CLUSTER + 1),
            is_confirmed,
            ..report(Condition::Whole)
        });
        bench.run(2);
        assert!(is_reported(&bench));
        assert_eq!(bench.keeper.serves(COPY), serves);
        bench.report = None;
        bench.run(4);
        assert!(!is_reported(&bench) && bench.keeper.serves(COPY));
    }
}

/// Returns a message without what follows it, as release 0.1.2 sends it.
fn without_details(message: &Message) -> Vec<u8> {
    postcard::serialize_with_flavor(message, Vec::new()).expect("it can be encoded")
}

#[test]
fn a_host_of_an_old_release_counts_as_silent_and_the_health_names_the_step() {
    let host = NodeId(2);
    let mut old = report(Condition::Whole);
    let of_0_1_2 = without_details(&Message::Report(1, old.clone().into()));
    old.copies.clear();
    let mut of_0_1_3 = without_details(&Message::Report(1, old.into()));
    of_0_1_3.extend(
        postcard::serialize_with_flavor(&details(), Vec::new()).expect("it can be encoded"),
    );
    for bytes in [of_0_1_2, of_0_1_3] {
        let mut bench = Bench::new(None, |_| {});
        bench.run(1);
        let problems = |bench: &Bench| bench.keeper.view().problems.concat();
        assert!(!problems(&bench).contains("0.1.5"));
        bench.keeper.receive(bench.keeper.now(), host, &bytes);
        bench.run(1);
        assert!(!bench.keeper.hears(host));
        let step = "update host 2 to 0.1.5 first, or stop all hosts and update them together";
        assert!(problems(&bench).contains(step), "{}", problems(&bench));

        bench.report = Some(report(Condition::Whole));
        bench.run(4);
        assert!(bench.keeper.hears(host));
        assert!(!problems(&bench).contains("0.1.5"));
    }
}

#[test]
fn a_report_that_an_old_host_has_passed_on_is_ignored_without_blame() {
    let mut bench = Bench::new(None, |_| {});
    bench.run(1);
    let relayed = without_details(&Message::Relay(1, report(Condition::Whole).into()));
    bench
        .keeper
        .receive(bench.keeper.now(), NodeId(3), &relayed);
    bench.run(1);
    assert!(!bench.keeper.hears(NodeId(2)));
    assert!(!bench.keeper.view().problems.concat().contains("0.1.5"));
}

#[test]
fn an_empty_seed_founds_no_cluster_beside_that_of_an_old_host() {
    let mut keeper = empty(|_| {});
    let old = without_details(&Message::Report(1, report(Condition::Whole).into()));
    keeper.receive(Instant::ZERO, NodeId(2), &old);
    let clock = Clock {
        now: Instant::ZERO + 10 * LISTENING,
        wall: Timestamp::ZERO,
    };
    let actions = keeper.turn(clock, &Local::default());
    assert!(
        !actions
            .iter()
            .any(|action| matches!(action, Action::Copy(..)))
    );
}
