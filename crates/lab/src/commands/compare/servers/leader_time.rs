//! Processor time of the leader for a request, beside that of one Redis that stores nothing.
//!
//! That Redis does little more than read and write its sockets, so it shows what no server can avoid. The load comes from Redis's
//! own benchmark program.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_load::Middle;
use quorate_load::raw::Usage;
use tokio::time::sleep;

use super::{Peers, Programs, Servers, version};
use crate::cluster::layout::{BASE_PORT, free_ports};
use crate::cluster::process::Process;
use crate::cluster::status::ask;
use crate::commands::compare::contender::Contender;
use crate::commands::compare::plan::{KEYS, Plan};
use crate::report::table::Table;

const CONNECTIONS: usize = 256;
/// Number of requests for each second that a measurement should take.
const REQUESTS: u64 = 75_000;
/// In this order, so that reads find their keys.
const COMMANDS: [&str; 2] = ["SET", "GET"];

/// The benchmark program, and its settings.
struct Benchmark<'a> {
    program: &'a Path,
    plan: &'a Plan,
    /// The Redis that stores nothing.
    alone: Peers,
}

/// Measures the first policy in all rounds. Returns a table, or the reason why there is none.
pub(crate) async fn measure(plan: &Plan, programs: &Programs, dir: &Path) -> Result<String> {
    let name = programs.redis.file_name().unwrap_or_default();
    let name = name.to_string_lossy().replace("-server", "-benchmark");
    let program = &programs.redis.with_file_name(name);
    let (Ok(redis), Ok(_)) = (version(&programs.redis), version(program)) else {
        return Ok(
            "skipped: needs the program of --redis, and its benchmark program beside it".into(),
        );
    };
    let home = dir.join("leader");
    fs::create_dir_all(&home).with_context(|| format!("cannot create {}", home.display()))?;
    let quorate = Contender::Quorate(plan.policies[0]);
    let Servers::Quorate(cluster) =
        Servers::start(&quorate, plan.members[0], &home, programs).await?
    else {
        unreachable!("only Quorate has policies")
    };
    let alone = start_alone(&programs.redis, &home).await?;
    let benchmark = Benchmark {
        program,
        plan,
        alone,
    };
    let theirs = (
        benchmark.alone.processes[0].pid(),
        &benchmark.alone.addresses()[0],
    );
    let mut table = Table::new([
        "µs a request",
        &quorate.name(),
        &redis,
        "ratio",
        "least",
        "most",
    ]);
    for command in COMMANDS {
        let mut rounds = Vec::new();
        for _ in 0..plan.rounds {
            let leader = cluster.leader().await?;
            let ours = (
                cluster.process(leader)?.pid(),
                &cluster.layout.client_addr(leader),
            );
            rounds.push([
                benchmark.run(command, ours).await?,
                benchmark.run(command, theirs).await?,
            ]);
        }
        let middle = |figure: fn(&[f64; 2]) -> f64| {
            Middle::of(rounds.iter().map(figure)).unwrap_or_default()
        };
        let (ours, theirs) = (middle(|round| round[0]), middle(|round| round[1]));
        let ratio = middle(|round| round[0] / round[1]);
        let figures = [
            ours.median,
            theirs.median,
            ratio.median,
            ratio.least,
            ratio.most,
        ];
        let figures = figures.map(|figure| format!("{figure:.2}"));
        table.row([command.to_owned()].into_iter().chain(figures));
    }
    Ok(format!(
        "{CONNECTIONS} connections; the leader with all its threads, and one {redis} that stores nothing\n{table}"
    ))
}

async fn start_alone(program: &Path, dir: &Path) -> Result<Peers> {
    let port = free_ports(BASE_PORT, 1)?;
    let mut command = Command::new(program);
    command
        .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
        .args(["--save", "", "--dir"])
        .arg(dir);
    let mut alone = Peers::new("redis", program, port, dir);
    alone.start(command)?;
    while ask(&alone.addresses()[0], &["PING"]).await.is_err() {
        alone.all_run()?;
        sleep(Duration::from_millis(50)).await;
    }
    Ok(alone)
}

impl Benchmark<'_> {
    /// Returns the processor time of the server with this process id and address for one `command`, in microseconds.
    async fn run(&self, command: &str, (pid, address): (u32, &String)) -> Result<f64> {
        let (host, port) = address.rsplit_once(':').context("an address has a port")?;
        let (requests, payload) = (
            REQUESTS * self.plan.measure.as_secs(),
            self.plan.payloads[0],
        );
        let flags = format!(
            "-h {host} -p {port} -c {CONNECTIONS} -n {requests} -d {payload} -r {KEYS} -t {command} -q"
        );
        let mut benchmark = Command::new(self.program);
        benchmark.args(flags.split(' '));
        let output = self.alone.output("benchmark");
        output.attach(&mut benchmark)?;
        let before = Usage::of(&[pid], &self.alone.dir);
        let status = Process::spawn(benchmark)?.wait().await?;
        let log = output.stderr.display();
        ensure!(
            status.success(),
            "the benchmark failed ({status}); see {log}"
        );
        let after = Usage::of(&[pid], &self.alone.dir);
        Ok(after.cost_since(&before, requests).cpu_us)
    }
}
