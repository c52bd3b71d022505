//! Tests of what version 2 adds.

use quorate_core::{SnapshotSource, StateMachine, encode_command};

use super::*;

const NEW: LogId = LogId(2);

impl Catalog {
    #[track_caller]
    fn accept(&mut self, orders: impl IntoIterator<Item = Order>) {
        for order in orders {
            self.order(order).expect("a valid order");
        }
    }

    #[track_caller]
    fn copies_after(&mut self, order: Order) -> u8 {
        self.accept([order]);
        self.logs[&LOG].copies
    }
}

fn add(id: u64) -> Order {
    Order::Add(host(id), HostRecord::at("a"))
}

const fn drain(id: u64) -> Order {
    Order::Host(host(id), HostState::Draining)
}

/// Returns a catalog with so many hosts, and a log with default settings on all of them.
fn with_default_log(hosts: u64, is_upgraded: bool) -> Catalog {
    let mut catalog = Catalog::default();
    catalog.accept(is_upgraded.then_some(Order::Upgrade));
    catalog.accept((1..=hosts).map(add));
    let found = Order::Found {
        copy: COPY,
        lost: None,
        founders: (1..=hosts).map(host).collect(),
    };
    catalog.accept([
        Order::create("n", "k", LogSpec::default()),
        found,
        Order::Born(COPY, 7),
    ]);
    catalog
}

fn replacement(former: LogId) -> Order {
    Order::CreateReplacement {
        former,
        spec: LogSpec::default(),
        restorer: host(3),
    }
}

fn with_replacement() -> Catalog {
    let mut catalog = with_a_log();
    assert!(catalog.order(replacement(LOG)).is_err(), "not upgraded");
    catalog.accept([Order::Upgrade, replacement(LOG)]);
    catalog
}

fn evening(after: u32) -> Order {
    Order::Change {
        log: LOG,
        after,
        hosts: vec![host(1), host(3)],
        why: "w".to_owned(),
        evens: true,
        leader: None,
    }
}

#[test]
fn default_goes_from_one_copy_to_three_and_never_to_two() {
    let mut catalog = with_default_log(1, true);
    assert_eq!(catalog.copies_after(add(2)), 1);
    assert_eq!(catalog.note_on_single_copies(), None);
    assert_eq!(catalog.copies_after(add(3)), 3);
    assert_eq!(catalog.copies_after(drain(3)), 1, "it has not grown yet");
    assert_eq!(catalog.copies_after(add(4)), 3);
    assert_eq!(catalog.copies_after(add(5)), 3);
}

#[test]
fn default_log_that_is_made_with_two_copies_keeps_them() {
    let mut catalog = with_default_log(2, true);
    assert_eq!(catalog.logs[&LOG].copies, 2);
    assert_eq!(catalog.copies_after(add(3)), 3);
    assert_eq!(catalog.copies_after(drain(3)), 2);
}

#[test]
fn two_copies_get_a_note_unless_they_are_chosen() {
    let mut catalog = with_default_log(2, true);
    let log = Arc::make_mut(catalog.logs.get_mut(&LOG).expect("it exists"));
    log.hosts = vec![host(1), host(2)];
    let mut own = log.clone();
    own.copies = 3;
    assert!(catalog.note_on_two_copies(&own).is_some());
    catalog.accept([Order::Copies(LOG, 2)]);
    assert_eq!(catalog.note_on_two_copies(&own), None);
}

#[test]
fn only_a_chosen_number_of_copies_blocks_a_drain() {
    let mut catalog = with_default_log(3, true);
    for choice in [
        Order::Copies(LOG, 3),
        Order::Move(LOG, [1, 2, 3].map(host).into()),
    ] {
        let mut chosen = catalog.clone();
        chosen.accept([choice]);
        assert!(chosen.order(drain(3)).is_err());
    }
    assert_eq!(catalog.copies_after(drain(3)), 2);
    assert_eq!(catalog.copies_after(drain(2)), 1);
    assert!(catalog.order(drain(1)).is_err());
}

#[test]
fn log_of_version_1_keeps_its_single_copy_and_gets_a_note() {
    let mut catalog = with_default_log(1, false);
    assert_eq!(catalog.note_on_single_copies(), None);
    catalog.accept([add(2), add(3)]);
    assert_eq!(catalog.copies_after(Order::Upgrade), 1);
    let note = catalog
        .note_on_single_copies()
        .expect("there are hosts for more")
        .what();
    assert!(note.starts_with("log \"n\" has only one copy"), "{note}");
    catalog.accept([Order::Copies(LOG, 3)]);
    assert_eq!(catalog.note_on_single_copies(), None);
    assert!(with_default_log(3, false).order(drain(3)).is_err());
}

