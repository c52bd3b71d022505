//! Cost of a log for each tenant, on three hosts of a `Cluster` in one process. Linux only.
//!
//! `cargo bench --bench tenants -F sqlite -- [LOGS] [typed|sqlite]`; the default is 1,000 logs of
//! each kind. The bytes are all that passes the loopback device, so nothing else should use that.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::{Cluster, ClusterConfig, LogSpec};
use quorate_benches::journal::directory;
use quorate_benches::raw::memory;
use quorate_core::{NodeId, Rng};
use quorate_fixtures::tenant::{Command, Tenant};
use quorate_load::manual::{grouped, publish, rounded};
use quorate_load::table::Table;
use quorate_sqlite::{Database, Sqlite, params};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const MEASURED: Duration = Duration::from_secs(6);
/// Time after which the work of an earlier step has ended.
const SETTLING: Duration = Duration::from_secs(12);

#[derive(Clone)]
struct Service {
    hosts: Vec<Cluster>,
    has_sqlite: bool,
}

/// Cost of a host whose logs get no request.
struct Idle {
    /// Share of a core, in percent.
    share: f64,
    mebibytes: f64,
    open_files: usize,
}

fn processor_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

fn loopback_bytes() -> Result<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let (_, counters) = devices.split_once("lo:").ok_or("no loopback device")?;
    Ok(counters.split_whitespace().next().unwrap_or("").parse()?)
}

async fn start_host(dir: &Path, id: u64) -> Result<Cluster> {
    let seeds = (1..=3).map(|id| (NodeId(id), format!("127.0.0.1:{}", 7430 + id)));
    let config = ClusterConfig::new(NodeId(id), dir.join(id.to_string()), seeds)
        .machine("typed", Tenant::<false>::default)
        .machine_on_disk::<Sqlite>("sqlite");
    Ok(Cluster::start(config).await?)
}

impl Service {
    /// Writes 256 B to a log, through the host with this number.
    async fn write(&self, host: usize, log: usize) -> Result {
        let host = &self.hosts[host % self.hosts.len()];
        let (name, text) = (log.to_string(), "x".repeat(256));
        if self.has_sqlite {
            let database = Database::new(host.log(&name).await?);
            database
                .execute("INSERT INTO notes VALUES (?)", params![text])
                .await?;
        } else {
            let log = host.log::<Tenant<false>>(&name).await?;
            log.execute(&Command::Write(text)).await?;
        }
        Ok(())
    }

    async fn create_and_write(&self, log: usize) -> Result {
        let (host, name) = (&self.hosts[log % 3], log.to_string());
        if self.has_sqlite {
            let database = Database::new(host.create(&name, LogSpec::default()).await?);
            database.migrate(&["CREATE TABLE notes (text)"]).await?;
        } else {
            host.create::<Tenant<false>>(&name, LogSpec::default())
                .await?;
        }
        self.write(log, log).await
    }

