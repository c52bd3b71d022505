//! Clusters in one process, without disks, with closed-loop clients.
//!
//! Quorate's members run as usual and encode every message, with links in memory. Openraft gets the setup of its own
//! benchmark: members call each other without encoding. Each runs on both of tokio's runtimes, because the better one
//! depends on the system and the number of clients. The better results of each are compared.

mod openraft;
mod place;

use std::time::Duration;

use anyhow::Result;
use quorate_benches::cluster::{CLIENTS, Links, Nodes, Service, closed_loop};
use quorate_core::Durability;
use quorate_load::rounds::{LEGEND, Ratio, alternate};
use quorate_paxos::Paxos;
use quorate_raft::Raft;
use tempfile::TempDir;

use self::openraft::Openraft;
use self::place::Place;
use crate::table::{self, best, cell};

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
        place: &'a Place,
        service: &S,
        plan: &'a Plan,
    ) -> Self {
        let service = service.clone();
        let rate = move |clients| {
            let time = Duration::from_millis(plan.millis);
            let (service, payload) = (service.clone(), plan.payload);
            place.run(async move { closed_loop(&service, clients, payload, time).await })
        };
        Self {
            name,
            rate: Box::new(rate),
        }
    }
}

/// All clusters on one runtime.
struct Field {
    name: &'static str,
    place: Place,
    raft: Nodes,
    paxos: Nodes,
    openraft: Openraft,
}

impl Field {
    fn start(name: &'static str, place: Place) -> Result<Self> {
        let clusters = place.run(async {
            let dir = TempDir::new()?;
            let raft = Nodes::start::<Raft>(3, Durability::Memory, Links::Direct, &dir).await;
            let paxos = Nodes::start::<Paxos>(3, Durability::Memory, Links::Direct, &dir).await;
            anyhow::Ok((raft, paxos, Openraft::start(3).await?))
        });
        let (raft, paxos, openraft) = clusters?;
        Ok(Self {
            name,
            place,
            raft,
            paxos,
            openraft,
        })
    }

    fn contenders<'a>(&'a self, plan: &'a Plan) -> [Contender<'a>; 3] {
        [
            Contender::new(["raft", self.name], &self.place, &self.raft, plan),
            Contender::new(["paxos", self.name], &self.place, &self.paxos, plan),
            Contender::new(["openraft", self.name], &self.place, &self.openraft, plan),
        ]
    }

    fn stop(self) -> Result<()> {
        let Self {
            name: _,
            place,
            raft,
            paxos,
            openraft,
        } = self;
        place.run(async move {
            raft.stop().await;
            paxos.stop().await;
            openraft.stop().await
        })
    }
}

/// Measures everything and prints the table.
///
/// # Errors
/// If there is no runtime, or a cluster does not start.
pub(crate) fn run(plan: &Plan) -> Result<()> {
    println!(
        "three members in one process, memory only, {} B commands; thousands of commits a second; medians of {} \
         alternating rounds; in a runtime of several threads, and in one of one",
        plan.payload, plan.rounds
    );
    let fields = [
        Field::start("threads", Place::threads()?)?,
        Field::start("one", Place::one()?)?,
    ];
    let mut contenders: Vec<_> = fields
        .iter()
        .flat_map(|field| field.contenders(plan))
        .collect();
    if let Some(only) = &plan.only {
        contenders.retain(|contender| only == &contender.name);
    }
    let mut table = table::of(&[
        "clients",
        "raft, threads",
        "paxos, threads",
        "openraft, threads",
        "raft, one thread",
        "paxos, one thread",
        "openraft, one thread",
        "raft / openraft, better ones",
        "paxos / openraft, better ones",
    ]);
    for clients in &plan.clients {
        let cells = measure(&mut contenders, *clients, plan.rounds);
        eprintln!("{}", cells.join(" | "));
        table.add_row(cells);
    }
    println!("{table}\n{LEGEND}");
    drop(contenders);
    fields.into_iter().try_for_each(Field::stop)
}

/// Measures one row.
fn measure(contenders: &mut [Contender<'_>], clients: usize, rounds: usize) -> Vec<String> {
    let rates = alternate(rounds, contenders, |contender| (contender.rate)(clients));
    let mut cells = vec![clients.to_string()];
    cells.extend(rates.iter().map(|rounds| cell(rounds)));
    if rates.len() < 6 {
        return cells;
    }
    let better = |who: usize| best([&rates[who][..], &rates[who + 3]]).expect("there are two");
    cells.extend([0, 1].map(|who| Ratio::of(better(who), better(2)).describe_rates()));
    cells
}
