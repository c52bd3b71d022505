//! Clusters of real server processes, under load and faults. Started by `cargo xtask <verb>`.
//!
//! - `scenario`: the runner, which puts a load on a cluster, injects faults, and checks the cluster.
//! - `commands`: one module for each command. All but `cluster` are presets of the runner.
//! - `cluster`: starts members, gives them orders, and changes who they are.
//! - `load`, `fault`: clients, and the faults that are injected meanwhile.
//! - `check`: lost writes, stale reads, unequal states.
//! - `report`: tables, plots and pages.

// A build for one command leaves out the others, and so the only users of some functions.
#![cfg_attr(
    not(all(feature = "soak", feature = "compare", target_os = "linux")),
    allow(dead_code, reason = "only the build with all commands uses everything")
)]

mod check;
mod cluster;
mod commands;
mod fault;
mod load;
mod report;
mod scenario;
mod sync;
mod workspace;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use crate::report::console::{Console, Tone};

/// Run clusters of real server processes: for a demo, by hand, or to measure and test them.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Demo(Box<commands::demo::Args>),
    #[cfg(feature = "compare")]
    Compare(Box<commands::compare::Args>),
    #[cfg(feature = "soak")]
    Soak(commands::soak::Args),
    #[command(subcommand)]
    Cluster(commands::cluster::Verb),
}

/// Runs one command. The main thread stays until the end, because the processes that it starts die with it.
fn main() -> ExitCode {
    let verb = Cli::parse().verb;
    let console = Console::detect();
    match start(&verb, console) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{} {error:#}", console.paint(Tone::Bad, "error:"));
            ExitCode::FAILURE
        }
    }
}

fn start(verb: &Verb, console: Console) -> Result<ExitCode> {
    // This must precede the threads of the runtime.
    #[cfg(all(feature = "compare", target_os = "linux"))]
    if matches!(verb, Verb::Compare(args) if args.networks.is_some()) {
        commands::compare::networks::isolate()?;
    }
    let runtime = tokio::runtime::Runtime::new().expect("the system grants threads and epoll");
    let outcome = runtime.block_on(until_interrupted(run(verb, console)));
    // Tasks on other threads have nothing to finish.
    runtime.shutdown_background();
    outcome
}

async fn run(verb: &Verb, console: Console) -> Result<ExitCode> {
    let holds = match verb {
        Verb::Demo(args) => commands::demo::run(args, console).await?,
        #[cfg(feature = "compare")]
        Verb::Compare(args) => commands::compare::run(args, console).await?,
        #[cfg(feature = "soak")]
        Verb::Soak(args) => commands::soak::run(args, console).await?,
        Verb::Cluster(verb) => commands::cluster::run(verb).await.map(|()| true)?,
    };
    Ok(if holds {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs `work` to its end, or drops it, and with it every process it holds, when a signal asks this process to end.
async fn until_interrupted(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    let number = tokio::select! {
        outcome = work => return outcome,
        _ = interrupt.recv() => SignalKind::interrupt().as_raw_value(),
        _ = terminate.recv() => SignalKind::terminate().as_raw_value(),
        _ = hangup.recv() => SignalKind::hangup().as_raw_value(),
    };
    // As a shell reports a process that a signal has ended.
    Ok(ExitCode::from(
        128 + u8::try_from(number).expect("these three are small"),
    ))
}

/// `UPDATE_EXPECT=1` renews the copy.
#[test]
fn xtask_shows_the_same_help_for_the_demo() {
    let help =
        Cli::try_parse_from(["quorate-lab", "demo", "--help"]).expect_err("it is no command");
    let copy = expect_test::expect_file![workspace::root().join("xtask/src/demo_help.txt")];
    copy.assert_eq(&help.to_string());
}
