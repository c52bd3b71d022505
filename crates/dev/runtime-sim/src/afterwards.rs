//! Checks that a cluster is as good after its faults as before: orders reach their goals, wrong
//! ones are refused, and a failover is quick.

use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, Simulation, elapsed};
use quorate::{
    Client, Cluster, ClusterError, ErrorKind, LogSpec, NodeId, Protocol, ReadCopies, ReadLevel,
};
use quorate_node::runtime::simulated::reach;
use quorate_placement::Catalog;
use quorate_runtime_sim::fragile::Fragile;
use quorate_runtime_sim::list::List;
use tokio::time::sleep;

use crate::errors::LEAVING;
use crate::operator::{Operator, undo_impossible_goals};
use crate::scene::{MAIN, Shared};
use crate::tenants::history_of;

/// Time in which a busy log of a new cluster has elected another leader, also after split votes.
const ELECTED_WITHIN: Duration = Duration::from_millis(1800);
/// The same for primary-backup, whose backups wait 5 s for their primary.
const PROMOTED_WITHIN: Duration = Duration::from_millis(7500);
/// Time in which a few small logs leave a host.
const DRAINED_WITHIN: Duration = Duration::from_secs(120);
/// Time after which a copy that is live has also made its host ready.
const READY_WITHIN: Duration = Duration::from_secs(5);

pub(crate) fn check_readiness(world: &mut Simulation, shared: &Shared) {
    let deadline = world.elapsed() + READY_WITHIN;
    for host in 1..=shared.hosts {
        while let Err(why) = world.on(host, async |cluster| Ok(cluster.ready().await)) {
            assert!(
                world.elapsed() < deadline,
                "the health is true: the cluster has settled, but host {host} is not ready: {why}"
            );
        }
    }
}

/// Gives the main log three named hosts and a policy, and checks that it gets them.
pub(crate) fn check_goals(world: &mut Simulation, shared: &Rc<Shared>) {
    let first = world.random(shared.hosts);
    let numbers = first..first + 3;
    let mut hosts: Vec<_> = numbers
        .map(|host| NodeId(1 + host % shared.hosts))
        .collect();
    let shared = Rc::clone(shared);
    world.on(1 + first, async move |cluster| {
        cluster.move_to(MAIN, &hosts).await?;
        // The move holds the first order up, so the second takes it back or takes its place.
        let mut policy = cluster
            .catalog()
            .find(MAIN)
            .ok_or("the main log is gone")?
            .1
            .policy;
        cluster.set_policy(MAIN, shared.dice.policy()).await?;
        if shared.dice.one_in(2) {
            policy = shared.dice.policy();
        }
        cluster.set_policy(MAIN, policy).await?;
        let health = until_settled(&cluster).await;
        let log = health.log(MAIN).ok_or("the main log is gone")?;
        hosts.sort();
        assert!(
            log.hosts == hosts && log.policy == policy && log.live_copies == 3,
            "a settled log has its goals: it is not {policy} on {hosts:?}, but {log:?}"
        );

        let known = cluster.log::<List>(MAIN).await?;
        let found = cluster.create::<List>(MAIN, LogSpec::new(shared.policy));
        assert!(
            history_of(&found.await?) == history_of(&known),
            "`create` finds a log by its first policy"
        );
        check_wrong_commands(&known).await;
        check_refusals(&cluster).await
    });
}

/// A move may outlast the deadline of a run.
async fn until_settled(cluster: &Cluster) -> quorate::Health {
    loop {
        if let Ok(health) = cluster.until_settled().await {
            return health;
        }
    }
}

/// A log with a voter on each host could not do without one.
async fn set_three_copies(cluster: &Cluster) -> Outcome {
    for log in cluster.catalog().logs.values() {
        cluster.set_copies(&log.name, 3).await?;
    }
    Ok(())
}

/// The checks of the log's state would find such a command if it were applied.
async fn check_wrong_commands(log: &Client<List>) {
    let too_large = log.execute(&(0, "x".repeat(1 << 20))).await.err();
    let undecodable = log.propose(vec![0xff; 3]).await.err();
    for error in [too_large, undecodable] {
        assert!(
            (error.as_ref()).is_some_and(|it| !it.is_retryable() && !it.may_have_applied()),
            "a wrong command is refused: it gives {error:?}"
        );
    }
}

