//! Tests of the orders, and of the stored forms.

mod drops;
mod upgraded;

use super::*;

const fn host(id: u64) -> NodeId {
    NodeId(id)
}

const LOG: LogId = LogId(1);
const COPY: CopyId = CopyId::new(LOG, 0);

impl Catalog {
    fn order(&mut self, order: Order) -> Outcome {
        let before = self.clone();
        let outcome = self.apply(Timestamp::ZERO, order);
        assert!(outcome.is_ok() || *self == before, "{outcome:?}");
        outcome
    }
}

fn found(birth: u32, lost: Option<u64>) -> Order {
    Order::Found {
        copy: CopyId::new(LOG, birth),
        lost,
        founders: vec![host(1), host(2)],
    }
}

fn change(after: u32, hosts: [u64; 2]) -> Order {
    Order::Change {
        log: LOG,
        after,
        hosts: hosts.map(host).into(),
        why: "w".to_owned(),
        evens: false,
        leader: None,
    }
}

/// Returns the orders for four hosts, and a log with history 7 on the first two.
fn first_orders() -> Vec<Order> {
    let hosts = (1..=4).map(|id| Order::Add(host(id), HostRecord::at("a")));
    let create = Order::create("n", "k", LogSpec::default().copies(2));
    let log = [create, found(0, None), Order::Born(COPY, 7)];
    hosts.chain(log).collect()
}

fn with_a_log() -> Catalog {
    let mut catalog = Catalog::default();
    for order in first_orders() {
        catalog.order(order).expect("a valid order");
    }
    catalog
}

#[test]
fn a_log_on_disk_is_born_once() {
    let mut catalog = with_a_log();
    assert_eq!(catalog.order(Order::Born(COPY, 8)), Ok(0));
    for late in [found(0, None), found(1, None), found(1, Some(7))] {
        assert!(catalog.order(late).is_err());
    }
    assert_eq!(catalog.logs[&LOG].history, Some(7));
}

#[test]
fn a_name_finds_its_log_until_that_is_dropped() {
    let mut catalog = with_a_log();
    let create = |kind| Order::create("n", kind, LogSpec::default());
    assert_eq!(catalog.order(create("k")), Ok(1));
    assert!(catalog.order(create("other")).is_err());
    assert_eq!(catalog.order(Order::Drop(LOG)), Ok(0));
    assert_eq!(catalog.order(create("other")), Ok(2));
    assert!(catalog.order(Order::Drop(LOG)).is_err());
}

#[test]
fn a_drain_wins_the_race_with_a_move_in_either_order() {
    let drain = || Order::Host(host(3), HostState::Draining);
    let mut catalog = with_a_log();
    assert_eq!(catalog.order(drain()), Ok(0));
    assert!(catalog.order(change(0, [1, 3])).is_err());

    let mut catalog = with_a_log();
    assert_eq!(catalog.order(change(0, [1, 3])), Ok(1));
    assert_eq!(catalog.order(drain()), Ok(0));
    assert!(catalog.order(Order::Finish(1, Position(9))).is_err());
    let log = &catalog.logs[&LOG];
    assert_eq!(
        (&*log.hosts, &*log.leaving),
        (&[1, 2].map(host)[..], &[host(3)][..])
    );
}

#[test]
fn a_log_gets_as_many_copies_as_were_named_although_one_of_those_hosts_is_drained() {
    let mut catalog = with_a_log();
    assert_eq!(
        catalog.order(Order::Move(LOG, [2, 3, 4].map(host).into())),
        Ok(0)
    );
    assert_eq!(
        catalog.order(Order::Host(host(4), HostState::Leaving)),
        Ok(0)
    );
    let log = &catalog.logs[&LOG];
    assert_eq!((log.copies, &log.wanted_hosts), (3, &Vec::new()));
}

