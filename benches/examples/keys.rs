//! Former name of `cargo xtask compare --parts keys`, which it runs.
//!
//! It takes servers and numbers of keys. A run measures one of Quorate's servers and one Redis, so
//! further servers get further runs.

use std::process::{Command, ExitCode};

fn main() -> std::io::Result<ExitCode> {
    let words = std::env::args().skip(1);
    let (keys, servers): (Vec<_>, Vec<_>) = words.partition(|word| word.parse::<u64>().is_ok());
    let (redis, ours): (Vec<_>, Vec<_>) = servers.iter().partition(|path| {
        let name = path.rsplit('/').next().unwrap_or_default();
        name.contains("redis") || name.contains("valkey")
    });
    for run in 0..redis.len().max(ours.len()).max(1) {
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .args("xtask compare --parts keys --policy raft --peers redis --fault none".split(' '));
        cargo.args("--seconds 1 --clients 1 --rate 0 --payload 100 --members 3".split(' '));
        cargo.args(keys.iter().map(|count| format!("--keys={count}")));
        for (flag, paths) in [("server", &ours), ("redis", &redis)] {
            let path = paths.get(run).or(paths.first());
            cargo.args(path.map(|path| format!("--{flag}={path}")));
        }
        if !cargo.status()?.success() {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}
