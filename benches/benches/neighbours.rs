//! The slowest write of a quiet tenant beside bad neighbours, and the cost of `MAY_BE_SLOW`.
//!
//! Three hosts share one runtime with two workers. Their directories are in `TMPDIR`.

mod tenant;

use std::fmt::Display;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate::{Cluster, TestCluster};
use quorate_core::ReadLevel;
use quorate_fixtures::tenant::{Command, Tenant};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::manual::{publish, side_by_side};
use quorate_load::pauses::{PauseWatch, Pauses};
use quorate_load::table::Table;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::tenant::{Result, rate, small, spec};

const SLOW: Duration = Duration::from_secs(3);
const NEIGHBOURS: usize = 4;
const ROUNDS: usize = 7;

#[derive(Clone, Copy, Debug)]
enum Neighbour {
    Idle,
    SlowCommand,
    RowOfCommands,
    SlowQuery,
    SlowSnapshot,
    Busy,
}

impl Neighbour {
    async fn act<const SAYS_SO: bool>(self, host: Cluster, name: String, file: PathBuf) -> Result {
        let log = host.log::<Tenant<SAYS_SO>>(&name).await?;
        match self {
            Self::Idle => sleep(SLOW).await,
            Self::SlowCommand => log.execute(&Command::Sleep(SLOW)).await?.reply,
            Self::RowOfCommands => _ = rate(&log, 32, Command::Sleep(SLOW / 150), SLOW).await?,
            Self::SlowQuery => log.query(&SLOW).await?.reply,
            Self::SlowSnapshot => {
                log.execute(&Command::SlowSnapshots(SLOW / 3)).await?;
                host.backup(&name, ReadLevel::Local, file).await?;
            }
            Self::Busy => _ = rate(&log, 64, small(), SLOW).await?,
        }
        Ok(())
    }
}

async fn start() -> Result<TestCluster> {
    Ok(TestCluster::start(3, |config| {
        config
            .machine("quick", Tenant::<false>::default)
            .machine("slow", Tenant::<true>::default)
    })
    .await?)
}

/// Returns the slowest write beside neighbours that have never been slow before, the number of
/// elections, and the pauses of the machine.
async fn beside(neighbour: Neighbour) -> Result<(Duration, u64, Pauses)> {
    let cluster = start().await?;
    let host = cluster.host(1);
    let quiet = host.create::<Tenant<false>>("quiet", spec()).await?;
    let names = (0..NEIGHBOURS).map(|number| number.to_string());
    for name in names.clone() {
        host.create::<Tenant<true>>(&name, spec()).await?;
    }
    while !host.health().await.is_ok() {
        sleep(Duration::from_millis(100)).await;
    }
    let mut last = quiet.execute(&small()).await?.position;
    let mut neighbours = JoinSet::new();
    for name in names {
        let file = cluster.dir(1).with_extension(&name);
        neighbours.spawn(neighbour.act::<true>(host.clone(), name, file));
    }
    let mut slowest = Duration::ZERO;
    let mut elections = 0;
    let watch = PauseWatch::start();
    while !neighbours.is_empty() {
        // The pause counts, too: a blocked worker would hide in it.
        let pause = Duration::from_millis(5);
        let due = Instant::now() + pause;
        sleep(pause).await;
        let index = quiet.execute(&small()).await?.position;
        slowest = slowest.max(due.elapsed());
        // Each new leader commits an entry of its own.
        elections += index.get() - last.next().get();
        last = index;
        neighbours.try_join_next().transpose()?.transpose()?;
    }
    let pauses = watch.stop();
    cluster.shutdown().await;
    Ok((slowest, elections, pauses))
}

async fn cost_of_saying_so() -> Result {
    let cluster = start().await?;
    let quick = cluster
        .host(1)
        .create::<Tenant<false>>("quick", spec())
        .await?;
    let slow = cluster
        .host(1)
        .create::<Tenant<true>>("slow", spec())
        .await?;
    let names = ["`MAY_BE_SLOW`", "without"];
    let mut table = Comparison::default();
    for (clients, setting) in [(1, "1 client"), (256, "256 clients")] {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            let time = Duration::from_millis(500);
            rates[1].push(rate(&quick, clients, small(), time).await?);
            rates[0].push(rate(&slow, clients, small(), time).await?);
        }
        table.push(setting, Unit::Rate("commits/s"), Row::each(&names, rates));
    }
    let table = side_by_side(
        &table.settings().iter().collect::<Vec<_>>(),
        &names[..1],
        &names[1..],
    );
    println!("{table}");
    publish("may-be-slow", &table);
    cluster.shutdown().await;
    Ok(())
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    use Neighbour::{Busy, Idle, RowOfCommands, SlowCommand, SlowQuery, SlowSnapshot};
    let mut table = Table::new(["each neighbour", "slowest write, ms", "elections", "note"]);
    for (neighbour, words) in [
        (Idle, "is idle"),
        (SlowCommand, "blocks for 3 s in a command"),
        (RowOfCommands, "gets commands of 20 ms"),
        (SlowQuery, "blocks for 3 s in a query"),
        (SlowSnapshot, "blocks for 1 s in a clone"),
        (Busy, "has 64 busy clients"),
    ] {
        let (slowest, elections, pauses) = tokio::spawn(beside(neighbour)).await??;
        let note = (!pauses.is_empty()).then(|| pauses.to_string());
        let note = note.unwrap_or_default();
        table.row([
            &words as &dyn Display,
            &slowest.as_millis(),
            &elections,
            &note,
        ]);
    }
    println!("{table}");
    publish("neighbours", &table);
    cost_of_saying_so().await
}
