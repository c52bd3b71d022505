//! Members with different limits.

use crate::cluster::Cluster;
use crate::process::{set, until};

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_member_with_small_limits_stores_and_passes_on_a_large_value() {
    let cluster = Cluster::new();
    let start = |id, more: &str| {
        // Without repair, two of the three found the cluster.
        let more: Vec<_> = more.split_whitespace().chain(["--repair=false"]).collect();
        cluster.start_founder(id, &more)
    };
    // Its queues to and from others have 4 MiB.
    let small = "--budget-bytes 67108864 --segment-bytes 1048576 --max-request-bytes 262144";
    let (large, second) = (start(1, ""), start(2, small));
    large.until("SET a 1\n", "+OK\r\n");
    until(|| {
        large.ask("QUORATE TRANSFER 1\n");
        large.status("role") == "leader"
    });
    large.until(&set('a', 5_000_000), "+OK\r\n");
    drop(large);
    second.stop();

    // Only the small member has the value now, and only on its disk.
    let (_second, third) = (start(2, small), start(3, ""));
    third.until("STRLEN a\n", ":5000000\r\n");
}
