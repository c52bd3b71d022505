//! Disks that hang or are slow, one-way cuts and late hosts, aimed where seeds seldom hit.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::simulate;
use quorate::{
    Cluster, ClusterConfig, ClusterError, ErrorKind, Finding, LogSpec, NodeId, ReadLevel,
    SessionConfig,
};
use quorate_placement::Step;
use quorate_runtime_sim::gray::{Fault, Scene};
use quorate_runtime_sim::list::List;
use tokio::task::JoinSet;

const SECOND: Duration = Duration::from_secs(1);
const WITH_QUORUM: [&str; 3] = ["raft", "paxos", "primary-backup/push/quorum"];
const AT_ONE: &str = "primary-backup/push/one/local";
const AT_NONE: &str = "primary-backup/push/none/local";

fn strike_each_leader(fault: Fault) {
    for policy in WITH_QUORUM {
        simulate([0], |world| {
            let mut scene = Scene::start(world, 3, None);
            let leader = scene.leader_of(policy);
            scene.strike(leader, fault);
            scene.check_truth();
            scene.check_stop(1 + leader % 3);
            assert!(!scene.follow_steps().is_empty());
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_leader_whose_disk_hangs_stops_no_log() {
    strike_each_leader(Fault::HungDisk);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_disk_that_hangs_under_idle_logs_lets_no_other_host_stop() {
    simulate([0], |world| {
        world.start(3, async |host| {
            let program = |config: ClusterConfig| config.machine("list", List::default);
            let cluster = host.start(program).await?;
            cluster.create::<List>("idle", LogSpec::default()).await?;
            Ok(())
        });
        // By then, no copy has anything left to write.
        world.wait(SECOND * 20);
        let may_stop = async |cluster: Cluster| Ok(cluster.ok_to_stop().await);
        assert_eq!(world.on(1, may_stop), Ok(()));
        world.hang_disk(3);
        world.wait(SECOND * 15);
        assert!(world.on(1, may_stop).is_err());
        let health = world.health(1).unwrap();
        let mut steps = health.findings.iter().flat_map(Finding::steps);
        let is_right = |step| matches!(step, Step::CheckDisk(hosts) if hosts.0 == [NodeId(3)]);
        assert!(steps.any(is_right), "{health}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_leader_that_is_cut_one_way_stops_no_log() {
    strike_each_leader(Fault::Deaf);
    strike_each_leader(Fault::Mute);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_copies_on_a_disk_that_hangs_are_replaced() {
    simulate([0], |world| {
        let mut scene = Scene::start(world, 4, Some(SECOND * 10));
        let leader = scene.leader_of("raft");
        scene.strike(leader, Fault::HungDisk);
        scene.world.wait(SECOND * 40);
        let health = scene.world.health(1 + leader % 4).unwrap();
        for log in WITH_QUORUM.map(|name| health.log(name).unwrap()) {
            assert!(
                log.hosts.iter().all(|host| host.get() != leader),
                "{health}"
            );
            assert_eq!(log.live_copies, 3, "{health}");
        }
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_dead_primary_gets_a_successor_on_slow_disks() {
    simulate([0], |world| {
        let mut scene = Scene::start(world, 3, None);
        let former = scene.leader_of(WITH_QUORUM[2]);
        let witness = 1 + former % 3;
        (1..=3).for_each(|host| scene.world.slow_disk(host, SECOND * 6 / 5));
        scene.strike(former, Fault::Down);
        scene.world.wait(SECOND * 20);
        scene.world.on(witness, async |cluster| {
            let log = cluster.log::<List>(WITH_QUORUM[2]).await?;
            Ok(log.execute(&(0, String::new())).await?)
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_planned_stop_on_slow_disks_leaves_no_log_without_a_leader() {
    simulate(0..3, |world| {
        let mut scene = Scene::start(world, 3, None);
        let primary = scene.leader_of(AT_ONE);
        (1..=3).for_each(|host| scene.world.slow_disk(host, SECOND * 6 / 5));
        scene.world.stop(primary);
        scene.world.wait(SECOND * 12);
        let health = scene.world.health(1 + primary % 3).unwrap();
        assert!(
            health.logs.iter().all(|log| log.leader.is_some()),
            "{health}"
        );
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_primary_that_nobody_can_replace_neither_moves_nor_stops_while_its_disk_hangs() {
    simulate([0], |world| {
        let mut scene = Scene::start(world, 4, Some(SECOND * 10));
        let primary = scene.leader_of(AT_NONE);
        scene.strike(primary, Fault::HungDisk);
        scene.world.wait(SECOND * 40);
        let health = scene.world.health(1 + primary % 4).unwrap();
        let log = health.log(AT_NONE).unwrap();
        assert!(log.serves && !log.is_changing, "{health}");
        let mut of_one_log = (*health).clone();
        of_one_log.logs.retain(|log| log.name == AT_NONE);
        let refusal = of_one_log.ok_to_stop(NodeId(primary)).unwrap_err();
        assert!(refusal.contains(AT_NONE), "{refusal}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn steps_alone_mend_a_cluster_and_lose_no_write_that_a_disk_has() {
    let is_rescue = |step: &Step| matches!(step, Step::Rescue { .. });
    assert!(steps_after_wiping(5, [4, 5]).iter().any(is_rescue));
    let is_rescue_of_all = |step: &Step| matches!(step, Step::RescueAll(_));
    assert!(steps_after_wiping(3, [1, 2]).iter().any(is_rescue_of_all));
    simulate([0], |world| {
        let mut scene = Scene::start(world, 3, Some(SECOND * 40));
        let primary = scene.leader_of(AT_ONE);
        scene.strike(primary, Fault::Dead);
        scene.check_truth();
        let taken = scene.follow_steps();
        let is_promotion = |step: &Step| matches!(step, Step::Promote { .. });
        assert!(taken.iter().any(is_promotion), "{taken:?}");
    });
}

fn steps_after_wiping(hosts: u64, wiped: [u64; 2]) -> Vec<Step> {
    let mut taken = Vec::new();
    simulate([0], |world| {
        let mut scene = Scene::start(world, hosts, None);
        for host in wiped {
            scene.strike(host, Fault::Wiped);
        }
        scene.check_truth();
        taken = scene.follow_steps();
    });
    taken
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_late_host_refuses_calls_without_effect_and_still_takes_orders() {
    const LOGS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
    simulate([0], |world| {
        world.start(1, async |host| {
            let timeouts = SessionConfig {
                deadline: SECOND * 3,
                ..SessionConfig::default()
            };
            host.start(|config| config.machine("list", List::default).timeouts(timeouts))
                .await?;
            Ok(())
        });
        let logs = world.on(1, async |cluster| {
            let mut logs = Vec::new();
            for name in LOGS {
                let log = cluster.create::<List>(name, LogSpec::default()).await?;
                log.execute(&(0, String::new())).await?;
                logs.push(log);
            }
            Ok(logs)
        });
        world.make_late(1, SECOND / 2);
        world.wait(SECOND * 3);
        let refused = Rc::new(RefCell::new(BTreeSet::new()));
        let of_calls = Rc::clone(&refused);
        let findings = world.on(1, async move |cluster| {
            let mut calls = JoinSet::new();
            for (id, log) in (1..=8_000).zip(logs.into_iter().cycle()) {
                calls.spawn_local(async move { (id, log.execute(&(id, String::new())).await) });
            }
            for (id, outcome) in calls.join_all().await {
                if outcome.is_err_and(|error| {
                    error.kind() == ErrorKind::Overloaded && !error.may_have_applied()
                }) {
                    of_calls.borrow_mut().insert(id);
                }
            }
            let findings = cluster.health().await.findings;
            cluster.set_copies("a", 1).await?;
            Ok(findings)
        });
        let overloaded = findings.iter().filter(|one| one.name() == "overloaded");
        assert_eq!(overloaded.count(), 1, "{findings:?}");
        assert!(!refused.borrow().is_empty());

        world.heal();
        world.settle();
        world.on(1, async move |cluster| {
            for name in LOGS {
                let log = cluster.log::<List>(name).await?;
                let items = log.state(ReadLevel::Linearizable).await?.reply.items;
                assert!(
                    items
                        .iter()
                        .all(|item| !refused.borrow().contains(&item.id))
                );
            }
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_order_that_the_catalog_has_stored_without_a_quorum_is_unknown() {
    simulate([0], |world| {
        world.start(3, async |host| {
            host.start(|config| config).await?;
            Ok(())
        });
        let leader = world.health(1).unwrap().catalog.leader.unwrap().get();
        let order = async |cluster: Cluster| Ok(cluster.set_catalog_voters(3).await);
        // This opens the session, without which no order is sent.
        world.on(leader, order).unwrap();
        world.isolate(leader);
        let outcome = world.on(leader, order);
        assert!(matches!(outcome, Err(ClusterError::Unknown)), "{outcome:?}");
        // By now it knows that it leads no more, and sends the order to nobody.
        let outcome = world.on(leader, order);
        assert!(
            matches!(outcome, Err(ClusterError::TimedOut(_))),
            "{outcome:?}"
        );
    });
}
