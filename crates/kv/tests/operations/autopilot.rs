//! Clusters that manage themselves, and orders that are goals.

use std::fmt::Write;
use std::fs;

use crate::cluster::Cluster;
use crate::data_sets::{fill, path, remove_shard};
use crate::process::{in_time, refused, succeed, until};
use crate::shards::{Row, rows};

const OK: &str = "+OK\r\n";

impl Cluster {
    /// Starts a host with the command line that all have. The zones are a, b and c in turn.
    fn run_seeded(&mut self, id: u64, more: &[&str]) {
        let zone = ["c", "a", "b"][id as usize % 3];
        let all = [
            "--seeds",
            &self.peers(&[1, 2, 3]),
            "--zone",
            zone,
            "--cluster-name",
            "test",
        ];
        self.run(
            id,
            &[&all, &["--replace-after-ms", "5000"][..], more].concat(),
        );
    }

    /// Waits until host `id` sees no problem, and the shards are as wanted.
    #[track_caller]
    pub(crate) fn settles(&self, id: u64, is_wanted: impl Fn(&[Row]) -> bool) {
        let (mut seen, host) = (Default::default(), self.host(id));
        let reached = in_time(|| {
            seen = (rows(host, "SHARDS"), rows(host, "HEALTH"));
            let is_idle = |it: &Row| it["change"] == "none" && it["leaving"].is_empty();
            let (shards, health): &(Vec<_>, Vec<_>) = &seen;
            is_wanted(shards)
                && shards.iter().all(is_idle)
                && health.iter().all(|it| it["level"] != "problem")
        });
        assert!(reached, "{seen:#?}");
    }
}

/// Returns the number of shards that have a copy on a host.
pub(crate) fn held_by(shards: &[Row], host: u64) -> usize {
    let has = |it: &&Row| it["hosts"].split(',').any(|id| id == host.to_string());
    shards.iter().filter(has).count()
}

/// Number of the keys of 10 kB that are enough for four shards.
const KEYS: usize = 600;

fn value(key: usize) -> String {
    format!("{key:.<10000}")
}

