//! Tests of seals with rival primaries and with many logs, which simulated runs lack.

use quorate_core::{Life, Position, Seal};

use super::*;
use crate::Health;
use crate::report::{Pace, Progress, SealStep, Sealing, StoredSeal};

/// Returns a catalog with so many logs on three hosts, which are all to get Raft.
fn catalog_with(logs: u32) -> Catalog {
    let mut catalog = Bench::new(&[]).catalog;
    let mut apply = |order| {
        catalog
            .apply(Timestamp::ZERO, order)
            .expect("a valid order")
    };
    apply(Order::Upgrade);
    for name in 1..=logs {
        let spec = LogSpec::new("primary-backup/push/one/local".parse().expect("a policy"));
        let copy = CopyId::new(
            LogId::new(apply(Order::create(name.to_string(), "k", spec))),
            0,
        );
        apply(Order::Found {
            copy,
            lost: None,
            founders: (1..=3).map(NodeId).collect(),
        });
        apply(Order::Born(copy, 7));
        apply(Order::SetPolicy(
            copy.log,
            "raft".parse().expect("a policy"),
        ));
    }
    catalog
}

/// Plans once while the three hosts report these steps, and host 1 leads. Returns the health before.
fn plan(catalog: &mut Catalog, steps: [SealStep; 3]) -> Health {
    let mut heard = Heard::new(Instant::ZERO);
    for (id, step) in (1..).map(NodeId).zip(steps) {
        let sealing = Sealing {
            generation: 0,
            step,
            is_late: matches!(step, SealStep::Stored(_)),
        };
        let copy = CopyReport {
            condition: Condition::Whole,
            leads: id == NodeId(1),
            progress: Progress {
                pace: Pace::Live,
                stores: true,
                sealing: Some(sealing),
                ..Progress::default()
            },
            ..CopyReport::default()
        };
        let copies = catalog
            .logs
            .keys()
            .map(|log| (CopyId::new(*log, 0), copy.clone()))
            .collect();
        heard.note(
            Instant::ZERO,
            1,
            Arc::new(Report {
                id,
                copies,
                ..Report::default()
            }),
            true,
        );
    }
    let settings = Settings::new(NodeId(1), HostRecord::default(), BTreeMap::new());
    let view = View::new(catalog, vec![NodeId(1)], &heard, &settings, Instant::ZERO);
    let health = Health::of(&view);
    let mut orders = Vec::new();
    Planner::new(Instant::ZERO, Epoch::default()).plan(
        &view,
        &Configuration::default(),
        Timestamp::ZERO,
        &mut orders,
    );
    for order in orders {
        catalog
            .apply(Timestamp::ZERO, order)
            .expect("a valid order");
    }
    health
}

/// Returns the step of a copy that has stored the seal of the primary of this round.
const fn stored(round: u64) -> SealStep {
    let epoch = Epoch {
        round,
        node: NodeId(round),
    };
    SealStep::Stored(StoredSeal {
        seal: Seal {
            at: Position(9),
            epoch,
        },
        round,
        life: Life(1),
    })
}

#[test]
fn of_the_seals_of_rival_primaries_only_one_with_a_majority_counts() {
    let mut catalog = catalog_with(1);
    plan(&mut catalog, [SealStep::Ready; 3]);
    let health = plan(&mut catalog, [stored(1), stored(2), SealStep::Storing]);
    assert!(health.to_string().contains("rescue the log"), "{health}");
    assert_eq!(catalog.logs[&LogId::new(1)].generation, None);

    plan(&mut catalog, [stored(1), stored(2), stored(2)]);
    let next = catalog.logs[&LogId::new(1)]
        .generation
        .as_ref()
        .expect("it is decided");
    assert_eq!((next.seal.epoch.round, next.leader), (2, NodeId(2)));
}

#[test]
fn only_some_logs_are_sealed_at_once_and_none_without_all_proofs() {
    let mut catalog = catalog_with(6);
    for (third, sealed) in [
        (SealStep::Unproven, 0),
        (SealStep::Impossible, 0),
        (SealStep::Ready, 4),
        (SealStep::Ready, 4),
    ] {
        plan(&mut catalog, [SealStep::Ready, SealStep::Ready, third]);
        assert_eq!(
            catalog
                .all_logs()
                .filter(|(_, log)| catalog.is_sealing(log))
                .count(),
            sealed
        );
    }
}

#[test]
fn late_reports_of_a_seal_do_not_end_the_next_generation() {
    let log = LogId::new(1);
    let mut catalog = catalog_with(1);
    plan(&mut catalog, [SealStep::Ready; 3]);
    plan(&mut catalog, [stored(1); 3]);
    let seal = Order::Seal {
        log,
        after: 1,
        leader: NodeId(1),
    };
    for order in [
        Order::SetPolicy(log, "paxos".parse().expect("a policy")),
        seal,
    ] {
        catalog
            .apply(Timestamp::ZERO, order)
            .expect("a valid order");
    }
    plan(&mut catalog, [stored(1); 3]);
    assert_eq!(catalog.logs[&log].generation_number(), 1);
}

#[test]
fn seals_that_are_stuck_keep_further_logs_from_being_sealed() {
    let mut catalog = catalog_with(6);
    plan(&mut catalog, [SealStep::Ready; 3]);
    let health = plan(&mut catalog, [SealStep::Ready; 3]).to_string();
    assert_eq!(
        health.matches("waits for the logs that are sealed").count(),
        2,
        "{health}"
    );

    // The sealed logs lose a voter.
    for log in catalog.logs.values_mut().take(4) {
        Arc::make_mut(log).hosts.push(NodeId(4));
    }
    plan(&mut catalog, [SealStep::Ready; 3]);
    assert_eq!(
        catalog
            .all_logs()
            .filter(|(_, log)| catalog.is_sealing(log))
            .count(),
        4
    );
}
