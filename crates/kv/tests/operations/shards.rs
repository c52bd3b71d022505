//! Data sets and shards, as clients and operators see them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_fixtures::ports::reserved_address;
use quorate_kv::store::slot_of;
use redis::{Connection, FromRedisValue};

use crate::cluster::Cluster;
use crate::data_sets::fill;
use crate::process::{Member, set, start_three, succeed, until};

pub(crate) type Row = BTreeMap<String, String>;

const QUIET: [&str; 4] = ["--metrics-addr", "off", "--log", "error"];

fn alone(dir: &Path, more: &[&str]) -> Member {
    let member = Member::start(
        1,
        dir,
        &[&["--peer-addr", "127.0.0.1:0"], &QUIET[..], more].concat(),
    );
    member.until("EXISTS none\n", ":0\r\n");
    member
}

fn connect(address: &str) -> Connection {
    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    client.get_connection().unwrap()
}

fn ask<T: FromRedisValue>(client: &mut Connection, request: &str) -> T {
    let mut words = request.split(' ');
    let mut command = redis::cmd(words.next().unwrap());
    command.arg(words.collect::<Vec<_>>());
    command
        .query(client)
        .unwrap_or_else(|error| panic!("{request}: {error}"))
}

pub(crate) fn rows(member: &Member, what: &str) -> Vec<Row> {
    ask(&mut connect(&member.client), &format!("QUORATE {what}"))
}

/// Gives an order, and waits until its changes are done.
fn change(member: &Member, order: &str) {
    let numbers: Vec<u32> = ask(&mut connect(&member.client), &format!("QUORATE {order}"));
    assert!(!numbers.is_empty(), "{order}");
    until(|| {
        let all = rows(member, "CHANGES");
        assert!(all.iter().all(|it| it["state"] != "undone"), "{all:?}");
        let is_done = |it: &&Row| it["state"] == "done";
        all.iter().filter(is_done).count() == *numbers.last().unwrap() as usize
    });
}

#[test]
fn data_sets_have_their_own_keys_events_and_ports_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let port = |address: &str| address.rsplit_once(':').unwrap().1.parse::<u16>().unwrap();
    let mut ports = [reserved_address(), reserved_address()];
    ports.sort_by_key(|address| port(address));
    let offset = port(&ports[1]) - port(&ports[0]);
    let member = alone(dir.path(), &["--client-addr", &ports[0]]);
    // An order that is refused makes no catalog.
    assert!(
        member
            .ask("QUORATE SHARD 0 SPLIT\n")
            .contains("DATABASE 0 CLUSTER")
    );
    assert!(
        member
            .ask("QUORATE DATABASE 256 CREATE raft\n")
            .contains("0 to 255")
    );
    assert!(
        member
            .ask("QUORATE DATABASE 1 CREATE raft COPIES 2\n")
            .contains("2 copies need")
    );
    assert_eq!(rows(&member, "SHARDS")[0]["leader"], "none");
    assert_eq!(
        member.ask("SELECT 1\n"),
        "-ERR DB index is out of range\r\n"
    );

    let create = format!("QUORATE DATABASE 1 CREATE paxos/pull PORT-OFFSET {offset}\n");
    assert_eq!(member.ask(&create), "+OK\r\n");
    assert!(member.ask(&create).contains("database 1 exists"));
    assert!(
        member
            .ask("SUBSCRIBE __keyspace@1__:k\n")
            .contains("SELECT 1 first")
    );
    let mut listener = connect(&format!("{}/1", member.client));
    let mut events = listener.as_pubsub();
    events.psubscribe("__keyspace@*").unwrap();
    let said = member.ask("SET k zero\nSELECT 1\nGET k\nSET k one\nRESET\nGET k\n");
    assert_eq!(said, "+OK\r\n+OK\r\n$-1\r\n+OK\r\n+RESET\r\n$4\r\nzero\r\n");
    assert_eq!(
        events.get_message().unwrap().get_channel_name(),
        "__keyspace@1__:k"
    );
    assert!(
        member
            .ask("QUORATE SHARD 1 POLICY\n")
            .contains("paxos/pull")
    );
    let said = member.ask("SELECT 1\nCOPY k c DB 0\nCOPY k c DB 1\nCLIENT INFO\n");
    assert!(
        said.contains("out of range\r\n:1\r\n") && said.contains(" db=1 "),
        "{said}"
    );
    let beyond = member.ask("QUORATE DATABASE 0 CLUSTER PORT-OFFSET 65535\n");
    assert!(beyond.contains("above 65535"));

    drop(member);
    let member = alone(dir.path(), &["--client-addr", &ports[0]]);
    assert_eq!(member.ask("SELECT 1\nGET k\n"), "+OK\r\n$3\r\none\r\n");
    until(|| std::net::TcpStream::connect(&ports[1]).is_ok());
    assert_eq!(ask::<String>(&mut connect(&ports[1]), "GET k"), "one");
}

