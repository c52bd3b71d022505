//! Tenants fill the disks, with commands that do not say that they add data.

use std::sync::Arc;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{ApplyContext, LogSpec, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A client would repeat its large command for half a minute.
const PATIENCE: Duration = Duration::from_secs(10);
const FREE_BYTES: u64 = 64 << 20;
const POLICIES: [&str; 3] = ["raft", "paxos", "primary-backup"];
const GREEDY: [&str; 2] = ["big", "bigger"];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Pile(Vec<Arc<str>>);

impl TypedStateMachine for Pile {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, text: String) -> usize {
        self.0.push(text.into());
        self.0.len()
    }
}

impl Queryable for Pile {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

async fn program(host: SimulatedHost) -> Outcome {
    host.start(|config| config.machine("pile", Pile::default))
        .await?;
    Ok(())
}

fn start(world: &mut Simulation, policy: &'static str) {
    world.start(3, program);
    for host in 1..=3 {
        world.set_free_space(host, None);
        world.crash(host);
    }
    world.heal();
    world.settle();
    world.on(1, async move |cluster| {
        for name in GREEDY.into_iter().chain(["small"]) {
            let log = cluster
                .create::<Pile>(name, LogSpec::new(policy.parse()?))
                .await?;
            log.execute(&"x".repeat(20_000)).await?;
        }
        Ok(())
    });
    world.settle();
}

/// Writes more than the disks take, all at once. Returns `true` if a write has failed.
fn fill(world: &mut Simulation) -> bool {
    let bytes = [100_000, 900_000][world.random(2) as usize];
    world.on(1, async move |cluster| {
        let mut writers = JoinSet::new();
        for name in GREEDY.repeat(8) {
            let log = cluster.log::<Pile>(name).await?;
            writers.spawn(async move {
                for _ in 0..FREE_BYTES as usize / 16 / bytes {
                    timeout(PATIENCE, log.execute(&"x".repeat(bytes)))
                        .await
                        .ok()?
                        .ok()?;
                }
                Some(())
            });
        }
        Ok(writers.join_all().await.contains(&None))
    })
}

fn count(world: &mut Simulation, host: u64) -> usize {
    world.on(host, async |cluster| {
        Ok(cluster.log::<Pile>("small").await?.query(&()).await?.reply)
    })
}

fn write(world: &mut Simulation, host: u64) -> usize {
    world.on(host, async |cluster| {
        Ok(cluster
            .log::<Pile>("small")
            .await?
            .execute(&String::new())
            .await?
            .reply)
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn full_disks_leave_room_for_elections_a_new_host_and_drops() {
    for (seed, policy) in (0..).zip(POLICIES) {
        simulate([seed], |world| {
            start(world, policy);
            (1..=3).for_each(|host| world.set_free_space(host, Some(FREE_BYTES)));
            assert!(fill(world));
            assert_eq!(count(world, 2), 1);

            // With each election, Multi-Paxos would write the last commands once more.
            for host in 1..=3 {
                (1..=3).for_each(|host| world.lose_power(host));
                world.heal();
                assert_eq!(count(world, host), 1);
            }

            world.start(1, program);
            assert_eq!(count(world, 4), 1);
            world.on(4, async |cluster| {
                for name in GREEDY {
                    cluster.drop(name).await?;
                }
                Ok(())
            });
            world.settle();
            assert_eq!(write(world, 1), 2);
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn one_full_disk_stops_no_write() {
    for policy in POLICIES {
        simulate([0], |world| {
            start(world, policy);
            let full = world.on(1, async |cluster| {
                let health = cluster.health().await;
                Ok(health
                    .log("big")
                    .and_then(|log| log.leader)
                    .ok_or("no leader")?
                    .0)
            });
            world.set_free_space(full, Some(FREE_BYTES));
            assert!(!fill(world));
            assert_eq!(write(world, full), 2);
            world.set_free_space(full, None);
            world.settle();
        });
    }
}
