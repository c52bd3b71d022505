//! Tests of drops, of names that are used again, and of erasures.

use super::*;

fn in_fourth_version() -> Catalog {
    let mut catalog = with_a_log();
    let upgrades = [
        Order::Upgrade,
        Order::RememberPolicies,
        Order::UpgradeToFourth,
    ];
    for order in upgrades {
        assert_eq!(catalog.order(order), Ok(0));
    }
    catalog
}

#[test]
fn a_snapshot_keeps_used_indexes_unarchived_logs_and_erasures() {
    let mut catalog = in_fourth_version();
    for order in [
        Order::UseIndexes("n".to_owned(), Position(9)),
        Order::DropUnarchived(LOG),
        Order::create("n", "k", LogSpec::default()),
        Order::create("other", "k", LogSpec::default()),
        Order::Erase(LogId(2)),
    ] {
        catalog.order(order).expect("a valid order");
    }
    let beginnings = catalog.all_logs().map(|(_, log)| log.begins_behind.0);
    assert!(beginnings.eq([9 + Catalog::SKIPPED_INDEXES, 0]));
    assert_eq!(catalog.unarchived_logs()[&LOG].history, Some(7));
    let stored = encode_command(&catalog);
    assert_eq!(quorate_core::decode_command(&stored), Some(catalog));
}

#[test]
fn a_late_report_does_not_count_for_a_later_erasure() {
    let mut catalog = in_fourth_version();
    assert_eq!(catalog.order(Order::Erase(LOG)), Ok(1));
    assert_eq!(catalog.order(Order::Erase(LOG)), Ok(2));
    for (number, id) in [(1, 1), (2, 2)] {
        assert_eq!(catalog.order(Order::Erased(LOG, number, host(id))), Ok(0));
    }
    assert_eq!(catalog.erasing_hosts(LOG), [host(1)]);
    assert_eq!(catalog.erasures_of(host(1)), [(LOG, 2)]);
    assert_eq!(catalog.order(change(0, [2, 3])), Ok(1));
    assert_eq!(catalog.erasing_hosts(LOG), [host(1), host(3)]);
}

#[test]
fn hosts_without_a_copy_erase_after_those_with_one() {
    let mut catalog = in_fourth_version();
    assert_eq!(catalog.order(Order::Erase(LOG)), Ok(1));
    for due in [[1, 2], [3, 4]] {
        assert_eq!(catalog.erasing_hosts(LOG), due.map(host));
        for id in due {
            assert_eq!(catalog.order(Order::Erased(LOG, 1, host(id))), Ok(0));
        }
    }
    assert_eq!(catalog.erasing_hosts(LOG), []);
}

#[test]
fn a_log_ends_only_if_its_silent_hosts_cannot_write_to_it() {
    for (policy, hosts, silent, may_end) in [
        ("raft", 3, 1, true),
        ("raft", 3, 2, false),
        ("raft", 2, 1, true),
        ("raft", 1, 1, false),
        ("primary-backup/push/quorum", 3, 1, true),
        ("primary-backup/push/one/local", 3, 1, false),
        ("primary-backup/push/one/local", 3, 0, true),
    ] {
        let log = Log {
            policy: policy.parse().expect("a policy"),
            hosts: (1..=hosts).map(host).collect(),
            ..Log::default()
        };
        let checked = with_a_log().check_replaceable(&log, |id| id.0 > silent);
        assert_eq!(checked.is_ok(), may_end, "{policy} {hosts} {silent}");
    }
}