#[test]
fn a_host_is_removed_only_once_it_has_left_all_logs() {
    let mut catalog = with_a_log();
    assert_eq!(
        catalog.order(Order::Host(host(2), HostState::Removed)),
        Ok(0)
    );
    let remove = || Order::Remove(host(2));
    let settle = |after| Order::Settle {
        copy: COPY,
        after,
        at: Position(9),
        epoch: Epoch::default(),
    };
    assert!(catalog.order(remove()).is_err());
    assert_eq!(catalog.order(change(0, [1, 3])), Ok(1));
    assert_eq!(catalog.order(Order::Finish(1, Position(5))), Ok(0));
    assert!(catalog.order(change(0, [1, 4])).is_err(), "planned before");
    assert!(catalog.order(settle(0)).is_err(), "of the move before");
    assert!(catalog.order(remove()).is_err());
    assert_eq!(catalog.order(settle(1)), Ok(0));
    assert_eq!(catalog.order(remove()), Ok(0));
    assert!(
        catalog
            .order(Order::Admit(host(2), HostRecord::at("a")))
            .is_err()
    );
    assert_eq!(
        catalog.order(Order::Add(host(2), HostRecord::at("a"))),
        Ok(0)
    );
    assert_eq!(catalog.state_of(host(2)), HostState::Active);
}

#[test]
fn orders_beyond_a_limit_are_refused() {
    let mut catalog = Catalog::default();
    let mut add = |id| catalog.order(Order::Add(host(id), HostRecord::at("a")));
    assert!((1..=64).all(|id| add(id).is_ok()));
    assert_eq!(add(65), Err("a cluster has at most 64 hosts".to_owned()));
    let create = |name: &str, copies| Order::create(name, "k", LogSpec::default().copies(copies));
    let long = "n".repeat(129);
    for (name, copies) in [("", 1), (&long, 1), ("a\nb", 1), ("n", 0), ("n", 17)] {
        assert!(catalog.order(create(name, copies)).is_err(), "{name:?}");
    }
    let mut next = |number: u32| catalog.apply(Timestamp::ZERO, create(&number.to_string(), 16));
    assert!((1..=4000).all(|number| next(number) == Ok(number)));
    assert_eq!(
        next(4001),
        Err("a cluster has at most 4000 logs".to_owned())
    );
}

