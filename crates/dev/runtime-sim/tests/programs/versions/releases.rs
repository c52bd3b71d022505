//! Releases with and without the former version, and data from before a switch.

use std::sync::Arc;

use quorate::archive::{Archive, Moment, Offline, Restore};
use quorate::simulation::{Simulation, simulate};
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId, ReadLevel};
use quorate_node::runtime::simulated::root;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{
    INSTALLED, Release, SECOND, convert, create, first, former_can_go, install, installed,
    roll_out, second, second_alone, start, start_with_a_vote, switch, tally_on, third, third_alone,
    v1, v2, v3, wait_until_former_can_go,
};

/// Installs a release on host 3, and checks that its copy is out of use for this reason.
fn assert_refused(world: &mut Simulation, release: Release, reason: &str) {
    install(world, 3, release);
    world.wait(15 * SECOND);
    let health = world.on(1, async |cluster| Ok(cluster.health().await));
    let shown = format!("{:?}", health.findings);
    assert!(shown.contains(reason), "{shown}");
    assert_eq!(health.log("a").unwrap().live_copies, 2);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_release_that_lacks_a_needed_version_is_refused_and_damages_nothing() {
    simulate(0..1, |world| {
        start_with_a_vote(world);
        assert_refused(world, second_alone, "register that one with `after`");
        install(world, 3, second);
        world.settle();
        roll_out(world, second);
        switch::<v2::Board>(world);
        wait_until_former_can_go(world);
        assert_refused(world, third_alone, "register version 2 with `after`");
        assert_refused(world, first, "version 2 is in force: install it");
        install(world, 3, third);
        world.settle();
        assert_eq!(tally_on(world, 1), (10, 1));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_silent_copy_keeps_the_former_version_needed() {
    simulate(0..1, |world| {
        start_with_a_vote(world);
        roll_out(world, second);
        assert!(!former_can_go(world));
        world.isolate(3);
        switch::<v2::Board>(world);
        world.crash(3);
        world.wait(20 * SECOND);
        assert!(!former_can_go(world));
        INSTALLED.with_borrow_mut(|installed| installed.insert(3, second_alone));
        world.heal();
        assert_refused(world, second_alone, "with `after`");
        assert!(!former_can_go(world));

        install(world, 3, second);
        wait_until_former_can_go(world);
        // Without a stop, no copy takes a further snapshot.
        (1..=3).for_each(|id| world.crash(id));
        INSTALLED.set((1..=3).map(|id| (id, second_alone as Release)).collect());
        world.heal();
        world.settle();
        assert_eq!(tally_on(world, 3), (10, 1));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_copy_without_a_snapshot_applies_no_command_of_a_version_that_is_gone() {
    simulate(0..1, |world| {
        start(world, first);
        INSTALLED.set((1..=3).map(|id| (id, second as Release)).collect());
        world.on(1, async |cluster| {
            let board = create::<v1::Board>(&cluster, "a").await?;
            Ok(board.execute(&v1::Command::Raise(1)).await.map(drop)?)
        });
        (1..=3).for_each(|id| world.crash(id));
        world.heal();
        world.settle();
        switch::<v2::Board>(world);
        world.wait(2 * SECOND);
        // No copy has replaced its snapshots yet.
        INSTALLED.set((1..=3).map(|id| (id, second_alone as Release)).collect());
        (1..=3).for_each(|id| world.crash(id));
        world.heal();
        world.wait(10 * SECOND);
        let health = world.on(1, async |cluster| Ok(cluster.health().await));
        let shown = format!("{:?}", health.findings);
        assert!(shown.contains("still has commands of a former"), "{shown}");
        (1..=3).for_each(|id| install(world, id, second));
        world.settle();
        assert_eq!(tally_on(world, 1), (10, 1));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_state_that_does_not_cross_refuses_the_switch() {
    simulate(0..1, |world| {
        start_with_a_vote(world);
        roll_out(world, |config| second_alone(config).after::<v1::Board>());
        world.on(1, async |cluster| {
            let error = cluster.switch_version::<v2::Board>().await.unwrap_err();
            let error = error.to_string();
            assert!(error.contains("missing field `score`"), "{error}");
            assert!(error.contains("`converted_by`"), "{error}");
            Ok(())
        });
        roll_out(world, first);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn new_logs_and_logs_in_memory_need_no_former_version() {
    simulate(0..1, |world| {
        start_with_a_vote(world);
        let vote = async |cluster: Cluster, name, policy: &str| {
            let spec = LogSpec::new(policy.parse()?);
            let board = cluster.create::<v2::Board>(name, spec).await?;
            Ok(board.execute(&v2::Command::Raise(1)).await?.reply.points)
        };
        let in_memory = async move |cluster| {
            vote(cluster, "cache", "raft/push/quorum/linearizable/memory").await
        };
        let new = async move |cluster| vote(cluster, "new", "raft").await;
        roll_out(world, second);
        assert_eq!(world.on(1, in_memory), 10);
        switch::<v2::Board>(world);
        assert_eq!(world.on(1, new), 11);
        wait_until_former_can_go(world);
        for id in 1..=3 {
            world.crash(id);
            install(world, id, second_alone);
            world.settle();
        }
        assert_eq!((world.on(1, in_memory), world.on(1, new)), (21, 22));
        (1..=3).for_each(|id| world.crash(id));
        world.heal();
        world.settle();
        assert_eq!((world.on(1, in_memory), world.on(1, new)), (11, 33));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_cluster_begins_in_the_new_version() {
    simulate(0..1, |world| {
        start(world, second);
        world.on(1, async |cluster| {
            let board = create::<v2::Board>(&cluster, "a").await?;
            let raised = board.execute(&v2::Command::Raise(1)).await?;
            assert_eq!(raised.reply.points, 11);
            Ok(())
        });
        wait_until_former_can_go(world);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn backups_and_moments_from_before_the_switch_are_converted() {
    simulate(0..1, |world| {
        let archive = Archive::new(Arc::new(FaultyStore::new(0))).upload_every(SECOND);
        let uploaded = archive.clone();
        INSTALLED.set((1..=3).map(|id| (id, first as Release)).collect());
        world.start(3, async move |host| {
            let configure = |config| installed(&host)(config).archive(uploaded.clone());
            Ok(host.start(configure).await.map(drop)?)
        });
        let backup = || root().join("a.backup");
        let before = world.on(1, async move |cluster| {
            let board = create::<v1::Board>(&cluster, "a").await?;
            board.execute(&v1::Command::Raise(1)).await?;
            let position = cluster.backup("a", ReadLevel::Linearizable, backup());
            Ok(Moment::Index(position.await?))
        });
        roll_out(world, second);
        switch::<v2::Board>(world);
        wait_until_former_can_go(world);
        world.on(1, async move |cluster| {
            let raise = v2::Command::Raise(1);
            let alone = Offline::new(root().join("offline"), second_alone);
            let latest = archive.state::<v2::Board>("a", Moment::Latest, &alone);
            assert_eq!(latest.await?.cards[&1].score, 10);
            let lacking = archive.state::<v2::Board>("a", before, &alone).await;
            assert!(lacking.unwrap_err().to_string().contains("`after`"));

            let offline = Offline::new(root().join("offline"), second);
            let former = archive.state::<v2::Board>("a", before, &offline).await?;
            assert_eq!(former.cards[&1].score, 10);
            let restore = Restore::log("a").at(before).named("b");
            cluster.restore_from(&archive, restore).await?;
            let spec = LogSpec::default();
            cluster.restore::<v2::Board>("c", spec, backup()).await?;
            for name in ["a", "b", "c"] {
                let board = cluster.log::<v2::Board>(name).await?;
                assert_eq!(board.query(&1).await?.reply.points, 10);
                assert_eq!(board.execute(&raise).await?.reply.points, 21);
            }

            // Its first moments lie before any base, which could tell its version.
            let new = create::<v2::Board>(&cluster, "d").await?;
            let moment = Moment::Index(new.execute(&raise).await?.position);
            new.execute(&raise).await?;
            sleep(5 * SECOND).await;
            let state = archive.state::<v2::Board>("d", moment, &offline).await?;
            assert_eq!(state.cards[&1].score, 11);
            assert_eq!(archive.verify(&offline).await?.len(), 4);
            Ok(())
        });
        wait_until_former_can_go(world);
    });
}

#[tokio::test]
async fn a_former_version_that_does_not_fit_is_a_mistake_in_the_config() {
    let mistakes: [(Release, _); 5] = [
        (ClusterConfig::after::<v1::Board>, "call `machine` before"),
        (|config| first(config).after::<v1::Board>(), "above 1"),
        (|config| third(config).after::<v1::Board>(), "a second"),
        (|config| first(config).converted_by(convert), "call `after`"),
        (
            |config| third(config).converted_by(|_: v1::Board| v3::Board::default()),
            "v2::Board",
        ),
    ];
    for (release, advice) in mistakes {
        let config = ClusterConfig::new(NodeId(1), "unused", [(NodeId(1), "127.0.0.1:0")]);
        let error = Cluster::start(release(config)).await.unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
}
