//! Runs the examples in one program, so that they are linked only once.
#![allow(unreachable_pub, reason = "each example is a program of its own")]
#![allow(clippy::result_large_err, reason = "the errors of redb are large")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate::core::{ReadLevel, encode_command};

#[path = "../examples/client.rs"]
mod client;
#[path = "../examples/hosts.rs"]
mod hosts;
#[path = "../examples/http.rs"]
mod http;
#[path = "../examples/jobs/main.rs"]
mod jobs;
#[path = "../examples/members.rs"]
mod members;
#[path = "../examples/new_cluster.rs"]
mod new_cluster;
#[path = "../examples/on_disk.rs"]
mod on_disk;
#[path = "../examples/protocol.rs"]
mod protocol;
#[path = "../examples/shards.rs"]
mod shards;

#[test]
fn a_client_that_is_no_member_calls_a_cluster() {
    client::main().unwrap();
}

#[test]
fn a_job_queue_survives_a_kill_and_an_upgrade() {
    jobs::main().unwrap();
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
fn axum_serves_the_state() {
    http::main().unwrap();
}

#[test]
fn a_program_adds_and_removes_a_member() {
    members::main().unwrap();
}

#[test]
fn a_new_cluster_begins_with_a_copy() {
    new_cluster::main().unwrap();
}

#[test]
fn a_protocol_of_ones_own_replicates() {
    protocol::main().unwrap();
}

#[test]
fn a_state_in_a_database_survives_a_restart() {
    on_disk::main().unwrap();
}

/// Directory for the process that is killed.
const VICTIM: &str = "QUORATE_TEST_VICTIM";

/// Pays without end, and prints the balance after each payment. Does nothing unless the next test asks for it.
#[tokio::test]
async fn victim() {
    let Some(dir) = std::env::var_os(VICTIM) else {
        return;
    };
    let node = on_disk::start(Path::new(&dir)).await.unwrap();
    loop {
        let paid = node.propose(encode_command(&("ada", 1_u64))).await.unwrap();
        println!("\npaid {}", paid.reply);
        if paid.reply % 10 == 0 {
            node.snapshot().await.unwrap();
        }
    }
}

#[tokio::test]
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
        let node = on_disk::start(dir.path()).await.unwrap();
        let read = node.read(ReadLevel::Linearizable, |accounts, _| {
            accounts.balance("ada")
        });
        let balance = read.await.unwrap().unwrap();
        // Payments that were not printed may have counted, too, but none twice.
        let printed = paid.unwrap();
        assert!(
            (printed..printed + 100).contains(&balance),
            "{balance} after {printed}"
        );
        node.stop().await;
    }
}