/// A new copy loads the newest snapshot, and may have no memory for the keys of other shards.
#[test]
fn a_small_split_is_followed_by_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &[]);
    member.until("QUORATE DATABASE 1 CREATE raft CLUSTER\n", "+OK\r\n");
    fill(&member, 1);
    let has_none = || {
        let status: Row = ask(&mut connect(&member.client), "QUORATE SHARD 1 STATUS");
        status["snapshot"] == "0"
    };
    assert!(has_none());
    change(&member, "SHARD 1 SPLIT 14000");
    until(|| !has_none());
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn large_values_move_whole_and_the_first_log_keeps_no_copy_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &["--request-timeout-ms", "20000"]);
    member.ask(&(set('a', 2 << 20) + "SETRANGE a 70000 changed\nAPPEND a more\n"));
    let digest = member.ask("DIGEST a\n");
    assert!(member.ask("QUORATE SNAPSHOT\n").contains("position"));
    change(&member, "DATABASE 0 POLICY paxos");
    assert_eq!(member.ask("DIGEST a\n"), digest);
    until(|| {
        let files = std::fs::read_dir(dir.path()).unwrap().flatten();
        let mut snapshots = files.filter(|it| it.path().extension() == Some("snapshot".as_ref()));
        snapshots.all(|it| it.metadata().is_ok_and(|it| it.len() < 1 << 20))
    });
}

#[test]
fn a_first_log_that_can_lose_entries_takes_no_catalog() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &["--protocol", "primary-backup"]);
    assert!(
        member
            .ask("QUORATE DATABASE 1 CREATE raft\n")
            .contains("needs raft or paxos")
    );
}

