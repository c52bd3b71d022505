//! Tests of the rules that need sizes, full hosts or long times, which simulated runs lack.

mod restores;
mod switches;

use std::sync::Arc;

use super::*;
use crate::heard::Heard;
use crate::report::{Condition, CopyReport, Report};
use crate::{Catalog, HostRecord, LogSpec, Settings};

/// Planner of three hosts, whose logs have one copy each and begin on host 1.
struct Bench {
    catalog: Catalog,
    heard: Heard,
    planner: Planner,
    /// Size of each log, in MiB.
    sizes: Vec<u64>,
    full: Vec<NodeId>,
    silent: Vec<NodeId>,
    joining: Vec<NodeId>,
    millis: u64,
}

impl Bench {
    fn new(sizes: &[u64]) -> Self {
        let mut catalog = Catalog::default();
        let mut apply = |order| {
            catalog
                .apply(Timestamp::ZERO, order)
                .expect("a valid order")
        };
        for id in 1..=3 {
            apply(Order::Add(NodeId(id), HostRecord::default()));
        }
        for name in 0..sizes.len() {
            let number = apply(Order::create(
                name.to_string(),
                "k",
                LogSpec::default().copies(1),
            ));
            let (copy, lost, founders) =
                (CopyId::new(LogId::new(number), 0), None, vec![NodeId(1)]);
            apply(Order::Found {
                copy,
                lost,
                founders,
            });
            apply(Order::Born(copy, 7));
        }
        Self {
            catalog,
            heard: Heard::new(Instant::ZERO),
            planner: Planner::new(Instant::ZERO, Epoch::default()),
            sizes: sizes.to_vec(),
            full: Vec::new(),
            silent: Vec::new(),
            joining: Vec::new(),
            millis: 0,
        }
    }

    fn report(&self, id: NodeId) -> Report {
        let logs = self.catalog.all_logs().zip(&self.sizes);
        let own = logs.filter(|((_, log), _)| log.hosts == [id]);
        let whole = |mebibytes| CopyReport {
            leads: true,
            mebibytes,
            ..CopyReport::assumed(Condition::Whole)
        };
        Report {
            id,
            serial: self.catalog.serial,
            is_confirmed: !self.joining.contains(&id),
            is_full: self.full.contains(&id),
            hears: (1..=3).map(NodeId).collect(),
            kinds: ["k".to_owned()].into(),
            copies: own
                .map(|((id, _), size)| (CopyId::new(id, 0), whole(*size)))
                .collect(),
            ..Report::default()
        }
    }

    /// Plans for a while, and ends each move as `end` says. Returns their seconds, logs and hosts.
    fn run(&mut self, seconds: u64, end: fn(u32) -> Order) -> Vec<(u64, u32, u64)> {
        let settings = Settings::new(NodeId(1), HostRecord::default(), BTreeMap::new());
        let mut moves = Vec::new();
        for _ in 0..2 * seconds {
            self.millis += 500;
            let now = Instant::ZERO + Duration::from_millis(self.millis);
            let wall = Timestamp::ZERO.plus_millis(self.millis);
            for id in (1..=3).map(NodeId).filter(|id| !self.silent.contains(id)) {
                (self.heard).note(now, self.millis, Arc::new(self.report(id)), true);
            }
            self.heard.advance(now, self.catalog.serial);
            let (voters, mut orders) = ((1..=3).map(NodeId).collect(), Vec::new());
            let view = View::new(&self.catalog, voters, &self.heard, &settings, Instant::ZERO);
            (self.planner).plan(&view, &Configuration::default(), wall, &mut orders);
            for (number, change) in self.catalog.open_changes() {
                moves.push((self.millis / 1_000, change.log.get(), change.hosts[0].get()));
                orders.push(end(number));
            }
            for order in orders {
                let _ = self.catalog.apply(wall, order);
            }
        }
        moves
    }
}

fn finish(number: u32) -> Order {
    Order::Finish(number, quorate_core::Position(1))
}