fn has_all_keys(hosts: &Cluster) {
    for key in 0..KEYS {
        // While a leader changes, every host may refuse or redirect. No host may give a wrong value.
        let mut answers = Vec::new();
        let is_answered = in_time(|| {
            let get = |id: &u64| hosts.ask(*id, &format!("GET {key}"));
            answers = hosts.running.keys().map(get).collect();
            answers.iter().any(|it| !it.starts_with('-'))
        });
        assert!(is_answered, "key {key}: {answers:?}");
        for answer in answers.iter().filter(|it| !it.starts_with('-')) {
            let is_right = *answer == format!("$10000\r\n{}\r\n", value(key));
            assert!(is_right, "key {key}: {answer:.40}");
        }
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn hosts_that_start_get_shards_a_dead_one_is_replaced_and_one_order_removes_it() {
    let (mut hosts, more) = (Cluster::new(), ["--redis-cluster"]);
    (1..=3).for_each(|id| hosts.run_seeded(id, &more));
    hosts.host(1).until("QUORATE AUTOPILOT\n", "$2\r\non\r\n");
    hosts.settles(1, |shards| shards[0]["shard"] != "0");
    let sets = (0..KEYS).fold(String::new(), |mut all, key| {
        writeln!(all, "SET {key} {}", value(key)).unwrap();
        all
    });
    until(|| hosts.host(1).ask(&sets) == OK.repeat(KEYS));
    hosts.settles(1, |shards| shards.len() == 3);

    // Host 4 shares the zone of host 1.
    hosts.run_seeded(4, &more);
    hosts.settles(2, |all| {
        all.len() == 4 && held_by(all, 4) == 2 && held_by(all, 1) == 2
    });
    hosts.kill(1);
    hosts.settles(2, |shards| {
        held_by(shards, 4) == 4 && held_by(shards, 1) == 0
    });
    hosts.shows(0, "replaced start it, or order QUORATE REMOVE 1");
    assert_eq!(hosts.field(2, "members"), "2,3,4");
    has_all_keys(&hosts);

    hosts.order("QUORATE REMOVE 1");
    until(|| rows(hosts.host(2), "MEMBERS").len() == 3);
    hosts.order("QUORATE DATABASE 0 COPIES 3");
    let said = hosts.ask(2, "QUORATE DRAIN 4");
    assert!(said.contains("too few hosts"), "{said}");
    hosts.run_seeded(1, &more);
    until(|| hosts.running.get_mut(&1).unwrap().exit_code() == Some(77));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_host_without_the_name_of_the_cluster_waits_for_an_order() {
    let mut hosts = Cluster::new();
    (1..=3).for_each(|id| hosts.run_seeded(id, &[]));
    hosts.run(4, &["--seeds", &hosts.peers(&[1, 2, 3])]);
    hosts.shows(1, "host 4 waits to be added");
    assert_eq!(rows(hosts.host(2), "MEMBERS").len(), 3);
    hosts.order(&format!("QUORATE ADD 4 {}", hosts.peer(4)));
    hosts.shows(0, "learner");

    // A seed that has lost its disk founds nothing.
    let count = hosts.increment();
    hosts.kill(1);
    fs::remove_dir_all(hosts.data(1)).unwrap();
    hosts.run_seeded(1, &[]);
    hosts
        .host(1)
        .until("GET n\n", &format!("$1\r\n{count}\r\n"));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn one_seed_that_is_no_quorum_is_enough_to_join() {
    let mut hosts = Cluster::new();
    (1..=3).for_each(|id| hosts.run_seeded(id, &[]));
    hosts.increment();
    hosts.run(
        4,
        &["--seeds", &hosts.peers(&[3]), "--cluster-name", "test"],
    );
    hosts.host(4).until("GET n\n", "$1\r\n1\r\n");

    // The shard that a copy fills gets the number of copies, too.
    hosts.order("QUORATE DATABASE 1 CREATE raft CLUSTER");
    hosts.order("QUORATE SHARD 1 SPLIT");
    hosts.order("QUORATE DATABASE 1 COPIES 4");
    hosts.settles(1, |all| {
        all.len() == 3 && (1..=4).all(|id| held_by(all, id) == 3)
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn two_large_hash_tags_are_parted_by_one_split_and_no_further() {
    let mut hosts = Cluster::new();
    (1..=3).for_each(|id| hosts.run_seeded(id, &["--redis-cluster"]));
    hosts.settles(1, |shards| shards[0]["shard"] != "0");
    // Their slots are 3300 and 7365, both in the lower half.
    for tag in ["b", "c"] {
        let request = format!("SETRANGE {{{tag}}} 2999999 v\n");
        hosts.host(1).until(&request, ":3000000\r\n");
    }
    hosts.settles(1, |shards| shards.len() >= 2);
    until(|| !hosts.ask(1, "QUORATE HEALTH").contains("split"));
    let shards = rows(hosts.host(1), "SHARDS");
    let slots: Vec<_> = shards.iter().map(|shard| &shard["slots"]).collect();
    assert_eq!(slots, ["0-5332", "5333-16383"]);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn one_shard_that_fills_its_hosts_is_split_for_new_ones() {
    let more = "--redis-cluster --max-memory 167772160 --budget-bytes 67108864 --max-request-bytes 1048576";
    let mut more: Vec<_> = more.split(' ').collect();
    let mut hosts = Cluster::new();
    (1..=3).for_each(|id| hosts.run_seeded(id, &more));
    hosts.settles(1, |shards| shards[0]["shard"] != "0");
    hosts.order("QUORATE AUTOPILOT OFF");
    let value = "v".repeat(250_000);
    let set = |key: usize| format!("*3\r\n$3\r\nSET\r\n$4\r\n{key:04}\r\n$250000\r\n{value}\r");
    let keys = (0..1000).find(|key| hosts.ask(1, &set(*key)).starts_with("-OOM"));
    let keys = keys.unwrap();
    // At this scale, the buffers of several shards weigh as much as their keys.
    more[2] = "268435456";
    (4..=6).for_each(|id| hosts.run_seeded(id, &more));
    hosts.order("QUORATE AUTOPILOT ON");
    // Several splits come before the first move, and each has its own time limit.
    let has_moved = || held_by(&rows(hosts.host(1), "SHARDS"), 4) > 0;
    for count in 2..16 {
        until(|| has_moved() || rows(hosts.host(1), "SHARDS").len() >= count);
    }
    for key in keys..keys + keys / 8 {
        assert!(
            in_time(|| (1..=6).any(|id| hosts.ask(id, &set(key)) == OK)),
            "key {key} after {keys}: {} {:?}",
            hosts.ask(1, "QUORATE HEALTH"),
            rows(hosts.host(1), "SHARDS")
        );
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn all_hosts_serve_plain_clients_after_one_is_drained() {
    let mut hosts = Cluster::new();
    (1..=5).for_each(|id| hosts.run_seeded(id, &[]));
    (1..=5).for_each(|id| hosts.host(id).until("SET a 1\n", OK));
    hosts.order("QUORATE DRAIN 3");
    hosts.shows(0, "drained and empty");
    assert!(rows(hosts.host(1), "CHANGES").is_empty());
    (1..=5).for_each(|id| hosts.host(id).until("SET a 2\n", OK));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_host_with_shards_is_not_removed_right_after_a_restart() {
    let mut hosts = Cluster::with_data_set("raft");
    for _ in 0..3 {
        hosts.kill(1);
        hosts.run_founder(1, &[]);
        until(|| {
            let said = hosts.ask(1, &["QUORATE REMOVE 3"; 10].join("\n"));
            assert!(said.lines().all(|line| line.starts_with('-')), "{said}");
            said.contains("has shards")
        });
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn default_copies_grow_to_three_after_a_restore_and_block_no_drain() {
    let run = |hosts: &mut Cluster, id| {
        let seeds = hosts.peers(&[1]);
        hosts.run(id, &["--seeds", &seeds, "--cluster-name", "test"]);
    };
    let mut old = Cluster::new();
    let mut hosts = Cluster::new();
    run(&mut old, 1);
    run(&mut hosts, 1);
    old.order("QUORATE DATABASE 1 CREATE raft");
    old.order("QUORATE DATABASE 2 CREATE raft COPIES 1");
    fill(old.host(1), 1);
    let backup = path(old.dir.path(), "backup");
    succeed(&["backup", "--all", &old.host(1).client, &backup]);
    old.kill(1);
    hosts.host(1).until("QUORATE AUTOPILOT\n", "$2\r\non\r\n");
    succeed(&["restore", "--all", &hosts.host(1).client, &backup]);

    let copies = |shards: &[Row]| -> Vec<_> {
        let own = shards.iter().filter(|shard| shard["database"] != "0");
        own.map(|shard| shard["hosts"].split(',').count()).collect()
    };
    run(&mut hosts, 2);
    run(&mut hosts, 3);
    hosts.settles(1, |shards| copies(shards) == [3, 1]);
    hosts.order("QUORATE DATABASE 2 COPIES DEFAULT");
    hosts.settles(1, |shards| copies(shards) == [3, 3]);
    hosts.order("QUORATE DRAIN 3");
    hosts.settles(1, |shards| {
        copies(shards) == [2, 2] && held_by(&shards[1..], 3) == 0
    });
    hosts.order("QUORATE DRAIN 3 OFF");
    hosts.settles(1, |shards| held_by(shards, 3) == 3);
    hosts.host(3).until("SELECT 1\nDBSIZE\n", "+OK\r\n:101\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_rebalance_gives_nothing_to_a_host_that_has_just_died() {
    let mut hosts = Cluster::start(&[]);
    hosts.order("QUORATE DATABASE 1 CREATE raft SHARDS 4");
    hosts.run(4, &["--join", &hosts.peers(&[1, 2, 3])]);
    hosts.order(&format!("QUORATE ADD 4 {}", hosts.peer(4)));
    fill(hosts.host(1), 1);
    hosts.settles(4, |all| all.len() == 5);
    hosts.kill(4);
    hosts.order("QUORATE REBALANCE");
    let changes = rows(hosts.host(1), "CHANGES");
    assert_eq!(held_by(&changes, 4), 0, "{changes:?}");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn nothing_moves_unasked_until_the_autopilot_is_on() {
    let mut hosts = Cluster::start(&["--replace-after-ms", "1000"]);
    hosts.order("QUORATE DATABASE 1 CREATE raft SHARDS 4");
    hosts.run(4, &["--join", &hosts.peers(&[1, 2, 3])]);
    hosts.order(&format!("QUORATE ADD 4 {}", hosts.peer(4)));
    fill(hosts.host(1), 1);
    hosts.kill(3);
    hosts.shows(1, "host 3 is silent: start host 3, or drain it");
    assert_eq!(hosts.ask(1, "QUORATE AUTOPILOT"), "$3\r\noff\r\n");
    assert!(rows(hosts.host(1), "CHANGES").is_empty());

    hosts.order("QUORATE AUTOPILOT ON");
    hosts.settles(1, |all| {
        held_by(&all[1..], 4) == 4 && held_by(&all[1..], 3) == 0
    });
    hosts.until("another voter", |it| it.field(1, "members") == "1,2,4");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_data_set_is_dropped_and_a_shard_is_given_up_only_without_a_live_copy() {
    let mut hosts = Cluster::with_data_set("raft");
    let said = hosts.ask(1, "QUORATE SHARD 1 GIVE-UP");
    assert!(said.contains("has a live copy"), "{said}");
    assert!(hosts.ask(1, "QUORATE DATABASE 0 DROP").contains("FLUSHDB"));
    (1..=3).for_each(|id| hosts.kill(id));
    for id in 1..=3 {
        remove_shard(&hosts.data(id), 1);
        hosts.run_founder(id, &["--repair"]);
    }
    hosts.shows(1, "shard 1 service problem");
    hosts.order("QUORATE SHARD 1 GIVE-UP");
    hosts.host(2).until("SELECT 1\nDBSIZE\n", "+OK\r\n:0\r\n");
    fill(hosts.host(2), 1);

    hosts.order("QUORATE DATABASE 1 DROP");
    for id in 1..=3 {
        assert_eq!(
            hosts.ask(id, "SELECT 1"),
            "-ERR DB index is out of range\r\n"
        );
    }
    hosts.order("QUORATE DATABASE 1 CREATE paxos");
    hosts.host(3).until("SELECT 1\nDBSIZE\n", "+OK\r\n:0\r\n");
    until(|| {
        let mut files = fs::read_dir(hosts.data(3).join("logs")).unwrap().flatten();
        !files.any(|it| {
            ["shard-1", "shard-2"]
                .iter()
                .any(|name| it.file_name().to_string_lossy().starts_with(name))
        })
    });
}

/// Lets a host lead a shard, and waits until all three hosts say so.
fn lead(hosts: &Cluster, shard: usize, host: u64) {
    let leads = |id| {
        rows(hosts.host(id), "SHARDS")
            .get(shard)
            .is_some_and(|it| it["leader"] == host.to_string())
    };
    until(|| {
        hosts.ask(host, &format!("QUORATE SHARD {shard} TRANSFER {host}"));
        (1..=3).all(leads)
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_count_is_refused_until_any_host_has_given_the_machine_the_present_map() {
    let mut hosts = Cluster::start(&[]);
    hosts.order("QUORATE DATABASE 1 CREATE raft SHARDS 2");
    let ask = |hosts: &Cluster, id, request| hosts.ask(id, &format!("SELECT 1\n{request}"));
    lead(&hosts, 1, 1);
    lead(&hosts, 2, 1);
    hosts.settles(3, |_| true);
    until(|| ask(&hosts, 1, "SET a 1\nSET b 1") == OK.repeat(3));
    ask(&hosts, 3, "CLUSTER SLOTS");
    assert_eq!(ask(&hosts, 1, "DBSIZE"), format!("{OK}:2\r\n"));

    // First host 1 has to hear of that map again. Then all hosts have to remember it.
    for restarted in [&[1][..], &[1, 2, 3]] {
        // Otherwise, the catalog could still name the wanted leaders from before the restart.
        (1..=2).for_each(|shard| lead(&hosts, shard, 3));
        let files = [1, 2, 3].map(|id| hosts.data(id).join("client-maps"));
        until(|| files.iter().all(|it| it.exists()));
        for id in restarted {
            hosts.kill(*id);
        }
        fs::remove_file(&files[0]).unwrap();
        for id in restarted {
            hosts.run_founder(*id, &[]);
        }
        lead(&hosts, 1, 1);
        lead(&hosts, 2, 2);
        hosts.settles(1, |_| true);
        let said = ask(&hosts, 1, "DBSIZE");
        assert!(said.contains("-CLUSTERDOWN other hosts"), "{said}");
    }
    ask(&hosts, 3, "CLUSTER SLOTS");
    assert_eq!(ask(&hosts, 1, "DBSIZE"), format!("{OK}:1\r\n"));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_primary_that_does_not_hear_the_leader_of_the_first_shard_counts_its_own_keys() {
    let hosts = Cluster::start(&["--allow-faults"]);
    hosts.order("QUORATE DATABASE 0 CLUSTER");
    hosts.order("QUORATE SHARD 0 SPLIT");
    hosts.settles(3, |shards| shards.len() == 2);
    lead(&hosts, 0, 1);
    lead(&hosts, 1, 3);
    until(|| hosts.ask(3, "SET a 1\nSET b 1") == OK.repeat(2));
    assert_eq!(hosts.ask(3, "QUORATE FAULT 1 both cut"), OK);
    until(|| hosts.ask(3, "GET b").starts_with("-MOVED"));
    until(|| {
        hosts
            .ask(3, "CLUSTER SLOTS\nDBSIZE")
            .ends_with("\r\n:1\r\n")
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_copy_that_does_not_hear_its_leader_is_a_problem() {
    let hosts = Cluster::start(&["--allow-faults"]);
    hosts.order("QUORATE DATABASE 1 CREATE primary-backup HOSTS 1 2 3");
    hosts.settles(2, |shards| shards[1]["leader"] == "1");
    assert_eq!(hosts.ask(3, "QUORATE SHARD 1 FAULT 1 both cut"), OK);
    hosts.shows(1, "host 3 does not hear host 1, which leads it");
    // Not only the host that is cut off knows it.
    until(|| {
        hosts
            .ask(2, "QUORATE HEALTH")
            .contains("host 3 does not hear host 1")
    });
    hosts.shows(1, "no leader on 3 check its link to the leader");
}

#[test]
fn settings_that_contradict_the_seeds_are_refused() {
    let hosts = Cluster::new();
    let seeds = hosts.peers(&[1, 2, 3]);
    for (more, why) in [
        (["--peers", &seeds], "does not go with"),
        (["--protocol", "primary-backup"], "need raft or paxos"),
        (["--zone", "a\nb"], "no control character"),
    ] {
        let (code, said) =
            refused(&mut hosts.command(1, &[&["--seeds", &seeds], &more[..]].concat()));
        assert!(code == 78 && said.contains(why), "{code}: {said}");
    }
    assert!(
        hosts
            .refused(1, &["--redis-cluster"])
            .contains("needs --seeds")
    );
}
