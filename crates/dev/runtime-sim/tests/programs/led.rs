//! `Cluster::on_each_led` through creations, changes of the leader, restores and drops.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{ClientError, ErrorKind, Led, LogSpec, NodeId, Position, ReadLevel};
use quorate_node::runtime::simulated::root;
use quorate_runtime_sim::list::List;

/// Id of the item at whose sight a task fails once.
const TRAP: u64 = 13;

thread_local! {
    /// The fences of the tasks that run, by their logs and hosts.
    static RUNNING: RefCell<BTreeMap<(String, u64), Position>> = RefCell::default();
    static FAILURES: RefCell<u32> = const { RefCell::new(0) };
}

struct Registered((String, u64));

impl Drop for Registered {
    fn drop(&mut self) {
        RUNNING.with_borrow_mut(|running| running.remove(&self.0));
    }
}

async fn task(led: Led<List>, host: u64) -> Result<(), ClientError> {
    let key = (led.name.clone(), host);
    let former = RUNNING.with_borrow_mut(|running| running.insert(key.clone(), led.fence));
    assert_eq!(former, None, "two tasks for {key:?}");
    let _registered = Registered(key);
    loop {
        // An error does not end it, so only the host can.
        let state = led.log.state(ReadLevel::Local).await;
        let items = state.map_or_default(|state| state.reply.items);
        if items.iter().any(|item| item.id == TRAP) && FAILURES.replace(1) == 0 {
            return Err(ClientError::TimedOut);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn program(host: SimulatedHost) -> Outcome {
    let cluster = host
        .start(|config| config.machine("list", List::default))
        .await?;
    let id = cluster.id().0;
    let unknown = cluster.on_each_led("other", move |led| task(led, id)).await;
    assert_eq!(
        unknown.map_err(|error| error.kind()),
        Err(ErrorKind::Refused)
    );
    Ok(cluster
        .on_each_led("list", move |led| task(led, id))
        .await?)
}

/// Waits until the leader of each log, and nobody else, runs its task. Returns the fence of `a`.
fn until_each_leader_works(world: &mut Simulation) -> Option<Position> {
    world.wait(Duration::from_secs(5));
    let health = world.on(1, async |cluster| Ok(cluster.until_settled().await?));
    let leaders = health
        .logs
        .iter()
        .map(|log| (log.name.clone(), log.leader.unwrap().0));
    let mut leaders: Vec<_> = leaders.collect();
    leaders.sort();
    world.wait_until("each leader runs its task", || {
        RUNNING.with_borrow(|running| running.keys().eq(&leaders))
    });
    RUNNING.with_borrow(|running| {
        let mut tasks = running.iter();
        tasks.find_map(|((log, _), fence)| (log == "a").then_some(*fence))
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn each_log_has_one_task_on_its_leader() {
    let mut policies = ["raft", "paxos", "primary-backup"].into_iter().cycle();
    simulate(0..3, |world| {
        FAILURES.take();
        let spec = LogSpec::new(policies.next().unwrap().parse().unwrap());
        let on = |hosts: [u64; 3]| spec.clone().hosts(hosts.map(NodeId));
        let specs = [on([1, 2, 3]), on([2, 1, 3])];
        world.start(3, program);
        world.on(1, async move |cluster| {
            for (name, spec) in ["a", "b"].into_iter().zip(specs) {
                cluster.create::<List>(name, spec).await?;
            }
            Ok(())
        });
        world.wait_until("the preferred leader works", || {
            RUNNING.with_borrow(|running| running.contains_key(&("a".to_owned(), 1)))
        });
        let first = until_each_leader_works(world);

        world.on(1, async |cluster| {
            Ok(cluster.move_to("a", &[3, 2, 1].map(NodeId)).await?)
        });
        world.wait_until("the task has moved", || {
            RUNNING.with_borrow(|running| running.contains_key(&("a".to_owned(), 3)))
        });
        let moved = until_each_leader_works(world);
        assert!(moved > first);

        let same_leader = on([3, 2, 1]);
        world.on(3, async move |cluster| {
            let file = root().join("backup");
            cluster.backup("a", ReadLevel::Linearizable, &file).await?;
            let log = cluster
                .restore_replacing::<List>("a", same_leader, &file)
                .await?;
            log.execute(&(TRAP, String::new())).await?;
            Ok(())
        });
        world.wait_until("the task fails", || {
            FAILURES.with_borrow(|count| *count == 1)
        });
        assert!(until_each_leader_works(world) > moved);

        world.on(1, async |cluster| Ok(cluster.drop("a").await?));
        assert_eq!(until_each_leader_works(world), None);
    });
}