    /// Runs so many tasks, and returns their results.
    async fn in_tasks<T: Send + 'static, F>(
        &self,
        tasks: usize,
        work: impl Fn(Self, usize) -> F,
    ) -> Result<Vec<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let tasks: JoinSet<_> = (0..tasks).map(|task| work(self.clone(), task)).collect();
        tasks.join_all().await.into_iter().collect()
    }

    /// Creates all logs from 16 tasks, apart from the last five, which come one by one.
    /// Returns the logs a second of those tasks.
    async fn create_all(&self, logs: usize) -> Result<f64> {
        let (began, together) = (Instant::now(), logs.saturating_sub(5));
        self.in_tasks(16, move |this, task| async move {
            for log in (task..together).step_by(16) {
                this.create_and_write(log).await?;
            }
            Ok(())
        })
        .await?;
        self.hosts[0].until_settled().await?;
        let took = began.elapsed();
        println!("all are created and settled after {took:.1?}");
        let mut times = Vec::new();
        for log in together..logs {
            sleep(Duration::from_secs(3)).await;
            let began = Instant::now();
            self.create_and_write(log).await?;
            times.push(began.elapsed());
        }
        times.sort();
        println!(
            "create a log and write to it: {:.0?}",
            times[times.len() / 2]
        );
        Ok(together as f64 / took.as_secs_f64())
    }

    /// Returns the share of a core that each host takes during `work`, in percent.
    async fn share_during(&self, work: impl Future<Output = Result>) -> Result<f64> {
        let (began, before) = (Instant::now(), processor_time()?);
        work.await?;
        let used = processor_time()?.saturating_sub(before);
        Ok(100.0 * used.div_duration_f64(began.elapsed()) / self.hosts.len() as f64)
    }

    async fn idle(&self) -> Result<Idle> {
        sleep(SETTLING).await;
        let wait = async {
            sleep(MEASURED).await;
            Ok(())
        };
        let (share, hosts) = (self.share_during(wait).await?, self.hosts.len());
        let files = fs::read_dir("/proc/self/fd")?.count() / hosts;
        println!("idle, on each of {hosts} hosts: {share:.1} % of a core, {files} open files");
        Ok(Idle {
            share,
            mebibytes: memory(std::process::id()) / hosts as f64,
            open_files: files,
        })
    }

    /// Returns the writes a second of 256 tasks, each to a random one of so many logs.
    async fn rate(&self, logs: usize) -> Result<f64> {
        let began = Instant::now();
        let counts = self.in_tasks(256, move |this, task| async move {
            let (mut rng, mut count) = (Rng::new(task as u64), 0.0);
            while began.elapsed() < MEASURED {
                this.write(task, rng.below(logs as u64) as usize).await?;
                count += 1.0;
            }
            Ok(count)
        });
        Ok(counts.await?.iter().sum::<f64>() / began.elapsed().as_secs_f64())
    }

    /// Returns the bytes that are sent for a write, and the share of a core on each host.
    async fn write_each_second(&self, logs: usize) -> Result<(f64, f64)> {
        let (began, before) = (Instant::now(), loopback_bytes()?);
        let writes = logs * MEASURED.as_secs() as usize;
        let all = self.in_tasks(writes, move |this, write| async move {
            sleep_until((began + Duration::from_secs(write as u64) / logs as u32).into()).await;
            // This load does not wait for answers, so it can exceed what the hosts take.
            Ok(this.write(write / logs, write % logs).await.is_err())
        });
        let mut failed = 0;
        let count = async {
            failed = all.await?.into_iter().map(usize::from).sum();
            Ok(())
        };
        let share = self.share_during(count).await?;
        let bytes = (loopback_bytes()? - before) / writes as u64;
        println!(
            "a write a second to each: {bytes} B for a write, {share:.0} % of a core on each host, {failed} failed"
        );
        Ok((bytes as f64, share))
    }

    /// Returns the longest time from a start until the cluster has settled.
    async fn restart_each_host(&mut self, dir: &Path) -> Result<Duration> {
        let mut longest = Duration::ZERO;
        for id in 1..=3 {
            let began = Instant::now();
            self.hosts.remove(0).shutdown().await;
            let stopped = began.elapsed();
            if id == 1 {
                self.idle().await?;
            }
            let began = Instant::now();
            let host = start_host(dir, id).await?;
            host.until_settled().await?;
            self.hosts.push(host);
            longest = longest.max(began.elapsed());
            println!(
                "host {id} stops in {stopped:.1?}, and is back in {:.1?}",
                began.elapsed()
            );
        }
        Ok(longest)
    }
}

/// Publishes a table with a single row, which is named after the logs.
fn publish_row(name: &str, logs: &str, columns: &[(&str, f64)]) {
    let (heads, figures): (Vec<_>, Vec<_>) = columns.iter().copied().unzip();
    let mut table = Table::new(["logs"].into_iter().chain(heads));
    table.row(
        [logs.to_owned()]
            .into_iter()
            .chain(figures.into_iter().map(rounded)),
    );
    publish(name, &table);
}

async fn measure(logs: usize, has_sqlite: bool) -> Result {
    let dir = directory();
    let mut hosts = Vec::new();
    for id in 1..=3 {
        hosts.push(start_host(dir.path(), id).await?);
    }
    hosts[0].until_settled().await?;
    let mut service = Service { hosts, has_sqlite };
    let created = service.create_all(logs).await?;
    let idle = service.idle().await?;
    let one = service.rate(1).await?;
    // This opens the sessions.
    service.rate(logs).await?;
    let all = service.rate(logs).await?;
    println!(
        "random logs: {all:.0} writes a second, {:.3} of one log's {one:.0}",
        all / one
    );
    let (bytes, share) = service.write_each_second(logs).await?;
    service.hosts[0].until_settled().await?;
    let restart = service.restart_each_host(dir.path()).await?;
    println!(
        "random logs afterwards: {:.0} writes a second",
        service.rate(logs).await?
    );
    for host in service.hosts {
        host.shutdown().await;
    }
    let kind = if has_sqlite { "of SQLite" } else { "typed" };
    let name = format!("{} {kind}", grouped(logs as u64));
    let idle = [
        ("created a second", created),
        ("% of a core", idle.share),
        ("memory, MiB", idle.mebibytes),
        ("open files", idle.open_files as f64),
        ("restart, s", restart.as_secs_f64()),
    ];
    publish_row("idle-tenants", &name, &idle);
    let busy = [
        ("busy: writes a second", all),
        ("quiet: % of a core", share),
        ("quiet: ms for a write", 10.0 * share / logs as f64),
        ("quiet: bytes sent for a write", bytes),
    ];
    publish_row("busy-tenants", &name, &busy);
    Ok(())
}

#[tokio::main]
async fn main() -> Result {
    let words: Vec<String> = std::env::args().collect();
    let logs = words
        .iter()
        .find_map(|word| word.parse().ok())
        .unwrap_or(1000)
        .max(1);
    for (kind, other) in [("typed", "sqlite"), ("sqlite", "typed")] {
        if !words.iter().any(|word| word == other) {
            println!("== {logs} logs, {kind}");
            measure(logs, kind == "sqlite").await?;
        }
    }
    Ok(())
}
