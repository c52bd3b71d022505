//! Measures how long a copy needs to catch up over a limited link, while the writes go on.
//!
//! Three members run `raft/push`, as a `Cluster` does, with the smallest budget and a state of ten
//! times that. The least possible time is the size of the state, divided by what the link carries
//! beyond the writes.
//!
//! The program fails if a goal is missed. It takes about a quarter of an hour, and 6 GB on disk.
//!
//! A disk has to write a complete snapshot before the log is full, which is 8 s here. The members
//! share one, so point `QUORATE_BENCH_DIR` at a tmpfs unless it writes 500 MB/s.
//!
//! ```text
//! cargo run --release -p quorate-benches --example catching_up -- [megabits a second]
//! ```

use std::error::Error;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_benches::cluster::{Nodes, Tally, VOTERS};
use quorate_benches::journal::directory;
use quorate_core::{ByteBudget, Durability, NodeId, Position, ReplicationMode};
use quorate_node::{Node, NodeConfig, StartError};
use quorate_raft::{Raft, RaftConfig};
use quorate_replication::{Linked, LinkedConfig};
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

const BUDGET: u64 = ByteBudget::MIN;
const STATE_BYTES: u64 = 10 * BUDGET;
const COMMAND_BYTES: u64 = 32 << 10;
const WRITERS: u64 = 16;
/// Lag up to which the copy counts as live here. A `Cluster` allows five times as much.
const LAG_MAX: Duration = Duration::from_secs(1);
const GIVE_UP: Duration = Duration::from_mins(15);
const LATE: NodeId = NodeId(3);

type Failure = Box<dyn Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let megabits = std::env::args().nth(1);
    let link = megabits.map_or(Ok(50), |text| text.parse::<u64>())? * 125_000;
    let goals = [below_the_link(link).await?, above_the_link(link).await?];
    if goals.contains(&false) {
        return Err("a goal is missed".into());
    }
    Ok(())
}

/// Lets an empty copy catch up under writes at half the link's rate, and again after an absence.
async fn below_the_link(link: u64) -> Result<bool, Failure> {
    let dir = directory();
    let majority = start_majority(dir.path()).await;
    let empty = catch_up(&majority, dir.path(), link, link / 2).await?;
    let least = STATE_BYTES as f64 / (link / 2) as f64;
    let ratio = empty.took.as_secs_f64() / least;
    println!("empty copy, writes at half the link's rate: {empty}");
    println!("  {ratio:.2} times the least possible time; the goal is 1.3");

    write(majority.leader(), STATE_BYTES / 20).await;
    let absent = catch_up(&majority, dir.path(), link, 0).await?;
    let share = absent.received as f64 / STATE_BYTES as f64;
    println!("copy that has missed a twentieth of the state: {absent}");
    println!("  {share:.3} of the state's bytes; the goal is 0.1");
    majority.stop().await;
    Ok(ratio <= 1.3 && empty.refused == 0 && !empty.was_slowed && share <= 0.1)
}

/// Lets an empty copy catch up while the clients try to write twice the link's rate.
async fn above_the_link(link: u64) -> Result<bool, Failure> {
    let dir = directory();
    let majority = start_majority(dir.path()).await;
    let empty = catch_up(&majority, dir.path(), link, 2 * link).await?;
    println!("empty copy, writes at twice the link's rate: {empty}");
    majority.stop().await;
    Ok(empty.was_slowed)
}

fn config(id: NodeId, dir: &Path) -> NodeConfig {
    let mut config = Nodes::config(id, Durability::Fsync, dir);
    config.replica.budget = ByteBudget::of(BUDGET);
    config.replica.snapshot_every_bytes = config.replica.budget.snapshot_every();
    config.replica.command_bytes_max = 1 << 20;
    config
}