#[test]
fn only_a_finished_move_makes_a_log_rest() {
    let mut older = with_a_log();
    older.accept([evening(0)]);
    assert_eq!(older.logs[&LOG].evened_at, Some(Timestamp::ZERO));

    let mut catalog = with_a_log();
    catalog.accept([
        Order::Upgrade,
        evening(0),
        Order::Undo(1, "u".into()),
        evening(1),
    ]);
    assert_eq!(catalog.logs[&LOG].evened_at, None);
    assert_eq!(
        catalog.apply(Timestamp(9), Order::Finish(2, Position(5))),
        Ok(0)
    );
    catalog.accept([change(2, [1, 4]), Order::Finish(3, Position(6))]);
    assert_eq!(catalog.logs[&LOG].evened_at, Some(Timestamp(9)));
}

#[test]
fn replacement_takes_the_name_in_one_order() {
    let mut catalog = with_replacement();
    let create = |name| Order::create(name, "k", LogSpec::default());
    assert_eq!(catalog.order(create("n")), Ok(1));
    for refused in [create("n (restoring)"), replacement(LOG), replacement(NEW)] {
        assert!(catalog.order(refused).is_err());
    }
    catalog.accept([change(0, [1, 3]), Order::Release(NEW), Order::Release(NEW)]);
    assert_eq!(catalog.order(create("n")), Ok(2));
    assert_eq!(catalog.logs.len(), 1);
    assert_eq!(catalog.open_changes().count(), 0);
}

#[test]
fn replacement_never_hits_a_later_log_of_the_same_name() {
    let mut catalog = with_replacement();
    catalog.accept([
        Order::Drop(LOG),
        Order::create("n", "k", LogSpec::default()),
    ]);
    assert!(catalog.order(Order::Release(NEW)).is_err());
    assert!(catalog.order(replacement(LOG)).is_err());
    assert!(catalog.logs.keys().eq([&LogId(3)]));
}

#[test]
fn restore_is_cancelled_only_if_its_log_has_never_served() {
    let mut catalog = with_replacement();
    catalog.accept([Order::CancelRestore(NEW)]);
    assert_eq!(catalog.logs, with_a_log().logs);
    catalog.accept([Order::Replace(CopyId::new(LOG, 1))]);
    assert!(catalog.order(Order::CancelRestore(LOG)).is_err());

    let mut catalog = with_replacement();
    catalog.accept([Order::Release(NEW)]);
    assert!(catalog.order(Order::CancelRestore(NEW)).is_err());
}

/// All later versions must read these.
#[test]
fn version_2_has_these_bytes() {
    let orders = vec![Order::Upgrade, replacement(LOG), Order::CancelRestore(NEW)];
    let golden = b"\x03\x17\x18\x01\x23raft/push/quorum/linearizable/fsync\0\0\0\x03\x19\x02";
    assert_eq!(encode_command(&orders), golden[..]);

    let mut catalog = with_replacement();
    let versions = [
        Order::WantVersion("k".into(), 2),
        Order::SwitchVersion("k".into(), 2),
        Order::WantVersion("k".into(), 3),
    ];
    assert_eq!(
        encode_command(&versions),
        "\x1a\x01k\x02\x1b\x01k\x02\x1a\x01k\x03"
    );
    catalog.accept(versions);
    catalog.accept([evening(0)]);
    let older = encode_command(&Catalog {
        is_upgraded: false,
        ..catalog.clone()
    });
    let golden = [
        &older[..older.len() - 1],
        b"\x02\x01\x02\x01\x02\x01\x01\x01\x01\x01k\x03\x02\0\0\0\0\0",
    ]
    .concat();
    assert_eq!(encode_command(&catalog), golden);
}

#[test]
fn snapshot_names_the_version_in_force_and_keeps_all_fields() {
    let mut upgraded = with_replacement();
    upgraded.accept([evening(0)]);
    let inherited = Catalog {
        is_inherited: true,
        ..with_a_log()
    };
    for (catalog, version) in [(with_a_log(), 1), (inherited, 1), (upgraded, 2)] {
        let bytes = catalog
            .snapshot()
            .next_chunk(usize::MAX)
            .expect("it is not empty");
        assert_eq!(
            bytes,
            [&[version, 0], &encode_command(&catalog)[..]].concat()
        );
        assert_eq!(
            Catalog::restore(&mut [bytes].into_iter()).ok(),
            Some(catalog)
        );
    }
}

