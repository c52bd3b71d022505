//! The limit for memory.

use quorate_fixtures::ports::reserved_address;

use crate::cluster::Cluster;
use crate::metrics::get;
use crate::process::{Member, until};

const OK: &str = "+OK\r\n";

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_full_follower_stops_writes_to_all_logs_until_keys_are_deleted() {
    let (cluster, metrics) = (Cluster::new(), reserved_address());
    let start = |id, more: &str| {
        let more: Vec<_> = more.split_whitespace().collect();
        cluster.start_founder(id, &more)
    };
    let limits = format!(
        "--max-memory 201326592 --budget-bytes 67108864 --max-request-bytes 2097152 --metrics-addr {metrics}"
    );
    let (large, _other, small) = (start(1, ""), start(2, ""), start(3, &limits));
    until(|| {
        let said = large.ask("QUORATE DATABASE 1 CREATE raft\n");
        said == OK || said.contains("exists")
    });
    until(|| {
        large.ask("QUORATE TRANSFER 1\nQUORATE SHARD 1 TRANSFER 1\n");
        large
            .ask("QUORATE SHARD 1 STATUS\n")
            .contains("role\r\n$6\r\nleader")
    });
    let value = "v".repeat(1 << 20);
    let set = |key: usize| {
        let (head, bytes) = ("SELECT 1\n*3\r\n$3\r\nSET\r\n$3", value.len());
        large.ask(&format!("{head}\r\n{key:03}\r\n${bytes}\r\n{value}\r\n"))
    };
    let mut keys = 0;
    // A snapshot can make the member full for a moment.
    while keys < 192 {
        let said = set(keys);
        keys += usize::from(said == OK.repeat(2));
        if said.contains("-OOM ") && small.status("memory_full") == "yes" {
            let is_refused = |member: &Member| member.ask("SET a 1\n").starts_with("-OOM ");
            let is_told = get(&metrics, "/metrics")
                .1
                .contains("quorate_memory_full 1");
            if is_told && is_refused(&large) && small.status("health") == "memory full" {
                break;
            }
        }
    }
    assert!((16..192).contains(&keys), "{keys} MiB were taken");
    let info = small.ask("INFO memory\n");
    let mebibytes = |name: &str| {
        let value = info.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().parse::<usize>().unwrap() >> 20
    };
    let data = mebibytes("used_memory_dataset:");
    assert!((keys / 2..=keys + 1).contains(&data), "{keys} MiB: {info}");
    assert!(data < mebibytes("used_memory:"), "{info}");
    small.until("SELECT 1\nSTRLEN 000\n", "+OK\r\n:1048576\r\n");
    for key in (0..keys).filter(|key| key % 4 != 0) {
        until(|| {
            small
                .ask(&format!("SELECT 1\nDEL {key:03}\n"))
                .contains("\r\n:")
        });
    }
    for key in 0..keys / 4 {
        until(|| set(500 + key) == OK.repeat(2));
    }
    small.until("SET a 1\n", OK);
}
