//! Former name of `cargo xtask compare --parts keys`, which it runs.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args("xtask compare --parts keys --policy raft --peers redis --fault none".split(' '));
    cargo.args("--seconds 1 --clients 1 --rate 0 --payload 100 --members 3".split(' '));
    for word in std::env::args().skip(1) {
        let name = word.rsplit('/').next().unwrap_or_default();
        let flag = match word.parse::<u64>() {
            Ok(_) => "--keys",
            Err(_) if name.contains("redis") || name.contains("valkey") => "--redis",
            Err(_) => "--server",
        };
        cargo.args([flag, &word]);
    }
    let code = cargo.status()?.code().and_then(|code| code.try_into().ok());
    Ok(ExitCode::from(code.unwrap_or(1)))
}
