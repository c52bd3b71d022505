//! Commands of the Quorate workspace: `cargo xtask <verb>`.
//!
//! This program only builds what a command needs, and starts it. Everybody who tries Quorate compiles it first: keep it small.

mod checked;
#[cfg(unix)]
mod ci;
#[cfg(unix)]
mod figures;
#[cfg(unix)]
mod lab;
mod long_tests;
#[cfg_attr(windows, path = "process_windows.rs")]
mod process;
mod run;
mod workspace;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
// Only the example `tidy` uses these, and `cargo test` would call them unused.
#[cfg(test)]
use {serde as _, serde_json as _};

const HELP: &str = "\
Commands of the Quorate workspace

Usage: cargo xtask <COMMAND>

Commands:
  play        Opens a local page on which Raft, Multi-Paxos and primary-backup run side by side, with faults by a click
  demo        Starts a cluster of real processes, puts it under load, strikes it with faults, and checks that it kept its promises
  compare     Puts servers under the same seeded load, one after the other and again, strikes them with the same faults, and writes one page about it
  soak        Keeps a cluster of real processes under load while members are wiped, added, removed and made leaders
  cluster     Starts and stops a cluster that stays up, and does to its members what can happen to them
  upgrade     Updates a cluster under load from the last release to this version, member by member, and back
  ci          Run the checks that each change needs, or those of a further tier: `cargo xtask ci --help`
  long-tests  Run the long tests, most of them on real processes; a word selects them by name or file
  cross       Check that the workspace compiles for macOS, Windows, WebAssembly and bare metal
  wine        Run the tests of journal and node as Windows programs under Wine; arguments select others
  tidy        Check the repository's own shape
  loom        Run loom's exhaustive checks of quorate-handoff
  counts      Count the work of a commit and of many logs, and fail if it has grown
  figures     Measure the figures of the manual, and write their tables; takes over an hour
  sim         Run replicated logs in the simulator, seed by seed, or one seed again: `cargo xtask sim --help`
  explore     Walk through every order in which few things can happen: `cargo xtask explore --help`
  networks    Compare all policies on simulated networks: narrow, far, lossy, partitioned
  advise      Simulate your network and load, and name the best policy and the place of the leader: `cargo xtask advise --help`
  mutants     Put known bugs back and see the simulator find them: `cargo xtask mutants --help`
  help        Print this message or the help of the given subcommand(s)
";
/// A copy of the lab's text, so that nobody waits for its build. A test of the lab compares the two.
const DEMO_HELP: &str = include_str!("demo_help.txt");
/// The hosts of these demos are programs on the library, which the lab does not link. Without
/// optimisation, they would overload a small machine.
const LIBRARY_DEMO: &str = "run --release --package quorate --features metrics --example";
const UNDO_DEMO: &str = "run --profile quick --package quorate --features archive --example undo";
const COUNTS: &str = "bench --package quorate-benches --features counts --bench counts \
    --bench log_counts --no-fail-fast";

const OPTIONS: &str = "\nOptions:\n  -h, --help  Print help";

