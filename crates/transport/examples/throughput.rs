//! Former name of `cargo bench --bench transport`, which it runs. It takes `ping` or `stream`.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("bench -p quorate-benches --bench transport --".split(' '));
    cargo.arg(match std::env::args().nth(1).as_deref() {
        Some("ping") => "round trip",
        Some("stream") => "stream",
        _ => "ratios-only",
    });
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