/// All later versions must read these.
#[test]
fn orders_and_catalogs_have_these_bytes() {
    let later = [
        change(0, [1, 3]),
        Order::Progress(1, host(1), 50),
        Order::Inherit(COPY, host(3)),
        Order::Host(host(4), HostState::Leaving),
        Order::Lead(LOG, host(2)),
    ];
    let mut catalog = with_a_log();
    assert!(later.iter().all(|it| catalog.order(it.clone()).is_ok()));
    let others = [
        Order::Drop(LOG),
        Order::Copies(LOG, 2),
        Order::Move(LOG, vec![host(3)]),
        Order::Manage(false),
        Order::Voters(5),
        Order::Admit(host(5), HostRecord::at("b")),
        Order::Remove(host(4)),
        Order::Release(LOG),
        Order::Prefer(LOG, host(1)),
        Order::Finish(1, Position(6)),
        Order::Undo(1, "u".to_owned()),
        Order::Abandon(1, ChangeState::Waiting),
        Order::Settle {
            copy: COPY,
            after: 1,
            at: Position(8),
            epoch: Epoch::default(),
        },
        Order::Replace(COPY),
    ];
    let orders = [&first_orders()[3..], &later, &others].concat();
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|it| format!("{it:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    let stored = [encode_command(&orders), encode_command(&catalog)];
    let golden: Vec<_> = include_str!("golden.txt").lines().collect();
    assert_eq!(golden, stored.each_ref().map(|it| hex(it)));
    assert_eq!(postcard::take_from_bytes(&stored[0]), Ok((orders, &[][..])));
    assert_eq!(
        postcard::take_from_bytes(&stored[1]),
        Ok((catalog, &[][..]))
    );
}

#[test]
fn late_and_malformed_orders_are_refused() {
    let mut catalog = with_a_log();
    let open = [
        Order::Lead(LOG, host(2)),
        change(0, [1, 3]),
        Order::Progress(1, host(1), 5),
    ];
    assert!(open.into_iter().all(|it| catalog.order(it).is_ok()));
    let policy = Policy {
        durability: Durability::Memory,
        ..Policy::default()
    };
    let restored_in_memory = Order::Create {
        name: "m".into(),
        kind: "k".into(),
        spec: LogSpec::new(policy),
        restorer: Some(host(1)),
    };
    let refused = [
        (Order::Remove(host(4)), "is not leaving"),
        (
            Order::Inherit(CopyId::new(LOG, 1), host(3)),
            "founded again",
        ),
        (Order::Prefer(LOG, host(1)), "named another leader"),
        (Order::Abandon(1, ChangeState::Waiting), "has gone on"),
        (Order::Replace(CopyId::new(LOG, 1)), "changed meanwhile"),
        (Order::Host(host(9), HostState::Active), "no host of this"),
        (Order::Move(LOG, vec![host(3), host(3)]), "named twice"),
        (Order::Add(host(0), HostRecord::at("a")), "from 1 on"),
        (Order::Add(host(9), HostRecord::at("a b")), "an address has"),
        (restored_in_memory, "cannot begin from a backup"),
    ];
    for (order, why) in refused {
        assert!(
            catalog.order(order).is_err_and(|it| it.contains(why)),
            "{why}"
        );
    }
}

#[test]
fn a_log_is_filled_only_from_one_that_stays_on_its_hosts() {
    let mut catalog = with_a_log();
    let (create, target) = (Order::create("t", "k", LogSpec::default()), LogId(2));
    assert_eq!(catalog.order(create), Ok(2));
    assert!(catalog.fill(target, LOG).is_err(), "it has other hosts");
    Arc::make_mut(catalog.logs.get_mut(&target).expect("it exists")).hosts = vec![host(1), host(2)];
    assert_eq!(catalog.clone().fill(target, LOG), Ok(1));
    assert_eq!(catalog.order(change(0, [1, 3])), Ok(1));
    assert!(catalog.fill(target, LOG).is_err(), "it moves");
}

#[test]
fn a_log_is_replaced_once_and_serves_after_its_release() {
    let (mut catalog, next) = (with_a_log(), CopyId::new(LOG, 1));
    assert_eq!(catalog.order(Order::Replace(next)), Ok(0));
    assert!(catalog.order(Order::Born(COPY, 7)).is_err());
    assert_eq!(catalog.order(Order::Born(next, 8)), Ok(0));
    assert!(catalog.order(Order::Replace(next)).is_err());
    assert!(catalog.logs[&LOG].is_restoring);
    assert_eq!(catalog.order(Order::Release(LOG)), Ok(0));
    let log = &catalog.logs[&LOG];
    assert_eq!((log.history, log.is_restoring), (Some(8), false));
}

#[test]
fn a_catalog_that_knows_too_many_ids_takes_only_former_ones() {
    let mut catalog = Catalog::default();
    for id in 1..=Catalog::IDS_MAX as u64 {
        catalog.inherit_host(host(id), HostRecord::default(), HostState::Removed);
    }
    let mut add = |id| catalog.order(Order::Add(host(id), HostRecord::at("a")));
    assert!(add(u64::MAX).is_err());
    assert_eq!(add(1), Ok(0));
}

#[test]
fn a_copy_has_only_one_name() {
    for copy in [COPY, CopyId::new(LOG, 2)] {
        assert_eq!(CopyId::parse(&copy.to_string()), Some(copy));
    }
    for other in ["01", "1-0", "+1", "1-", "a"] {
        assert_eq!(CopyId::parse(other), None, "{other}");
    }
}
