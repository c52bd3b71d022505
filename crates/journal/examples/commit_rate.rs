//! Former name of `cargo bench --bench journal -- ratios-only`, which it runs.
//!
//! It takes a directory, and the number of syncs in a round.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("bench -p quorate-benches --bench journal -- ratios-only".split(' '));
    let dir = std::env::args_os().nth(1).unwrap_or_else(|| ".".into());
    cargo.env("QUORATE_BENCH_DIR", std::path::absolute(dir)?);
    let syncs = std::env::args_os().nth(2);
    cargo.envs(syncs.map(|syncs| ("QUORATE_BENCH_ITERATIONS", syncs)));
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
