//! Commands that run cargo: simulator, loom, and the repository's own rules.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, Result};

use crate::workspace::{cargo, command, root};
use crate::{checked, process};

/// Cargo's command line for the tests of an upgrade. With the whole workspace, they share the build
/// of `cargo test`.
pub(crate) const UPGRADE: &str = "test --workspace --test upgrade --test operations \
    from_the_last_release -- --ignored --nocapture";

/// Runs an example of the simulator's crate, in the checked build. Returns `true` if it succeeded.
pub(crate) fn example(name: &str, arguments: &[OsString]) -> Result<bool> {
    simulator(["--example", name], &format!("examples/{name}"), arguments)
}

/// Runs the simulator that has the log which the arguments name. Returns `true` if it succeeded.
pub(crate) fn sim(arguments: &[OsString]) -> Result<bool> {
    let names = |log: &str| {
        let flag = format!("--log={log}");
        arguments.iter().any(|word| word == log || *word == *flag)
    };
    let name = if names("runtime") {
        "quorate-runtime-sim"
    } else if names("shards") {
        "quorate-shard-sim"
    } else {
        return example("sim", arguments);
    };
    simulator(["--bin", name], name, arguments)
}

/// Builds the `target` of the checked build, and runs the program at `path` there.
fn simulator(target: [&str; 2], path: &str, arguments: &[OsString]) -> Result<bool> {
    let mut build = checked::cargo("build");
    build.arg("--quiet").args(target);
    if !succeeds(build)? {
        return Ok(false);
    }
    let mut program = command(checked::program(path)?);
    program.current_dir(root()).args(arguments);
    let status = process::run(program).with_context(|| format!("cannot start {path}"))?;
    Ok(status.success())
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
