//! The HTTP port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use quorate_node::monitor::{self, Asked, ClusterSite, Site};
use serde_json::{Value, json};

use super::*;

/// Returns the status code, the head and the body of an answer. The host has to close the connection.
async fn request(address: SocketAddr, line: &'static str) -> (u16, String, String) {
    let ask = move || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "{line} HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let code = head.split(' ').nth(1).unwrap().parse().unwrap();
        (code, head.to_owned(), body.to_owned())
    };
    tokio::task::spawn_blocking(ask).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn one_port_has_metrics_probes_json_and_page_and_ends_with_its_host() {
    const NAME: &str = "</script><b>\"a\\";
    let mut hosts = Hosts::new(3);
    hosts.start_host(1).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let served = tokio::spawn(hosts[1].serve_http(listener));
    let ask = |line| request(address, line);
    for (line, code) in [
        ("GET /livez", 200),
        ("GET /readyz", 503),
        ("GET /health", 200),
        ("GET /metrics?form=compact", 200),
        ("GET /metrics?form=other", 404),
        ("GET /other", 404),
        ("POST /health", 405),
    ] {
        assert_eq!(ask(line).await.0, code, "{line}");
    }
    hosts.start_host(2).await;
    hosts.start_host(3).await;
    hosts[1].create::<Sum>(NAME, spec("paxos")).await.unwrap();
    let began = Instant::now();
    while ask("GET /readyz").await.0 != 200 || ask("GET /ok-to-stop").await.0 != 200 {
        assert!(began.elapsed() < PATIENCE, "{}", hosts[1].health().await);
        sleep(Duration::from_millis(20)).await;
    }

    hosts.kill_host(3).await;
    hosts.until(1, |health| !health.hosts[2].is_heard).await;
    assert_eq!(ask("GET /ok-to-stop").await.0, 503);
    assert!(ask("GET /metrics").await.2.contains("quorate_cluster_ok 0"));
    assert!(hosts[1].metrics().await.contains("{log=\"log-0\"}"));
    let (_, head, body) = ask("GET /health").await;
    assert!(
        head.contains("application/json") && head.contains("nosniff"),
        "{head}"
    );
    let health: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(health["ok"], false);
    assert_eq!(health["hosts"][2]["heard"], false);
    let log = &health["logs"][0];
    assert_eq!(log["name"], NAME);
    assert_eq!(log["policy"], "paxos/push/quorum/linearizable/fsync");
    let silent = json!({"host": 3, "standing": "silent", "why": "host 3 is silent"});
    assert_eq!(log["copies"][2], silent);
    assert!(log["bytes"].is_u64() && log["commands_per_second"].is_u64());
    let mut findings = health["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["host"] == 3).expect(&body);
    assert!(
        finding["what"].as_str().unwrap().contains("host 3"),
        "{body}"
    );
    assert!(finding["next_step"].is_string(), "{body}");
    for line in ["GET /metrics", "GET /metrics?form=compact"] {
        let text = ask(line).await.2;
        assert!(text.contains("\nquorate_cluster_findings{cause="), "{text}");
    }
    let (_, head, _) = ask("GET /").await;
    for part in ["text/html", "default-src 'none'", "connection: close"] {
        assert!(head.contains(part), "{head}");
    }

    drop(hosts.running.remove(&1));
    tokio::time::timeout(PATIENCE, served)
        .await
        .unwrap()
        .unwrap();
    hosts.stop().await;
}

/// Returns the value of a series.
fn value(metrics: &str, series: &str) -> u64 {
    let rest = metrics.lines().find_map(|line| line.strip_prefix(series));
    let rest = rest.unwrap_or_else(|| panic!("no {series} in {metrics}"));
    rest.trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn compact_metrics_name_each_log_and_keep_the_times_of_dropped_ones() {
    const WRITES: &str = "quorate_host_stage_seconds_count{stage=\"applying\"}";
    let mut hosts = Hosts::new(1);
    hosts.start_host(1).await;
    let host = &hosts[1];
    // The cluster's own log has this name, too.
    let created = host.create::<Sum>("catalog", spec("raft").copies(1));
    let client = created.await.unwrap();
    for _ in 0..30 {
        client.execute(&1).await.unwrap();
    }
    let is_well = |health: &Health| {
        health
            .log("catalog")
            .is_some_and(|log| log.unmet.is_empty())
    };
    hosts.until(1, is_well).await;
    let text = host.compact_metrics().await;
    assert!(value(&text, "quorate_log_applied{log=\"catalog\"}") >= 29);
    assert_eq!(value(&text, "quorate_has_leader "), 1);
    assert!(text.matches("log=").count() <= 14, "{text}");
    let full = host.metrics().await;
    assert!(full.contains("quorate_stage_seconds_count{log=\"log-1\","));

    let before = value(&text, WRITES);
    assert!(before >= 29);
    host.drop("catalog").await.unwrap();
    let began = Instant::now();
    while host.metrics().await.contains("log-1") {
        assert!(began.elapsed() < PATIENCE);
        sleep(Duration::from_millis(20)).await;
    }
    assert!(value(&host.compact_metrics().await, WRITES) >= before);
    hosts.stop().await;
}

/// Site whose scrapes never end, as if their clients did not read.
struct EndlessScrapes;

impl Site for EndlessScrapes {
    fn metrics(&self, _: quorate_placement::metrics::Form) -> Asked<'_, String> {
        Box::pin(std::future::pending())
    }

    fn live(&self) -> Asked<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn ready(&self) -> Asked<'_, ()> {
        self.live()
    }

    fn cluster(&self) -> Option<&dyn ClusterSite> {
        None
    }
}

/// The clock stands still while `request` blocks, so no time limit frees a place.
#[tokio::test(start_paused = true)]
async fn idle_connections_and_slow_scrapes_hold_up_no_probe() {
    for sent in ["", "GET /li", "GET /metrics HTTP/1.0\r\n\r\n"] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.write_all(sent.as_bytes()).unwrap();
            stream
        };
        let _held: Vec<_> = (0..100).map(connect).collect();
        tokio::select! {
            () = monitor::serve(std::sync::Arc::new(EndlessScrapes), listener) => unreachable!(),
            answer = request(address, "GET /readyz") => assert_eq!(answer.0, 200),
        }
    }
}
