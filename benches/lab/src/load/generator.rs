//! Seeded workloads in closed and in open loop, on any of the servers.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_load::{Closed, Keys, Measured, Open, Opened, RatePhase, Resp, Shared, Target};
use quorate_load::{Workload, closed, in_this_thread, open};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::task::{JoinHandle, spawn_blocking};

use super::client::RESPONSE_TIMEOUT;
use crate::cluster::Cluster;
use crate::cluster::foreign::Foreign;
use crate::cluster::process::{OutputFiles, Process};

/// Time after the last start in which requests may still be answered.
pub(crate) const DRAIN: Duration = Duration::from_secs(1);
/// Time for making connections before an open loop begins, for each [`CROWD`] of clients.
const HEAD_START: Duration = Duration::from_millis(400);
const CROWD: usize = 2000;

/// Plan of a load.
#[derive(Clone)]
pub(crate) struct Generator {
    pub(crate) workload: Workload,
    /// Largest number of requests in flight.
    pub(crate) clients: usize,
    /// Number of clients that share a connection.
    pub(crate) share: usize,
    /// `true` if all clients connect to the leader. Otherwise they spread over the members.
    pub(crate) at_leader: bool,
    /// Requests a second in open loop. Without it, each client waits for its answer.
    pub(crate) rate: Option<u32>,
    /// Phase of an open loop with another rate.
    pub(crate) surge: Option<RatePhase>,
    /// Time at the start that does not count.
    pub(crate) warm: Duration,
    /// Time that counts.
    pub(crate) measure: Duration,
    /// Time for which an open loop repeats a rejected request.
    pub(crate) insist: Duration,
    /// Small values that each request writes beside its own.
    pub(crate) beside: u16,
    /// `true` if etcd may read its own state. For Quorate, the policy of the members says that.
    pub(crate) local_reads: bool,
}

/// A load that has started.
pub(crate) struct Running {
    /// Planned start of the first request of an open loop.
    pub(crate) begin: Instant,
    source: Source,
}

/// Either takes at most one core from the servers.
enum Source {
    Thread(JoinHandle<Result<(Measured, Opened)>>),
    /// The load on etcd, its files, and the length of its output before.
    Process(Process, OutputFiles, u64),
}

impl Generator {
    /// Returns a closed loop on all members, in which each client has its own connection.
    pub(crate) fn new(workload: Workload, clients: usize, measure: Duration) -> Self {
        Self {
            workload,
            clients,
            share: 1,
            at_leader: false,
            rate: None,
            surge: None,
            warm: Duration::ZERO,
            measure,
            insist: Duration::from_secs(2),
            beside: 0,
            local_reads: false,
        }
    }

    pub(crate) async fn start(&self, cluster: &Cluster) -> Result<Running> {
        let mut through = None;
        if self.at_leader {
            through = Some(usize::from(cluster.leader().await?) - 1);
        }
        let begin = Instant::now() + HEAD_START * self.clients.div_ceil(CROWD) as u32;
        let source = if let Some(Foreign::Etcd { load }) = &cluster.foreign {
            let mut command = Command::new(load);
            command.args(["etcd", "--members", &cluster.addresses().join(",")]);
            command.args(self.etcd_flags(through.unwrap_or(0)).split_whitespace());
            let output = OutputFiles::named(&cluster.layout.dir, "load");
            let from = output.attach(&mut command)?;
            let process = Process::spawn(command).context("cannot start the load on etcd")?;
            Source::Process(process, output, from)
        } else {
            let target = Resp {
                addresses: cluster.addresses(),
                // Only then Redis has a write on more than one disk.
                replicas: cluster.foreign.as_ref().map(|_| 1),
                beside: self.beside,
                patience: RESPONSE_TIMEOUT,
            };
            let plan = self.clone();
            Source::Thread(spawn_blocking(move || {
                Self::raise_file_limit();
                match plan.share {
                    1 => plan.send(target, through, begin),
                    share => plan.send(Shared::new(target, share), through, begin),
                }
            }))
        };
        Ok(Running { begin, source })
    }

    fn raise_file_limit() {
        // Each client may need a file. If the limit stays too low, connecting reports it.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);
    }

    fn send(
        &self,
        target: impl Target,
        through: Option<usize>,
        begin: Instant,
    ) -> Result<(Measured, Opened)> {
        const CONNECT: &str = "cannot connect to the members";
        let (clients, warm, measure) = (self.clients, self.warm, self.measure);
        let Some(rate) = self.rate else {
            let plan = Closed {
                clients,
                through,
                warm,
                measure,
            };
            let measured = in_this_thread(closed(target, &plan, &self.workload))?;
            return Ok((measured.context(CONNECT)?, Opened::default()));
        };
        let plan = Open {
            clients,
            through,
            rate,
            rate_phase: self.surge,
            begin,
            length: warm + measure,
            drain: DRAIN,
            insist: self.insist,
        };
        let opened = in_this_thread(open(target, &plan, &self.workload))?.context(CONNECT)?;
        Ok((opened.measured(warm, plan.length), opened))
    }

    fn etcd_flags(&self, through: usize) -> String {
        let Workload {
            seed,
            keys: Keys::Spread(keys),
            payload,
            reads,
        } = self.workload
        else {
            unreachable!("only fault runs have fresh keys, and only Quorate gets faults")
        };
        let (clients, connections) = (self.clients, self.clients.div_ceil(self.share));
        let (warm, measure) = (self.warm.as_millis(), self.measure.as_millis());
        let rate = self.rate.map(|rate| format!("--rate {rate}"));
        format!(
            "--through {through} --clients {clients} --connections {connections} --warm-ms {warm} \
             --measure-ms {measure} --seed {seed} --keys {keys} --payload {payload} \
             --reads {reads} {} {}",
            rate.unwrap_or_default(),
            if self.local_reads {
                "--serializable"
            } else {
                ""
            }
        )
    }
}

impl Running {
    /// Waits for the end. Returns the figures, and every request of an open loop in this process.
    pub(crate) async fn finish(self) -> Result<(Measured, Opened)> {
        match self.source {
            Source::Thread(thread) => thread.await.expect("a load does not panic"),
            Source::Process(mut process, output, from) => {
                let failed = || format!("the load on etcd failed; see {}", output.stderr.display());
                process.succeeds().await.with_context(failed)?;
                let printed = fs::read(&output.stdout).with_context(failed)?;
                let printed = printed.get(from as usize..).unwrap_or_default();
                let measured = serde_json::from_slice(printed).with_context(failed)?;
                Ok((measured, Opened::default()))
            }
        }
    }
}
