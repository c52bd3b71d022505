//! Three hosts in three processes get calls at a fixed rate, however few of them they can do.
//!
//! `cargo bench --bench overload -- [LOGS] [FIRST RATE]`; the default is 300 logs. It raises the
//! rate until calls fail, and then offers half of the last good rate, and three times that rate.

mod process;

use std::path::Path;
use std::time::Duration;

use quorate::{Client, Cluster, ClusterConfig, LogSpec};
use quorate_benches::journal::directory;
use quorate_core::{NodeId, Position};
use quorate_fixtures::tenant::{Command, Tenant};
use quorate_load::manual::{grouped, publish};
use quorate_load::table::Table;
use quorate_node::SessionConfig;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use self::process::Process;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Log = Client<Tenant<false>>;

const HOSTS: u32 = 3;
const MEASURED: Duration = Duration::from_secs(8);
const DEADLINE: Duration = Duration::from_secs(5);
/// Time after which the work of an earlier load has ended.
const PAUSE: Duration = Duration::from_secs(6);
/// Calls a second of the first load.
const FIRST_RATE: u32 = 12_000;

/// Outcomes of one load.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    done: u32,
    /// Calls that have surely not been applied.
    refused: u32,
    unknown: u32,
    /// Logs that have had an election.
    elections: u32,
}

/// Runs a host. Each line of input is a rate, and gets a line with the [`Counts`].
#[tokio::main]
async fn host(dir: &Path, id: u64, count: usize) -> Result {
    let seeds = (1..=HOSTS.into()).map(|id| (NodeId(id), format!("127.0.0.1:{}", 7440 + id)));
    let timeouts = SessionConfig {
        deadline: DEADLINE,
        ..SessionConfig::default()
    };
    let config = ClusterConfig::new(NodeId(id), dir.join(id.to_string()), seeds)
        .timeouts(timeouts)
        .machine("tenant", Tenant::<false>::default);
    let cluster = Cluster::start(config).await?;
    let (mut logs, mut fences) = (Vec::new(), Vec::new());
    for name in (0..count).map(|number| number.to_string()) {
        logs.push(loop {
            match cluster.create(&name, LogSpec::default()).await {
                Err(error) if error.is_retryable() => {}
                created => break created?,
            }
        });
        fences.push(cluster.leadership(&name).await?);
    }
    while cluster.until_settled().await.is_err() {}
    println!("ready");
    while let Some(rate) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let Counts {
            done,
            refused,
            unknown,
            elections,
        } = offer(&logs, &fences, rate?.parse()?).await;
        println!("{done} {refused} {unknown} {elections}");
    }
    Ok(())
}

/// Sends so many calls a second to the logs in turn.
async fn offer(logs: &[Log], fences: &[watch::Receiver<Option<Position>>], rate: u32) -> Counts {
    let before: Vec<_> = fences.iter().map(|fence| *fence.borrow()).collect();
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    for (number, log) in (0..rate * MEASURED.as_secs() as u32).zip(logs.iter().cycle()) {
        let due = began + Duration::from_secs(number.into()) / rate;
        if due > Instant::now() {
            sleep_until(due).await;
        }
        let log = log.clone();
        calls.spawn(async move {
            let outcome = log.execute(&Command::Write("x".repeat(256))).await;
            outcome.map(drop).map_err(|error| error.may_have_applied())
        });
    }
    let mut counts = Counts::default();
    for outcome in calls.join_all().await {
        match outcome {
            Ok(()) => counts.done += 1,
            Err(false) => counts.refused += 1,
            Err(true) => counts.unknown += 1,
        }
    }
    tokio::time::sleep(PAUSE).await;
    // Each lead has a fence of its own, so only the winner counts an election.
    let after = fences.iter().map(|fence| *fence.borrow());
    let won = after
        .zip(before)
        .filter(|(now, then)| now.is_some() && now != then);
    counts.elections = won.count() as u32;
    counts
}

/// Lets the hosts share a load, and prints its outcomes.
fn measure(hosts: &mut [Process], rate: u32) -> Result<Counts> {
    for host in &mut *hosts {
        host.send(&(rate / HOSTS).to_string());
    }
    let mut all = Counts::default();
    for host in hosts {
        let sums = [
            &mut all.done,
            &mut all.refused,
            &mut all.unknown,
            &mut all.elections,
        ];
        for (sum, word) in sums.into_iter().zip(host.line().split(' ')) {
            *sum += word.parse::<u32>()?;
        }
    }
    println!("{rate:>6} calls a second: {all:?}");
    Ok(all)
}

fn main() -> Result {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [role, dir, id, count] = &words[..]
        && role == "host"
    {
        return host(Path::new(dir), id.parse()?, count.parse()?);
    }
    let mut numbers = words.iter().filter_map(|word| word.parse::<u32>().ok());
    let (count, dir) = (numbers.next().unwrap_or(300).max(1), directory());
    let start = |id: u32| {
        Process::start([
            dir.path().display().to_string(),
            id.to_string(),
            count.to_string(),
        ])
    };
    let mut hosts: Vec<_> = (1..=HOSTS).map(start).collect();
    assert!(hosts.iter_mut().all(|host| host.line() == "ready"));

    let (mut highest, mut failed) = (None, 0);
    let mut rate = numbers.next().unwrap_or(FIRST_RATE).max(4);
    // One load may fail because the machine has paused.
    while failed < 2 {
        let counts = measure(&mut hosts, rate)?;
        failed += 1;
        if counts.refused + counts.unknown == 0 {
            (highest, failed) = (Some((rate, counts)), 0);
        }
        rate += rate / 4;
    }
    let (rate, all) = highest.ok_or("even the first load is too high")?;
    let half = measure(&mut hosts, rate / 2)?;
    let over = measure(&mut hosts, rate * 3)?;
    let calls = f64::from(over.done + over.refused + over.unknown);
    println!(
        "All calls succeed at {rate} a second. At half of that, {} fail. At three times, {:.2} as \
         many are done, {:.1} % end as unknown, and {} of {count} logs have an election.",
        half.refused + half.unknown,
        f64::from(over.done) / f64::from(all.done),
        100.0 * f64::from(over.unknown) / calls,
        over.elections
    );
    let mut table = Table::new([
        "calls a second",
        "done",
        "refused",
        "unknown",
        "logs with an election",
    ]);
    for (rate, it) in [(rate / 2, half), (rate, all), (rate * 3, over)] {
        let row = [rate, it.done, it.refused, it.unknown, it.elections];
        table.row(row.map(|cell| grouped(cell.into())));
    }
    publish("overload", &table);
    Ok(())
}