/// Counts in a key with each kind of request, in one pipeline. Returns the fence behind them.
fn count(client: &mut Connection, key: &str, before: u64) -> u64 {
    let script = "return redis.call('INCR', KEYS[1])";
    let mut all = redis::pipe();
    all.incr(key, 1).incr(key, 1).get(key);
    all.cmd("EVAL").arg(script).arg(1).arg(key);
    all.cmd("MULTI").ignore().incr(key, 1).ignore().cmd("EXEC");
    all.cmd("QUORATE").arg("AFTER").arg(0).arg("GET").arg(key);
    all.cmd("QUORATE").arg("INDEX");
    let said: (u64, u64, u64, u64, [u64; 1], u64, u64) = all.query(client).unwrap();
    let counts = [said.0, said.1, said.2, said.3, said.4[0], said.5];
    assert_eq!(counts, [1, 2, 2, 3, 4, 4].map(|more| before + more));
    said.6
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn plain_clients_notice_nothing_of_changes_of_policy_and_splits_on_their_host() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &["--request-timeout-ms", "20000"]);
    assert_eq!(
        member.ask("SET lock me PXAT 99999999999999\nQUORATE DATABASE 0 CLUSTER\n"),
        "+OK\r\n+OK\r\n"
    );
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let client = |key| {
            let (mut client, mut counted, mut fence) = (connect(&member.client), 0, 0);
            while !is_over.load(Ordering::Relaxed) {
                let next = count(&mut client, key, counted);
                assert!(next > fence);
                (counted, fence) = (counted + 4, next);
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        };
        let clients = ["a", "b", "c"].map(|key| scope.spawn(move || client(key)));
        let orders = scope.spawn(|| {
            for order in [
                "DATABASE 0 POLICY paxos",
                "SHARD 1 SPLIT",
                "DATABASE 0 POLICY primary-backup",
                "DATABASE 0 POLICY raft",
            ] {
                let before = rounds.load(Ordering::Relaxed);
                until(|| {
                    rounds.load(Ordering::Relaxed) > before
                        || clients
                            .iter()
                            .any(std::thread::ScopedJoinHandle::is_finished)
                });
                change(&member, order);
            }
            clients
        });
        let ordered = orders.join();
        is_over.store(true, Ordering::Relaxed);
        ordered.unwrap();
    });
    assert_eq!(member.ask("PEXPIRETIME lock\n"), ":99999999999999\r\n");
    // The log of a shard that is copied as a whole is deleted.
    change(
        &member,
        "DATABASE 0 POLICY raft/push/quorum/linearizable/memory",
    );
    until(|| !dir.path().join("logs/shard-1.head").exists());
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_fence_is_that_of_the_last_write_although_an_earlier_one_had_to_follow_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &["--request-timeout-ms", "20000"]);
    assert_eq!(
        member.ask("QUORATE DATABASE 1 CREATE raft SHARDS 2\n"),
        "+OK\r\n"
    );
    // The shard of `b` gets far ahead of that of `a`.
    member.ask(&format!("SELECT 1\n{}", "INCR b\n".repeat(5000)));
    let client = &mut connect(&format!("{}/1", member.client));
    let mut both = redis::pipe();
    both.incr("a", 1)
        .ignore()
        .incr("b", 1)
        .ignore()
        .cmd("QUORATE")
        .arg("INDEX");
    std::thread::scope(|scope| {
        let orders = scope.spawn(|| {
            // Only with `memory` do the keys go to another shard.
            for policy in ["paxos/push/quorum/linearizable/memory", "raft", "paxos"] {
                change(&member, &format!("DATABASE 1 POLICY {policy}"));
            }
        });
        let mut fence = 5000;
        while !orders.is_finished() {
            let (next,): (u64,) = both.query(client).unwrap();
            assert!(next > std::mem::replace(&mut fence, next));
        }
    });
}