#[test]
fn a_log_moves_only_if_the_gap_exceeds_its_size_and_a_tenth() {
    assert_eq!(Bench::new(&[100]).run(60, finish), []);
    let mut bench = Bench::new(&[100, 95, 95, 2]);
    assert_eq!(bench.run(60, finish).len(), 2);
    let mut logs = bench.catalog.all_logs();
    let stays = logs
        .position(|it| it.1.hosts == [NodeId(1)])
        .expect("a log");
    drop(logs);
    bench.sizes = vec![95, 95, 95, 2];
    bench.sizes[stays] = 100;
    assert_eq!(bench.run(1_200, finish), []);
    bench.sizes[stays] = 110;
    assert_eq!(bench.run(60, finish).len(), 1);
}

#[test]
fn a_log_that_has_evened_out_the_hosts_stays_for_ten_minutes() {
    let mut bench = Bench::new(&[1; 6]);
    let first = bench.run(60, finish);
    let on_second: Vec<_> = first.iter().filter(|it| it.2 == 2).map(|it| it.1).collect();
    assert_eq!((first.len(), on_second.len()), (4, 2));
    for log in &on_second {
        bench.sizes[*log as usize - 1] = 50;
    }
    let again = bench.run(600, finish);
    let again = again.iter().find(|it| on_second.contains(&it.1));
    assert!(
        again.is_some_and(|it| it.0 >= first[0].0 + 600),
        "{again:?}"
    );
}

#[test]
fn hosts_are_evened_out_after_a_series_of_splits_or_after_two_minutes_of_it() {
    for (splits, expected) in [(10, 32..36), (60, 120..124)] {
        let mut bench = Bench::new(&[1; 8]);
        let mut changes = Vec::new();
        for _ in 0..splits {
            // It is refused once one of the two logs has moved.
            let _ = bench.catalog.fill(LogId::new(2), LogId::new(1));
            changes.extend(bench.run(3, finish));
        }
        changes.extend(bench.run(10, finish));
        let first = changes.iter().find(|(.., host)| *host != 1);
        assert!(
            first.is_some_and(|(second, ..)| expected.contains(second)),
            "{first:?}"
        );
    }
}

#[test]
fn a_full_host_gets_no_copy() {
    let mut bench = Bench::new(&[1; 6]);
    bench.full.push(NodeId(2));
    let targets: Vec<_> = bench.run(60, finish).iter().map(|it| it.2).collect();
    assert_eq!(targets, [3; 3]);
}

#[test]
fn the_health_tells_copies_that_may_have_the_data_from_lost_ones() {
    let mut bench = Bench::new(&[1]);
    let settings = Settings::new(NodeId(1), HostRecord::default(), BTreeMap::new());
    let (why, is_lasting) = (String::new(), false);
    let (failed, held) = (
        Condition::Failed { why, is_lasting },
        Condition::Held(String::new()),
    );
    let cases = [
        (Condition::Whole, "full", 0),
        (failed.clone(), "runs", 0),
        (failed, "full", 1),
        (held.clone(), "runs", 0),
        (held, "starts", 1),
        (Condition::Closed, "runs", 1),
    ];
    for (number, (condition, host, waiting)) in (1..).zip(cases) {
        let mut report = bench.report(NodeId(1));
        (report.is_full, report.is_confirmed) = (host == "full", host != "starts");
        for copy in report.copies.values_mut() {
            copy.condition = condition.clone();
        }
        let (now, voters) = (Instant::ZERO, vec![NodeId(1)]);
        bench.heard.note(now, number, Arc::new(report), true);
        let view = View::new(&bench.catalog, voters, &bench.heard, &settings, now);
        let health = crate::Health::of(&view);
        assert_eq!(health.logs[0].waiting_copies, waiting, "{number}");
        let is_empty = bench
            .heard
            .is_empty(NodeId(1), CopyId::new(LogId::new(1), 0));
        assert_eq!(is_empty, host == "runs", "{number}");
    }
}

