//! Former name of `cargo run --release -p quorate-benches --example links`, which it runs.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("run --release -p quorate-benches --example links --".split(' '));
    cargo.args(std::env::args_os().skip(1));
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
