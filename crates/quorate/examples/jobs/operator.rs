//! The operator's process: it starts, kills and upgrades the hosts, while it puts jobs and does them.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{self, Child, Stdio};
use std::time::Duration;

use quorate::{Client, ClusterClient, ErrorKind};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, block_in_place};

use super::Result;
use super::queue::{Command, Queue};

/// Processes of the hosts. Each ends when its standard input is closed.
struct Hosts {
    running: [Option<Child>; 4],
    /// The hosts listen on the eight ports above this one.
    port: u16,
    dir: tempfile::TempDir,
}

impl Hosts {
    fn new() -> Result<Self> {
        // Below the ports that the system hands out, so that nobody takes one while its host is down.
        let mut ports = (20_000 + process::id() as u16 % 1000 * 9..30_000).step_by(9);
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let port = ports.find(|port| (1..=8).all(|above| is_free(port + above)));
        Ok(Self {
            running: Default::default(),
            port: port.ok_or("no free ports")?,
            dir: tempfile::tempdir()?,
        })
    }

    /// Starts this program as a host, after a kill of the former process.
    fn start(&mut self, id: usize, version: u16) -> Result {
        self.kill(id)?;
        let dir = self.dir.path().join(id.to_string());
        let host = format!("{version} {id} {} {}", self.port, dir.display());
        let mut program = process::Command::new(std::env::current_exe()?);
        if cfg!(test) {
            program.args([
                "--nocapture",
                "--quiet",
                "--ignored",
                "a_job_queue_survives",
            ]);
        }
        program.env("JOBS_HOST", host).stdin(Stdio::piped());
        self.running[id - 1] = Some(program.stdout(Stdio::piped()).spawn()?);
        Ok(())
    }

    fn kill(&mut self, id: usize) -> Result {
        if let Some(mut host) = self.running[id - 1].take() {
            host.kill()?;
            host.wait()?;
        }
        Ok(())
    }

    /// Gives a host an order, and waits until the cluster has settled.
    fn order(&mut self, id: usize, order: &str) -> Result<bool> {
        let host = self.running[id - 1].as_mut().ok_or("the host is down")?;
        writeln!(host.stdin.as_mut().ok_or("no input")?, "{order}")?;
        let lines = BufReader::new(host.stdout.as_mut().ok_or("no output")?).lines();
        let mut lines = lines.map_while(std::io::Result::ok);
        let answer =
            block_in_place(|| lines.find_map(|line| line.strip_prefix("done: ")?.parse().ok()));
        Ok(answer.ok_or("the host has ended")?)
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for id in 1..=4 {
            let _ = self.kill(id);
        }
    }
}

/// Puts jobs until it is told to stop, and returns their numbers.
async fn produce(jobs: Client<Queue>, mut stop: oneshot::Receiver<()>) -> Result<Vec<u64>> {
    let mut put = Vec::new();
    while tokio::time::timeout(Duration::from_millis(20), &mut stop)
        .await
        .is_err()
    {
        put.extend(jobs.execute(&Command::Put).await?.reply);
    }
    Ok(put)
}

/// Sleeps until a job waits, and reports each one that it has completed.
async fn work(jobs: Client<Queue>, done: mpsc::UnboundedSender<u64>) -> Result {
    loop {
        let mut waiting = jobs.watch(&());
        while waiting.next().await?.reply == 0 {}
        while let Some(job) = jobs.execute(&Command::Take).await?.reply {
            if let Some(job) = jobs.execute(&Command::Done(job)).await?.reply {
                done.send(job)?;
            }
        }
    }
}

async fn upgrade(hosts: &mut Hosts, jobs: &Client<Queue>) -> Result {
    for id in 1..=3 {
        let early = jobs.execute(&Command::Cancel(0)).await;
        assert_eq!(early.map_err(|error| error.kind()), Err(ErrorKind::Version));
        hosts.start(id, 2)?;
        hosts.order(id, "wait")?;
        let is_switched = hosts.order(id, "switch")?;
        assert_eq!(is_switched, id == 3, "the switch waits for the last host");
        println!("host {id} was killed, and runs version 2");
    }
    jobs.execute(&Command::Cancel(0)).await?;
    println!("the new command is applied");
    Ok(())
}

/// Runs the example.
pub(crate) async fn run() -> Result {
    let mut hosts = Hosts::new()?;
    (1..=3).try_for_each(|id| hosts.start(id, 1))?;
    hosts.order(1, "wait")?;
    let cluster = ClusterClient::connect(format!("127.0.0.1:{}", hosts.port + 5)).await?;
    let jobs = cluster.log::<Queue>("jobs").await?;

    // Nobody does this job until the leader has swept it back.
    jobs.execute(&Command::Put).await?;
    let mut put = Vec::from_iter(jobs.execute(&Command::Take).await?.reply);
    let (stop, stopped) = oneshot::channel();
    let producer = tokio::spawn(produce(jobs.clone(), stopped));
    let (report, mut reports) = mpsc::unbounded_channel();
    let mut workers: JoinSet<_> = (0..3).map(|_| work(jobs.clone(), report.clone())).collect();

    upgrade(&mut hosts, &jobs).await?;

    hosts.kill(2)?;
    std::fs::remove_dir_all(hosts.dir.path().join("2"))?;
    hosts.start(2, 2)?;
    hosts.order(2, "wait")?;
    println!("host 2 has lost its disk, and has its copy back");

    hosts.start(4, 2)?;
    hosts.order(4, "move")?;
    hosts.kill(1)?;
    println!("the log has moved from host 1 to a new host");

    drop(stop);
    put.extend(producer.await??);
    let mut done = Vec::new();
    while done.len() < put.len() {
        tokio::select! {
            job = tokio::time::timeout(Duration::from_secs(60), reports.recv()) => done.extend(job?),
            Some(failed) = workers.join_next() => failed??,
        }
    }
    done.sort_unstable();
    assert_eq!(done, put);
    println!("each of {} jobs was completed once", put.len());
    Ok(())
}
