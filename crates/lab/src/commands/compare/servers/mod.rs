//! Clusters of the servers that are compared.

mod etcd;
pub(crate) mod leader_time;
mod redis;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_load::raw::{Usage, calm};
use quorate_load::{Closed, Measured, Open, Resp, Shared, Workload, closed, in_this_thread, open};

use self::etcd::Etcd;
use self::redis::Redis;
use super::contender::Contender;
use super::results::Load;
use crate::cluster::Cluster;
use crate::cluster::layout::{self, Layout};
use crate::cluster::process::{OutputFiles, Process};
use crate::load::open_loop::{DRAIN, HEAD_START, resp};

/// Largest number of requests in flight in an open loop.
pub(crate) const OPEN_CLIENTS: usize = 256;
/// Time for which rejected requests are repeated.
pub(crate) const INSIST: Duration = Duration::from_secs(2);

/// The programs that are run.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) server: PathBuf,
    pub(crate) etcd: PathBuf,
    pub(crate) redis: PathBuf,
    pub(crate) has_redis: bool,
    /// The load on etcd, if there is etcd.
    pub(crate) etcd_load: Option<PathBuf>,
}

/// A cluster; its processes end when it is dropped.
pub(crate) enum Servers {
    Quorate(Cluster),
    Etcd(Etcd),
    Redis(Redis),
}

/// Settings of a load on any server.
#[derive(Clone, Debug)]
pub(crate) struct LoadSpec {
    pub(crate) load: Load,
    /// The number of clients that share a connection.
    pub(crate) share: usize,
    pub(crate) workload: Workload,
    /// The time at the start that does not count.
    pub(crate) warm: Duration,
    /// The time that counts.
    pub(crate) measure: Duration,
}

/// The processes of a server that is no part of Quorate.
struct Peers {
    name: &'static str,
    program: PathBuf,
    processes: Vec<Process>,
    base_port: u16,
    dir: PathBuf,
}

impl Peers {
    fn new(name: &'static str, program: &Path, base_port: u16, dir: &Path) -> Self {
        Self {
            name,
            program: program.to_owned(),
            processes: Vec::new(),
            base_port,
            dir: dir.to_owned(),
        }
    }

    fn start(&mut self, mut command: Command) -> Result<()> {
        let member = self.processes.len();
        let output = self.output(&format!("{}-{member}", self.name));
        output.attach(&mut command)?;
        let process = Process::spawn(command);
        let process = process.with_context(|| format!("cannot start {}", self.name))?;
        self.processes.push(process);
        Ok(())
    }

    fn output(&self, name: &str) -> OutputFiles {
        OutputFiles {
            stdout: self.dir.join(format!("{name}.out")),
            stderr: self.dir.join(format!("{name}.log")),
        }
    }

    fn addresses(&self) -> Vec<String> {
        let ports = self.base_port..self.base_port + self.processes.len() as u16;
        ports.map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// Fails if one of them has ended, and names the directory of its output.
    fn all_run(&mut self) -> Result<()> {
        let ended = self.processes.iter_mut().find_map(Process::exit_status);
        let Some(status) = ended else { return Ok(()) };
        let (name, dir) = (self.name, self.dir.display());
        bail!("{name} ended unexpectedly: {status}; see {dir}")
    }

    /// Returns the resources that they have used so far. Only they know the bytes that they sent.
    fn usage(&self, sent_bytes: Option<u64>) -> Usage {
        let pids: Vec<_> = self.processes.iter().map(Process::pid).collect();
        Usage {
            sent_bytes,
            ..Usage::of(&pids, &self.dir)
        }
    }
}

/// Returns name and version of a peer's program, or the reason why it cannot be compared.
pub(crate) fn version(program: &Path) -> Result<String, String> {
    let shown = program.display();
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| format!("{shown}: skipped, {error}"))?;
    let printed = String::from_utf8_lossy(&output.stdout).to_lowercase();
    let mut words = printed.split(['=', ' ', '\n']);
    let name = words.next().unwrap_or_default();
    let version = words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    let version = version.ok_or_else(|| format!("{shown}: skipped, it prints no version"))?;
    Ok(format!("{name} {version}"))
}

