//! Measures links between real members in one process, over loopback and real disks, with injected
//! network faults.
//!
//! ```text
//! cargo run --release -p quorate-benches --example links -- slow | delay | learners | switch | all
//! ```
//! `slow` and `delay` accept the name of a replication mode, to measure only that one.

mod cluster;
mod slow;

use std::process::ExitCode;
use std::time::Duration;

use quorate_benches::cluster::{closed_count, closed_loop};
use quorate_benches::journal::directory;
use quorate_core::{NodeId, ReadLevel, ReplicationMode};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::rounds::{Ratio, alternate};
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::runtime::Runtime;
use tokio::time::sleep;

use self::cluster::{Clients, settles, start};

fn main() -> ExitCode {
    let runtime = Runtime::new().expect("a runtime starts");
    let [wanted, mode] = [1, 2].map(|place| std::env::args().nth(place));
    let mut modes = ReplicationMode::ALL.to_vec();
    modes.retain(|it| mode.as_ref().is_none_or(|mode| mode == it.name()));
    let scenarios: [(&str, &dyn Fn() -> bool); 4] = [
        ("slow", &|| slow::run(&runtime, &modes)),
        ("delay", &|| delay(&runtime, &modes)),
        ("learners", &|| runtime.block_on(learners())),
        ("switch", &|| runtime.block_on(switch())),
    ];
    let wanted = wanted.unwrap_or_default();
    let chosen = scenarios
        .iter()
        .filter(|(name, _)| wanted == "all" || wanted == *name);
    let Some(holds) = chosen.map(|(_, run)| run()).reduce(|all, one| all && one) else {
        eprintln!("usage: links slow | delay | learners | switch | all");
        return ExitCode::from(2);
    };
    ExitCode::from(u8::from(!holds))
}

/// Returns the result of a check in words.
fn verdict(holds: bool) -> &'static str {
    if holds { "holds" } else { "FALLS SHORT" }
}

/// Measures throughput with a delay on every link. Returns `true` if push mode keeps it.
fn delay(runtime: &Runtime, modes: &[ReplicationMode]) -> bool {
    const BYTES: usize = 1 << 10;
    /// More than fit into the delay at full rate, or the links would be idle.
    const CLIENTS: usize = 65_536;
    const DELAY: Duration = Duration::from_millis(100);
    const LASTS: Duration = Duration::from_secs(5);
    const ROUNDS: usize = 3;
    println!(
        "{DELAY:?} on every link and way, {CLIENTS} clients, commands of {BYTES} B, 3 members, raft, fsync; medians of {ROUNDS} rounds"
    );
    let rate = async |mode, is_delayed: bool| {
        let dir = directory();
        let cluster = start(mode, 0, &dir).await;
        for (own, member) in (1..).zip(cluster.members()) {
            for peer in (1..=3).filter(|peer| is_delayed && *peer != own) {
                let fault = LinkFault::delay(DELAY);
                member
                    .faults()
                    .set(NodeId(peer), TrafficDirection::Out, fault);
            }
        }
        let clients = Clients::of([cluster.leader().clone()]);
        // This load lets the send window adapt to the delay.
        closed_loop(&clients, CLIENTS, BYTES, LASTS / 4).await;
        let clients = Clients::of([cluster.leader().clone()]);
        let rate = closed_loop(&clients, CLIENTS, BYTES, LASTS).await;
        cluster.stop().await;
        rate * clients.outcomes().acknowledged_share()
    };
    let (mut table, mut holds) = (Comparison::default(), true);
    for &mode in modes {
        let rates = alternate(ROUNDS, &mut [false, true], |it| {
            runtime.block_on(rate(mode, *it))
        });
        holds &= mode != ReplicationMode::Push || Ratio::of(&rates[1], &rates[0]).value() >= 0.8;
        let rows = Row::each(&["without delay", "with delay"], rates);
        table.push(mode.name(), Unit::Rate("commits/s"), rows);
    }
    println!("{table}\npush keeps 80 % of its rate: {}\n", verdict(holds));
    holds
}

/// Returns `true` if ten learners cost the leader at most half of the traffic of two followers.
async fn learners() -> bool {
    const BYTES: usize = 4 << 10;
    const CLIENTS: usize = 32;
    println!(
        "bytes that the leader hands to its sockets, 32 MB in commands of 4 KiB, 3 members, raft, mixed, fsync"
    );
    let measure = async |learners| {
        let dir = directory();
        let cluster = start(ReplicationMode::Mixed, learners, &dir).await;
        let sent = || {
            cluster
                .leader()
                .links()
                .iter()
                .map(|link| link.bytes_sent)
                .sum::<u64>()
        };
        let (before, clients) = (sent(), Clients::of([cluster.leader().clone()]));
        closed_count(&clients, CLIENTS, BYTES, (32 << 20) / BYTES as u64).await;
        let equal = settles(&cluster).await;
        let megabytes = (sent() - before) as f64 / 1e6;
        cluster.stop().await;
        (megabytes, equal)
    };
    let ((alone, _), (with, equal)) = (measure(0).await, measure(10).await);
    let ratio = Ratio::of(&[with], &[alone]);
    let holds = ratio.value() <= 1.5 && equal;
    println!(
        "two followers {alone:.1} MB, two followers and ten learners {with:.1} MB, ratio {ratio}, all equal: {equal}  {}\n",
        verdict(holds)
    );
    holds
}

/// Changes the mode of every link all the time. Returns `true` if no command is lost or reordered.
async fn switch() -> bool {
    const CLIENTS: usize = 64;
    const EVERY: Duration = Duration::from_millis(200);
    const LASTS: Duration = Duration::from_secs(10);
    println!(
        "every link directed anew every {EVERY:?} for {LASTS:?}, {CLIENTS} clients on all 3 members, raft, fsync"
    );
    let dir = directory();
    let cluster = start(ReplicationMode::Push, 0, &dir).await;
    let turn = async {
        for turn in 0..usize::MAX {
            let modes = ReplicationMode::ALL.into_iter().cycle().skip(turn);
            for (member, mode) in cluster.members().iter().zip(modes) {
                // If the queue is full, this change is skipped.
                let _ = member.set_replication_mode(None, mode);
            }
            sleep(EVERY).await;
        }
    };
    let clients = Clients::of(cluster.members());
    let rate = tokio::select! {
        rate = closed_loop(&clients, CLIENTS, 1 << 10, LASTS) => rate,
        () = turn => unreachable!("the modes change until the load ends"),
    };
    let equal = settles(&cluster).await;
    let applied = cluster
        .leader()
        .read(ReadLevel::Linearizable, |tally, _| tally.commands());
    let applied = applied.await.expect("there is a leader");
    cluster.stop().await;
    let outcomes = clients.outcomes();
    let (least, unknown) = (outcomes.latency.count(), outcomes.unknown);
    let holds = equal && (least..=least + unknown).contains(&applied);
    println!(
        "{least} acknowledged ({:.0}/s), {unknown} unknown, {applied} applied on every member, equal: {equal}  {}\n",
        rate * outcomes.acknowledged_share(),
        verdict(holds)
    );
    holds
}
