//! Commands that run cargo: simulator, loom, and the repository's own rules.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, Result};

use crate::process;
use crate::workspace::{cargo, command, root};

/// Selects the simulation of the runtime. It has a directory of its own, because its flags change every crate.
pub(crate) const SEEDED_BUILD: &str =
    "--release --package quorate-runtime-sim --target-dir target/seeded";
/// Only with these flags does tokio take a seed.
pub(crate) const SEEDED_FLAGS: &str = "--cfg tokio_unstable";

/// Runs an example of the simulator's crate, optimised. Returns `true` if it succeeded.
pub(crate) fn example(name: &str, arguments: &[OsString]) -> Result<bool> {
    let mut command = cargo();
    command
        .args(["run", "--release", "--quiet", "--package", "quorate-sim"])
        .args(["--example", name, "--"])
        .args(arguments);
    succeeds(command)
}

/// Runs the simulator that has the log which the arguments name, optimised. Returns `true` if it succeeded.
pub(crate) fn sim(arguments: &[OsString]) -> Result<bool> {
    let names = |log: &str| {
        let flag = format!("--log={log}");
        arguments.iter().any(|word| word == log || *word == *flag)
    };
    let mut command = cargo();
    command.args(["run", "--quiet"]);
    if names("runtime") {
        command
            .args(SEEDED_BUILD.split(' '))
            .env("RUSTFLAGS", SEEDED_FLAGS);
    } else if names("shards") {
        command.args(["--release", "--package", "quorate-shard-sim"]);
    } else {
        return example("sim", arguments);
    }
    command.arg("--").args(arguments);
    succeeds(command)
}

/// Runs a command of `quorate-netsim`, with these flags for cargo. Returns `true` if it succeeded.
pub(crate) fn netsim(flags: &[&str], words: &[OsString]) -> Result<bool> {
    let mut command = cargo();
    command
        .args(["run", "--package", "quorate-netsim"])
        .args(flags)
        .arg("--")
        .args(words);
    succeeds(command)
}

/// Puts known bugs back and counts the seeds until the simulator finds each. Returns `true` if it found all.
pub(crate) fn mutants(arguments: &[OsString]) -> Result<bool> {
    let mut arguments = arguments.to_vec();
    let says_where = |argument: &OsString| {
        let argument = argument.to_string_lossy();
        argument == "--scratch" || argument.starts_with("--scratch=")
    };
    if !arguments.iter().any(says_where) {
        arguments.push("--scratch".into());
        arguments.push(root().join("target").join("mutants").into());
    }
    #[cfg(unix)]
    arguments.extend(["--ci".into(), crate::ci::fixed_seeds().into()]);
    example("mutants", &arguments)
}

/// Runs loom's tests of quorate-handoff. Returns `true` if all pass.
pub(crate) fn loom() -> Result<bool> {
    let mut command = cargo();
    command
        .args(["test", "--release", "--package", "quorate-handoff"])
        // In the usual directory, `--cfg loom` would rebuild everything else.
        .args(["--target-dir", "target/loom"])
        .args(["--test", "loom_*"])
        .env("RUSTFLAGS", "--cfg loom");
    succeeds(command)
}

/// Compares the published crates with those of the last release. Returns `true` if nothing is missing.
pub(crate) fn semver() -> Result<bool> {
    const LAST_RELEASE: &str = "4ca77fbd";
    const NEW_CRATES: [&str; 0] = [];
    let mut command = cargo();
    command
        .args(["semver-checks", "--workspace", "--release-type", "minor"])
        .args(["--baseline-rev", LAST_RELEASE])
        .args(NEW_CRATES.map(|name| format!("--exclude={name}")))
        // Otherwise the dependencies are built twice for each crate.
        .env("CARGO_BUILD_BUILD_DIR", root().join("target/semver-build"));
    succeeds(command)
}

/// Runs cargo with this command line. Returns `true` if it succeeds.
pub(crate) fn run(line: &str) -> Result<bool> {
    let mut command = cargo();
    command.args(line.split_whitespace());
    succeeds(command)
}

/// Runs a script of this package. Returns `true` if it succeeds.
pub(crate) fn script(name: &str, arguments: &[OsString]) -> Result<bool> {
    let path = root().join(format!("xtask/{name}.sh"));
    let mut command = command(&path);
    command.args(arguments);
    let status = process::run(command);
    let status = status.with_context(|| format!("cannot start {}", path.display()))?;
    Ok(status.success())
}

fn succeeds(command: Command) -> Result<bool> {
    let status = process::run(command).context("cannot start cargo")?;
    Ok(status.success())
}