fn main() -> ExitCode {
    let mut words: Vec<OsString> = std::env::args_os().skip(1).collect();
    if words.len() > 1 && words[0] == "help" {
        words.remove(0);
        words.push("--help".into());
    }
    if words.is_empty() {
        eprintln!("{HELP}{OPTIONS}");
        return ExitCode::from(2);
    }
    match carry_out(&words) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Carries out a command line and returns the exit code.
fn carry_out(words: &[OsString]) -> Result<u8> {
    let (verb, arguments) = (words[0].to_string_lossy(), &words[1..]);
    let succeeds = match &*verb {
        "help" | "--help" | "-h" => {
            println!("{HELP}{OPTIONS}");
            true
        }
        "demo" if matches!(arguments, [flag] if flag == "--help" || flag == "-h") => {
            print!("{DEMO_HELP}");
            true
        }
        // They read the memory and the processor time of servers from `/proc`.
        "soak" | "compare" | "figures" if !cfg!(target_os = "linux") => {
            anyhow::bail!("`{verb}` runs only on Linux")
        }
        "demo" | "cluster" | "ci" | "cross" | "wine" | "tidy" | "upgrade" | "long-tests"
            if cfg!(windows) =>
        {
            anyhow::bail!("`{verb}` does not run on Windows")
        }
        "demo" if arguments == ["--heal"] => run::run(&format!("{LIBRARY_DEMO} heal"))?,
        "demo" if arguments == ["--switch"] => run::run(&format!("{LIBRARY_DEMO} switch"))?,
        "demo" if arguments == ["--undo"] => run::run(UNDO_DEMO)?,
        #[cfg(unix)]
        "demo" | "cluster" | "soak" | "compare" => lab::go_on(words).map(|()| true)?,
        "sim" => run::sim(arguments)?,
        "explore" => run::example(&verb, arguments)?,
        "networks" | "advise" => {
            run::netsim(&["--release", "--quiet", "--features=program"], words)?
        }
        // This profile optimises the protocols enough to watch them, and builds sooner.
        "play" => run::netsim(&["--profile=simulation", "--features=play"], words)?,
        "long-tests" => return long_tests(arguments),
        "mutants" => run::mutants(arguments)?,
        "wine"
            if arguments
                .first()
                .is_none_or(|flag| flag != "--help" && flag != "-h") =>
        {
            run::script("wine", arguments)?
        }
        #[cfg(unix)]
        "ci" => {
            let words: Vec<_> = arguments
                .iter()
                .map(|word| word.to_string_lossy())
                .collect();
            return ci::run(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        }
        "cross" | "wine" | "tidy" | "loom" | "upgrade" | "counts" | "figures"
            if !arguments.is_empty() =>
        {
            return Ok(explain(&verb, &arguments[0].to_string_lossy()));
        }
        "cross" => run::script("cross", &[])?,
        "tidy" => run::run("run --quiet --package xtask --example tidy")?,
        "loom" => run::loom()?,
        "upgrade" => run::run(run::UPGRADE)?,
        "counts" => run::run(COUNTS)?,
        #[cfg(unix)]
        "figures" => figures::run().map(|()| true)?,
        _ => return Ok(refuse_verb(&verb)),
    };
    Ok(u8::from(!succeeds))
}

/// Carries out `long-tests`, which takes at most a filter, and returns the exit code.
fn long_tests(arguments: &[OsString]) -> Result<u8> {
    let filter = arguments.last().map(|word| word.to_string_lossy());
    let filter = filter.unwrap_or_default();
    if arguments.len() > 1 || filter.starts_with('-') {
        return Ok(explain("long-tests", &filter));
    }
    Ok(u8::from(!long_tests::run(&filter)?))
}

/// Answers `--help` or an unknown argument of a command that this program carries out itself, and returns the exit code.
fn explain(verb: &str, word: &str) -> u8 {
    if !matches!(word, "--help" | "-h") {
        return refuse(&format!("unexpected argument '{word}' found"), verb);
    }
    let mut lines = HELP.lines().map(str::trim_start);
    let about = lines.find_map(|line| line.strip_prefix(verb));
    let about = about.unwrap_or_default().trim();
    println!("{about}\n\nUsage: cargo xtask {verb}\n{OPTIONS}");
    0
}

/// Reports a first word that is no command, and returns the exit code.
fn refuse_verb(word: &str) -> u8 {
    let error = if word.starts_with('-') {
        format!("unexpected argument '{word}' found")
    } else {
        format!("unrecognized subcommand '{word}'")
    };
    refuse(&error, "<COMMAND>")
}

/// Reports a wrong command line and returns the exit code.
fn refuse(error: &str, usage: &str) -> u8 {
    eprintln!(
        "error: {error}\n\nUsage: cargo xtask {usage}\n\nFor more information, try '--help'."
    );
    2
}
