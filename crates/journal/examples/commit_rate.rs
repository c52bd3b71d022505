//! Former name of `cargo bench --bench journal -- ratios-only`, which it runs.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("bench -p quorate-benches --bench journal -- ratios-only".split(' '));
    let dir = std::env::args_os().nth(1).unwrap_or_else(|| ".".into());
    cargo.env("QUORATE_BENCH_DIR", std::path::absolute(dir)?);
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
