//! Tenants fill the disks, with commands that do not say that they add data.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{
    ApplyContext, DiskMachine, ErrorKind, LogContext, LogSpec, Queryable, TypedStateMachine,
};
use quorate_journal::Disk;
use quorate_node::runtime::simulated::disk;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A client would repeat its large command for half a minute.
const PATIENCE: Duration = Duration::from_secs(10);
const FREE_BYTES: u64 = 64 << 20;
const WRITERS: usize = 48;
const POLICIES: [&str; 3] = ["raft", "paxos", "primary-backup"];
const GREEDY: [&str; 6] = ["big", "big2", "big3", "big4", "big5", "big6"];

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

/// Sparse file, whose length a command sets. It takes no space on the simulated disk.
#[derive(Clone, Serialize, Deserialize)]
struct Hole {
    #[serde(skip)]
    path: PathBuf,
}

impl TypedStateMachine for Hole {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, length: u64) {
        let resized = std::fs::File::create(&self.path).and_then(|file| file.set_len(length));
        resized.expect("the folder exists");
    }

    fn command_adds_data(length: &u64) -> bool {
        *length > 0
    }
}

impl Queryable for Hole {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

impl DiskMachine for Hole {
    fn open(_: &LogContext, folder: &Path) -> io::Result<Self> {
        Ok(Self {
            path: folder.join("hole"),
        })
    }

    fn load(
        log: &LogContext,
        folder: &Path,
        _: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        Self::open(log, folder)
    }

