//! Tests of the end of restores, and of the upgrade that they need.

use super::*;
use crate::report::{Lead, Pace, Progress};

const NEW: CopyId = CopyId::new(LogId::new(2), 0);

/// Returns a bench on which host 3 restores a replacement for log 1.
fn restoring() -> Bench {
    let mut bench = Bench::new(&[1]);
    let create = Order::CreateReplacement {
        former: LogId::new(1),
        spec: LogSpec::default(),
        restorer: NodeId(3),
    };
    for order in [Order::Upgrade, create] {
        assert!(bench.catalog.apply(Timestamp::ZERO, order).is_ok());
    }
    bench
}

/// Returns the time after which the restore is given up, in steps of 20 s, unless that takes ten minutes.
fn seconds_until_cancelled(mut bench: Bench, reports: &[Report]) -> Option<u64> {
    let cancel = Order::CancelRestore(NEW.log);
    let mut seconds = (20..=600).step_by(20);
    seconds.find(|_| {
        bench
            .orders(reports, &Configuration::default())
            .contains(&cancel)
    })
}

#[test]
fn restore_is_given_up_if_its_host_is_dead_or_has_lost_the_copy_but_not_if_it_is_slow() {
    let reports = restoring().reports();
    assert_eq!(seconds_until_cancelled(restoring(), &reports), None);
    assert_eq!(
        seconds_until_cancelled(restoring(), &reports[..2]),
        Some(300)
    );
    assert_eq!(
        seconds_until_cancelled(restoring(), &reports[..1]),
        Some(300),
        "the brake holds"
    );
    let mut lost = restoring();
    assert_eq!(
        lost.catalog.apply(Timestamp::ZERO, Order::Born(NEW, 8)),
        Ok(0)
    );
    assert_eq!(seconds_until_cancelled(lost, &reports), Some(320));
}

#[test]
fn restore_is_given_up_if_its_primary_has_lost_its_quorum() {
    for (is_blocked, seconds) in [(false, None), (true, Some(320))] {
        let mut bench = restoring();
        let born = bench.catalog.apply(Timestamp::ZERO, Order::Born(NEW, 8));
        assert_eq!(born, Ok(0));
        let lead = Lead {
            is_blocked,
            ..Lead::default()
        };
        let progress = Progress {
            pace: Pace::CatchingUp,
            lead: Some(lead),
            ..Progress::default()
        };
        let primary = CopyReport {
            condition: Condition::Whole,
            leads: true,
            progress,
            ..CopyReport::default()
        };
        let mut reports = bench.reports();
        reports[2].copies.insert(NEW, primary);
        assert_eq!(seconds_until_cancelled(bench, &reports), seconds);
    }
}

#[test]
fn replacement_is_released_only_with_a_live_majority_and_no_running_copy_behind() {
    use Condition::{CatchingUp, Whole};
    for (conditions, is_released) in [
        (vec![Whole, Whole, Whole], true),
        (vec![Whole, Whole], true),
        (vec![Whole, Whole, CatchingUp], false),
        (vec![Whole], false),
    ] {
        let mut bench = restoring();
        let log = Arc::make_mut(bench.catalog.logs.get_mut(&NEW.log).expect("it exists"));
        log.history = Some(8);
        log.hosts = (1..=3).map(NodeId).collect();
        let mut reports = bench.reports();
        reports.truncate(conditions.len());
        for (report, condition) in reports.iter_mut().zip(conditions.clone()) {
            let leads = report.id == NodeId(1);
            // Otherwise the only host of the former log could go on with that.
            report.details.last_log = NEW.log;
            report.copies.insert(
                NEW,
                CopyReport {
                    leads,
                    ..CopyReport::assumed(condition)
                },
            );
        }
        let orders = bench.orders(&reports, &Configuration::default());
        assert_eq!(
            orders.contains(&Order::Release(NEW.log)),
            is_released,
            "{conditions:?}"
        );
    }
}

#[test]
fn catalog_is_upgraded_only_while_all_members_are_heard() {
    for order in [Order::Upgrade, Order::RememberPolicies] {
        let mut bench = Bench::new(&[]);
        let reports = bench.reports();
        let mut upgrades = |reports: &[Report], last_member| {
            let members = Configuration::founding(&[1, 2, last_member].map(NodeId), &[]);
            bench.all_orders(reports, &members).contains(&order)
        };
        assert!(upgrades(&reports, 3));
        assert!(!upgrades(&reports, 4), "a founder is not listed yet");
        assert!(!upgrades(&reports[..2], 3), "a host is silent");
    }
}
