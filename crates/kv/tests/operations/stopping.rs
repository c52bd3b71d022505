//! Planned stops: whether a host may go, and how it leaves.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::thread;

use crate::cluster::Cluster;
use crate::metrics::get;
use crate::process::{Member, NEW, command, member, peers, refused, until};

const OK: &str = "+OK\r\n";

/// Returns the exit code and the reason of `quorate-kv ok-to-stop`.
fn ok_to_stop(address: &str) -> (i32, String) {
    refused(&mut command(NEW, &["ok-to-stop", address]))
}

fn await_approval(member: &Member) {
    until(|| ok_to_stop(&member.client).0 == 0);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn members_without_a_catalog_stay_ready_but_must_not_stop_while_one_is_away() {
    let mut hosts = Cluster::new();
    let (_, ports) = peers();
    let port = |id: u64| &ports[id as usize - 1][..];
    for id in 1..=3 {
        hosts.run_founder(id, &["--metrics-addr", port(id)]);
    }
    hosts.running.values().for_each(await_approval);
    let address = hosts.host(3).client.clone();
    hosts.running.remove(&3).unwrap().stop();
    assert_eq!(ok_to_stop(&address).0, 69);
    for id in 1..=2 {
        until(|| {
            let (code, why) = ok_to_stop(&hosts.host(id).client);
            code == 1 && why.contains("host 3")
        });
        assert_eq!(get(port(id), "/ok-to-stop").0, 503);
        until(|| get(port(id), "/readyz").0 == 200);
    }
    hosts.run_founder(3, &[]);
    until(|| (1..=2).all(|id| get(port(id), "/ok-to-stop").0 == 200));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn only_the_hosts_that_a_shard_needs_must_not_stop() {
    let hosts = Cluster::with_data_set("raft");
    hosts.running.values().for_each(await_approval);
    hosts.shows(0, "1 1 101");
    let create = "QUORATE DATABASE 2 CREATE raft HOSTS 1 2\n";
    hosts.host(1).until(create, OK);
    until(|| ok_to_stop(&hosts.host(2).client).1.contains("shard-2"));
    await_approval(hosts.host(3));
}

/// These logs have no elections, so only the host that stops can have moved the lead.
#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_primary_of_a_shard_passes_its_lead_on_before_it_stops() {
    let mut hosts = Cluster::with_data_set("primary-backup");
    let leads = |member: &Member| {
        let status = member.ask("QUORATE SHARD 1 STATUS\n");
        status.contains("role\r\n$6\r\nleader")
    };
    until(|| leads(hosts.host(1)));
    await_approval(hosts.host(1));
    hosts.running.remove(&1).unwrap().stop();
    hosts.host(2).until("SELECT 1\nSET a 1\n", &OK.repeat(2));
}

#[test]
fn a_primary_that_stops_under_load_leaves_no_outcome_unknown() {
    let mut hosts = Cluster::start(&["--protocol", "primary-backup"]);
    let primary = hosts.running.remove(&hosts.leader()).unwrap();
    await_approval(&primary);
    let mut client = BufReader::new(TcpStream::connect(&primary.client).unwrap());
    let writer = thread::spawn(move || {
        let mut count = 0;
        loop {
            let mut answer = String::new();
            // On a busy machine, the connection may end before this client gets its refusal.
            let _ = client.get_mut().write_all(b"INCR n\n");
            let _ = client.read_line(&mut answer);
            if answer.is_empty() || answer.starts_with("-LOADING STOPPED ") {
                return count;
            }
            count += 1;
            assert_eq!(answer, format!(":{count}\r\n"));
        }
    });
    primary.until("EXISTS n\n", ":1\r\n");
    primary.stop();
    let acknowledged: u64 = writer.join().unwrap();
    assert_eq!(hosts.increment(), acknowledged + 1);
}

#[test]
fn a_server_that_waits_for_names_outlasts_a_reload_and_obeys_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("member.toml");
    // This name fails without a question to a name server.
    std::fs::write(&file, r#"seeds = "1=\u0000:1""#).unwrap();
    let mut command = member(
        NEW,
        1,
        &dir.path().join("data"),
        &["--config", file.to_str().unwrap()],
    );
    let mut server = Member::spawn(command.stderr(Stdio::piped()));
    let mut lines = BufReader::new(server.child.stderr.take().unwrap()).lines();
    let said = lines.next().unwrap().unwrap();
    assert!(said.contains("waiting up to"), "{said}");
    server.signal("-HUP");
    // Only a handler ends it with code 0, and only a handler works in a container.
    server.stop();
}
