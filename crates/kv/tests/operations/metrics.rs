//! Metrics and health checks, and the queries of the dashboard.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_fixtures::authority::Authority;

use crate::cluster::Cluster;
use crate::process::{Member, peers, until};

/// Returns status code and body of an HTTP answer.
pub(crate) fn get(address: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let code = answer.split(' ').nth(1).unwrap().parse().unwrap();
    let body = answer.split_once("\r\n\r\n").unwrap().1;
    (code, body.to_owned())
}

fn until_ready(address: &str, code: u16) {
    let begun = Instant::now();
    while get(address, "/readyz").0 != code {
        assert!(begun.elapsed() < Duration::from_secs(60), "never {code}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_member_is_ready_while_it_hears_a_leader() {
    let (cluster, metrics) = (Cluster::new(), peers().1);
    // Without repair, two of the three found the cluster.
    let start = |id| {
        let address = &metrics[id as usize - 1];
        cluster.start_founder(id, &["--metrics-addr", address, "--repair=false"])
    };
    let one = start(1);
    assert_eq!(get(&metrics[0], "/livez").0, 200);
    assert_eq!(get(&metrics[0], "/readyz").0, 503, "it is alone");
    let two = start(2);
    until_ready(&metrics[0], 200);
    until_ready(&metrics[1], 200);
    one.until("SET a 1\n", "+OK\r\n");
    let all = get(&metrics[0], "/metrics").1 + &get(&metrics[1], "/metrics").1;
    for stage in ["waiting", "disk", "network", "applying"] {
        let empty = format!("quorate_stage_seconds_count{{stage=\"{stage}\"}} 0\n");
        assert_ne!(
            all.matches(&empty).count(),
            2,
            "{stage} was measured nowhere"
        );
    }
    assert!(all.contains("quorate_peer_lag_entries{peer=\""), "{all}");
    drop(two);
    until_ready(&metrics[0], 503);
    for path in ["/metrics", "/metrics?form=compact"] {
        until(|| get(&metrics[0], path).1.contains("level=\"down\"} "));
    }
    assert_eq!(get(&metrics[0], "/livez").0, 200);
    assert_eq!(get(&metrics[0], "/other").0, 404);
}

#[test]
fn metrics_cover_clients_data_and_certificates() {
    let (authority, metrics) = (Authority::new(), peers().1.remove(0));
    let files = authority.sign("own", |it| it.not_after = rcgen::date_time_ymd(2100, 1, 1));
    let ca = authority.path();
    let more = [
        ["--peer-addr", "127.0.0.1:0"],
        ["--metrics-addr", &metrics],
        ["--peer-tls-cert", files.cert.to_str().unwrap()],
        ["--peer-tls-key", files.key.to_str().unwrap()],
        ["--peer-tls-ca", ca.to_str().unwrap()],
    ];
    let member = Member::start(1, &authority.dir.path().join("1"), more.as_flattened());
    until_ready(&metrics, 200);
    let value = |name: &str| {
        let said = get(&metrics, "/metrics").1;
        let value = |line: &str| {
            line.strip_prefix("quorate_")?
                .strip_prefix(name)?
                .trim()
                .parse::<u64>()
                .ok()
        };
        said.lines()
            .find_map(value)
            .unwrap_or_else(|| panic!("no {name} in {said}"))
    };
    member.ask("SET a x\nSET b x EX 100\nINCR a\nEVALSHA 0 0\n");
    let _open = TcpStream::connect(&member.client).unwrap();
    until(|| value("connections_total") == 2 && value("clients") == 1);
    for (name, expected) in [
        ("commands_total{command=\"set\"}", 2),
        ("errors_total{error=\"ERR\"}", 1),
        ("errors_total{error=\"NOSCRIPT\"}", 1),
        ("keys", 2),
        ("keys_expiring", 1),
        (
            "certificate_expiry_timestamp_seconds{setting=\"peer-tls-cert\"}",
            4_102_444_800,
        ),
    ] {
        assert_eq!(value(name), expected, "{name}");
    }
    assert!(value("certificate_expiry_timestamp_seconds{setting=\"peer-tls-ca\"}") > 4_102_444_800);
    assert!(value("disk_used_bytes") > 4 << 20);
    assert!(value("memory_bytes") > 1 << 20 || !cfg!(target_os = "linux"));
}

/// Returns the names of metrics in a text.
fn names(text: &str) -> BTreeSet<&str> {
    let is_part = |part: char| part.is_ascii_alphanumeric() || part == '_';
    let words = text.split(|part| !is_part(part));
    words.filter(|word| word.starts_with("quorate_")).collect()
}

#[test]
fn the_dashboard_asks_for_metrics_that_exist() {
    let dir = tempfile::tempdir().unwrap();
    let metrics = peers().1.remove(0);
    let more = ["--peer-addr", "127.0.0.1:0", "--metrics-addr", &metrics];
    let member = Member::start(1, dir.path(), &more);
    member.until("QUORATE DATABASE 1 CREATE raft\n", "+OK\r\n");
    member.until("SET a 1\n", "+OK\r\n");
    let dashboard = include_str!("../../../../deploy/grafana.json");
    let queries = dashboard.lines().filter(|line| line.contains("\"expr\""));
    let queries = queries.collect::<String>();
    assert!(names(&queries).len() > 10, "{queries}");
    for (path, series) in [
        ("/metrics", "quorate_shard_is_leader{shard=\"1\"}"),
        (
            "/metrics?form=compact",
            "quorate_is_leader{log=\"shard-1\"}",
        ),
    ] {
        until(|| get(&metrics, path).1.contains(series));
        let said = get(&metrics, path).1;
        assert!(names(&queries).is_subset(&names(&said)), "{said}");
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_page_and_the_json_are_served_with_and_without_a_catalog() {
    let cluster = Cluster::new();
    let metrics = peers().1;
    let start = |id| {
        cluster.start_founder(
            id,
            &[
                "--metrics-addr",
                &metrics[id as usize - 1],
                "--policy",
                "paxos/pull",
                // So two of them found the cluster.
                "--repair=false",
            ],
        )
    };
    let shows = |part: &str| until(|| get(&metrics[0], "/health").1.contains(part));
    let members = [1, 2].map(start);
    shows(r#"{"host":3,"standing":"silent""#);
    assert!(get(&metrics[0], "/").1.starts_with("<!doctype html>"));
    shows("host 3 is silent: start host 3");
    let _third = start(3);
    shows(r#"{"host":1,"ok":true"#);
    members[0].until("QUORATE DATABASE 1 CREATE paxos\n", "+OK\r\n");
    until(|| {
        let json = get(&metrics[0], "/health").1;
        // The shard is the last log.
        let (_, shard) = json.split_once(r#""name":"shard-1""#).unwrap_or_default();
        shard.contains(r#""policy":"paxos/push/quorum/linearizable/fsync""#)
            && shard.contains(r#""serves":true"#)
    });
    shows(r#""policy":"paxos/pull/"#);
}
