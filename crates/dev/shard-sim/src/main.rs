//! Deterministic simulator of the shards of `quorate-kv`.
//!
//! Hosts run the production code of `quorate_kv::{catalog, reconciler, store}` and the keeper of
//! `quorate-placement` in virtual time, over modelled logs. `crates/sim/RUNS.md` says what is modelled and checked.

mod checker;
mod clients;
mod commands;
mod driver;
mod elections;
mod faults;
mod host;
mod log;
mod operator;
mod rare;
mod stored;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Instant;

use clap::Parser;

use crate::rare::Rare;
use crate::world::Report;

/// Split, move and copy shards under faults, one run for each seed.
#[derive(Parser)]
struct Arguments {
    /// Log to simulate. It cannot be combined with other logs.
    #[arg(long, value_parser = ["shards"])]
    log: Option<String>,
    /// Number of seeds.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed.
    #[arg(long, visible_alias = "seed")]
    replay: Option<u64>,
    /// With `--replay`: print the whole trace.
    #[arg(long, requires = "replay")]
    trace: bool,
    /// Stop after this number of failures.
    #[arg(long, default_value_t = 5)]
    failures: usize,
    /// Fail if a rare state was never reached.
    #[arg(long)]
    coverage: bool,
}

/// Runs seeds on all processors, until enough have failed.
fn run_all(seeds: Range<u64>, arguments: &Arguments) -> BTreeMap<u64, Report> {
    let (seeds, failures) = (Mutex::new(seeds), AtomicUsize::new(0));
    let next = || {
        let seed = seeds.lock().ok()?.next()?;
        let report = world::run(seed, arguments.trace);
        failures.fetch_add(report.violation.is_some().into(), Relaxed);
        Some((seed, report))
    };
    let goes_on = || failures.load(Relaxed) < arguments.failures.max(1);
    let work = || std::iter::from_fn(|| goes_on().then(next)?).collect::<Vec<_>>();
    thread::scope(|scope| {
        let count = thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
        let reports = threads
            .into_iter()
            .map(|it| it.join().expect("a run catches its panic"));
        reports.flatten().collect()
    })
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seeds = match arguments.replay {
        Some(seed) => seed..seed.saturating_add(1),
        None => arguments.from..arguments.from.saturating_add(arguments.seeds),
    };
    let (began, mut reports, mut failures) = (Instant::now(), Vec::new(), 0);
    for (seed, report) in run_all(seeds.clone(), &arguments) {
        if let Some(violation) = &report.violation {
            let seconds = report.simulated.as_secs_f64();
            println!("FAILED seed {seed} after {seconds:.3} s: {violation}");
            println!("  cargo xtask sim --log shards --replay {seed} --trace");
            failures += 1;
        }
        reports.push(report);
        if failures >= arguments.failures {
            break;
        }
    }
    if (reports.first()).is_some_and(|first| *first != world::run(seeds.start, false)) {
        println!("FAILED: two runs of seed {} differ", seeds.start);
        failures += 1;
    }
    let sum = |part: fn(&Report) -> u64| reports.iter().map(part).sum::<u64>();
    println!(
        "shards: {} seeds, {:.1} seeds/s, {:.2} simulated hours, {} requests, {} changes done, {} undone, {failures} failures",
        reports.len(),
        reports.len() as f64 / began.elapsed().as_secs_f64(),
        sum(|it| it.simulated.as_secs()) as f64 / 3600.0,
        sum(|it| it.requests),
        sum(|it| it.done),
        sum(|it| it.undone),
    );
    let mut counts: BTreeMap<_, u64> = Rare::ALL.iter().map(|rare| (*rare, 0)).collect();
    for rare in reports.iter().flat_map(|report| &report.marks) {
        *counts.entry(*rare).or_default() += 1;
    }
    for (rare, seeds) in &counts {
        println!("{seeds:>8} seeds: {}", rare.text());
    }
    let is_incomplete = arguments.coverage && counts.values().any(|seeds| *seeds == 0);
    if is_incomplete {
        println!("FAILED: no seed has reached some of the rare states");
    }
    ExitCode::from(u8::from(failures > 0 || is_incomplete))
}
