//! Learners.

use std::time::Duration;

use quorate_core::{ActiveMode, Epoch, Input, NodeId, ReplicationMode, RoleKind, Ticket};
use quorate_replication::{Body, Frame, FrameHeader, Page};

use super::{MS, load};
use crate::over_every_log;
use crate::support::kinds::Kind;
use crate::support::world::{LEARNERS, Setup, World};

over_every_log! {
    x5_the_tail_of_a_source_that_does_not_lead_is_never_learned
    x7_a_learner_behind_the_compacted_prefix_installs_a_snapshot
    a_learner_that_crashes_while_it_installs_begins_behind_the_snapshot
    x11_learners_go_round_a_dead_source_and_come_back
    #[ignore = "long: `cargo xtask ci` runs it optimised"]
    ten_learners_cost_the_leader_little
    a_learner_tells_who_leads_and_refuses_reads
    a_learner_remembers_over_a_restart
    an_epoch_that_nobody_leads_does_not_hide_who_leads_a_lower_one
    a_page_that_comes_twice_does_not_hide_that_the_next_is_lost
    a_learner_whose_source_restarts_goes_on_at_full_speed
}

fn with_learners<K: Kind>(learners: u64) -> World<K> {
    let mut setup = Setup::three(ReplicationMode::Push);
    setup.learners = learners;
    World::new(&setup)
}

fn x5_the_tail_of_a_source_that_does_not_lead_is_never_learned<K: Kind>() {
    let mut world = with_learners::<K>(1);
    let old = world.elect();
    load(&mut world, old, (10, 100), MS);
    world.run(100 * MS);
    for other in world.followers(old) {
        world.wire(old, other, |wire| wire.cut = true);
        world.wire(LEARNERS, other, |wire| wire.cut = true);
    }
    load(&mut world, old, (10, 100), MS);
    world.run(Duration::from_secs(2));
    let (source, learner) = (world.host(old).status(), world.host(LEARNERS).status());
    assert!(source.last > source.committed, "there is a tail");
    assert_eq!(learner.last, source.committed, "and none of it is learned");
    let new = world.leader().expect("the others have one");
    load(&mut world, new, (10, 100), MS);
    world.every_wire(|wire| wire.cut = false);
    world.run(Duration::from_secs(3));
    world.assert_equal();
}

/// Guards against following a ballot without a leader.
fn an_epoch_that_nobody_leads_does_not_hide_who_leads_a_lower_one<K: Kind>() {
    let mut world = with_learners::<K>(1);
    let leader = world.elect();
    load(&mut world, leader, (10, 100), MS);
    world.run(100 * MS);
    let source = world.followers(leader)[0];
    let status = world.host(LEARNERS).status();
    assert_eq!(status.leader, Some(NodeId(leader)));
    // The choice of voter and stream is internal to the learner.
    for (from, stream) in [1, 2, 3]
        .into_iter()
        .flat_map(|id| (1..9).map(move |n| (id, n)))
    {
        let head = FrameHeader {
            life: world.host(from).life(),
            sent: 0,
            flow: ActiveMode::Push,
            heard: world.host(LEARNERS).life(),
            done: 0,
            grant: 0,
        };
        let sought = Page {
            stream,
            first: status.last.next(),
            runs: [].into_iter().collect(),
            sent: 0,
            committed: status.committed,
            epoch: Epoch {
                round: status.epoch.round + 1,
                node: NodeId(source),
            },
            leader: None,
            gone: None,
        };
        let (from, body) = (NodeId(from), Body::Page(sought));
        let message = Frame { head, body };
        world.step(LEARNERS, Input::Receive { from, message });
    }
    assert_eq!(world.host(LEARNERS).status().leader, None, "it is believed");
    load(&mut world, leader, (10, 100), MS);
    world.run(Duration::from_secs(1));
    assert_eq!(world.host(LEARNERS).status().leader, Some(NodeId(leader)));
}

