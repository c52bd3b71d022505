//! Hosts with `--seeds` that join, return or are refused.

use std::fs::{self, File};

use crate::cluster::Cluster;
use crate::process::{ANY, Member, NEW, command, refused, succeed, until};
use crate::shards::rows;

impl Cluster {
    /// Starts a host, which adds its log lines to a file beside its directory.
    fn run_with_seeds(&mut self, id: u64, seeds: &[u64], more: &[&str]) {
        let path = self.data(id).with_extension("log");
        let log = File::options().create(true).append(true).open(path);
        let mut command = self.command(id, &["--seeds", &self.peers(seeds)]);
        self.running
            .insert(id, Member::ready(command.args(more).stderr(log.unwrap())));
    }

    fn until_members(&self, id: u64, count: usize) {
        self.host(id).until("QUORATE AUTOPILOT\n", "$2\r\non\r\n");
        until(|| rows(self.host(id), "MEMBERS").len() == count);
        self.settles(id, |_| true);
    }

    fn wipe(&mut self, id: u64) {
        self.kill(id);
        fs::remove_dir_all(self.data(id)).unwrap();
    }
}

/// Starts four hosts, moves a shard, and restarts each host. Returns all warnings and errors.
fn warnings_of_an_orderly_run() -> Vec<String> {
    // The hosts of other tests may have the default ports.
    let metrics = ["--metrics-addr", ANY];
    let mut hosts = Cluster::new();
    (1..=4).for_each(|id| hosts.run_with_seeds(id, &[1, 2, 3], &metrics));
    hosts.until_members(4, 4);
    hosts.order("QUORATE DATABASE 1 CREATE raft HOSTS 1 2 3");
    hosts.settles(1, |shards| shards.len() == 2);
    for wanted in ["2,3,4", "1,2,3"] {
        hosts.order(&format!(
            "QUORATE SHARD 1 HOSTS {}",
            wanted.replace(',', " ")
        ));
        hosts.settles(1, |shards| shards[1]["hosts"] == wanted);
    }
    for id in 1..=4 {
        hosts.running.remove(&id).unwrap().stop();
        hosts.run_with_seeds(id, &[2, 4], &metrics);
        hosts.until_members(id, 4);
    }
    hosts.increment();
    let mut warnings = Vec::new();
    for id in 1..=4 {
        // The hosts run with `--log warn`, so each line counts.
        let log = fs::read_to_string(hosts.data(id).with_extension("log")).unwrap();
        warnings.extend(log.lines().map(|line| format!("host {id}: {line}")));
    }
    warnings
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn hosts_start_and_restart_with_other_seeds_without_a_warning() {
    // These warnings are true on a busy machine, whatever the hosts do.
    let of_slowness = [
        "no leader for 2 s",
        "reason=slow",
        "the election timeout is too short",
    ];
    let mut warnings = warnings_of_an_orderly_run();
    warnings.retain(|line| !of_slowness.iter().any(|text| line.contains(text)));
    assert!(warnings.is_empty(), "{warnings:#?}");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_lone_seed_that_has_founded_anew_is_reported_and_the_advice_brings_it_back() {
    let mut hosts = Cluster::new();
    (1..=3).for_each(|id| hosts.run_with_seeds(id, &[1], &[]));
    hosts.until_members(2, 3);
    until(|| (1..=3).all(|id| hosts.field(id, "members") == "1,2,3"));
    hosts.settles(1, |_| true);
    let count = hosts.increment();
    hosts.agree();
    (2..=3).for_each(|id| hosts.kill(id));
    hosts.wipe(1);
    hosts.run_with_seeds(1, &[1], &[]);
    hosts.until_members(1, 1);
    (2..=3).for_each(|id| hosts.run_with_seeds(id, &[1], &[]));
    until(|| {
        hosts
            .ask(1, "QUORATE HEALTH")
            .contains("founded a cluster alone")
    });
    hosts.shows(1, "another history");

    hosts.wipe(1);
    hosts.run_with_seeds(1, &[1], &[]);
    hosts
        .host(1)
        .until("GET n\n", &format!("$1\r\n{count}\r\n"));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_removed_id_is_reused_only_by_an_empty_directory() {
    let mut hosts = Cluster::new();
    let run = |hosts: &mut Cluster, id| hosts.run_with_seeds(id, &[1, 2, 3], &["--reuse-id"]);
    (1..=4).for_each(|id| run(&mut hosts, id));
    hosts.until_members(4, 4);
    let count = hosts.increment();
    hosts.order("QUORATE REMOVE 3");
    for is_emptied in [false, true] {
        until(|| hosts.running.get_mut(&3).unwrap().exit_code() == Some(77));
        if is_emptied {
            hosts.wipe(3);
        }
        run(&mut hosts, 3);
    }
    hosts.until_members(3, 4);
    hosts
        .host(3)
        .until("GET n\n", &format!("$1\r\n{count}\r\n"));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_seed_off_loopback_waits_for_init_also_after_it_has_lost_its_disk() {
    // Nobody dials the address of a sole seed.
    assert_waits_for_init(&["--seeds", "1=db.invalid:1"]);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_seed_that_only_joins_waits_for_init_on_loopback() {
    assert_waits_for_init(&["--seeds", "1=127.0.0.1:1", "--join-only"]);
}

fn assert_waits_for_init(flags: &[&str]) {
    let mut hosts = Cluster::new();
    for _ in 0..2 {
        hosts.run(1, flags);
        let client = hosts.host(1).client.clone();
        let advice = "found it with `quorate-kv init`";
        assert!(hosts.field(1, "waits_for").contains(advice));
        // The first request comes before the member counts as leaderless, and the second after.
        for _ in 0..2 {
            let refusal = hosts.ask(1, "GET n");
            assert_eq!(refusal.matches(advice).count(), 1, "{refusal}");
        }

        assert_eq!(succeed(&["init", &client]), "the cluster is founded\n");
        hosts.host(1).until("GET n\n", "$-1\r\n");
        hosts.increment();
        let (code, said) = refused(&mut command(NEW, &["init", &client]));
        assert!(code == 1 && said.contains("its cluster exists"), "{said}");
        hosts.wipe(1);
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_write_right_after_init_succeeds() {
    let mut hosts = Cluster::new();
    let secret = crate::secret::new_secret(hosts.dir.path(), "secret");
    for id in 1..=3 {
        hosts.run_founder(id, &["--secret", &secret]);
    }
    until(|| hosts.ask(1, "GET n").contains("no leader for 2 s"));
    assert_eq!(hosts.host(1).ask("QUORATE INIT\n"), "+OK\r\n");
    assert_eq!(hosts.host(1).ask("SET n 1\n"), "+OK\r\n");
}