#[test]
fn nothing_is_evened_out_while_a_voter_is_silent() {
    let mut bench = Bench::new(&[1; 6]);
    bench.silent.push(NodeId(2));
    assert_eq!(bench.run(60, finish), []);
}

#[test]
fn evening_out_waits_half_a_minute_for_a_host_that_fetches_the_catalog() {
    let mut bench = Bench::new(&[1; 6]);
    bench.joining.push(NodeId(2));
    assert_eq!(bench.run(29, finish), []);
    assert_eq!(bench.run(10, finish).len(), 3);
}

#[test]
fn attempts_take_turns_among_hosts_and_wait_twice_as_long_up_to_a_minute() {
    let mut bench = Bench::new(&[1]);
    let drain = Order::Host(NodeId(1), HostState::Draining);
    assert_eq!(bench.catalog.apply(Timestamp::ZERO, drain), Ok(0));
    let attempts = bench.run(200, |number| Order::Undo(number, String::new()));
    let pauses: Vec<_> = attempts.windows(2).map(|it| it[1].0 - it[0].0).collect();
    assert_eq!(pauses, [2, 3, 5, 9, 17, 33, 61, 61]);
    assert!(attempts.windows(2).all(|it| it[0].2 != it[1].2));
}

impl Bench {
    /// Returns the orders of one plan, in which only these reports are heard.
    fn all_orders(&mut self, reports: &[Report], members: &Configuration) -> Vec<Order> {
        let settings = Settings::new(NodeId(1), HostRecord::default(), BTreeMap::new());
        let end = self.millis + 20_000;
        let mut orders = Vec::new();
        while self.millis < end {
            self.millis += 500;
            let now = Instant::ZERO + Duration::from_millis(self.millis);
            for report in reports {
                (self.heard).note(now, self.millis, Arc::new(report.clone()), true);
            }
            self.heard.advance(now, self.catalog.serial);
            let voters = (1..=3).map(NodeId).collect();
            let view = View::new(&self.catalog, voters, &self.heard, &settings, Instant::ZERO);
            orders.clear();
            (self.planner).plan(&view, members, Timestamp::ZERO, &mut orders);
        }
        orders
    }

    /// Returns the same without the orders that upgrade the catalog.
    fn orders(&mut self, reports: &[Report], members: &Configuration) -> Vec<Order> {
        let mut orders = self.all_orders(reports, members);
        orders.retain(|order| {
            !matches!(
                order,
                Order::Upgrade | Order::RememberPolicies | Order::UpgradeToFourth
            )
        });
        orders
    }

    fn reports(&self) -> Vec<Report> {
        (1..=3).map(|id| self.report(NodeId(id))).collect()
    }
}

#[test]
fn a_log_is_replaced_by_the_copies_of_an_operator_and_released_once_they_run() {
    let (mut bench, none) = (Bench::new(&[1]), Configuration::default());
    let (mut reports, next) = (bench.reports(), CopyId::new(LogId::new(1), 1));
    let whole = reports[0].copies.pop_first().expect("it has the log").1;
    reports[0].copies.insert(next, whole);
    let mut step = |expected: Option<Order>| {
        let orders = bench.orders(&reports, &none);
        assert_eq!(orders, Vec::from_iter(expected));
        // The founder reports its history, which no plan does.
        let order = orders.into_iter().next().unwrap_or(Order::Born(next, 8));
        assert_eq!(bench.catalog.apply(Timestamp::ZERO, order), Ok(0));
    };
    step(Some(Order::Replace(next)));
    step(None);
    step(Some(Order::Release(next.log)));
}

#[test]
fn a_new_log_is_not_founded_on_a_minority_of_its_copies() {
    let (mut bench, none) = (Bench::new(&[]), Configuration::default());
    let create = Order::create("n", "k", LogSpec::default().copies(3));
    assert_eq!(bench.catalog.apply(Timestamp::ZERO, create), Ok(1));
    let reports = bench.reports();
    assert_eq!(bench.orders(&reports[..1], &none), []);
    let orders = bench.orders(&reports, &none);
    assert!(matches!(orders[..], [Order::Found { .. }]), "{orders:?}");
}