fn x7_a_learner_behind_the_compacted_prefix_installs_a_snapshot<K: Kind>() {
    let mut world = with_learners::<K>(2);
    let leader = world.elect();
    load(&mut world, leader, (20, 100), MS);
    world.crash(LEARNERS);
    world.crash(LEARNERS + 1);
    for _ in 0..3 {
        load(&mut world, leader, (20, 100), MS);
        world.run(50 * MS);
        for id in [1, 2, 3] {
            world.compact(id);
        }
    }
    world.start(LEARNERS);
    world.run(Duration::from_secs(1));
    assert_eq!(world.installs, 1);
    load(&mut world, leader, (20, 100), MS);
    world.run(100 * MS);
    world.compact(LEARNERS);
    load(&mut world, leader, (20, 100), MS);
    world.run(100 * MS);
    world.compact(LEARNERS);
    // The source of the second learner is a learner that has compacted its log as well.
    world.start(LEARNERS + 1);
    world.run(Duration::from_secs(1));
    assert_eq!(world.installs, 2);
    world.assert_equal();
    // Both restore the right start of their logs.
    for id in [LEARNERS, LEARNERS + 1] {
        world.crash(id);
        world.start(id);
    }
    load(&mut world, leader, (5, 100), MS);
    world.run(Duration::from_secs(1));
    world.assert_equal();
}

fn a_learner_that_crashes_while_it_installs_begins_behind_the_snapshot<K: Kind>() {
    let mut world = with_learners::<K>(1);
    let leader = world.elect();
    world.run(100 * MS);
    world.crash(LEARNERS);
    for _ in 0..3 {
        load(&mut world, leader, (20, 100), MS);
        world.run(50 * MS);
        for id in [1, 2, 3] {
            world.compact(id);
        }
    }
    world.sync_time.insert(LEARNERS, Duration::from_secs(9));
    world.start(LEARNERS);
    world.run(Duration::from_secs(1));
    assert_eq!(world.installs, 1);
    // The snapshot is stored, but its record is not.
    world.crash(LEARNERS);
    world.sync_time.clear();
    for _ in 0..2 {
        world.start(LEARNERS);
        load(&mut world, leader, (5, 100), MS);
        world.run(500 * MS);
        world.assert_equal();
        world.crash(LEARNERS);
    }
    world.start(LEARNERS);
    world.run(500 * MS);
    world.assert_equal();
    assert_eq!(world.installs, 1);
}

/// Returns the bytes sent from one member to another.
fn sent<K: Kind>(world: &World<K>, from: u64, to: u64) -> u64 {
    world.meters.get(&(from, to)).map_or(0, |meter| meter.bytes)
}

fn x11_learners_go_round_a_dead_source_and_come_back<K: Kind>() {
    let mut world = with_learners::<K>(3);
    let [first, second, third] = [0, 1, 2].map(|offset| LEARNERS + offset);
    let leader = world.elect();
    load(&mut world, leader, (20, 1_000), MS);
    world.run(100 * MS);
    assert!(sent(&world, first, second) > 20_000 && sent(&world, second, third) > 20_000);
    world.crash(second);
    world.run(Duration::from_secs(1));
    let before = sent(&world, first, third);
    load(&mut world, leader, (20, 1_000), MS);
    world.run(100 * MS);
    assert!(
        sent(&world, first, third) > before + 20_000,
        "the next in the row feeds it"
    );
    world.start(second);
    world.run(Duration::from_secs(1));
    let before = (sent(&world, first, third), sent(&world, second, third));
    load(&mut world, leader, (20, 1_000), MS);
    world.run(100 * MS);
    assert!(
        sent(&world, second, third) > before.1 + 20_000,
        "it has come back"
    );
    assert!(
        sent(&world, first, third) < before.0 + 20_000,
        "to one source only"
    );
    world.assert_equal();
}

fn ten_learners_cost_the_leader_little<K: Kind>() {
    let cost = |learners| {
        let mut world = with_learners::<K>(learners);
        let leader = world.elect();
        world.run(Duration::from_secs(1));
        let before = world.outgoing(leader);
        load(&mut world, leader, (500, 1_000), MS);
        world.run(Duration::from_secs(1));
        world.assert_equal();
        world.outgoing(leader) - before
    };
    let (alone, fed) = (cost(0), cost(10));
    println!(
        "{}: {alone} bytes to two followers, {fed} with ten learners",
        K::NAME
    );
    assert!(2 * fed <= 3 * alone, "{fed} instead of {alone}");
}

