//! Processor time of the leader for a request, beside that of one Redis that stores nothing.
//!
//! That Redis does little more than read and write its sockets, so it shows what no server can avoid. The load comes from Redis's
//! own benchmark program.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::manual::{publish, side_by_side};
use quorate_load::raw::Usage;

use super::contender::Contender;
use super::plan::{KEYS, Plan};
use super::servers::{Servers, version};
use crate::cluster::Cluster;
use crate::cluster::foreign::Foreign;
use crate::cluster::process::{OutputFiles, Process};

const CONNECTIONS: usize = 256;
/// Number of requests for each second that a measurement should take.
const REQUESTS: u64 = 75_000;
/// In this order, so that reads find their keys.
const COMMANDS: [&str; 2] = ["SET", "GET"];

/// Measures the first policy in all rounds. Returns a table, or the reason why there is none.
pub(crate) async fn measure(plan: &Plan, servers: &Servers) -> Result<String> {
    let name = servers.redis.file_name().unwrap_or_default();
    let name = name.to_string_lossy().replace("-server", "-benchmark");
    let program = &servers.redis.with_file_name(name);
    let (Ok(redis), Ok(_)) = (version(&servers.redis), version(program)) else {
        return Ok(
            "skipped: needs the program of --redis, and its benchmark program beside it".into(),
        );
    };
    let quorate = &servers.contenders[0];
    let cluster = servers.start(quorate, plan.members[0]).await?;
    let mut alone = servers.cluster(&Contender::Redis(redis.clone()), 1, 1)?;
    alone.foreign = Some(Foreign::RedisInMemory);
    alone.start_all().await?;
    let mut table = Comparison::default();
    for command in COMMANDS {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..plan.rounds {
            ours.push(benchmark(program, plan, command, &cluster).await?);
            theirs.push(benchmark(program, plan, command, &alone).await?);
        }
        let rows = Row::each(&[&redis, &quorate.name()], [theirs, ours]);
        table.push(command, Unit::Cost("µs a request"), rows);
    }
    cluster.delete()?;
    alone.delete()?;
    let settings: Vec<_> = table.settings().iter().collect();
    publish(
        "leader",
        &side_by_side(&settings, &[&quorate.name()], &[&redis]),
    );
    let table = table.table();
    Ok(format!(
        "{CONNECTIONS} connections; the leader with all its threads, and one {redis} that stores nothing\n{table}"
    ))
}

/// Returns the processor time of the leader for one `command`, in microseconds.
async fn benchmark(program: &Path, plan: &Plan, command: &str, cluster: &Cluster) -> Result<f64> {
    let (leader, dir) = (cluster.leader().await?, &cluster.layout.dir);
    let (pid, address) = (
        cluster.process(leader)?.pid(),
        cluster.layout.client_addr(leader),
    );
    let (host, port) = address.rsplit_once(':').context("an address has a port")?;
    let (requests, payload) = (REQUESTS * plan.measure.as_secs(), plan.payloads[0]);
    let flags = format!(
        "-h {host} -p {port} -c {CONNECTIONS} -n {requests} -d {payload} -r {KEYS} -t {command} -q"
    );
    let (mut benchmark, output) = (Command::new(program), OutputFiles::named(dir, "benchmark"));
    output.attach(benchmark.args(flags.split(' ')))?;
    let before = Usage::of(&[pid], dir);
    let ended = Process::spawn(benchmark)?.succeeds().await;
    ended.with_context(|| format!("the benchmark failed; see {}", output.stderr.display()))?;
    Ok(Usage::of(&[pid], dir).cost_since(&before, requests).cpu_us)
}
