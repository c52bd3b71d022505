//! Command line of the simulator.
//!
//! ```text
//! cargo xtask sim --log raft --seeds 1000
//! cargo xtask sim --log raft --replay 42 --trace
//! cargo xtask sim --log hosts --seeds 1000
//! cargo xtask sim --differential --seeds 200
//! ```

use std::io::IsTerminal;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use mimalloc::MiMalloc;
use quorate_sim::differential::Trial;
use quorate_sim::protocols::{self, AnyProtocol};
use quorate_sim::{Campaign, Options, Report, Summary, space_time};

/// Allocator for many small allocations on several threads.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Run replicated logs under faults, one run for each seed.
#[derive(Parser)]
#[allow(clippy::struct_excessive_bools, reason = "flags of a command line")]
struct Arguments {
    /// Number of seeds.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed. Short for `--from SEED --seeds 1`.
    #[arg(long)]
    seed: Option<u64>,
    /// Protocol to run, or several of them, separated by commas. `--log shards` and `--log runtime` each have their own `--help`.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "raft")]
    log: Vec<Log>,
    /// Number of voters. Default: drawn for each seed.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: Option<u8>,
    /// Minutes of virtual time with faults. Default: drawn for each seed.
    #[arg(long)]
    minutes: Option<f64>,
    /// Run this seed again, minimise its faults and describe the failure.
    #[arg(long)]
    replay: Option<u64>,
    /// With `--replay`: inject only these faults, by their number in the plan.
    #[arg(long, value_delimiter = ',')]
    keep: Option<Vec<usize>>,
    /// With `--replay`: print the whole trace.
    #[arg(long)]
    trace: bool,
    /// With `--replay`: draw the end of the trace into this SVG file.
    #[arg(long)]
    svg: Option<std::path::PathBuf>,
    /// Number of parallel runs. Default: all cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Corrupt more disks than a cluster can survive. It may then stop, but not violate a guarantee.
    #[arg(long)]
    unsafe_disks: bool,
    /// Limit bounded lists to a few items, so that they overflow.
    #[arg(long)]
    short_lists: bool,
    /// Stop after this number of failures.
    #[arg(long, default_value_t = 5)]
    failures: usize,
    /// Print only the seed and the hash of each run. They must be equal in all builds.
    #[arg(long)]
    hashes: bool,
    /// Run one script with the same faults on all protocols and compare the final states with the expected one.
    #[arg(long)]
    differential: bool,
    /// Fail if a rare state was never reached.
    #[arg(long)]
    coverage: bool,
}

/// Protocols and replication modes.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Log {
    /// Raft.
    Raft,
    /// Multi-Paxos.
    Paxos,
    /// Raft in push mode.
    RaftPush,
    /// Raft in pull mode.
    RaftPull,
    /// Raft in mixed mode.
    RaftMixed,
    /// Raft with a random mode for each member.
    RaftLinked,
    /// Multi-Paxos in push mode.
    PaxosPush,
    /// Multi-Paxos in pull mode.
    PaxosPull,
    /// Multi-Paxos in mixed mode.
    PaxosMixed,
    /// Multi-Paxos with a random mode for each member.
    PaxosLinked,
    /// Primary-backup.
    PrimaryBackup,
    /// Primary-backup with all four levels, and promotions by force.
    PrimaryBackupLevels,
    /// Primary-backup in push mode.
    PrimaryBackupPush,
    /// Primary-backup in pull mode.
    PrimaryBackupPull,
    /// Primary-backup in mixed mode.
    PrimaryBackupMixed,
    /// Primary-backup with a random mode for each member.
    PrimaryBackupLinked,
    /// Hosts that each run several logs of different protocols.
    Hosts,
    /// Hosts that found a cluster, and place their logs by themselves.
    Cluster,
    /// A cluster whose logs change their protocols.
    Switches,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.short_lists {
        quorate_core::parts::shorten_lists();
    }
    if arguments.differential {
        return differential(&arguments);
    }
    let mut code = ExitCode::SUCCESS;
    for log in &arguments.log {
        let outcome = start(&arguments, protocol(&log.name()));
        if outcome != ExitCode::SUCCESS {
            code = outcome;
        }
    }
    code
}

