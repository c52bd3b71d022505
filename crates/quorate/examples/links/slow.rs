//! Measures a follower with a bandwidth of 1 MB/s under a load of 256 MB.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::core::{ActiveMode, NodeId, ReplicationMode};
use quorate::replication::LinkLimits;
use quorate::transport::{LinkFault, TrafficDirection as Way};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::load::{self, Outcome, Spread, Until};
use crate::modes::{directions, verdict};

/// Size of a command. It is large enough that `mixed` mode sends headers without bodies.
const BYTES: usize = 64 << 10;
/// Number of writes. They take long enough for the follower to fall behind.
const WRITES: u64 = (256 << 20) / BYTES as u64;
const CLIENTS: usize = 16;
const SLOW: u64 = 1_000_000;
/// Number of rounds. Each has a run with the slow follower between two without.
const ROUNDS: usize = 5;
/// Interval between two readings of the link's state.
const LOOK: Duration = Duration::from_millis(10);

/// Result of a run with the slow follower.
struct Seen {
    outcome: Outcome,
    /// Most bytes in flight on the follower's link, and most bytes waiting for its socket.
    held: (u64, u64),
    caught_up: Duration,
    equal: bool,
    /// Active modes of the link, in order.
    flows: Vec<String>,
}

/// A run with the slow follower and the two without it.
struct Round {
    free: [Outcome; 2],
    slow: Seen,
}

impl Round {
    async fn run(direction: ReplicationMode) -> Self {
        let before = undisturbed(direction).await;
        let slow = disturbed(direction).await;
        let free = [before, undisturbed(direction).await];
        Self { free, slow }
    }

    /// Returns a latency percentile in seconds, without and with the slow follower.
    fn percentiles(&self, percent: usize) -> [f64; 2] {
        let [before, after] = self.free.each_ref().map(|free| free.percentile(percent));
        let slow = self.slow.outcome.percentile(percent);
        [(before + after) / 2, slow].map(|time| time.as_secs_f64())
    }

    /// Returns the ratio of a percentile with the slow follower to that without.
    fn ratio(&self, percent: usize) -> f64 {
        let [free, slow] = self.percentiles(percent);
        slow / free
    }

    /// Returns the ratio between the two runs without the slow follower, which shows the noise of the host.
    fn noise(&self) -> f64 {
        let [before, after] = self.free.each_ref().map(|free| free.percentile(50));
        after.as_secs_f64() / before.as_secs_f64()
    }
}

/// Returns `true` if all limits were kept.
pub(crate) async fn run() -> bool {
    println!(
        "one follower behind {SLOW} B/s, 256 MB in commands of 64 KiB, {CLIENTS} clients, 3 members, raft, fsync\n\
         medians (least to most) of {ROUNDS} rounds: a run with it between two without; noise: the same of these two"
    );
    println!(
        "{:<6} {:>8} {:>8}  {:<18} {:<18} {:<18} {:>9} {:>11} {:>9}  flows",
        "",
        "p50 free",
        "p50 slow",
        "ratio",
        "of p99",
        "noise",
        "held (MB)",
        "socket (MB)",
        "caught up"
    );
    let mut holds = true;
    for direction in directions() {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(Round::run(direction).await);
        }
        holds &= report(direction, &rounds);
    }
    let bound = LinkLimits::default().held_max();
    println!("bound of what may be held: {:.1} MB\n", bound as f64 / 1e6);
    holds
}

/// Prints the results of a replication mode. Returns `true` if its rounds kept their limits and the median ratio is low
/// enough.
fn report(direction: ReplicationMode, rounds: &[Round]) -> bool {
    let of = |value: &dyn Fn(&Round) -> f64| Spread::of(rounds.iter().map(value));
    let ratio = of(&|round| round.ratio(50));
    let most = |value: &dyn Fn(&Seen) -> u64| rounds.iter().map(|round| value(&round.slow)).max();
    let held = most(&|seen| seen.held.0).unwrap_or_default();
    let socket = most(&|seen| seen.held.1).unwrap_or_default();
    let caught_up = rounds.iter().map(|round| round.slow.caught_up).max();
    let kept = |Seen { equal, flows, .. }: &Seen| {
        *equal && (direction != ReplicationMode::Auto || *flows == ["push", "pull", "push"])
    };
    let kept = rounds.iter().all(|round| kept(&round.slow));
    let fine = ratio.middle <= 1.2 && held <= LinkLimits::default().held_max() && kept;
    println!(
        "{:<6} {:>5.1} ms {:>5.1} ms  {:<18} {:<18} {:<18} {:>9.2} {:>11.2} {:>9.2?}  {}  {}",
        direction.name(),
        of(&|round| round.percentiles(50)[0]).middle * 1e3,
        of(&|round| round.percentiles(50)[1]).middle * 1e3,
        ratio.to_string(),
        of(&|round| round.ratio(99)).to_string(),
        of(&Round::noise).to_string(),
        held as f64 / 1e6,
        socket as f64 / 1e6,
        caught_up.unwrap_or_default(),
        flows(rounds),
        verdict(fine)
    );
    fine
}