fn a_learner_tells_who_leads_and_refuses_reads<K: Kind>() {
    let mut world = with_learners::<K>(2);
    let leader = world.elect();
    world.run(Duration::from_secs(1));
    for id in [LEARNERS, LEARNERS + 1] {
        let (own, leads) = (world.host(id).status(), world.host(leader).status());
        assert_eq!(own.role, RoleKind::Learner);
        assert_eq!(own.leader.map(|id| id.0), Some(leader));
        assert_eq!(own.epoch, leads.epoch);
    }
    world.step(LEARNERS, Input::Read { ticket: Ticket(1) });
    world.propose(LEARNERS, 10);
    assert_eq!((world.rejected, world.ready.len()), (2, 0));
    world.crash(leader);
    world.run(Duration::from_secs(3));
    let new = world.leader().expect("another leads");
    let own = world.host(LEARNERS + 1).status();
    assert_eq!(
        own.leader.map(|id| id.0),
        Some(new),
        "it heard of the change"
    );
}

fn a_learner_remembers_over_a_restart<K: Kind>() {
    let mut world = with_learners::<K>(1);
    let leader = world.elect();
    load(&mut world, leader, (20, 1_000), MS);
    world.run(Duration::from_secs(1));
    let before = world.host(LEARNERS).status();
    world.crash(LEARNERS);
    let fetched: u64 = [1, 2, 3].iter().map(|id| sent(&world, *id, LEARNERS)).sum();
    world.start(LEARNERS);
    world.run(Duration::from_secs(1));
    let after = world.host(LEARNERS).status();
    assert_eq!((before.epoch, before.last), (after.epoch, after.last));
    let again: u64 = [1, 2, 3].iter().map(|id| sent(&world, *id, LEARNERS)).sum();
    assert!(again - fetched < 2_000, "nothing was learned twice");
    world.assert_equal();
}

/// Guards against waiting for a page without new entries. No write confirms it, so the learner would never request lost
/// entries again.
fn a_page_that_comes_twice_does_not_hide_that_the_next_is_lost<K: Kind>() {
    let mut setup = Setup::three(ReplicationMode::Push);
    setup.learners = 1;
    setup.budget.fetch_bytes = 1024;
    let mut world: World<K> = World::new(&setup);
    let leader = world.elect();
    let to_learner = |world: &mut World<K>, cut| {
        for id in [1, 2, 3] {
            world.wire(id, LEARNERS, |wire| {
                (wire.repeat, wire.jitter, wire.cut) = (1, 5 * MS, cut);
            });
        }
    };
    to_learner(&mut world, false);
    load(&mut world, leader, (20, 100), MS);
    for _ in 0..5 {
        world.run(Duration::from_secs(1));
        to_learner(&mut world, true);
        // As many bytes as the learner has requested.
        load(&mut world, leader, (1, 900), 10 * MS);
        to_learner(&mut world, false);
        world.run(Duration::from_secs(2));
        world.assert_equal();
    }
}

/// Guards against mixing the counters of two runs of a source. The learner would request nothing more until the source
/// has sent the whole stream again.
fn a_learner_whose_source_restarts_goes_on_at_full_speed<K: Kind>() {
    let mut setup = Setup::three(ReplicationMode::Push);
    setup.learners = 1;
    setup.budget.fetch_bytes = 1024;
    let mut world: World<K> = World::new(&setup);
    let leader = world.elect();
    load(&mut world, leader, (200, 900), MS);
    world.run(100 * MS);
    world.assert_equal();
    for follower in world.followers(leader) {
        world.crash(follower);
        world.start(follower);
        world.run(200 * MS);
    }
    load(&mut world, leader, (20, 900), MS);
    world.run(300 * MS);
    world.assert_equal();
}