#[test]
fn a_wanted_version_can_be_taken_back_until_it_is_in_force() {
    let mut catalog = with_replacement();
    let want = |version| Order::WantVersion("k".into(), version);
    let switch = |version| Order::SwitchVersion("k".into(), version);
    catalog.accept([want(2), want(1)]);
    assert!(catalog.order(switch(2)).is_err());
    catalog.accept([want(2), switch(2), want(1)]);
    assert!(catalog.order(switch(1)).is_err());
    assert_eq!(catalog.version_of("k"), 2);
}

fn want(wanted: ReadCopies) -> Order {
    Order::ReadCopies {
        log: LOG,
        wanted,
        is_first: false,
    }
}

fn readers(after: u32, hosts: &[u64]) -> Order {
    Order::Readers {
        log: LOG,
        after,
        hosts: hosts.iter().copied().map(host).collect(),
    }
}

/// All later versions must read these.
#[test]
fn policies_and_read_copies_have_these_bytes() {
    let mut catalog = with_default_log(3, true);
    catalog.accept([add(4)]);
    let orders = [
        Order::SetPolicy(LOG, "raft/pull".parse().expect("a policy")),
        want(ReadCopies::default().anywhere(1).in_zone("z", 1)),
        readers(0, &[4]),
    ];
    let golden = "\x1c\x01\x23raft/pull/quorum/linearizable/fsync\x1d\x01\x02\0\x01\x01z\0\x1e\x01\0\x01\x04";
    assert_eq!(encode_command(&orders), golden);
    catalog.accept(orders);
    let bytes = encode_command(&catalog);
    let end =
        b"\x01\x01\x23raft/push/quorum/linearizable/fsync\x01\x01\x02\0\x01\x01z\x01\x04\0\0\0";
    assert!(bytes.ends_with(end), "{bytes:?}");
    assert_eq!(postcard::take_from_bytes(&bytes), Ok((catalog, &[][..])));
}

#[test]
fn read_copies_go_only_to_free_hosts_and_leave_like_voters() {
    let mut catalog = with_default_log(3, true);
    catalog.accept([
        add(4),
        add(5),
        drain(5),
        want(ReadCopies::default().anywhere(1)),
    ]);
    let too_many = want(ReadCopies::default().anywhere(usize::MAX));
    for refused in [
        too_many,
        readers(0, &[1]),
        readers(0, &[5]),
        readers(1, &[4]),
    ] {
        assert!(catalog.order(refused).is_err());
    }
    catalog.accept([readers(0, &[4]), readers(1, &[])]);
    assert_eq!(catalog.logs[&LOG].leaving, [host(4)]);
    assert!(catalog.order(readers(2, &[4])).is_err());
}

#[test]
fn the_read_copies_of_a_late_create_do_not_undo_chosen_ones() {
    let mut catalog = with_default_log(3, true);
    let of_create = Order::ReadCopies {
        log: LOG,
        wanted: ReadCopies::default().anywhere(1),
        is_first: true,
    };
    catalog.accept([want(ReadCopies::default()), of_create]);
    assert_eq!(catalog.logs[&LOG].read_copies, Some(ReadCopies::default()));
}

#[test]
fn a_policy_that_loses_writes_has_no_read_copies() {
    let allows = |policy: &str| {
        ReadCopies::default()
            .anywhere(1)
            .check(policy.parse().expect("a policy"))
            .is_ok()
    };
    assert!(allows("paxos") && allows("primary-backup/push/all"));
    assert!(!allows("primary-backup/push/one/local") && !allows("raft/push/quorum/local/memory"));
}

fn policy(text: &str) -> Order {
    Order::SetPolicy(LOG, text.parse().expect("a policy"))
}

const SEAL: Order = Order::Seal {
    log: LOG,
    after: 0,
    leader: host(2),
};

fn succeed(at: u64) -> Order {
    let seal = quorate_core::Seal {
        at: Position(at),
        epoch: Epoch::default(),
    };
    Order::Succeed(
        1,
        Succession {
            seal,
            round: 5,
            leader: host(2),
            leader_life: quorate_core::Life(6),
        },
    )
}

