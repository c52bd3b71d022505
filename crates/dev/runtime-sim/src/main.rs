//! Runs the real `Cluster` and its clients from a seed, and checks what a client is promised.
//!
//! | file | job |
//! |---|---|
//! | `scene.rs` | hosts, faults and the end of one run |
//! | `list.rs` | the state machine |
//! | `book.rs` | what clients were told, and the checks of that |
//! | `clients.rs` | writers, readers, feeds and watches |
//! | `fences.rs` | leaders and their fences |
//! | `operator.rs` | orders, backups and restores |
//! | `stopping.rs`, `fragile.rs` | a command that stops its log, and the state machine that fails at it |
//! | `gray/` | faults that stand, the truth of the health, and an operator who takes its steps |
//! | `archives.rs`, `store.rs` | the checks of an archive, and its unreliable store |

mod archives;
mod book;
mod clients;
mod fences;
mod operator;
mod scene;
mod stopping;

use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use std::{fmt, thread};

use clap::Parser;
use quorate::simulation::{Simulation, elapsed, run_seed};
use quorate_runtime_sim::gray;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

/// Run a real cluster and its clients under faults, one run for each seed.
#[derive(Parser)]
struct Arguments {
    /// Log to simulate. It cannot be combined with other logs.
    #[arg(long, value_parser = ["runtime"])]
    log: Option<String>,
    /// Number of seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed, and print its faults if it fails.
    #[arg(long, visible_alias = "seed")]
    replay: Option<u64>,
    /// With `--replay`: print the log output of all hosts. `RUST_LOG` filters it.
    #[arg(long, requires = "replay")]
    trace: bool,
    /// Let the hosts upload to an archive whose store is slow and fails.
    #[arg(long)]
    archive: bool,
    /// Run each seed twice, and fail if the traces differ.
    #[arg(long)]
    twice: bool,
    /// Stop after this number of failures.
    #[arg(long, default_value_t = 5)]
    failures: u64,
    /// Number of parallel runs. Default: all cores.
    #[arg(long)]
    jobs: Option<usize>,
}

impl Arguments {
    /// Returns `true` if the seed has passed.
    fn run(&self, seed: u64) -> bool {
        let mut scene = |world: &mut Simulation| {
            if seed % 5 == 4 && !self.archive {
                gray::run(world);
            } else {
                scene::run(world, self.archive);
            }
        };
        let mut run = || run_seed(seed, &mut scene);
        match run() {
            Ok(hash) if self.twice && run().ok() != Some(hash) => {
                println!("FAILED seed {seed} after 0 s: two runs have the same trace: they differ");
            }
            Ok(_) => return true,
            Err(failure) => {
                if self.replay.is_some() {
                    print!("{}", failure.events);
                }
                println!("FAILED {}", failure.summary);
            }
        }
        let archive = if self.archive { " --archive" } else { "" };
        println!("  cargo xtask sim --log runtime{archive} --replay {seed} --trace");
        false
    }
}

fn print_log_output() {
    let time: fn(&mut Writer<'_>) -> fmt::Result =
        |out| write!(out, "{:>9.3}", elapsed().as_secs_f64());
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into());
    let output = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(time);
    output.with_ansi(false).with_target(false).init();
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.trace {
        print_log_output();
    }
    // The report has each panic.
    std::panic::set_hook(Box::new(|_| {}));
    let (first, count) = arguments
        .replay
        .map_or((arguments.from, arguments.seeds), |seed| (seed, 1));
    let taken = AtomicU64::new(0);
    let failures = AtomicU64::new(0);
    let work = || {
        while failures.load(Relaxed) < arguments.failures.max(1) {
            let number = taken.fetch_add(1, Relaxed);
            if number >= count {
                return;
            }
            if !arguments.run(first.wrapping_add(number)) {
                failures.fetch_add(1, Relaxed);
            }
        }
    };
    let began = Instant::now();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.unwrap_or(cores).max(1) {
            scope.spawn(work);
        }
    });
    let seeds = taken.into_inner().min(count);
    let failures = failures.into_inner();
    let rate = seeds as f64 / began.elapsed().as_secs_f64();
    println!("runtime: {seeds} seeds, {rate:.1} seeds/s, {failures} failures");
    ExitCode::from(u8::from(failures > 0))
}