impl Log {
    fn name(self) -> String {
        let value = self.to_possible_value();
        let value = value.expect("no protocol is hidden");
        value.get_name().to_owned()
    }
}

fn protocol(name: &str) -> &'static dyn AnyProtocol {
    if name == protocols::HOSTS.name() {
        return &protocols::HOSTS;
    } else if name == protocols::CLUSTER.name() {
        return &protocols::CLUSTER;
    } else if name == protocols::SWITCHES.name() {
        return &protocols::SWITCHES;
    }
    protocols::named(name).expect("the library has every protocol that is offered here")
}

impl Arguments {
    fn options(&self) -> Options {
        let lasts = self.minutes.map(|minutes| 60.0 * minutes);
        Options {
            members: self.nodes.map(usize::from),
            lasts: lasts.map(Duration::from_secs_f64),
            unsafe_disks: self.unsafe_disks,
            ..Options::default()
        }
    }

    fn seeds(&self) -> Range<u64> {
        match self.seed.or(self.replay) {
            Some(seed) => seed..seed + 1,
            None => self.from..self.from + self.seeds,
        }
    }
}

/// Protocols of a differential run.
const COMPARED: [&str; 6] = [
    "raft",
    "paxos",
    "primary-backup",
    "raft-linked",
    "paxos-linked",
    "primary-backup-linked",
];

fn differential(arguments: &Arguments) -> ExitCode {
    std::panic::set_hook(Box::new(|_| {}));
    let (mut trials, mut failures) = (0, 0);
    for seed in arguments.seeds() {
        let mut trial = Trial::new(seed, &arguments.options());
        for name in COMPARED {
            protocol(name).try_script(&mut trial);
        }
        trials += 1;
        let Err(why) = trial.verdict() else { continue };
        failures += 1;
        let flags = flags(arguments, None);
        println!("FAILED seed {seed} {why}\n  cargo xtask sim --differential --seed {seed}{flags}");
        if failures >= arguments.failures {
            break;
        }
    }
    println!("{trials} scripts through all logs, {failures} failures");
    ExitCode::from(u8::from(failures > 0))
}

fn start(arguments: &Arguments, protocol: &dyn AnyProtocol) -> ExitCode {
    if let Some(seed) = arguments.replay {
        return replay(arguments, protocol, seed);
    }
    // The report shows panics, so they need not be printed.
    std::panic::set_hook(Box::new(|_| {}));
    if arguments.hashes {
        return hashes(arguments, protocol);
    }
    campaign(arguments, protocol)
}

fn hashes(arguments: &Arguments, protocol: &dyn AnyProtocol) -> ExitCode {
    for seed in arguments.seeds() {
        let plan = protocol.draw(seed, &arguments.options());
        let report = protocol.run(&plan, false);
        println!("{seed} {:016x} {}", report.hash, report.events);
    }
    ExitCode::SUCCESS
}

