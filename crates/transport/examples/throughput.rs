//! Former name of `cargo bench --bench transport -- ratios-only`, which it runs.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("bench -p quorate-benches --bench transport -- ratios-only".split(' '));
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