/// Formats the active modes of the link. If the rounds differ, each is listed.
fn flows(rounds: &[Round]) -> String {
    let mut all: Vec<_> = rounds
        .iter()
        .map(|round| round.slow.flows.join(" "))
        .collect();
    all.dedup();
    all.join(", ")
}

async fn undisturbed(direction: ReplicationMode) -> Outcome {
    let cluster = Cluster::start(direction, 0).await;
    let leader = cluster.leader().await;
    let outcome = load::run(
        &cluster.members[leader..=leader],
        CLIENTS,
        BYTES,
        Until::Writes(WRITES),
    )
    .await;
    cluster.stop().await;
    outcome
}

async fn disturbed(direction: ReplicationMode) -> Seen {
    let cluster = Arc::new(Cluster::start(direction, 0).await);
    let leader = cluster.leader().await;
    let victim = NodeId((leader as u64 + 1) % 3 + 1);
    let faults = cluster.members[leader].faults();
    faults.set(victim, Way::Out, LinkFault::bandwidth(SLOW));
    let watched = Arc::new(Mutex::new(Watched::default()));
    let watching = watch(Arc::clone(&cluster), leader, victim, Arc::clone(&watched));
    let watching = tokio::spawn(watching);
    let members = &cluster.members[leader..=leader];
    let outcome = load::run(members, CLIENTS, BYTES, Until::Writes(WRITES)).await;
    // The load can end before the follower counts as behind.
    sleep(2 * LinkLimits::default().behind_after).await;
    cluster.members[leader].faults().clear(victim, Way::Out);
    let (caught_up, equal) = cluster.settled().await;
    restored(&cluster, leader, victim).await;
    watching.abort();
    // The task may be cancelled between two readings.
    let _ = watching.await;
    let Watched { held, flows } =
        std::mem::take(&mut *watched.lock().expect("nobody panics with it"));
    if let Ok(cluster) = Arc::try_unwrap(cluster) {
        cluster.stop().await;
    }
    Seen {
        outcome,
        held,
        caught_up,
        equal,
        flows,
    }
}

/// Waits until the link is back in its first mode, up to a timeout, and for a few more readings.
async fn restored(cluster: &Cluster, leader: usize, victim: NodeId) {
    let end = Instant::now() + 5 * LinkLimits::default().restore_after;
    let behind = [ActiveMode::Pull, ActiveMode::Catchup];
    loop {
        let link = cluster.flow(leader, victim).await;
        let adapts = matches!(
            link.direction,
            ReplicationMode::Mixed | ReplicationMode::Auto
        );
        if !adapts || !behind.contains(&link.flow) || Instant::now() > end {
            break;
        }
        sleep(10 * LOOK).await;
    }
    sleep(10 * LOOK).await;
}

#[derive(Default)]
struct Watched {
    held: (u64, u64),
    flows: Vec<String>,
}

/// Records the state of the link until it is cancelled.
async fn watch(cluster: Arc<Cluster>, leader: usize, victim: NodeId, watched: Arc<Mutex<Watched>>) {
    loop {
        let (flying, waiting) = cluster.held(leader, victim).await;
        let flow = cluster.flow(leader, victim).await.flow.to_string();
        {
            let mut watched = watched.lock().expect("nobody panics with it");
            watched.held = (watched.held.0.max(flying), watched.held.1.max(waiting));
            if watched.flows.last() != Some(&flow) {
                watched.flows.push(flow);
            }
        }
        sleep(LOOK).await;
    }
}
