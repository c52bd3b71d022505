//! Cost of 1 and of 1,000 idle logs on three hosts in three processes, and the time without service after one is killed. Linux only.
//!
//! Half of the logs use Raft, and half Multi-Paxos. The directories are made as in the benchmark `logs`.

mod process;

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::cluster::{Tally, VOTERS};
use quorate_benches::journal::directory;
use quorate_benches::raw::{Usage, disk, memory};
use quorate_core::ClusterId;
use quorate_node::{Host, HostConfig, LogConfig, Node};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::task::JoinSet;

use self::process::Process;

/// Time after which tokio has ended the threads that opened the logs.
const SETTLING: Duration = Duration::from_secs(17);
const MEASURED: Duration = Duration::from_secs(10);

/// Runs a host behind the `earlier` ones and prints its address. For each line of input, it writes to every log and prints a line.
#[tokio::main]
async fn host(dir: &str, count: usize, earlier: &[String]) {
    let config = HostConfig::new(ClusterId(7), VOTERS[earlier.len()], dir);
    let host = Host::start(config.peers(VOTERS.into_iter().zip(earlier)))
        .await
        .expect("a host starts");
    let mut logs: Vec<Node<Tally>> = Vec::new();
    for number in 0..count {
        let log = match number % 2 {
            0 => LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), Tally::default),
            _ => LogConfig::new::<Paxos>(PaxosConfig::for_voters(&VOTERS), Tally::default),
        };
        logs.push(
            host.found(&number.to_string(), log)
                .await
                .expect("a log opens"),
        );
    }
    println!("{}", host.address());
    for _ in std::io::stdin().lines() {
        let mut writes = JoinSet::new();
        for log in logs.clone() {
            writes.spawn(async move {
                while log.propose("x".into()).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            });
        }
        writes.join_all().await;
        println!("written");
    }
}

impl Process {
    fn entries(&self, folder: &str) -> impl Iterator<Item = fs::DirEntry> {
        fs::read_dir(format!("/proc/{}/{folder}", self.child.id()))
            .expect("this is Linux")
            .flatten()
    }

    fn describe(&self, dir: &Path, share: f64) -> String {
        let targets = self
            .entries("fd")
            .filter_map(|entry| fs::read_link(entry.path()).ok());
        let sockets = targets
            .filter(|to| to.to_string_lossy().starts_with("socket:"))
            .count();
        let (memory, disk) = (memory(self.child.id()), disk(&dir.join("logs")));
        let (percent, threads) = (share * 100.0, self.entries("task").count());
        format!(
            "{percent:.1} % of a core, {memory:.0} MiB of memory, {disk:.0} MiB of disk, {threads} threads, {sockets} sockets"
        )
    }
}

fn measure(count: usize) {
    let (dir, mut hosts, mut addresses) = (directory(), Vec::new(), Vec::new());
    let dirs = VOTERS.map(|id| dir.path().join(id.to_string()));
    for dir in &dirs {
        let own = [dir.display().to_string(), count.to_string()];
        let mut host = Process::start(own.iter().chain(&addresses));
        addresses.push(host.line());
        hosts.push(host);
    }
    let write_everywhere = |hosts: &mut [Process]| {
        for host in &mut *hosts {
            host.send("");
        }
        assert!(hosts.iter_mut().all(|host| host.line() == "written"));
    };
    write_everywhere(&mut hosts);
    sleep(SETTLING);
    let used = |host: &Process| Usage::of(&[host.child.id()], dir.path()).cpu;
    let before: Vec<_> = hosts.iter().map(used).collect();
    sleep(MEASURED);
    for ((host, before), dir) in hosts.iter().zip(before).zip(&dirs) {
        let share = used(host).saturating_sub(before).div_duration_f64(MEASURED);
        println!("{count} idle logs: {}", host.describe(dir, share));
    }
    let killed = Instant::now();
    hosts.remove(0);
    write_everywhere(&mut hosts);
    println!(
        "{count} logs: all take writes on both other hosts {:.2?} after a kill",
        killed.elapsed()
    );
}

fn main() {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [role, dir, count, earlier @ ..] if role == "host" => {
            host(dir, count.parse().expect("a number"), earlier);
        }
        _ => [1, 1000].into_iter().for_each(measure),
    }
}