#[test]
fn a_silent_member_of_the_catalog_is_listed_as_a_host() {
    let mut bench = Bench::new(&[]);
    let members = Configuration::founding(&[1, 2, 4].map(NodeId), &[]);
    let admit = Order::Admit(NodeId(4), HostRecord::default());
    assert_eq!(bench.orders(&bench.reports(), &members), [admit]);
}

#[test]
fn a_copy_is_replaced_only_once_its_failure_lasts_and_not_at_the_level_all() {
    use quorate_core::WriteAck::{All, Quorum};
    for (is_lasting, level, moves) in [
        (false, Quorum, false),
        (true, Quorum, true),
        (true, All, false),
    ] {
        let (mut bench, copy) = (Bench::new(&[1]), CopyId::new(LogId::new(1), 0));
        let mut reports = bench.reports();
        let add = Order::Add(NodeId(4), HostRecord::default());
        assert_eq!(bench.catalog.apply(Timestamp::ZERO, add), Ok(0));
        reports.push(bench.report(NodeId(4)));
        let log = Arc::make_mut(bench.catalog.logs.get_mut(&copy.log).expect("it exists"));
        (log.hosts, log.copies, log.policy.write_ack) = ((1..=3).map(NodeId).collect(), 3, level);
        let why = String::new();
        for (at, condition) in [
            (1, Condition::Whole),
            (2, Condition::Failed { why, is_lasting }),
        ] {
            reports[at]
                .copies
                .insert(copy, CopyReport::assumed(condition));
        }
        for report in &mut reports {
            report.serial = bench.catalog.serial;
        }
        while is_lasting && bench.millis < 300_000 {
            bench.orders(&reports, &Configuration::default());
        }
        let orders = bench.orders(&reports, &Configuration::default());
        let is_move =
            |it: &Order| matches!(it, Order::Change { hosts, .. } if !hosts.contains(&NodeId(3)));
        assert_eq!(orders.iter().any(is_move), moves, "{orders:?}");
    }
}

#[test]
fn a_founding_hangs_only_once_those_before_it_have_stopped_to_end() {
    let mut bench = Bench::new(&[0; 3]);
    for log in bench.catalog.logs.values_mut() {
        Arc::make_mut(log).history = None;
    }
    let undo = |number| Order::Undo(number, String::new());
    for born in [1, 2] {
        bench.run(14, undo);
        let order = Order::Born(CopyId::new(LogId::new(born), 0), 7);
        (bench.catalog.apply(Timestamp::ZERO, order)).expect("it was not founded again");
    }
    bench.run(16, undo);
    assert_eq!(bench.catalog.logs[&LogId::new(3)].birth, 1);
}

#[test]
fn a_full_host_gives_copies_away() {
    let mut bench = Bench::new(&[1; 6]);
    bench.full.push(NodeId(1));
    assert_eq!(bench.run(60, finish).len(), 4);
}

#[test]
fn a_slow_founding_begins_again_only_later_while_other_logs_are_born() {
    for (are_others_born, is_founded_twice) in [(false, true), (true, false)] {
        let mut bench = Bench::new(&[]);
        let create = |bench: &mut Bench, name: u32| {
            let order = Order::create(name.to_string(), "k", LogSpec::default().copies(1));
            let number = bench.catalog.apply(Timestamp::ZERO, order);
            CopyId::new(LogId::new(number.expect("a new log")), 0)
        };
        let slow = create(&mut bench, 0);
        for name in 1..=6 {
            let other = create(&mut bench, name);
            bench.run(5, finish);
            if are_others_born {
                let born = bench.catalog.apply(Timestamp::ZERO, Order::Born(other, 7));
                born.expect("it has founders");
            }
        }
        assert_eq!(bench.catalog.log_of(slow).is_none(), is_founded_twice);
        bench.run(40, finish);
        assert!(bench.catalog.log_of(slow).is_none());
    }
}
