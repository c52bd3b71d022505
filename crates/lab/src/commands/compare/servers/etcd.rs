//! Three processes of etcd. It syncs before it acknowledges unless told otherwise.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_load::raw::Usage;
use quorate_load::{Keys, Measured};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{LoadSpec, Peers};
use crate::cluster::process::Process;
use crate::commands::compare::results::Load;

/// Time limit for the first election.
const READY: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);
const ASKED: Duration = Duration::from_secs(2);

/// A cluster of it.
pub(crate) struct Etcd {
    peers: Peers,
    /// The program that puts a load on it.
    load: PathBuf,
}

impl Etcd {
    /// Starts it. Clients' ports begin at `base_port`, those of peers a thousand above.
    pub(crate) async fn start(
        members: u16,
        base_port: u16,
        dir: &Path,
        (program, load): (&Path, PathBuf),
    ) -> Result<Self> {
        let mut etcd = Self {
            peers: Peers::new("etcd", program, base_port, dir),
            load,
        };
        for member in 0..members {
            let command = etcd.command(member, members);
            etcd.peers.start(command)?;
        }
        let end = Instant::now() + READY;
        while etcd.leader().await.is_none() {
            etcd.peers.all_run()?;
            if Instant::now() > end {
                bail!("etcd has no leader after {READY:?}");
            }
            sleep(POLL).await;
        }
        Ok(etcd)
    }

    fn command(&self, member: u16, members: u16) -> Command {
        let url = |port: u16| format!("http://127.0.0.1:{}", self.peers.base_port + port);
        let peer = |member: u16| url(1000 + member);
        let client = url(member);
        let all: Vec<_> = (0..members)
            .map(|other| format!("m{other}={}", peer(other)))
            .collect();
        let mut command = Command::new(&self.peers.program);
        command
            .args(["--name", &format!("m{member}")])
            .arg("--data-dir")
            .arg(self.peers.dir.join(format!("etcd-{member}")))
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer(member)])
            .args(["--initial-advertise-peer-urls", &peer(member)])
            .args(["--initial-cluster", &all.join(",")])
            .args(["--initial-cluster-state", "new"])
            .args(["--log-level", "error"]);
        command
    }

    /// Returns the index of the leader.
    async fn leader(&self) -> Option<usize> {
        for (member, address) in self.peers.addresses().iter().enumerate() {
            if let Ok(metrics) = metrics(address).await
                && sum(&metrics, "etcd_server_is_leader") > 0.0
            {
                return Some(member);
            }
        }
        None
    }

    /// Returns the resources that all members have used so far.
    pub(crate) async fn usage(&self) -> Result<Usage> {
        let mut sent = 0.0;
        for address in self.peers.addresses() {
            sent += sum(
                &metrics(&address).await?,
                "etcd_network_peer_sent_bytes_total",
            );
        }
        #[allow(clippy::cast_sign_loss, reason = "a counter is never negative")]
        let sent = sent as u64;
        Ok(self.peers.usage(Some(sent)))
    }

    /// Puts a load on the leader, from a process of its own.
    pub(crate) async fn carry(&mut self, spec: &LoadSpec) -> Result<Measured> {
        let leader = self.leader().await.context("etcd has no leader")?;
        let mut command = self.command_of(spec, leader);
        let output = self.peers.output("load");
        let from = output.attach(&mut command)?;
        let mut process = Process::spawn(command).context("cannot start the load on etcd")?;
        let status = process.wait().await?;
        if !status.success() {
            bail!(
                "the load on etcd failed ({status}); see {}",
                output.stderr.display()
            );
        }
        self.peers.all_run()?;
        let printed = fs::read(&output.stdout).context("the load on etcd wrote nothing")?;
        let printed = printed.get(from as usize..).unwrap_or_default();
        serde_json::from_slice(printed).context("the load on etcd wrote something else")
    }

    fn command_of(&self, spec: &LoadSpec, leader: usize) -> Command {
        let LoadSpec {
            load,
            share,
            workload,
            warm,
            measure,
        } = spec;
        let Keys::Spread(keys) = workload.keys else {
            unreachable!("a cluster that nothing happens to is asked for keys that repeat")
        };
        let clients = load.clients();
        let mut command = Command::new(&self.load);
        command
            .arg("etcd")
            .arg("--members")
            .arg(self.peers.addresses().join(","));
        let mut set = |flag: &str, value: u128| {
            command.arg(flag).arg(value.to_string());
        };
        set("--through", leader as u128);
        set("--clients", clients as u128);
        set("--connections", clients.div_ceil(*share) as u128);
        set("--warm-ms", warm.as_millis());
        set("--measure-ms", measure.as_millis());
        set("--seed", workload.seed.into());
        set("--keys", keys.into());
        set("--payload", workload.payload as u128);
        set("--reads", workload.reads.into());
        if let Some(rate) = load.rate() {
            set("--rate", rate.into());
        }
        if let Load::LocalReads(_) = load {
            command.arg("--serializable");
        }
        command
    }
}

/// Returns the metrics of a member, in the text format of Prometheus.
async fn metrics(address: &str) -> Result<String> {
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        anyhow::Ok(text)
    };
    timeout(ASKED, ask)
        .await
        .with_context(|| format!("{address} does not answer"))?
}

/// Returns the sum of all values of this name.
fn sum(metrics: &str, name: &str) -> f64 {
    let values = metrics.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        let value = match rest.strip_prefix('{') {
            Some(labelled) => labelled.split_once('}')?.1,
            None => rest,
        };
        value.strip_prefix(' ')?.parse::<f64>().ok()
    });
    values.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_over_their_labels_and_not_over_longer_names() {
        let text = "# HELP sent x\nsent{To=\"a b\"} 1.5e+03\nsent{To=\"c\"} 500\nsent_total 7\nis_leader 1\n";
        assert!((sum(text, "sent") - 2000.0).abs() < 1e-9);
        assert!((sum(text, "is_leader") - 1.0).abs() < 1e-9);
        assert!(sum(text, "leader").abs() < 1e-9);
    }
}