async fn start(config: NodeConfig, state_bytes: u64) -> Result<Node<Tally>, StartError> {
    let raft = RaftConfig::new(config.id, &VOTERS);
    let machine = move || Tally::heavy(state_bytes as usize);
    let id = config.id;
    let linked = move |life| LinkedConfig::new(raft, id, life, &VOTERS, ReplicationMode::Push);
    Node::start_with::<Linked<Raft>>(config, linked, machine).await
}

async fn start_majority(dir: &Path) -> Nodes {
    let configs = [1, 2].map(|id| config(NodeId(id), dir));
    let majority = Nodes::start_each(configs.into(), |config| start(config, STATE_BYTES)).await;
    // The logs have to drop their first entries, or the late member would get those instead.
    let has_all = |member: &Node<Tally>| member.status().borrow().log.compacted == Position::ZERO;
    while majority.members().iter().any(has_all) {
        write(majority.leader(), BUDGET / 16).await;
    }
    majority
}

fn command() -> Bytes {
    vec![7; COMMAND_BYTES as usize].into()
}

/// Writes so many bytes, and waits while the log is full.
async fn write(leader: &Node<Tally>, bytes: u64) {
    for _ in 0..bytes / COMMAND_BYTES {
        while leader.propose(command()).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Starts clients that write at this rate together, and count the writes that fail.
fn start_writers(leader: &Node<Tally>, rate: u64, refused: &Arc<AtomicU64>) -> JoinSet<()> {
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS.min(rate) {
        let (leader, refused) = (leader.clone(), Arc::clone(refused));
        let pause = Duration::from_secs_f64((WRITERS * COMMAND_BYTES) as f64 / rate as f64);
        writers.spawn(async move {
            let mut ticks = interval(pause);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                ticks.tick().await;
                let failed = leader.propose(command()).await.is_err();
                refused.fetch_add(u64::from(failed), Ordering::Relaxed);
            }
        });
    }
    writers
}

/// Outcome of one catching up.
struct Run {
    took: Duration,
    /// Bytes that the copy has received.
    received: u64,
    /// Bytes that the clients have written.
    written: u64,
    refused: u64,
    was_slowed: bool,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, refused) = (self.took.as_secs_f64(), self.refused);
        let (received, written) = (self.received >> 20, self.written >> 20);
        let slowed = if self.was_slowed {
            "slowed"
        } else {
            "not slowed"
        };
        write!(
            f,
            "live after {seconds:.1} s, {received} MiB received, {written} MiB written, \
             {refused} writes refused, {slowed}"
        )
    }
}

/// Starts the late member behind a link with this rate, and stops it once it is live.
async fn catch_up(majority: &Nodes, dir: &Path, link: u64, rate: u64) -> Result<Run, Failure> {
    let late = start(config(LATE, dir), 0).await?;
    for member in majority.members() {
        let id = member.status().borrow().id;
        (late.faults()).set(id, TrafficDirection::In, LinkFault::bandwidth(link));
        late.set_peer(id, member.address());
        member.set_peer(LATE, late.address());
    }
    let (leader, refused) = (majority.leader(), Arc::default());
    let committed = || leader.status().borrow().log.committed;
    let (began, first) = (Instant::now(), committed());
    let writers = start_writers(leader, rate, &refused);
    let mut was_slowed = false;
    loop {
        let goal = committed();
        sleep(LAG_MAX).await;
        was_slowed |= leader.look(|copy| copy.slows_writes_for.is_some());
        if late.status().borrow().applied >= goal && late.look(|copy| copy.fetch.is_none()) {
            break;
        }
        if began.elapsed() > GIVE_UP {
            return Err("the copy does not catch up".into());
        }
    }
    let run = Run {
        took: began.elapsed(),
        received: late.links().iter().map(|lane| lane.bytes_received).sum(),
        written: (committed().get() - first.get()) * COMMAND_BYTES,
        refused: refused.load(Ordering::Relaxed),
        was_slowed,
    };
    drop(writers);
    late.stop().await;
    Ok(run)
}
