//! The short comparison that `cargo bench` runs: three protocols in three replication modes.
//!
//! Clusters write to the current directory, or to `QUORATE_BENCH_DIR`.

mod suite;

use std::time::Duration;

use quorate_benches::cluster::Links;
use quorate_benches::cores::Shape;
use quorate_benches::workloads::{Clusters, MODES, cores};
use quorate_core::Durability;

use self::suite::Suite;

fn main() {
    let mut suite = Suite::new(Duration::from_millis(600));
    let shape = Shape::new(Clusters::PAYLOAD, 16);
    suite.compare("cores in one thread", "batch 16", cores(shape, &MODES));
    for (group, durability) in [
        ("clusters in memory", Durability::Memory),
        ("clusters with fsync", Durability::Fsync),
    ] {
        let clusters = Clusters::start(durability, Links::Sockets, &MODES);
        suite.compare(group, "64 clients", clusters.workloads(64));
    }
    suite.finish();
}
