//! A server with data sets, within a program of its own.

use std::path::Path;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_kv::KvStore;
use quorate_kv::server::{Limits, Server, ServerConfig};
use quorate_node::{Host, HostError, LogConfig, Node, NodeBuilder, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::{Instant, sleep};

use crate::cluster::Member;

const ID: NodeId = NodeId(1);

async fn start_with_host(config: NodeConfig) -> Result<(Node<KvStore>, Host), HostError> {
    let log = |_| RaftConfig::new(ID, &[ID]);
    let builder = NodeBuilder::new(config);
    builder.start_with_host::<Raft, _>(log, KvStore::new).await
}

async fn start_server(dir: &Path) -> (Member, Host) {
    let config = NodeConfig::new(ClusterId(1), ID, dir);
    let (node, host) = start_with_host(config).await.unwrap();
    let config = ServerConfig {
        policy: "raft".parse().unwrap(),
        limits: Limits::default(),
        allow_faults: false,
    };
    let server = Server::bind("127.0.0.1:0", config).await.unwrap();
    let server = server.with_host(host.clone(), |policy, voters| {
        LogConfig::new::<Raft>(RaftConfig::new(ID, voters), KvStore::without_slots)
            .durability(policy.durability)
    });
    (Member::serve_with(server, node), host)
}

/// Repeats requests until they get these answers. A new log takes a moment to serve.
async fn await_answers(member: &Member, requests: &str, expected: &str) {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let answers = member.ask(requests).await;
        if answers == expected {
            return;
        }
        assert!(Instant::now() < deadline, "{requests}: {answers}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_data_set_runs_on_the_host_of_an_embedded_server_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (member, host) = start_server(dir.path()).await;
    await_answers(&member, "SET key first", "+OK\r\n").await;
    let logs = host.logs().unwrap().len();
    let created = member.ask("QUORATE DATABASE 1 CREATE raft").await;
    assert!(!created.starts_with('-'), "{created}");
    await_answers(&member, "SELECT 1\nDBSIZE", "+OK\r\n:0\r\n").await;
    await_answers(&member, "SELECT 1\nSET key other", "+OK\r\n+OK\r\n").await;
    assert_eq!(host.logs().unwrap().len(), logs + 1);
    drop(member);
    host.stop().await;

    let (member, host) = start_server(dir.path()).await;
    let expected = "$5\r\nfirst\r\n+OK\r\n$5\r\nother\r\n";
    await_answers(&member, "GET key\nSELECT 1\nGET key", expected).await;
    host.stop().await;
}

#[tokio::test]
async fn a_member_in_memory_gets_no_host() {
    let started = start_with_host(NodeConfig::in_memory(ClusterId(1), ID)).await;
    assert!(matches!(started, Err(HostError::Unsupported(_))));
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_server_without_users_refuses_other_machines_unless_it_is_insecure() {
    use quorate_fixtures::namespaces::{self, OWN_IP};
    use tokio::io::{AsyncBufReadExt, BufReader};

    let test = "embedded::a_server_without_users_refuses_other_machines_unless_it_is_insecure";
    if !namespaces::enter(test, 0) {
        return;
    }
    let node = Member::alone().await.node;
    let serve = async |is_insecure| {
        let config = ServerConfig {
            policy: "raft/push/quorum/linearizable/memory".parse().unwrap(),
            limits: Limits::default(),
            allow_faults: false,
        };
        let server = Server::bind("0.0.0.0:0", config).await.unwrap();
        Member::serve_with(server.with_insecure(is_insecure), node.clone())
    };

    let mut member = serve(false).await;
    member.address.set_ip([127, 0, 0, 1].into());
    assert_eq!(member.ask("PING").await, "+PONG\r\n");
    let stream = tokio::net::TcpStream::connect((OWN_IP, member.address.port())).await;
    let mut lines = BufReader::new(stream.unwrap()).lines();
    let answer = tokio::time::timeout(Duration::from_secs(20), lines.next_line()).await;
    assert!(answer.unwrap().unwrap().unwrap().starts_with("-DENIED"));

    let mut member = serve(true).await;
    member.address.set_ip(OWN_IP.parse().unwrap());
    assert_eq!(member.ask("PING").await, "+PONG\r\n");
}
