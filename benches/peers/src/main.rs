//! Benchmarks of Quorate and other systems in one run.
//!
//! ```text
//! cargo run --release --manifest-path benches/peers/Cargo.toml -- cores
//! cargo run --release --manifest-path benches/peers/Cargo.toml -- cluster
//! cargo run --release --manifest-path benches/peers/Cargo.toml --no-default-features -F sqlite -- sqlite
//! ```
//!
//! `cargo xtask compare` uses `etcd` to run its load on etcd.
#![forbid(unsafe_code)]

#[cfg(feature = "libraries")]
mod cluster;
#[cfg(feature = "libraries")]
mod cores;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "libraries")]
mod ranking;
#[cfg(feature = "sqlite")]
mod sqlite;

use clap::Parser;

/// Compare Quorate with other systems, in alternating rounds with confidence intervals.
#[derive(Debug, Parser)]
enum Command {
    /// Protocols alone, in one thread: raft (raft-rs), omnipaxos.
    #[cfg(feature = "libraries")]
    Cores(cores::Plan),
    /// Clusters in one process, without disks: openraft.
    #[cfg(feature = "libraries")]
    Cluster(cluster::Plan),
    /// Run a load on a running etcd cluster and print its results as JSON.
    #[cfg(feature = "etcd")]
    Etcd(etcd::Plan),
    /// Replicated SQLite on disk: hiqlite, and SQLite alone.
    #[cfg(feature = "sqlite")]
    Sqlite(sqlite::Plan),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        #[cfg(feature = "libraries")]
        Command::Cores(plan) => {
            cores::run(&plan);
            Ok(())
        }
        #[cfg(feature = "libraries")]
        Command::Cluster(plan) => cluster::run(&plan),
        #[cfg(feature = "etcd")]
        Command::Etcd(plan) => etcd::run(&plan),
        #[cfg(feature = "sqlite")]
        Command::Sqlite(plan) => sqlite::run(&plan),
    }
}
