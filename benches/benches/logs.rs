//! 1, 16 and 256 logs on three hosts, beside as many logs of separate nodes. All write to disk, and run in this process.
//! Each client either stays with one log, or sends its commands to all logs in turn.
//!
//! With the argument `founding`, it measures the time until 250 and 1,000 new logs all serve instead.
//!
//! The benchmark creates its directories in the current one, or in `QUORATE_BENCH_DIR`.

mod suite;

use std::time::Duration;

use mimalloc::MiMalloc;
use quorate_benches::cluster::{Logs, closed_count};
use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_benches::journal::directory;
use quorate_benches::workloads::Workload;
use quorate_load::rounds::alternate;
use tokio::runtime::Runtime;

use self::suite::Suite;

/// The allocator of the server. With that of glibc, many logs are up to a tenth slower.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const PAYLOAD: usize = 256;

fn founding(runtime: &Runtime) {
    let times = alternate(3, &mut [250, 1000], |count| {
        let dir = directory();
        let (logs, took) = runtime.block_on(Logs::found(*count, &dir));
        runtime.block_on(logs.stop());
        took.as_secs_f64()
    });
    let mut table = Comparison::default();
    let rows = Row::each(&["250 logs", "1,000 logs"], times);
    table.push("founding", Unit::Time("s"), rows);
    print!("{table}");
}

fn main() {
    let runtime = Runtime::new().expect("a runtime starts");
    if std::env::args().any(|word| word == "founding") {
        return founding(&runtime);
    }
    let mut suite = Suite::new(Duration::from_secs(2));
    // One log waits for the disk and many for the processors, so noise does not cancel in their ratio.
    suite.row_time = Duration::from_secs(4);
    // A turn has to reach every one of many logs often.
    suite.turn = Duration::from_millis(100);

    // Those of a row run side by side, and take turns. Separate logs need processor time even while idle, so they have rows of their own.
    for (group, row, clients) in [
        ("one log", &[("nodes", 1), ("hosts", 1)][..], &[1, 256][..]),
        ("16 logs", &[("hosts", 1), ("hosts", 16)], &[256]),
        ("16 separate logs", &[("nodes", 16), ("hosts", 16)], &[256]),
        ("256 logs", &[("hosts", 1), ("hosts", 256)], &[256, 4096]),
        ("256 separate logs", &[("nodes", 256)], &[256]),
    ] {
        let running: Vec<_> = row
            .iter()
            .map(|(kind, count)| {
                let dir = directory();
                let logs = match *kind {
                    "hosts" => runtime.block_on(Logs::on_hosts(*count, &dir)),
                    _ => runtime.block_on(Logs::apart(*count, &dir)),
                };
                (*kind, *count, logs, dir)
            })
            .collect();
        for &clients in clients {
            let (commits, runtime) = (clients as u64, &runtime);
            let workload = |name: String, logs: Logs| {
                Workload::new(name, commits, move |iterations| {
                    runtime.block_on(closed_count(&logs, clients, PAYLOAD, iterations * commits))
                })
            };
            let workloads = running.iter().flat_map(|(kind, count, logs, _)| {
                let name = format!("{count} on {kind}");
                if *count == 1 {
                    return vec![workload(name, logs.clone())];
                }
                vec![
                    workload(format!("{name}, staying"), logs.one_for_each_client()),
                    workload(format!("{name}, in turn"), logs.clone()),
                ]
            });
            suite.compare(group, &format!("{clients} clients"), workloads.collect());
        }
        for (_, _, logs, _dir) in running {
            runtime.block_on(logs.stop());
        }
    }
    suite.finish();
}