fn campaign(arguments: &Arguments, protocol: &dyn AnyProtocol) -> ExitCode {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let seeds = arguments.seeds();
    let campaign = Campaign {
        from: seeds.start,
        seeds: seeds.end - seeds.start,
        jobs: arguments.jobs.unwrap_or(cores),
        options: arguments.options(),
        failures_max: arguments.failures,
    };
    let started = Instant::now();
    let shows = std::io::stderr().is_terminal();
    let summary = protocol.campaign(campaign, &|summary| {
        if shows && summary.seeds % 20 == 0 {
            eprint!("\r{}", pace(summary, started.elapsed()));
        }
    });
    if shows {
        eprintln!();
    }
    let name = protocol.name();
    println!("{name}: {}", pace(&summary, started.elapsed()));
    for (mark, seeds) in &summary.marks {
        println!("{seeds:>8} seeds: {mark}");
    }
    let missed = protocol.missed(&summary);
    // A small number of seeds is not expected to reach all rare states.
    if arguments.coverage || summary.seeds >= 1000 {
        for mark in &missed {
            println!("   never: {mark}");
        }
    }
    for failure in &summary.failures {
        println!("{}", told(failure, arguments, name, None));
    }
    let is_incomplete = arguments.coverage && !missed.is_empty();
    if is_incomplete {
        println!("FAILED: no seed has reached {} rare states", missed.len());
    }
    if is_incomplete || !summary.failures.is_empty() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

fn pace(summary: &Summary, taken: Duration) -> String {
    let seconds = taken.as_secs_f64().max(1e-9);
    format!(
        "{} seeds, {:.1} seeds/s, {:.2} simulated hours, {:.0} simulated seconds a second, \
         {:.2} M events, {} requests, {} commands chosen, {} failures",
        summary.seeds,
        summary.seeds as f64 / seconds,
        summary.simulated.as_secs_f64() / 3_600.0,
        summary.simulated.as_secs_f64() / seconds,
        summary.events as f64 / 1e6,
        summary.requests,
        summary.committed,
        summary.failures.len()
    )
}

/// Describes a failure with the command that repeats it. `kept` lists the faults after minimising them.
fn told(report: &Report, arguments: &Arguments, log: &str, kept: Option<&str>) -> String {
    let violation = report.violation.as_ref().expect("only failures are told");
    format!(
        "FAILED seed {} after {:.3} s: {violation}\n  cargo xtask sim --log {log} --replay {}{}",
        report.seed,
        report.simulated.as_secs_f64(),
        report.seed,
        flags(arguments, kept)
    )
}

/// Returns the flags that a plan depends on, in addition to the seed.
fn flags(arguments: &Arguments, kept: Option<&str>) -> String {
    let flags = [
        kept.filter(|kept| !kept.is_empty())
            .map(|kept| format!(" --keep {kept}")),
        arguments.nodes.map(|nodes| format!(" --nodes {nodes}")),
        arguments
            .minutes
            .map(|minutes| format!(" --minutes {minutes}")),
        arguments.short_lists.then(|| " --short-lists".to_owned()),
        arguments.unsafe_disks.then(|| " --unsafe-disks".to_owned()),
    ];
    flags.into_iter().flatten().collect()
}

fn replay(arguments: &Arguments, protocol: &dyn AnyProtocol, seed: u64) -> ExitCode {
    let whole = protocol.draw(seed, &arguments.options());
    let mut kept: Vec<usize> = (0..whole.count()).collect();
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    if let Some(keep) = &arguments.keep {
        kept.clone_from(keep);
    } else {
        let report = protocol.run(&whole, false);
        if report.violation.is_some() {
            kept = protocol.shrink(&whole, &report, 300);
        }
    }
    std::panic::set_hook(hook);
    let extended = whole.keeping(&kept);
    let report = protocol.run(&extended, true);
    let plan = &extended.plan;
    println!(
        "{} members, {} of them without a vote, {:?}\n{:?}\n{:?}\n{:?}",
        plan.members, plan.learners, plan.limits, plan.around, plan.network, plan.clients
    );
    let numbers: Vec<String> = kept.iter().map(ToString::to_string).collect();
    let numbers = numbers.join(",");
    println!("faults {} (--keep {numbers}):", kept.len());
    plan.faults.iter().for_each(|fault| println!("  {fault}"));
    extended
        .extra
        .iter()
        .for_each(|fault| println!("  {fault}"));
    println!("healed at {}, core {:07b}", plan.heals, plan.core);
    if arguments.trace {
        report.lines.iter().for_each(|line| println!("{line}"));
    }
    if let Some(path) = &arguments.svg {
        let last = &report.lines[report.lines.len().saturating_sub(400)..];
        if let Err(error) = std::fs::write(path, space_time(last)) {
            eprintln!("{}: {error}", path.display());
        }
    }
    println!(
        "{} events, hash {:016x}, {:.3} s",
        report.events,
        report.hash,
        report.simulated.as_secs_f64()
    );
    if report.violation.is_some() {
        println!(
            "{}",
            told(&report, arguments, protocol.name(), Some(&numbers))
        );
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
