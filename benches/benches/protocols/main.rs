//! The short comparison that `cargo bench` runs: three protocols in their replication modes, on
//! this host and on simulated networks, and the ways into the library.
//!
//! Clusters write to the current directory, or to `QUORATE_BENCH_DIR`.

mod library;
mod simulated;
#[path = "../suite/mod.rs"]
mod suite;

use std::time::Duration;

use quorate_benches::cluster::Links;
use quorate_benches::cores::Shape;
use quorate_benches::workloads::{Clusters, MODES, cores};
use quorate_core::Durability;

use self::suite::Suite;

const SHORT: Duration = Duration::from_millis(2);

fn main() {
    let mut suite = Suite::new(Duration::from_millis(200));
    let shape = Shape::new(Clusters::PAYLOAD, 16);
    // The speed of a shared core changes within a few hundredths of a second, so turns are short.
    // A round of the cores has enough of them to include a compaction.
    (suite.row_time, suite.turn, suite.turns) = (Duration::from_secs(1), SHORT, 8);
    suite.compare("cores in one thread", "batch 16", cores(shape, &MODES));
    let clusters = |durability| Clusters::new(durability, Links::Sockets).with_each_policy();
    let in_memory = clusters(Durability::Memory).in_one_thread();
    // In one thread, all clients are served in one batch, so the load is steady from the start.
    (suite.turns, suite.iterations_min) = (50, 3);
    suite.compare_anew(
        "clusters in memory",
        "64 clients",
        in_memory.workloads(64),
        Some(&|| in_memory.stop()),
    );
    drop(in_memory);
    // A turn of four commits for each client has the rate of a longer one, but meets fewer stalls
    // of the disk than the trimming removes.
    (suite.row_time, suite.turns, suite.iterations_min) = (Duration::from_secs(2), 1, 4);
    let with_fsync = clusters(Durability::Fsync);
    suite.compare(
        "clusters with fsync",
        "64 clients",
        with_fsync.workloads(64),
    );
    drop(with_fsync);

    simulated::compare(&mut suite);
    // Only protocols and modes compete, and the library's rows are neither.
    let winners = suite.table.winners();
    library::compare(&mut suite);
    suite.finish();
    print!("{winners}");
}
