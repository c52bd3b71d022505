//! The fourth process: it starts, kills and upgrades the members, puts jobs, and has a worker.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpListener;
use std::process::{self, Child, Stdio};

use quorate::{Client, ClientConfig, ClientError, ClusterId, Position, ReadLevel};
use quorate::{RequestError, TypedStateMachine};
use tokio::sync::mpsc;

use super::Result;
use super::queue::{Command, Queue};

/// Processes of the members. Each ends when its standard input is closed.
struct Cluster {
    members: [Option<Child>; 3],
    /// The members listen on the six ports above this one.
    port: u16,
    dir: tempfile::TempDir,
}

impl Cluster {
    fn new() -> Result<Self> {
        // Below the ports that the system hands out, so that nobody takes one while its member is down.
        let mut ports = (20_000 + process::id() as u16 % 1000 * 7..30_000).step_by(7);
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let port = ports.find(|port| (1..=6).all(|above| is_free(port + above)));
        Ok(Self {
            members: [None, None, None],
            port: port.ok_or("no free ports")?,
            dir: tempfile::tempdir()?,
        })
    }

    /// Starts this program as a member, after a kill of the former process.
    fn start(&mut self, id: u16, version: u16) -> Result {
        self.kill(id)?;
        let dir = self.dir.path().join(id.to_string());
        let member = format!("{version} {id} {} {}", self.port, dir.display());
        let mut program = process::Command::new(std::env::current_exe()?);
        if cfg!(test) {
            program.args(["--exact", "a_job_queue_survives_a_kill_and_an_upgrade"]);
        }
        program.env("JOBS_MEMBER", member).stdin(Stdio::piped());
        self.members[usize::from(id - 1)] = Some(program.stdout(Stdio::null()).spawn()?);
        Ok(())
    }

    fn kill(&mut self, id: u16) -> Result {
        if let Some(mut member) = self.members[usize::from(id - 1)].take() {
            member.kill()?;
            member.wait()?;
        }
        Ok(())
    }

    fn order_switch(&mut self) -> Result {
        let orders = self.members[0].as_mut().and_then(|one| one.stdin.as_mut());
        Ok(writeln!(orders.ok_or("member 1 is down")?, "switch")?)
    }

    fn client(&self, members: &[u16]) -> Client<Queue> {
        let address = |id| format!("127.0.0.1:{}", self.port + 3 + id);
        Client::new(ClientConfig::new(ClusterId(1), members.iter().map(address)))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in 1..=3 {
            let _ = self.kill(id);
        }
    }
}

/// Waits on the feed for jobs, and reports each one that it has done.
async fn work(client: Client<Queue>, done: mpsc::Sender<u64>) -> Result {
    let mut feed = client.feed(Position(1));
    loop {
        if let Command::Put | Command::Sweep = feed.next().await?.command {
            while let Some(job) = client.execute(&Command::Take).await?.reply {
                if let Some(job) = client.execute(&Command::Done(job)).await?.reply {
                    done.send(job).await?;
                }
            }
        }
    }
}

/// Puts five jobs, and waits until the worker has done them and those in `open`, each once.
async fn put_jobs(
    client: &Client<Queue>,
    mut open: BTreeSet<u64>,
    done: &mut mpsc::Receiver<u64>,
) -> Result {
    for _ in 0..5 {
        open.extend(client.execute(&Command::Put).await?.reply);
    }
    while !open.is_empty() {
        let job = done.recv().await.ok_or("the worker has failed")?;
        assert!(open.remove(&job), "job {job} was put or done twice");
    }
    Ok(())
}

/// Runs the example.
pub(crate) async fn run() -> Result {
    let mut cluster = Cluster::new()?;
    (1..=3).try_for_each(|id| cluster.start(id, 1))?;
    let client = cluster.client(&[1, 2, 3]);

    client.execute(&Command::Put).await?;
    let abandoned = client.execute(&Command::Take).await?.reply;
    let (report, mut done) = mpsc::channel(16);
    let worker = tokio::spawn(work(client.clone(), report));
    put_jobs(&client, abandoned.into_iter().collect(), &mut done).await?;
    println!("the worker has done 6 jobs, also an abandoned one that the leader swept back");

    cluster.kill(1)?;
    put_jobs(&client, BTreeSet::new(), &mut done).await?;
    println!("5 more after member 1 was killed");

    for id in 1..=3 {
        cluster.start(id, 2)?;
        put_jobs(&client, BTreeSet::new(), &mut done).await?;
        let early = client.execute(&Command::Cancel(0)).await;
        assert_eq!(early, Err(RequestError::NOT_SWITCHED.into()));
        println!("5 more with version 2 on member {id}; the new command is still rejected");
    }

    // The order fails as long as a member is not back, so it is repeated.
    while let Err(error) = client.execute(&Command::Cancel(0)).await {
        assert_eq!(error, ClientError::from(RequestError::NOT_SWITCHED));
        cluster.order_switch()?;
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    put_jobs(&client, BTreeSet::new(), &mut done).await?;
    println!("5 more after the switch; the new command is applied");

    worker.abort();
    assert_eq!(client.read(ReadLevel::Lease, &()).await?.reply, 0);
    let state = client.state(ReadLevel::Linearizable).await?.reply;
    for id in 1..=3 {
        let other = cluster.client(&[id]).state(ReadLevel::Linearizable).await?;
        assert_eq!(other.reply, state);
    }
    assert!(state.version_in_force() == 2 && state.takes >= Some(5));
    println!("all members agree: {state:?}");
    Ok(())
}
