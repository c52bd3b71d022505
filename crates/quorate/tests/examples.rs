//! Runs the examples in one program, so that they are linked only once.
#![allow(unreachable_pub, reason = "each example is a program of its own")]
#![allow(clippy::result_large_err, reason = "the errors of redb are large")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};

use quorate::encode_command;

#[path = "../examples/client.rs"]
mod client;
#[path = "../examples/hosts.rs"]
mod hosts;
#[path = "../examples/http.rs"]
mod http;
#[path = "../examples/ledger.rs"]
mod ledger;
#[path = "../examples/members.rs"]
mod members;
#[path = "../examples/new_cluster.rs"]
mod new_cluster;
#[path = "../examples/on_disk.rs"]
mod on_disk;
#[path = "../examples/heal/ports.rs"]
mod ports;
#[path = "../examples/protocol.rs"]
mod protocol;
#[path = "../examples/shards.rs"]
mod shards;

#[test]
fn a_client_that_is_no_member_calls_a_cluster() {
    client::main().unwrap();
}

#[test]
fn three_logs_with_three_protocols_get_a_fourth_host() {
    hosts::main().unwrap();
}

#[test]
fn one_of_three_logs_moves_to_a_new_host() {
    shards::main().unwrap();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn axum_serves_the_state() {
    http::main().unwrap();
}

#[test]
fn a_program_adds_and_removes_a_member() {
    members::main().unwrap();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_new_cluster_begins_with_a_copy() {
    new_cluster::main().unwrap();
}

#[test]
fn a_protocol_of_ones_own_replicates() {
    protocol::main().unwrap();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_state_in_a_database_survives_a_restart() {
    on_disk::main().unwrap();
}

/// Set for the processes that are hosts of the ledger.
const LEDGER: &str = "QUORATE_TEST_LEDGER";

/// Runs a host until it is removed. Does nothing unless the next test asks for it.
#[test]
fn ledger_host() {
    if std::env::var_os(LEDGER).is_some() {
        assert_eq!(ledger::main().unwrap(), ExitCode::from(77));
    }
}

/// Process of the ledger, which ends with the test.
struct Ledger(Child);

impl Ledger {
    /// Types a line, and returns the answer.
    fn ask(&mut self, line: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        let lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        let is_answer = |it: &String| !it.is_empty() && !it.starts_with("running ");
        lines.map(Result::unwrap).find(is_answer).unwrap()
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_ledger_outlives_a_host_and_a_removed_host_ends() {
    let dir = tempfile::tempdir().unwrap();
    let seeds = [(); 4].map(|()| ports::free_address()).join(",");
    let mut hosts = Vec::from([1, 2, 3, 4].map(|id| {
        let mut host = Command::new(std::env::current_exe().unwrap());
        host.args(["ledger_host", "--exact", "--nocapture", "--quiet"]);
        host.envs([
            (LEDGER, "1"),
            ("ZONE", "a"),
            ("SEEDS", &seeds),
            ("ID", &id.to_string()),
        ]);
        host.env("DIR", dir.path().join(id.to_string()));
        Ledger(
            host.stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }));
    assert_eq!(hosts[0].ask("acme 5"), "acme has 5");
    assert_eq!(hosts[1].ask("initech 1"), "initech has 1");
    assert_eq!(hosts[3].ask("acme -2"), "acme has 3");
    assert_eq!(hosts[2].ask("drop initech"), "done");
    assert_eq!(hosts[0].ask("remove 4"), "done");
    assert!(hosts[3].0.wait().unwrap().success());
    hosts.remove(0);
    assert_eq!(hosts[0].ask("acme 4"), "acme has 7");
    assert_eq!(hosts[1].ask("initech 2"), "initech has 2");
}

/// Directory for the process that is killed.
const VICTIM: &str = "QUORATE_TEST_VICTIM";

/// Pays without end, and prints the balance after each payment. Does nothing unless the next test asks for it.
#[tokio::test]
async fn victim() {
    let Some(dir) = std::env::var_os(VICTIM) else {
        return;
    };
    let (cluster, accounts) = on_disk::start(Path::new(&dir)).await.unwrap();
    cluster.until_settled().await.unwrap();
    loop {
        let paid = accounts.propose(encode_command(&("ada", 1_u64))).await;
        let paid = paid.unwrap().reply.unwrap();
        println!("\npaid {paid}");
        if paid % 10 == 0 {
            cluster.rewrite_snapshots().await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_state_in_a_database_survives_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    for killed_after in [15, 28] {
        let mut victim = Command::new(std::env::current_exe().unwrap())
            .args(["victim", "--exact", "--nocapture"])
            .env(VICTIM, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(victim.stdout.take().unwrap()).lines();
        let paid = lines.map_while(Result::ok).find_map(|line| {
            let paid = line.strip_prefix("paid ")?.parse::<u64>().unwrap();
            (paid >= killed_after).then_some(paid)
        });
        victim.kill().unwrap();
        victim.wait().unwrap();
        let (cluster, accounts) = on_disk::start(dir.path()).await.unwrap();
        let balance = accounts
            .query(&"ada".to_owned())
            .await
            .unwrap()
            .reply
            .unwrap();
        // Payments that were not printed may have counted, too, but none twice.
        let printed = paid.unwrap();
        assert!(
            (printed..printed + 100).contains(&balance),
            "{balance} after {printed}"
        );
        cluster.shutdown().await;
    }
}
