//! Runs the real `Cluster` and its clients from a seed, and checks what a client is promised.
//!
//! | file | job |
//! |---|---|
//! | `scene.rs` | hosts, faults and the end of one run |
//! | `dice.rs` | chance, and the kinds of calls that a run has |
//! | `list.rs` | the state machine |
//! | `book.rs` | what clients were told, and the checks of that |
//! | `errors.rs` | the errors that faults may cause |
//! | `clients.rs` | writers, readers, feeds and watches |
//! | `fences.rs`, `led.rs` | leaders, their fences and their tasks |
//! | `operator.rs` | orders that keep the state of each log |
//! | `leftovers.rs` | the catalog and the files of each host at the end |
//! | `restores.rs`, `tenants.rs` | orders that give a name another log, and the checks of those logs |
//! | `bank.rs` | a tenant on SQLite |
//! | `rollout.rs`, `leases.rs` | a tenant that gets a new version, and its state machine, whose entries expire |
//! | `afterwards.rs` | orders and a failover after the faults |
//! | `stopping.rs`, `fragile.rs` | a command that stops its log, and the state machine that fails at it |
//! | `gray/` | faults that stand, the truth of the health, and an operator who takes its steps |
//! | `archives.rs`, `store.rs` | the checks of an archive, and its unreliable store |
//! | `disaster.rs` | the restore of a whole cluster |
//! | `promises/` | short runs that aim at one kind of promise |
//! | `coverage.rs` | the rare states that some seed has to reach |

mod afterwards;
mod archives;
mod bank;
mod book;
mod clients;
mod coverage;
mod dice;
mod disaster;
mod errors;
mod fences;
mod leases;
mod led;
mod leftovers;
mod operator;
mod promises;
mod restores;
mod rollout;
mod scene;
mod stopping;
mod tenants;

use std::process::{Command, ExitCode};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use std::{env, fmt, thread};

use clap::Parser;
use quorate::simulation::internals::run_seed;
use quorate::simulation::{Simulation, elapsed};
use quorate_runtime_sim::gray;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use crate::coverage::Coverage;

/// Run a real cluster and its clients under faults, one run for each seed.
#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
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
    /// Take short runs, each of which aims at one kind of promise.
    #[arg(long, conflicts_with = "archive")]
    promises: bool,
    /// Run each seed again in another process, and fail if the traces differ.
    #[arg(long)]
    twice: bool,
    /// Print the hash of each trace.
    #[arg(long)]
    hashes: bool,
    /// Print how many seeds have reached each rare state, and fail if one is missing.
    #[arg(long)]
    coverage: bool,
    /// Stop after this number of failures.
    #[arg(long, default_value_t = 5)]
    failures: u64,
    /// Number of parallel runs. Default: all cores.
    #[arg(long)]
    jobs: Option<usize>,
}

/// Kind of the runs.
#[derive(Clone, Copy)]
enum Runs {
    Usual,
    Archive,
    Promises,
}

impl Runs {
    const fn flag(self) -> Option<&'static str> {
        match self {
            Self::Usual => None,
            Self::Archive => Some("--archive"),
            Self::Promises => Some("--promises"),
        }
    }
}

impl Arguments {
    const fn runs(&self) -> Runs {
        if self.archive {
            Runs::Archive
        } else if self.promises {
            Runs::Promises
        } else {
            Runs::Usual
        }
    }

    /// Returns `true` if the seed has passed.
    fn run(&self, seed: u64, coverage: &Coverage) -> bool {
        let mut scene = |world: &mut Simulation| {
            match self.runs() {
                Runs::Usual if seed % 5 == 4 => gray::run(world),
                Runs::Usual | Runs::Archive => scene::run(world, self.archive),
                Runs::Promises => promises::run(world, seed),
            }
            coverage.add(world.reached());
        };
        match run_seed(seed, &mut scene) {
            Ok(hash) if self.twice && !self.repeats(seed, hash) => {
                println!("FAILED seed {seed} after 0 s: two runs have the same trace: they differ");
            }
            Ok(hash) => {
                if self.hashes {
                    println!("{seed} {hash:016x}");
                }
                return true;
            }
            Err(failure) => {
                if self.replay.is_some() {
                    print!("{}", failure.events);
                }
                println!("FAILED {}", failure.summary);
            }
        }
        let flag = self.runs().flag().map_or_default(|flag| format!(" {flag}"));
        println!("  cargo xtask sim --log runtime{flag} --replay {seed} --trace");
        false
    }

    /// Returns `true` if a new process has this trace, too. It has other addresses, other seeds of
    /// its hash maps, and no earlier runs.
    fn repeats(&self, seed: u64, hash: u64) -> bool {
        let mut again = Command::new(env::current_exe().expect("this program has a file"));
        again.args(["--hashes", "--replay", &seed.to_string()]);
        again.args(self.runs().flag());
        let printed = again.output().expect("this program starts").stdout;
        printed.starts_with(format!("{seed} {hash:016x}").as_bytes())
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
    let coverage = Coverage::default();
    let work = || {
        while failures.load(Relaxed) < arguments.failures.max(1) {
            let number = taken.fetch_add(1, Relaxed);
            if number >= count {
                return;
            }
            if !arguments.run(first.wrapping_add(number), &coverage) {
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
    let lacks_states = arguments.coverage && !coverage.report(arguments.runs());
    ExitCode::from(u8::from(failures > 0 || lacks_states))
}
