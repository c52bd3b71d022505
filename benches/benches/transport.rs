//! Transport, compared with plain TCP over loopback: one-way streams and round trips.
//!
//! Each end has its own thread and runtime, as two members have.

mod suite;

use std::time::Duration;

use quorate_benches::comparison::Unit;
use quorate_benches::pair::Pair;
use quorate_benches::raw::RawTcp;
use quorate_benches::workloads::Workload;

use self::suite::Suite;

const SIZES: [usize; 2] = [64, 4096];

fn main() {
    let mut suite = Suite::new(Duration::from_secs(1));
    // The end of a stream is noticed up to a millisecond late.
    (suite.unit, suite.turn) = (Unit::Rate("frames/s"), Duration::from_millis(50));
    for size in SIZES {
        let mut tcp = RawTcp::stream(size).expect("loopback works");
        let mut pair = Pair::new(size, false);
        let both = vec![
            Workload::new("tcp", 1, |count| tcp.pour(count).expect("loopback works")),
            Workload::new("transport", 1, |count| pair.pour(count)),
        ];
        suite.compare("transport stream", &format!("{size} B"), both);
    }
    for size in SIZES {
        let mut tcp = RawTcp::ping_pong(size).expect("loopback works");
        let mut pair = Pair::new(size, true);
        let both = vec![
            Workload::new("tcp", 1, |count| tcp.ask(count).expect("loopback works")),
            Workload::new("transport", 1, |count| pair.ask(count)),
        ];
        suite.compare("transport round trip", &format!("{size} B"), both);
    }
    suite.finish();
}
