//! Protocols alone, in one thread and without disks, with the workload of [`quorate_benches::cores`].

mod omni;
mod raft_rs;

use std::time::Duration;

use comfy_table::Table;
use quorate_benches::cores::{Cores, Members, Shape};
use quorate_benches::rounds::{pace, thread_time};
use quorate_load::rounds::{LEGEND, Ratio, Verdict, alternate};
use quorate_paxos::Paxos;
use quorate_raft::Raft;

use self::omni::{Inline, Omni, Shared};
use self::raft_rs::RaftRs;
use crate::table::{self, best, cell};

/// Commands between two readings of the clock, which are system calls.
const COMMANDS: u64 = 2048;

/// Parameters of the measurement.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Rounds of each contender in each row.
    #[arg(long, default_value_t = 35)]
    rounds: usize,
    /// Processor time of a round in ms.
    #[arg(long, default_value_t = 30)]
    millis: u64,
    /// Measure only this payload, in bytes.
    #[arg(long)]
    payload: Option<usize>,
    /// Measure only this batch size, in commands.
    #[arg(long)]
    batch: Option<u64>,
    /// Turns in flight. Default: depends on the payload.
    #[arg(long)]
    turns: Option<u64>,
}

struct Contender {
    name: &'static str,
    cores: Box<dyn Cores>,
}

/// Columns of the table. Variants of a library with the same name share one.
const OURS: [&str; 2] = ["raft", "paxos"];
const PEERS: [&str; 3] = ["raft-rs", "omnipaxos", "omnipaxos, array"];
/// Column for batches of one command. This variant sends nothing before it has the commands of all turns.
const WAITS: &str = "omnipaxos, waits for all";

/// Measures everything and prints the table.
pub(crate) fn run(plan: &Plan) {
    println!(
        "three members in one thread, memory only; thousands of entries a second of processor time; medians of {} \
         alternating rounds",
        plan.rounds
    );
    let mut table = table::of(&[
        "payload",
        "batch",
        "raft",
        "paxos",
        "raft-rs",
        "omnipaxos",
        "omnipaxos, array",
        WAITS,
        "raft / best peer",
        "paxos / best peer",
    ]);
    let mut faster = Vec::new();
    for payload in Shape::PAYLOADS {
        for batch in Shape::BATCHES {
            if plan.payload.is_none_or(|only| only == payload)
                && plan.batch.is_none_or(|only| only == batch)
            {
                let mut shape = Shape::new(payload, batch);
                shape.turns = plan.turns.unwrap_or(shape.turns);
                faster.extend(row(&mut table, plan, shape));
            }
        }
    }
    println!("{table}\n{LEGEND}\n\n{}", faster.join("\n"));
}

fn contenders(shape: Shape) -> Vec<Contender> {
    let contender = |name, cores| Contender { name, cores };
    let mut all: Vec<Contender> = vec![
        contender("raft", Box::new(Members::<Raft>::new(shape))),
        contender("paxos", Box::new(Members::<Paxos>::new(shape))),
        contender("raft-rs", Box::new(RaftRs::new(shape))),
    ];
    if shape.batch == 1 {
        let all_turns = Omni::<Shared>::new(shape, shape.turns as usize);
        all.push(contender(WAITS, Box::new(all_turns)));
    }
    let mut sizes = vec![1, shape.batch as usize];
    sizes.dedup();
    for gathered in sizes {
        all.push(contender(
            "omnipaxos",
            Box::new(Omni::<Shared>::new(shape, gathered)),
        ));
        match shape.payload {
            16 => all.push(contender(
                "omnipaxos, array",
                Box::new(Omni::<Inline<16>>::new(shape, gathered)),
            )),
            256 => all.push(contender(
                "omnipaxos, array",
                Box::new(Omni::<Inline<256>>::new(shape, gathered)),
            )),
            _ => all.push(contender(
                "omnipaxos, array",
                Box::new(Omni::<Inline<4096>>::new(shape, gathered)),
            )),
        }
    }
    all
}

/// Measures one row. Returns a sentence for each peer that is faster than one of our protocols.
fn row(table: &mut Table, plan: &Plan, shape: Shape) -> Vec<String> {
    let mut contenders = contenders(shape);
    let time = Duration::from_millis(plan.millis);
    let rates = alternate(plan.rounds, &mut contenders, |contender| {
        pace(time, thread_time, || {
            let mut commands = 0;
            while commands < COMMANDS {
                commands += contender.cores.round();
            }
            commands
        })
    });
    let named = |name: &str| {
        let all = contenders.iter().zip(&rates);
        let variants = all.filter(|(contender, _)| contender.name == name);
        best(variants.map(|(_, rounds)| rounds.as_slice()))
    };
    let against = |ours, peer| Ratio::of(named(ours).expect("ours always run"), peer);
    let peer = best(PEERS.into_iter().filter_map(named)).expect("peers always run");
    let mut cells = vec![shape.payload.to_string(), shape.batch.to_string()];
    let names = OURS.iter().chain(&PEERS).chain([&WAITS]);
    cells.extend(names.map(|name| named(name).map_or_else(|| "-".to_owned(), cell)));
    cells.extend(OURS.map(|ours| against(ours, peer).describe_rates()));
    eprintln!("{}", cells.join(" | "));
    table.add_row(cells);
    let Shape { payload, batch, .. } = shape;
    let faster = |peer| {
        let rounds = named(peer)?;
        let slower = OURS
            .into_iter()
            .filter(|ours| against(ours, rounds).verdict() == Verdict::Lower);
        let slower = slower.collect::<Vec<_>>().join(" and ");
        let text = format!("{payload} B, batches of {batch}: \"{peer}\" is faster than {slower}.");
        (!slower.is_empty()).then_some(text)
    };
    PEERS
        .into_iter()
        .chain([WAITS])
        .filter_map(faster)
        .collect()
}
