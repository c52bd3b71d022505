//! Measures the cost of a growing log, for ten million commands by default. Each tenth gets a row with its rate and memory
//! use.
//!
//! The first table shows the protocols alone, in one thread, with regular compaction. The second shows clusters of three
//! members that sync every write, take snapshots and compact their logs.
//!
//! ```text
//! cargo run --release -p quorate-benches --example growth -- [commands]
//! ```

use std::error::Error;
use std::process;
use std::time::Duration;

use quorate_benches::cluster::{Links, Nodes, closed_count};
use quorate_benches::cores::{Contender, Cores, Members, Shape};
use quorate_benches::journal::directory;
use quorate_benches::rounds::{pace, thread_time};
use quorate_core::Durability;
use quorate_load::raw::{disk, memory};
use quorate_load::table::Table;
use quorate_paxos::Paxos;
use quorate_raft::Raft;
use tokio::runtime::Runtime;

/// Size of a command in bytes.
const PAYLOAD: usize = 256;
/// Number of closed-loop clients of a cluster.
const CLIENTS: usize = 1024;

fn main() -> Result<(), Box<dyn Error>> {
    let commands: u64 = std::env::args()
        .nth(1)
        .map_or(Ok(10_000_000), |text| text.parse())?;
    let mut table = Table::new([
        "log",
        "commands",
        "K entries/s",
        "held, KiB",
        "resident, MiB",
    ]);
    grow::<Raft>(commands, &mut table);
    grow::<Paxos>(commands, &mut table);
    println!("{table}");
    let mut table = Table::new([
        "members",
        "commands",
        "K commands/s, fsync",
        "newest snapshot at",
        "on disks, MiB",
        "resident, MiB",
    ]);
    let runtime = Runtime::new()?;
    runtime.block_on(grow_whole::<Raft>(commands, &mut table));
    runtime.block_on(grow_whole::<Paxos>(commands, &mut table));
    println!("{table}");
    Ok(())
}

/// Runs three members over TCP, in this process and below one directory.
async fn grow_whole<L>(commands: u64, table: &mut Table)
where
    L: Contender + Send + 'static,
    L::Config: Send + 'static,
{
    let dir = directory();
    let nodes = Nodes::start::<L>(3, Durability::Fsync, Links::Sockets, &dir).await;
    let tenth = commands.div_ceil(10);
    for number in 1..=10 {
        let took = closed_count(&nodes, CLIENTS, PAYLOAD, tenth).await;
        let snapshot = nodes.leader().look(|copy| copy.snapshot);
        table.row([
            L::NAME.to_owned(),
            (number * tenth).to_string(),
            format!("{:.0}", tenth as f64 / took.as_secs_f64() / 1e3),
            snapshot.map_or("none".to_owned(), |it| it.position.to_string()),
            format!("{:.0}", disk(dir.path())),
            format!("{:.0}", memory(process::id())),
        ]);
    }
    nodes.stop().await;
}

fn grow<L: Contender>(commands: u64, table: &mut Table) {
    let mut members = Members::<L>::new(Shape::new(PAYLOAD, 16));
    let (mut done, tenth) = (0, commands.div_ceil(10));
    while done < commands {
        let mut held = 0;
        let rate = pace(Duration::ZERO, thread_time, || {
            let begun = done;
            while done < begun + tenth {
                done += members.round();
                held = held.max(members.held());
            }
            done - begun
        });
        table.row([
            L::NAME.to_owned(),
            done.to_string(),
            format!("{:.0}", rate / 1e3),
            (held >> 10).to_string(),
            format!("{:.0}", memory(process::id())),
        ]);
    }
}
