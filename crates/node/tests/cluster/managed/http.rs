//! The HTTP port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};

use super::*;

/// Returns the status code, the head and the body of an answer. The host has to close the connection.
async fn request(address: SocketAddr, line: &'static str) -> (u16, String, String) {
    let ask = move || {
        let mut stream = TcpStream::connect(address).unwrap();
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
