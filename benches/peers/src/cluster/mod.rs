//! Clusters in one process, without disks, with closed-loop clients.
//!
//! Quorate's members run as usual and encode every message, with links in memory. Openraft gets the setup of its own
//! benchmark: members call each other without encoding. Each runs on both of tokio's runtimes, because the better one
//! depends on the system and the number of clients. All are compared with the better result of openraft.

mod openraft;

use std::thread;
use std::time::Duration;

use anyhow::Result;
use quorate_benches::cluster::{CLIENTS, Links, Nodes, Service, closed_loop, current_thread};
use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_core::Durability;
use quorate_load::manual::{publish, side_by_side};
use quorate_load::rounds::alternate;
use quorate_paxos::Paxos;
use quorate_raft::Raft;
use tempfile::TempDir;
use tokio::runtime::{Handle, Runtime};

use self::openraft::Openraft;

use crate::ranking::behind_best_peer;

/// Parameters of the measurement.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Rounds of each contender for each number of clients.
    #[arg(long, default_value_t = 35)]
    rounds: usize,
    /// Length of a round in ms.
    #[arg(long, default_value_t = 100)]
    millis: u64,
    /// Size of a command in bytes.
    #[arg(long, default_value_t = 16)]
    payload: usize,
    /// Numbers of closed-loop clients.
    #[arg(long, value_delimiter = ',', default_values_t = CLIENTS)]
    clients: Vec<usize>,
    /// Measure only one contender, for profiling: its name, and `one` or `threads`.
    #[arg(long, num_args = 2)]
    only: Option<Vec<String>>,
}

/// A running cluster, and a function that measures its commits per second with a number of clients.
struct Contender<'a> {
    name: [&'static str; 2],
    rate: Box<dyn Fn(usize) -> f64 + 'a>,
}

impl<'a> Contender<'a> {
    fn new<S: Service>(
        name: [&'static str; 2],
        runtime: &'a Handle,
        service: &S,
        plan: &'a Plan,
    ) -> Self {
        let service = service.clone();
        let rate = move |clients| {
            let time = Duration::from_millis(plan.millis);
            let (service, payload) = (service.clone(), plan.payload);
            run_on(runtime, async move {
                closed_loop(&service, clients, payload, time).await
            })
        };
        Self {
            name,
            rate: Box::new(rate),
        }
    }
}

/// Runs `work` on a thread of the runtime, and waits for its result.
fn run_on<F: Future<Output: Send> + Send + 'static>(runtime: &Handle, work: F) -> F::Output {
    let outcome = runtime.block_on(runtime.spawn(work));
    outcome.expect("the work does not panic")
}

/// Measures everything and prints the table.
///
/// # Errors
/// If there is no runtime, or a cluster does not start.
pub(crate) fn run(plan: &Plan) -> Result<()> {
    println!(
        "three members in one process, memory only, {} B commands; in a runtime of several threads, and in one of one\n",
        plan.payload
    );
    let (threads, one) = (Runtime::new()?, current_thread());
    let places = [
        ("threads", threads.handle().clone()),
        ("one", one.handle().clone()),
    ];
    // Heartbeats have to go on between two measurements. The thread ends with the process.
    thread::spawn(move || one.block_on(std::future::pending::<()>()));
    let (mut contenders, mut clusters) = (Vec::new(), Vec::new());
    for (runtime, place) in &places {
        let (raft, paxos, openraft) = run_on(place, async {
            let dir = TempDir::new()?;
            let raft = Nodes::start::<Raft>(3, Durability::Memory, Links::Direct, &dir).await;
            let paxos = Nodes::start::<Paxos>(3, Durability::Memory, Links::Direct, &dir).await;
            anyhow::Ok((raft, paxos, Openraft::start(3).await?))
        })?;
        contenders.extend([
            Contender::new(["raft", runtime], place, &raft, plan),
            Contender::new(["paxos", runtime], place, &paxos, plan),
            Contender::new(["openraft", runtime], place, &openraft, plan),
        ]);
        clusters.push((place, raft, paxos, openraft));
    }
    contenders.retain(|it| plan.only.as_ref().is_none_or(|only| only == &it.name));
    let mut table = Comparison::default();
    for &clients in &plan.clients {
        let plural = if clients == 1 { "" } else { "s" };
        let setting = format!("{clients} client{plural}");
        eprintln!("measuring {setting}");
        let rates = alternate(plan.rounds, &mut contenders, |it| (it.rate)(clients));
        let rows = contenders.iter().zip(rates);
        let rows = rows.map(|(it, rounds)| Row::new(it.name.join(", "), rounds));
        let rows = behind_best_peer(rows.collect(), |name| name.starts_with("openraft"));
        table.push(setting, Unit::Rate("commits/s"), rows);
    }
    print!("{table}");
    let all: Vec<_> = table.settings().iter().collect();
    let shown = side_by_side(&all, &["raft", "paxos"], &["openraft"]);
    publish("cluster", &shown);
    for (place, raft, paxos, openraft) in clusters {
        run_on(place, async move {
            raft.stop().await;
            paxos.stop().await;
            openraft.stop().await
        })?;
    }
    Ok(())
}
