//! The checked build, in which the simulators and their tests run.
//!
//! It is optimised, keeps overflow checks and assertions, and lets tokio take a seed. All its users
//! select the same packages and features, so cargo compiles each crate only once for all of them.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::workspace::{self, target};

/// The demos of `quorate` need `metrics`. The tests of `quorate-netsim` need `program`.
const SELECTION: &str = "--profile checked -p quorate-sim -p quorate-runtime-sim \
    -p quorate-shard-sim -p quorate-replication -p quorate-netsim -p quorate \
    -F quorate-netsim/program,quorate/metrics";

/// Returns a command for cargo's `verb` in this build, to which the caller adds the targets.
pub(crate) fn cargo(verb: &str) -> Command {
    let mut command = workspace::cargo();
    command.arg(verb).args(SELECTION.split_whitespace());
    command.env("RUSTFLAGS", "--cfg tokio_unstable");
    command
}

/// Returns the path of a program of this build, such as `examples/sim`.
pub(crate) fn program(path: &str) -> Result<PathBuf> {
    Ok(target()?.join("checked").join(path))
}
