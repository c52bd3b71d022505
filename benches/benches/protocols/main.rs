//! The short comparison that `cargo bench` runs: three protocols in their replication modes, on
//! this host and on simulated networks.
//!
//! Clusters write to the current directory, or to `QUORATE_BENCH_DIR`.

mod simulated;
#[path = "../suite/mod.rs"]
mod suite;

use std::time::Duration;

use quorate_benches::cluster::Links;
use quorate_benches::cores::Shape;
use quorate_benches::workloads::{Clusters, MODES, cores};
use quorate_core::Durability;
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;

use self::suite::Suite;

fn main() {
    let mut suite = Suite::new(Duration::from_millis(400));
    let shape = Shape::new(Clusters::PAYLOAD, 16);
    suite.row_time = Duration::from_millis(750);
    suite.compare("cores in one thread", "batch 16", cores(shape, &MODES));
    // Threads, sockets and disks vary more than the processor time of one thread.
    suite.row_time = Duration::from_millis(2400);
    for (group, durability) in [
        ("clusters in memory", Durability::Memory),
        ("clusters with fsync", Durability::Fsync),
    ] {
        let clusters = Clusters::new(durability, Links::Sockets)
            .in_each_mode::<Raft>()
            .in_each_mode::<Paxos>()
            .in_each_mode::<PrimaryBackup>();
        suite.compare(group, "64 clients", clusters.workloads(64));
    }
    simulated::compare(&mut suite);
    print!("{}", suite.finish().winners());
}