/// All later versions must read these.
#[test]
fn seals_and_generations_have_these_bytes() {
    let mut catalog = with_default_log(2, true);
    assert_eq!(
        encode_command(&[SEAL, succeed(9)]),
        "\x1f\x01\0\x02\x20\x01\x09\0\0\x05\x02\x06"
    );
    catalog.accept([policy("paxos"), SEAL, succeed(9), policy("raft")]);
    let raft = b"\x23raft/push/quorum/linearizable/fsync";
    let paxos = b"\x24paxos/push/quorum/linearizable/fsync";
    let members = encode_command(&quorate_core::Configuration::founding(
        &[host(1), host(2)],
        &[],
    ));
    let wanted = [&b"\x01\x01"[..], raft].concat();
    let generation = [
        &b"\x01\x01"[..],
        raft,
        b"\x01\x09\0\0",
        paxos,
        b"\x80\x94\xeb\xdc\x03\x02",
        &members,
        b"\x02\x06",
    ]
    .concat();
    let changes = [&b"\x02\x01"[..], paxos, b"\x02", raft].concat();
    let bytes = encode_command(&catalog);
    assert!(
        bytes.ends_with(&[wanted, generation, changes].concat()),
        "{bytes:?}"
    );
    assert_eq!(postcard::take_from_bytes(&bytes), Ok((catalog, &[][..])));
}

#[test]
fn a_change_of_the_protocol_can_be_taken_back_only_until_its_seal() {
    assert!(with_default_log(3, false).order(policy("paxos")).is_err());
    let mut catalog = with_default_log(3, true);
    catalog.accept([policy("paxos")]);
    assert!(catalog.order(succeed(9)).is_err());
    let mut taken_back = catalog.clone();
    taken_back.accept([policy("raft")]);
    assert!(taken_back.order(SEAL).is_err());

    catalog.accept([SEAL, policy("raft/pull")]);
    let state = catalog.changes[&1].state.clone();
    for refused in [
        Order::Undo(1, String::new()),
        Order::Abandon(1, state),
        Order::Finish(1, Position(1)),
        evening(0),
    ] {
        assert!(catalog.order(refused).is_err());
    }
    catalog.accept([succeed(9)]);
    assert!(catalog.order(succeed(10)).is_err());
    let log = &catalog.logs[&LOG];
    assert_eq!(Order::SetPolicy(LOG, log.policy), policy("raft/pull"));
    assert_eq!(log.generation_number(), 1);
}

#[test]
fn read_copies_and_a_policy_that_loses_writes_exclude_each_other_in_any_order() {
    let orders = [
        policy("primary-backup/push/one/local"),
        want(ReadCopies::default().anywhere(1)),
    ];
    for first in 0..2 {
        let mut catalog = with_default_log(3, true);
        catalog.accept([orders[first].clone()]);
        assert!(catalog.order(orders[1 - first].clone()).is_err());
    }
}

impl Catalog {
    fn set_policies(&mut self, log: LogId, policies: &[&str]) {
        let order = |text: &&str| Order::SetPolicy(log, text.parse().expect("a policy"));
        self.accept(policies.iter().map(order));
    }

    /// Returns `true` if `create` gets this log by its name and this policy.
    fn is_found_by(&mut self, id: LogId, policy: &str) -> bool {
        let spec = LogSpec::new(policy.parse().expect("a policy"));
        let log = &self.logs[&id];
        self.order(Order::create(&log.name, &log.kind, spec)) == Ok(id.get())
    }
}

#[test]
fn create_gets_a_log_by_each_policy_that_its_name_has_had() {
    let mut catalog = with_replacement();
    catalog.accept([Order::RememberPolicies]);
    let policies = ["raft/pull", "raft/auto", "paxos", "raft/mixed"];
    catalog.set_policies(LOG, &policies);
    assert!(
        policies
            .iter()
            .all(|policy| catalog.is_found_by(LOG, policy))
    );
    catalog.accept([Order::Release(NEW)]);
    assert!(
        policies
            .iter()
            .all(|policy| catalog.is_found_by(NEW, policy))
    );
    assert!(!catalog.is_found_by(NEW, "primary-backup"));
}

#[test]
fn version_2_forgets_policies_as_older_programs_do() {
    let mut catalog = with_replacement();
    catalog.set_policies(LOG, &["raft/pull", "raft/auto"]);
    assert!(!catalog.is_found_by(LOG, "raft/pull"));
    catalog.accept([Order::Release(NEW)]);
    assert!(!catalog.is_found_by(NEW, "raft/auto"));
}

