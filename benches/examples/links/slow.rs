//! Measures a follower with a bandwidth of 1 MB/s under a load of 256 MB.

use std::time::{Duration, Instant};

use quorate_benches::cluster::{Nodes, closed_count};
use quorate_benches::journal::directory;
use quorate_core::{ActiveMode, LinkStatus, NodeId, ReplicationMode};
use quorate_load::Latency;
use quorate_load::rounds::{LEGEND, Ratio, alternate, median};
use quorate_load::table::Table;
use quorate_replication::LinkLimits;
use quorate_transport::{Lane, LinkFault, TrafficDirection};
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::cluster::{Clients, settles, start};
use crate::verdict;

/// Size of a command. It is large enough that `mixed` mode sends headers without bodies.
const BYTES: usize = 64 << 10;
/// Number of writes. They take long enough for the follower to fall behind.
const WRITES: u64 = (256 << 20) / BYTES as u64;
const CLIENTS: usize = 16;
const SLOW: u64 = 1_000_000;
const ROUNDS: usize = 5;
/// Interval between two readings of the link's state.
const LOOK: Duration = Duration::from_millis(10);

/// Result of a run. One without the slow follower has only its latency.
#[derive(Default)]
struct Seen {
    latency: Latency,
    /// Most bytes in flight on the follower's link.
    held: u64,
    /// Most bytes waiting for its socket.
    socket: u64,
    caught_up: Duration,
    equal: bool,
    /// Active modes of the link, in order.
    flows: Vec<String>,
}

/// Returns `true` if all rounds kept their limits, and the follower hardly delayed the commits.
pub(crate) fn run(runtime: &Runtime, modes: &[ReplicationMode]) -> bool {
    println!(
        "one follower behind {SLOW} B/s, 256 MB in commands of 64 KiB, {CLIENTS} clients, 3 members, raft, fsync; medians of {ROUNDS} rounds"
    );
    let header = "|p50 free|p50 slow|ratio|of p99|held (MB)|socket (MB)|caught up|flows|";
    let (mut table, mut holds) = (Table::new(header.split('|')), true);
    let bound = LinkLimits::default().held_max();
    for &mode in modes {
        let runs = alternate(ROUNDS, &mut [false, true], |it| {
            runtime.block_on(measure(mode, *it))
        });
        let millis = |place: usize, share| -> Vec<_> {
            let micros = runs[place].iter().map(|seen| seen.latency.at(share));
            micros
                .map(|it| it.unwrap_or_default() as f64 / 1e3)
                .collect()
        };
        let [p50, p99] = [0.5, 0.99].map(|share| Ratio::of(&millis(1, share), &millis(0, share)));
        let slow = || runs[1].iter();
        let most = |bytes: fn(&Seen) -> u64| slow().map(bytes).max().unwrap_or_default();
        let adapts =
            |seen: &Seen| mode != ReplicationMode::Auto || seen.flows == ["push", "pull", "push"];
        let kept = slow().all(|seen| seen.equal && seen.held <= bound && adapts(seen));
        let fine = kept && p50.value() <= 1.2;
        holds &= fine;
        // If the rounds differ, each is listed.
        let mut flows: Vec<_> = slow().map(|seen| seen.flows.join(" ")).collect();
        flows.dedup();
        let caught_up = slow().map(|seen| seen.caught_up).max();
        table.row([
            mode.name(),
            &format!("{:.1} ms", median(&millis(0, 0.5))),
            &format!("{:.1} ms", median(&millis(1, 0.5))),
            &p50.describe("longer", "shorter"),
            &p99.describe("longer", "shorter"),
            &format!("{:.2}", most(|seen| seen.held) as f64 / 1e6),
            &format!("{:.2}", most(|seen| seen.socket) as f64 / 1e6),
            &format!("{:.2?}", caught_up.unwrap_or_default()),
            &flows.join(", "),
            verdict(fine),
        ]);
    }
    println!("{table}\n{LEGEND}");
    println!("bound of what may be held: {:.1} MB\n", bound as f64 / 1e6);
    holds
}

async fn measure(mode: ReplicationMode, is_slow: bool) -> Seen {
    let dir = directory();
    let cluster = start(mode, 0, &dir).await;
    let (clients, mut seen) = (Clients::of([cluster.leader().clone()]), Seen::default());
    let load = closed_count(&clients, CLIENTS, BYTES, WRITES);
    if is_slow {
        let leader = cluster.leader().status().borrow().log.leader;
        let follower = NodeId(leader.map_or(1, NodeId::get) % 3 + 1);
        let faults = cluster.leader().faults();
        faults.set(follower, TrafficDirection::Out, LinkFault::bandwidth(SLOW));
        let run = async {
            load.await;
            // The load can end before the follower counts as behind.
            sleep(2 * LinkLimits::default().behind_after).await;
            faults.clear(follower, TrafficDirection::Out);
            let began = Instant::now();
            let equal = settles(&cluster).await;
            let caught_up = began.elapsed();
            restored(&cluster, follower).await;
            (caught_up, equal)
        };
        (seen.caught_up, seen.equal) = tokio::select! {
            outcome = run => outcome,
            () = watch(&cluster, follower, &mut seen) => unreachable!("it ends with the run"),
        };
    } else {
        load.await;
    }
    cluster.stop().await;
    seen.latency = clients.outcomes().latency;
    seen
}

/// Returns the state of the leader's link to a member.
async fn link(cluster: &Nodes, to: NodeId) -> LinkStatus {
    let links = cluster.leader().replication_links().await.expect("it runs");
    let link = links.into_iter().find(|link| link.peer == to);
    link.expect("it is a peer")
}

/// Waits until the link is back in its first mode, up to a timeout, and for a few more readings.
async fn restored(cluster: &Nodes, follower: NodeId) {
    let end = Instant::now() + 5 * LinkLimits::default().restore_after;
    let is_behind = |link: LinkStatus| {
        [ReplicationMode::Mixed, ReplicationMode::Auto].contains(&link.direction)
            && [ActiveMode::Pull, ActiveMode::Catchup].contains(&link.flow)
    };
    while is_behind(link(cluster, follower).await) && Instant::now() < end {
        sleep(10 * LOOK).await;
    }
    sleep(10 * LOOK).await;
}

/// Records the state of the link until it is cancelled.
async fn watch(cluster: &Nodes, follower: NodeId, seen: &mut Seen) {
    loop {
        let LinkStatus { flying, flow, .. } = link(cluster, follower).await;
        let lanes = cluster.leader().links().into_iter();
        let bulk = lanes.filter(|lane| lane.peer == follower && lane.lane == Lane::Bulk);
        let waiting = bulk.map(|lane| lane.bytes_waiting as u64).sum();
        (seen.held, seen.socket) = (seen.held.max(flying), seen.socket.max(waiting));
        seen.flows.push(flow.to_string());
        seen.flows.dedup();
        sleep(LOOK).await;
    }
}