impl Servers {
    /// Starts `members` members of `contender` with their data in the empty directory `dir`, and waits until they serve and
    /// have written what they write ahead.
    pub(crate) async fn start(
        contender: &Contender,
        members: u16,
        dir: &Path,
        programs: &Programs,
    ) -> Result<Self> {
        let base_port = layout::free_ports(layout::BASE_PORT, members)?;
        let started = match contender {
            Contender::Quorate(policy) => {
                let mut cluster = Cluster::bound(Layout {
                    binary: programs.server.clone(),
                    dir: dir.to_owned(),
                    nodes: members,
                    base_port,
                    policy: *policy,
                    allow_faults: true,
                });
                cluster.start_all().await.map(|()| Self::Quorate(cluster))
            }
            Contender::Etcd(_) => {
                let load = programs
                    .etcd_load
                    .clone()
                    .context("the load on etcd was not built")?;
                Etcd::start(members, base_port, dir, (&programs.etcd, load))
                    .await
                    .map(Self::Etcd)
            }
            Contender::Redis(_) => Redis::start(members, base_port, dir, &programs.redis)
                .await
                .map(Self::Redis),
        };
        let started = started.with_context(|| format!("{} does not come up", contender.name()))?;
        calm(dir).await;
        Ok(started)
    }

    /// Returns the resources that all members have used so far.
    pub(crate) async fn usage(&self) -> Result<Usage> {
        match self {
            Self::Quorate(cluster) => quorate_usage(cluster).await,
            Self::Etcd(etcd) => etcd.usage().await,
            Self::Redis(redis) => redis.usage().await,
        }
    }

    /// Puts a load on the member that leads.
    pub(crate) async fn carry(&mut self, spec: LoadSpec) -> Result<Measured> {
        match self {
            Self::Quorate(cluster) => {
                let through = usize::from(cluster.leader().await?) - 1;
                let measured = carry_resp(resp(cluster.addresses(), None), through, spec).await;
                cluster.all_run()?;
                measured
            }
            Self::Etcd(etcd) => etcd.carry(&spec).await,
            Self::Redis(redis) => {
                let measured = carry_resp(resp(redis.peers.addresses(), Some(1)), 0, spec).await;
                redis.peers.all_run()?;
                measured
            }
        }
    }
}

async fn carry_resp(target: Resp, through: usize, spec: LoadSpec) -> Result<Measured> {
    // A thread of its own, as the load on etcd has a process of its own.
    let load = tokio::task::spawn_blocking(move || {
        let LoadSpec {
            load,
            share,
            workload,
            warm,
            measure,
        } = spec;
        let target = Shared::new(target, share);
        in_this_thread(async {
            let clients = load.clients();
            match load.rate() {
                None => {
                    let plan = Closed {
                        clients,
                        through: Some(through),
                        warm,
                        measure,
                    };
                    closed(target, &plan, &workload).await
                }
                Some(rate) => {
                    let length = warm + measure;
                    let plan = Open {
                        clients,
                        through: Some(through),
                        rate,
                        rate_phase: None,
                        begin: std::time::Instant::now() + HEAD_START,
                        length,
                        drain: DRAIN,
                        insist: INSIST,
                    };
                    let opened = open(target, &plan, &workload).await?;
                    Ok(opened.measured(warm, length))
                }
            }
        })
    });
    let measured = load.await.expect("a load does not panic")?;
    Ok(measured?)
}

async fn quorate_usage(cluster: &Cluster) -> Result<Usage> {
    let pids: Vec<_> = cluster.running().into_iter().map(|(_, pid)| pid).collect();
    let mut usage = Usage::of(&pids, &cluster.layout.dir);
    let (mut bytes, mut messages) = (0, 0);
    for (id, status) in cluster.operator().statuses().await {
        let status = status.with_context(|| format!("member {id}"))?;
        let field = |name| {
            let number = status.number(name);
            number.with_context(|| format!("member {id} does not say its {name}"))
        };
        bytes += field("bytes_sent")?;
        messages += field("frames_sent")?;
    }
    (usage.sent_bytes, usage.messages) = (Some(bytes), Some(messages));
    Ok(usage)
}