#[test]
fn commands_about_all_keys_and_sessions_are_right_after_a_split() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &[]);
    let keys: BTreeSet<_> = (0..300).map(|number| format!("key{number}")).collect();
    let mut requests = String::from("QUORATE DATABASE 1 CREATE raft CLUSTER\nSELECT 1\n");
    for key in &keys {
        writeln!(requests, "SET {key} 1").unwrap();
    }
    assert_eq!(member.ask(&requests), "+OK\r\n".repeat(302));
    let client = &mut connect(&format!("{}/1", member.client));
    let moved = keys
        .iter()
        .find(|key| slot_of(key.as_bytes()) >= 8192)
        .unwrap();
    let session: String = ask(client, "QUORATE SESSION OPEN");
    let numbered =
        |number: u32| format!("SELECT 1\nQUORATE SESSION {session} {number} INCR {moved}\n");
    assert_eq!(member.ask(&numbered(1)), "+OK\r\n:2\r\n");

    change(&member, "SHARD 1 SPLIT");
    assert_eq!(member.ask(&numbered(1)), "+OK\r\n:2\r\n");
    assert!(member.ask(&numbered(2)).contains("-OTHERSHARD "));
    assert!(member.ask(&numbered(3)[9..]).contains("another database"));
    assert!(member.ask("SELECT 1\nMGET a b\n").contains("-CROSSSLOT "));
    assert!(
        member
            .ask("SELECT 1\nMULTI\nGET a\nGET b\nEXEC\n")
            .contains("-EXECABORT ")
    );
    let other_shard = "SELECT 1\nEVAL \"return redis.call('SET','a',1)\" 1 b\n";
    assert!(member.ask(other_shard).contains("another shard"));
    let (mut cursor, mut scanned) = (0_u64, Vec::new());
    while cursor > 0 || scanned.is_empty() {
        let page: Vec<String>;
        (cursor, page) = ask(client, &format!("SCAN {cursor} COUNT 7"));
        scanned.extend(page);
    }
    for mut listed in [scanned, ask(client, "KEYS *")] {
        listed.sort();
        assert!(listed.iter().eq(&keys));
    }
    assert_eq!(ask::<u64>(client, "DBSIZE"), 300);
    assert_eq!(
        member
            .ask("SET other 1\nSELECT 1\nFLUSHDB\nDBSIZE\nSELECT 0\nDBSIZE\n")
            .replace("+OK\r\n", ""),
        ":0\r\n:1\r\n"
    );
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_drained_host_sends_clients_on_deletes_its_shards_and_can_be_removed() {
    let cluster = Cluster::new();
    let hosts = [1, 2, 3].map(|id| cluster.start_founder(id, &QUIET));
    hosts[0].until("SET zero 0\n", "+OK\r\n");
    hosts[0].until("QUORATE DATABASE 1 CREATE paxos HOSTS 3\n", "+OK\r\n");
    hosts[2].until("SELECT 1\nSET a 1\n", "+OK\r\n+OK\r\n");
    let moved = |to: &Member| format!("+OK\r\n-MOVED 0 {}\r\n", to.client);
    assert_eq!(hosts[0].ask("SELECT 1\nGET a\n"), moved(&hosts[2]));
    assert!(
        hosts[0]
            .ask("QUORATE REMOVE 3\n")
            .contains("QUORATE DRAIN 3")
    );
    assert!(hosts[0].ask("QUORATE DRAIN 3\n").contains("too few hosts"));

    change(&hosts[0], "SHARD 0 HOSTS 2");
    change(&hosts[0], "DRAIN 3");
    assert_eq!(hosts[0].ask("SELECT 1\nGET a\n"), "+OK\r\n$1\r\n1\r\n");
    hosts[2].until("SELECT 1\nGET a\n", &moved(&hosts[0]));
    until(|| !cluster.data(3).join("logs/shard-1.head").exists());
    until(|| hosts[0].ask("QUORATE REMOVE 3\n").contains("configured"));
    hosts[1].until("GET zero\n", "$1\r\n0\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn scans_and_flushes_with_the_map_from_before_an_election_reach_all_keys() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = start_three(dir.path(), &QUIET);
    hosts[0].until("QUORATE DATABASE 1 CREATE raft SHARDS 2\n", "+OK\r\n");
    let client = || connect(&format!("{}/1", hosts[0].client));
    let epoch = || {
        let info: String = ask(&mut client(), "CLUSTER INFO");
        let (_, last) = info.trim_end().rsplit_once("cluster_my_epoch:").unwrap();
        last.parse::<u64>().unwrap()
    };
    change(&hosts[0], "SHARD 1 HOSTS 2 1");
    let before = epoch();
    change(&hosts[0], "SHARD 1 HOSTS 1 2");
    until(|| epoch() > before);
    change(&hosts[0], "SHARD 2 HOSTS 2 1");
    // These keys are in different shards.
    hosts[0].until("SELECT 1\nSET a 1\nSET b 1\n", &"+OK\r\n".repeat(3));
    for host in &hosts[..2] {
        let scan = &mut connect(&format!("{}/1", host.client));
        let (cursor, keys): (u64, BTreeSet<String>) = ask(scan, "SCAN 0 COUNT 100");
        assert_eq!((cursor, keys), (0, ["a".into(), "b".into()].into()));
    }
    // An election may have left this host without a shard to lead.
    let flush = |host: &Member| host.ask("SELECT 1\nFLUSHALL\n") == "+OK\r\n+OK\r\n";
    assert!(hosts[..2].iter().any(flush));
    let left = hosts[0].ask("SELECT 1\nEXISTS a\nEXISTS b\n");
    assert_eq!(left, "+OK\r\n:0\r\n:0\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn cluster_info_fails_on_each_host_while_a_shard_has_no_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = start_three(dir.path(), &QUIET);
    for how in ["1 CREATE raft", "2 CREATE primary-backup"] {
        let create = format!("QUORATE DATABASE {how} HOSTS 2 3 CLUSTER\n");
        hosts[0].until(&create, "+OK\r\n");
    }
    let all_say = |hosts: &[Member], state: &str| {
        let says = |host: &Member| {
            let said = host.ask("SELECT 1\nCLUSTER INFO\nSELECT 2\nCLUSTER INFO\n");
            said.matches(state).count() == 2
        };
        until(|| hosts.iter().all(says));
    };
    all_say(&hosts, "cluster_state:ok");
    hosts.pop().unwrap().stop();
    all_say(&hosts, "cluster_state:fail");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn an_older_copy_of_a_former_sole_host_never_serves() {
    let cluster = Cluster::new();
    let data = |name: &str| cluster.dir.path().join(name);
    let start = |id| cluster.start_founder(id, &[&["--repair"], &QUIET[..]].concat());
    let (first, _second, third) = (start(1), start(2), start(3));
    first.until("QUORATE DATABASE 1 CREATE raft HOSTS 3\n", "+OK\r\n");
    third.until("SELECT 1\nSET key old\n", "+OK\r\n+OK\r\n");
    third.stop();
    let copy = std::process::Command::new("cp")
        .arg("-R")
        .args([data("3"), data("copy")])
        .status();
    assert!(copy.unwrap().success());
    let third = start(3);
    third.until("SELECT 1\nEXISTS key\n", "+OK\r\n:1\r\n");
    change(&first, "SHARD 1 HOSTS 1 2 3");
    first.until("SELECT 1\nSET key new\n", "+OK\r\n+OK\r\n");
    third.stop();
    std::fs::remove_dir_all(data("3")).unwrap();
    std::fs::rename(data("copy"), data("3")).unwrap();

    let third = start(3);
    until(|| {
        let said = third.ask("SELECT 1\nGET key\n");
        assert!(!said.contains("\r\nold\r\n"), "{said}");
        said == "+OK\r\n$3\r\nnew\r\n"
    });
    assert_eq!(std::fs::read_dir(data("3/set-aside")).unwrap().count(), 1);
}

/// Order of a policy that no shard on disk can get in place.
const COPY_OF_DATABASE_1: &str = "DATABASE 1 POLICY paxos/push/quorum/linearizable/memory";

#[test]
fn a_shard_changes_its_policy_in_place_and_keeps_its_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &["--request-timeout-ms", "20000"]);
    member.until("QUORATE DATABASE 1 CREATE raft\n", "+OK\r\n");
    member.until("SELECT 1\nSET a 0\n", "+OK\r\n+OK\r\n");
    let client = &mut connect(&format!("{}/1", member.client));
    let session: String = ask(client, "QUORATE SESSION OPEN");
    let policies = [
        "paxos/push/quorum/linearizable/fsync",
        "paxos/pull/quorum/local/buffered",
        "primary-backup/pull/all/linearizable/fsync",
    ];
    for (number, policy) in (1..).zip(policies) {
        let once = format!("QUORATE SESSION {session} {number} INCR a");
        assert_eq!(ask::<u64>(client, &once), number);
        let change = outcome(&member, &format!("DATABASE 1 POLICY {policy}"));
        let shown = ["kind", "state", "policy"].map(|field| change[field].as_str());
        assert_eq!(shown, ["policy", "done", policy]);
        assert_eq!(ask::<u64>(client, &once), number);
        assert!(member.ask("QUORATE SHARD 1 STATUS\n").contains(policy));
    }
}

/// Gives an order, and returns its only change once that has ended.
fn outcome(member: &Member, order: &str) -> Row {
    let [number]: [usize; 1] = ask(&mut connect(&member.client), &format!("QUORATE {order}"));
    let change = || rows(member, "CHANGES").swap_remove(number - 1);
    until(|| ["done", "undone"].contains(&change()["state"].as_str()));
    change()
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_copy_does_not_spread_the_wrong_state_of_its_host() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = start_three(dir.path(), &[&QUIET[..], &["--allow-faults"]].concat());
    hosts[0].until("QUORATE DATABASE 1 CREATE raft\n", "+OK\r\n");
    hosts[0].until("SELECT 1\nSET key 1\n", "+OK\r\n+OK\r\n");
    let leader: usize = rows(&hosts[0], "SHARDS")[1]["leader"].parse().unwrap();
    // The next command is the freeze.
    assert_eq!(
        hosts[leader - 1].ask("QUORATE SHARD 1 FAULT state\n"),
        "+OK\r\n"
    );
    // It is undone, unless another host has got the lead. One that is repaired can copy.
    until(|| outcome(&hosts[0], COPY_OF_DATABASE_1)["state"] == "done");
    for host in &hosts {
        host.until("SELECT 1\nKEYS *\n", "+OK\r\n*1\r\n$3\r\nkey\r\n");
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_move_waits_for_a_host_that_fetches_for_long() {
    let dir = tempfile::tempdir().unwrap();
    let slow = [
        "--snapshot-bytes-per-second",
        "131072",
        "--snapshot-every-bytes",
        "100000",
    ];
    let hosts = start_three(dir.path(), &[&QUIET[..], &slow].concat());
    hosts[0].until("QUORATE DATABASE 1 CREATE raft HOSTS 1\n", "+OK\r\n");
    // Five chunks, of which one is sent every two seconds.
    hosts[0].until(
        &format!("SELECT 1\n{}", set('a', 1200 << 10)),
        "+OK\r\n+OK\r\n",
    );
    for _ in 0..2 {
        let said = hosts[0].ask("SELECT 1\nINCR n\nQUORATE SHARD 1 SNAPSHOT\n");
        assert!(said.contains("position"), "{said}");
    }
    change(&hosts[0], "SHARD 1 HOSTS 2");
    hosts[1].until("SELECT 1\nSTRLEN a\n", "+OK\r\n:1228800\r\n");
}

#[test]
fn a_single_host_that_repairs_can_split() {
    let dir = tempfile::tempdir().unwrap();
    // With the flag, the first log would listen before its founding.
    alone(dir.path(), &[]).stop();
    let member = alone(dir.path(), &["--repair"]);
    member.until("SET a 1\nQUORATE DATABASE 0 CLUSTER\n", "+OK\r\n+OK\r\n");
    change(&member, "SHARD 0 SPLIT");
    change(&member, "SHARD 1 SPLIT");
    assert_eq!(member.ask("GET a\n"), "$1\r\n1\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_restored_cluster_with_shards_repairs_a_lost_disk() {
    let cluster = Cluster::new();
    let dir = &cluster.dir;
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let former = alone(&dir.path().join("former"), &[]);
    former.until("SET old 1\n", "+OK\r\n");
    succeed(&["backup", &former.client, &path("file")]);
    for id in ["1", "2", "3"] {
        succeed(&["restore", &path("file"), "--id", id, "--data", &path(id)]);
    }
    let start = |id| cluster.start_founder(id, &[&["--repair"], &QUIET[..]].concat());
    let (first, _second, mut third) = (start(1), start(2), start(3));
    first.until("QUORATE DATABASE 1 CREATE raft\n", "+OK\r\n");
    third.until("SELECT 1\nSET a 1\n", "+OK\r\n+OK\r\n");
    // The whole disk, then nothing, then the file in which the first log has learned the number of the cluster.
    for lost in ["disk", "nothing", "history"] {
        third.stop();
        match lost {
            "disk" => std::fs::remove_dir_all(path("3")).unwrap(),
            "history" => std::fs::write(path("3/history"), [0; 8192]).unwrap(),
            _ => {}
        }
        third = start(3);
        third.until("SELECT 1\nGET a\n", "+OK\r\n$1\r\n1\r\n");
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_copy_that_would_not_fit_into_memory_is_undone_before_it_fills_it() {
    let limits = "--max-memory 167772160 --budget-bytes 67108864 --max-request-bytes 1048576 --max-value-bytes 262144";
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path(), &limits.split(' ').collect::<Vec<_>>());
    member.until("QUORATE DATABASE 1 CREATE raft\n", "+OK\r\n");
    // More than half of the limit, with a short log.
    for key in 0..340 {
        let request = format!("SELECT 1\nSETRANGE {key} 262143 v\n");
        member.until(&request, "+OK\r\n:262144\r\n");
    }
    let change = outcome(&member, COPY_OF_DATABASE_1);
    assert!(
        change["reason"].contains("more bytes of memory"),
        "{change:?}"
    );
    assert_eq!(member.ask("SELECT 1\nDBSIZE\n"), "+OK\r\n:340\r\n");
}

#[test]
fn a_list_waits_for_the_catalog_after_a_start_but_answers_without_a_quorum() {
    let cluster = Cluster::new();
    let member = cluster.start_founder(1, &QUIET);
    let asked = std::time::Instant::now();
    assert_eq!(rows(&member, "SHARDS").len(), 1);
    assert!(asked.elapsed() >= std::time::Duration::from_secs(1));
}
