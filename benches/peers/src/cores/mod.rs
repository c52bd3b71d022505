//! Protocols alone, in one thread and without disks, with the workload of [`quorate_benches::cores`].

mod omni;
mod raft_rs;

use std::time::Duration;

use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_benches::cores::{Cores, Members, Shape};
use quorate_benches::rounds::{pace, thread_time};
use quorate_load::manual::{publish, side_by_side};
use quorate_load::rounds::alternate;
use quorate_paxos::Paxos;
use quorate_raft::Raft;

use self::omni::{Inline, Omni, Shared};
use self::raft_rs::RaftRs;
use crate::ranking::behind_best_peer;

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

/// Rows of which the best is the baseline. Variants of a library with the same name share one.
const PEERS: [&str; 3] = ["raft-rs", "omnipaxos", "omnipaxos, array"];
/// Row for batches of one command. This variant sends nothing before it has the commands of all turns.
const WAITS: &str = "omnipaxos, waits for all";

/// Measures everything and prints the table.
pub(crate) fn run(plan: &Plan) {
    println!("three members in one thread, memory only; the time is processor time\n");
    let mut table = Comparison::default();
    for payload in Shape::PAYLOADS {
        for batch in Shape::BATCHES {
            if plan.payload.is_none_or(|only| only == payload)
                && plan.batch.is_none_or(|only| only == batch)
            {
                let mut shape = Shape::new(payload, batch);
                shape.turns = plan.turns.unwrap_or(shape.turns);
                let setting = format!("{payload} B, batches of {batch}");
                eprintln!("measuring {setting}");
                table.push(setting, Unit::Rate("entries/s"), measure(plan, shape));
            }
        }
    }
    print!("{table}");
    let mut shown: Vec<_> = table.settings().iter().collect();
    shown.retain(|it| it.name.ends_with(" of 1") || it.name.ends_with(" of 64"));
    let shown = side_by_side(&shown, &["raft", "paxos"], &["omnipaxos", "raft-rs"]);
    publish("cores", &shown);
}

fn contenders(shape: Shape) -> Vec<(&'static str, Box<dyn Cores>)> {
    let mut all: Vec<(_, Box<dyn Cores>)> = vec![
        ("raft", Box::new(Members::<Raft>::new(shape))),
        ("paxos", Box::new(Members::<Paxos>::new(shape))),
        ("raft-rs", Box::new(RaftRs::new(shape))),
    ];
    if shape.batch == 1 {
        let all_turns = Omni::<Shared>::new(shape, shape.turns as usize);
        all.push((WAITS, Box::new(all_turns)));
    }
    let mut sizes = vec![1, shape.batch as usize];
    sizes.dedup();
    for gathered in sizes {
        all.push(("omnipaxos", Box::new(Omni::<Shared>::new(shape, gathered))));
        let array: Box<dyn Cores> = match shape.payload {
            16 => Box::new(Omni::<Inline<16>>::new(shape, gathered)),
            256 => Box::new(Omni::<Inline<256>>::new(shape, gathered)),
            _ => Box::new(Omni::<Inline<4096>>::new(shape, gathered)),
        };
        all.push(("omnipaxos, array", array));
    }
    all
}

fn measure(plan: &Plan, shape: Shape) -> Vec<Row> {
    let mut contenders = contenders(shape);
    let time = Duration::from_millis(plan.millis);
    let rates = alternate(plan.rounds, &mut contenders, |(_, cores)| {
        pace(time, thread_time, || {
            let mut commands = 0;
            while commands < COMMANDS {
                commands += cores.round();
            }
            commands
        })
    });
    let rows = contenders.iter().zip(rates);
    let rows = rows.map(|((name, _), rounds)| Row::new(*name, rounds));
    behind_best_peer(rows.collect(), |name| PEERS.contains(&name))
}