    fn close(self) -> io::Result<()> {
        Ok(())
    }
}

async fn program(host: SimulatedHost) -> Outcome {
    host.start(|config| {
        config
            .machine("pile", Pile::default)
            .machine_on_disk::<Hole>("hole")
    })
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

/// Writes more than the disks take, all at once. Returns the log of each acknowledged write.
fn fill(world: &mut Simulation, logs: &'static [&str], bytes: usize) -> Vec<&'static str> {
    world.on(1, async move |cluster| {
        let mut writers = JoinSet::new();
        for name in logs.repeat(WRITERS / GREEDY.len()) {
            let log = cluster.log::<Pile>(name).await?;
            writers.spawn(async move {
                let mut written = Vec::new();
                while written.len() * WRITERS * bytes < FREE_BYTES as usize
                    && let Ok(Ok(_)) = timeout(PATIENCE, log.execute(&"x".repeat(bytes))).await
                {
                    written.push(name);
                }
                written
            });
        }
        Ok(writers.join_all().await.concat())
    })
}

fn count(world: &mut Simulation, host: u64, name: &'static str) -> usize {
    world.on(host, async move |cluster| {
        Ok(cluster.log::<Pile>(name).await?.query(&()).await?.reply)
    })
}

fn read_all(world: &mut Simulation, host: u64, written: &[&str]) {
    assert_eq!(count(world, host, "small"), 1);
    for name in GREEDY {
        let acknowledged = written.iter().filter(|log| **log == name).count();
        assert!(count(world, host, name) > acknowledged);
    }
}

/// Fills disks with so many free bytes, and reads all logs before and after power failures.
fn fill_and_read(world: &mut Simulation, free: [u64; 3], bytes: usize) {
    for (host, free) in (1..).zip(free) {
        world.set_free_space(host, Some(free));
    }
    // Until the logs measure again, it is as if another program had suddenly filled the disks.
    world.wait(Duration::from_secs(2));
    let written = fill(world, &GREEDY, bytes);
    assert!(written.len() * bytes < FREE_BYTES as usize);
    read_all(world, 2, &written);
    // With each election, Multi-Paxos could write the last commands once more.
    for host in 1..=3 {
        lose_all_power(world);
        read_all(world, host, &written);
    }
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
            fill_and_read(world, [FREE_BYTES; 3], 500_000);

            world.start(1, program);
            assert_eq!(count(world, 4, "small"), 1);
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
            assert_eq!(fill(world, &GREEDY, 500_000).len(), 3 * WRITERS);
            assert_eq!(write(world, full), 2);
            world.set_free_space(full, None);
            world.settle();
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn logs_that_fill_distant_disks_stay_readable() {
    simulate([0], |world| {
        start(world, "paxos");
        for (one, other) in [(1, 2), (1, 3), (2, 3)] {
            world.set_latency(one, other, Duration::from_millis(40));
        }
        fill_and_read(world, [40 << 20; 3], 500_000);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn logs_that_fill_unequal_disks_stay_readable() {
    simulate([2], |world| {
        start(world, "paxos");
        fill_and_read(world, [32 << 20, 48 << 20, FREE_BYTES], 900_000);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn restarts_on_full_disks_need_no_room_for_commands_or_snapshots() {
    simulate([0], |world| {
        start(world, "paxos");
        grow_segments(world);
        // Space that the journal frees is gone, too, so no snapshot covers the next commands.
        for host in 1..=3 {
            world.on(host, async |_| {
                disk().set_capacity(Some(0));
                Ok(())
            });
        }
        write_to_each(world, 900_000);
        // Small commands, such as deletes, get much of the last segment.
        assert!(fill(world, &["small"; 2], 20_000).len() > 300);
        for round in 0..3 {
            if round == 1 {
                // Host 2 takes snapshots that the others have no room to fetch.
                world.set_free_space(2, None);
                world.wait(Duration::from_secs(7));
            }
            lose_all_power(world);
            for name in GREEDY {
                assert_eq!(count(world, 1, name), 4);
            }
        }
    });
}

/// Lets the segments reach their full size. A simulation begins with smaller ones than a real host.
fn grow_segments(world: &mut Simulation) {
    write_to_each(world, 700_000);
    write_to_each(world, 700_000);
}

fn write_to_each(world: &mut Simulation, bytes: usize) {
    world.on(1, async move |cluster| {
        for name in GREEDY {
            let log = cluster.log::<Pile>(name).await?;
            log.execute(&"x".repeat(bytes)).await?;
        }
        Ok(())
    });
}

fn lose_all_power(world: &mut Simulation) {
    world.wait(Duration::from_secs(1));
    (1..=3).for_each(|host| world.lose_power(host));
    world.heal();
}

fn set_free_space(world: &mut Simulation, bytes: Option<u64>) {
    (1..=3).for_each(|host| world.set_free_space(host, bytes));
    world.wait(Duration::from_secs(2));
}

fn free_bytes(world: &mut Simulation) -> Option<u64> {
    world.on(1, async |_| Ok(disk().free_bytes()))
}

fn start_with_hole(world: &mut Simulation) {
    start(world, "raft");
    world.on(1, async |cluster| {
        let log = cluster.create::<Hole>("hole", LogSpec::default()).await?;
        Ok(log.execute(&FREE_BYTES).await.map(drop)?)
    });
    world.settle();
}

fn resize(world: &mut Simulation, length: u64) -> Result<(), ErrorKind> {
    world.on(1, async move |cluster| {
        let outcome = cluster.log::<Hole>("hole").await?.execute(&length).await;
        Ok(outcome.map(drop).map_err(|error| error.kind()))
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_machine_on_disk_refuses_data_before_its_disk_is_full() {
    simulate([0], |world| {
        start_with_hole(world);
        set_free_space(world, Some(4 << 20));
        // The deadline can cut off the last attempt of the client.
        assert!(matches!(
            resize(world, 1),
            Err(ErrorKind::DiskFull | ErrorKind::Unknown)
        ));
        assert_eq!(resize(world, 0), Ok(()));
        assert_eq!(write(world, 1), 2);
        set_free_space(world, None);
        assert_eq!(resize(world, 1), Ok(()));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn other_logs_leave_a_machine_on_disk_room_to_write_and_to_rebuild() {
    simulate([0], |world| {
        start_with_hole(world);
        grow_segments(world);
        set_free_space(world, Some(9 << 20));
        fill(world, &GREEDY, 100_000);
        assert!(free_bytes(world) > Some(7 << 20));

        // Without a leader, host 1 cannot run its commands again.
        (1..=3).for_each(|host| world.crash(host));
        world.restart(1);
        world.wait(Duration::from_secs(5));
        // This stands for the space of the deleted file.
        set_free_space(world, Some(FREE_BYTES));
        assert!(free_bytes(world) > Some(FREE_BYTES - (1 << 20)));
        world.heal();
        world.settle();
        assert_eq!(write(world, 1), 2);
    });
}
