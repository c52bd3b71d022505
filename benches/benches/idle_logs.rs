//! Cost of 1 and of 1,000 idle logs on three hosts in three processes, and the time without service after one is killed. Linux only.
//!
//! Half of the logs use Raft, and half Multi-Paxos. The directories are made as in the benchmark `logs`.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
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

struct Process(Child, Lines<BufReader<ChildStdout>>);

impl Process {
    fn line(&mut self) -> String {
        self.1.next().and_then(Result::ok).expect("the host runs")
    }

    fn ask_to_write(&mut self) {
        writeln!(self.0.stdin.as_mut().expect("it is piped")).expect("the host runs");
    }

    fn entries(&self, folder: &str) -> impl Iterator<Item = fs::DirEntry> {
        fs::read_dir(format!("/proc/{}/{folder}", self.0.id()))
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
        let (memory, disk) = (memory(self.0.id()), disk(&dir.join("logs")));
        let (percent, threads) = (share * 100.0, self.entries("task").count());
        format!(
            "{percent:.1} % of a core, {memory:.0} MiB of memory, {disk:.0} MiB of disk, {threads} threads, {sockets} sockets"
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn measure(count: usize) {
    let (dir, mut hosts, mut addresses) = (directory(), Vec::new(), Vec::new());
    let dirs = VOTERS.map(|id| dir.path().join(id.to_string()));
    for dir in &dirs {
        let mut command = Command::new(std::env::current_exe().expect("it has a path"));
        command
            .arg("host")
            .arg(dir)
            .arg(count.to_string())
            .args(&addresses);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut host = Process(child, output.lines());
        addresses.push(host.line());
        hosts.push(host);
    }
    let write_everywhere = |hosts: &mut [Process]| {
        hosts.iter_mut().for_each(Process::ask_to_write);
        assert!(hosts.iter_mut().all(|host| host.line() == "written"));
    };
    write_everywhere(&mut hosts);
    sleep(SETTLING);
    let used = |host: &Process| Usage::of(&[host.0.id()], dir.path()).cpu;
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