async fn check_refusals(cluster: &Cluster) -> Outcome {
    let check = |what: &str, kind, error: Option<ClusterError>| {
        assert!(
            error
                .as_ref()
                .is_some_and(|it| it.kind() == kind && !it.may_have_applied()),
            "a wrong order is refused: {what} gives {error:?}"
        );
    };
    let refused = |what, error| check(what, ErrorKind::Refused, error);
    let missing = |what, error| check(what, ErrorKind::NotFound, error);
    let spec = LogSpec::default;
    let long = "x".repeat(129);
    let [one, stranger] = [1, 99].map(NodeId);
    let before = cluster.catalog();

    refused("no copies", cluster.set_copies(MAIN, 0).await.err());
    refused("17 copies", cluster.set_copies(MAIN, 17).await.err());
    refused("no voters", cluster.set_catalog_voters(0).await.err());
    refused("no hosts", cluster.move_to(MAIN, &[]).await.err());
    refused(
        "a stranger",
        cluster.move_to(MAIN, &[one, stranger]).await.err(),
    );
    refused("a stranger's drain", cluster.drain(stranger).await.err());
    let in_memory = "raft/push/quorum/linearizable/memory".parse()?;
    refused("memory", cluster.set_policy(MAIN, in_memory).await.err());
    refused("no name", cluster.create::<List>("", spec()).await.err());
    refused(
        "a long name",
        cluster.create::<List>(&long, spec()).await.err(),
    );
    refused(
        "another kind",
        cluster.create::<Fragile>(MAIN, spec()).await.err(),
    );
    refused("another machine", cluster.log::<Fragile>(MAIN).await.err());
    missing("a look-up", cluster.log::<List>("none").await.err());
    missing("a drop", cluster.drop("none").await.err());
    missing(
        "a backup",
        cluster.backup("none", ReadLevel::Local, "none").await.err(),
    );

    let goals = |catalog: &Catalog| {
        let logs = catalog.logs.values();
        let logs = logs.map(|log| (log.name.clone(), log.copies, log.policy, log.wanted_policy));
        (logs.collect::<Vec<_>>(), catalog.voters)
    };
    assert!(
        goals(&before) == goals(&cluster.catalog()),
        "a refused order changes nothing"
    );
    Ok(())
}

/// Strikes the leader of the main log while it is busy, and times its successor.
pub(crate) fn check_failover(world: &mut Simulation, shared: &Shared) {
    world.wait_until("one host has the highest fence", || {
        shared.fences.has_one_leader()
    });
    let length = shared.book.latest().length;
    world.wait_until("no client hangs", || shared.book.latest().length > length);
    let (fence, leader) = shared.fences.highest();
    let health = world.health(leader.0).expect("the leader runs");
    let limit = match health.log(MAIN).map(|log| log.policy.protocol) {
        Some(Protocol::PrimaryBackup) => PROMOTED_WITHIN,
        _ => ELECTED_WITHIN,
    };
    let began = world.elapsed();
    if world.random(2) == 0 {
        world.pause(leader.0);
    } else {
        world.lose_power(leader.0);
    }
    world.wait_until("a failover is as quick as ever", || {
        shared.fences.highest().0 > fence
    });
    let took = world.elapsed().saturating_sub(began);

    assert!(
        took <= limit,
        "a failover is as quick as ever: it takes {took:?}"
    );
    reach("a failover after the faults");
    world.heal();
    world.settle();
}

/// Drains a host while each has a copy of the main log, so that none is free for a replacement.
pub(crate) fn check_drain(world: &mut Simulation, shared: &Shared) {
    let drained = NodeId(1 + world.random(shared.hosts));
    let readers = shared.hosts as usize - 3;
    world.on(1, async move |cluster| {
        set_three_copies(&cluster).await?;
        cluster
            .set_read_copies(MAIN, ReadCopies::default().anywhere(readers))
            .await?;
        until_settled(&cluster).await;
        cluster.drain(drained).await?;
        let has_copy =
            |catalog: &Catalog| catalog.logs.values().any(|log| catalog.is_on(log, drained));
        let deadline = elapsed() + DRAINED_WITHIN;
        while has_copy(&cluster.catalog()) {
            assert!(
                elapsed() < deadline,
                "a drained host loses all copies: {}",
                cluster.health().await
            );
            sleep(Duration::from_millis(100)).await;
        }
        Ok(undo_impossible_goals(&cluster).await?)
    });
    reach("a host is drained");
    world.settle();
}

/// Lets one more tenant go through a long row of orders. Under faults, few rows get far.
pub(crate) fn change_tenant(world: &mut Simulation, shared: &Rc<Shared>) {
    let shared = Rc::clone(shared);
    world.on(1, async move |cluster| {
        let tenant = shared.tenants.add(shared.book.counter());
        Operator::new(cluster, &shared)
            .change_tenant(&tenant, 10)
            .await;
        Ok(())
    });
    world.settle();
}

/// Lets a host join, and removes another one, both under faults.
pub(crate) fn exchange_host(world: &mut Simulation, shared: &Rc<Shared>) {
    let leaving = NodeId(shared.hosts);
    LEAVING.set(Some(leaving.0));
    shared.start_hosts(world, 1);
    world.settle();
    world.on(1, async move |cluster| {
        set_three_copies(&cluster).await?;
        Ok(cluster.remove(leaving).await?)
    });
    world.random_faults(Duration::from_secs(3));
    let health = world.health(1).expect("it runs");
    let mut logs = health.logs.iter().chain([&health.catalog]);
    assert!(
        logs.all(|log| !log.hosts.contains(&leaving)),
        "a settled log has its goals: host {leaving} was to leave, but: {health:?}"
    );
    reach("a host is removed");
}