#[test]
fn a_name_keeps_its_first_policy_and_the_latest_ones() {
    let mut catalog = with_replacement();
    catalog.accept([Order::RememberPolicies]);
    let bounded = |millis| format!("raft/push/quorum/bounded:{millis}ms");
    for millis in 1..=300 {
        catalog.set_policies(LOG, &[&bounded(millis)]);
    }
    assert!(catalog.is_found_by(LOG, "raft") && catalog.is_found_by(LOG, &bounded(45)));
    assert!(!catalog.is_found_by(LOG, &bounded(44)));
}

/// All later versions must read these.
#[test]
fn version_3_has_these_bytes() {
    assert_eq!(encode_command(&Order::RememberPolicies), "\x21");
    let mut catalog = with_a_log();
    catalog.accept([Order::Upgrade, Order::RememberPolicies]);
    catalog.set_policies(LOG, &["raft/pull"]);
    let older = encode_command(&Catalog {
        is_upgraded: false,
        remembers_policies: false,
        ..catalog.clone()
    });
    let golden = [
        b"\x03\0",
        &older[..older.len() - 1],
        b"\x03\0\0\0\0\x01\x01\x23raft/push/quorum/linearizable/fsync\0\0\0\0",
        b"\x01\x01\x01\x23raft/push/quorum/linearizable/fsync",
    ];
    let bytes = catalog
        .snapshot()
        .next_chunk(usize::MAX)
        .expect("it is not empty");
    assert_eq!(bytes, golden.concat());
    assert_eq!(
        Catalog::restore(&mut [bytes].into_iter()).ok(),
        Some(catalog)
    );
}

#[test]
fn from_version_4_on_a_replacement_has_room_and_a_name_of_its_own() {
    let create = |name: &str| Order::create(name, "k", LogSpec::default());
    let mut catalog = with_default_log(3, true);
    catalog.accept((1..Catalog::LOGS_MAX).map(|number| create(&number.to_string())));
    assert!(catalog.order(replacement(LOG)).is_err());

    catalog.accept([Order::RememberPolicies, Order::UpgradeToFourth]);
    catalog.accept((1..=32).map(|number| replacement(LogId(number))));
    assert!(catalog.order(replacement(LogId(33))).is_err());
    assert!(catalog.order(create("more")).is_err());

    catalog.accept([Order::Drop(LogId(40))]);
    let refusal = catalog.order(create("50 (restoring)"));
    assert!(refusal.is_err_and(|why| why.contains("reserved")));
    catalog.accept([create("more")]);
}

const fn ban(command: u8) -> Ban {
    Ban {
        program: 9,
        command: [command; 8],
    }
}

#[test]
fn bans_pass_to_a_replacement_and_end_with_a_drop() {
    let mut catalog = with_default_log(3, true);
    catalog.accept([
        Order::RememberPolicies,
        Order::UpgradeToFourth,
        Order::Ban(LOG, vec![ban(1), ban(2)]),
        replacement(LOG),
        Order::Ban(NEW, vec![ban(1), ban(3)]),
        Order::Release(NEW),
    ]);
    let passed = [(NEW, vec![ban(2), ban(1), ban(3)])];
    assert_eq!(**catalog.bans(), passed.into());
    catalog.accept([Order::Drop(NEW)]);
    assert!(catalog.bans().is_empty());
}

/// All later versions must read these.
#[test]
fn version_4_has_these_bytes() {
    let mut catalog = Catalog::default();
    let first = vec![
        Order::Upgrade,
        Order::RememberPolicies,
        Order::UpgradeToFourth,
        Order::Reserve(vec!["r".into(), "s".into()]),
        Order::Unreserve("s".into()),
        Order::BeginWithVersion("k".into(), 2),
        Order::UseIndexes("n".into(), Position(5)),
    ];
    let later = vec![
        Order::Erase(LOG),
        Order::Erased(LOG, 1, host(1)),
        Order::WantNamedVersion("k".into(), 3),
        Order::create("o", "k", LogSpec::default()),
        Order::DropUnarchived(NEW),
        Order::LiftBans(LOG),
        Order::Ban(LOG, vec![ban(b'a')]),
    ];
    let orders = [encode_command(&first), encode_command(&later)].concat();
    catalog.accept(first.into_iter().chain(first_orders()).chain(later));
    let mut snapshot = catalog.snapshot();
    let bytes = snapshot.next_chunk(usize::MAX).expect("it is not empty");
    let text = format!("{}\n{}\n", orders.escape_ascii(), bytes.escape_ascii());
    assert_eq!(text, include_str!("../golden-4.txt"));
    assert_eq!(
        Catalog::restore(&mut [bytes].into_iter()).ok(),
        Some(catalog)
    );
}
