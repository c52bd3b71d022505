//! Answers of a host that lacks a shard, is behind, or has no leader.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::metrics::get;
use crate::process::{Member, peers, set, start_three, until};

const OK: &str = "+OK\r\n";

fn create(member: &Member, how: &str) {
    until(|| {
        let said = member.ask(&format!("QUORATE DATABASE {how}\n"));
        said == OK || said.contains("exists")
    });
}

fn await_change(member: &Member, order: &str) {
    until(|| member.ask(&format!("QUORATE {order}\n")).starts_with('*'));
    until(|| {
        let changes = member.ask("QUORATE CHANGES\n");
        changes.contains("done") && !changes.contains("waiting") && !changes.contains("running")
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn no_command_runs_behind_a_select_that_could_not_be_decided() {
    let cluster = Cluster::new();
    let alone = cluster.start_founder(1, &[]);
    let mut client = TcpStream::connect(&alone.client).unwrap();
    client.write_all(b"SELECT 1\nPING\nQUIT\n").unwrap();
    let lines: Vec<_> = BufReader::new(client).lines().map(Result::unwrap).collect();
    assert!(
        matches!(&lines[..], [one] if one.starts_with("-CLUSTERDOWN ")),
        "{lines:?}"
    );
    let said = alone.ask("QUORATE SESSION CLOSE 1-5\n");
    assert!(said.starts_with("-CLUSTERDOWN "), "{said}");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn sessions_and_subscribers_are_sent_to_the_hosts_of_their_shard() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = start_three(dir.path(), &[]);
    until(|| {
        hosts[0]
            .ask("QUORATE SESSION 9-5 1 INCR a\n")
            .starts_with("-NOSESSION ")
    });
    create(&hosts[0], "1 CREATE raft SHARDS 2 HOSTS 1");
    hosts[0].until("SELECT 1\nSET foo 1\nSET bar 1\n", &OK.repeat(3));
    await_change(&hosts[0], "SHARD 2 HOSTS 2");
    let mut session = String::new();
    until(|| {
        session = hosts[0].ask("QUORATE SHARD 1 SESSION OPEN\n");
        session.starts_with('$')
    });
    let session = session.lines().nth(1).unwrap();
    let moved = |slot: u16, to: usize| format!("+OK\r\n-MOVED {slot} {}\r\n", hosts[to].client);
    // `bar` is in shard 1, and `foo` in shard 2.
    for (request, slot) in [
        (format!("QUORATE SESSION {session} 1 INCR bar"), 5061),
        (format!("QUORATE SESSION {session} 1 INCR foo"), 0),
        (format!("QUORATE SESSION CLOSE {session}"), 0),
    ] {
        until(|| {
            let said = hosts[1].ask(&format!("SELECT 1\n{request}\n"));
            assert!(!said.contains("NOSESSION"), "{request}: {said}");
            said == moved(slot, 0)
        });
    }
    for request in [
        "SUBSCRIBE __keyspace@1__:foo",
        "PSUBSCRIBE __keyspace@1__:{foo}*",
    ] {
        hosts[0].until(&format!("SELECT 1\n{request}\n"), &moved(12182, 1));
    }
    until(|| {
        hosts[1]
            .ask("SELECT 1\nSUBSCRIBE __keyspace@1__:foo\n")
            .ends_with(":1\r\n")
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_wiped_host_is_ready_only_once_its_shard_is_back() {
    let (cluster, metrics) = (Cluster::new(), peers().1);
    let start = |id| {
        let more = ["--metrics-addr", &metrics[id as usize - 1], "--repair"];
        cluster.start_founder(id, &more)
    };
    let readiness = |id: usize| get(&metrics[id - 1], "/readyz");
    let (one, _two, three) = (start(1), start(2), start(3));
    create(&one, "1 CREATE raft HOSTS 1 2 3");
    create(&one, "2 CREATE raft HOSTS 2 3");
    until(|| three.ask("SELECT 1\nSET a 1\nSELECT 2\nSET a 1\n") == OK.repeat(4));
    until(|| {
        !one.ask("QUORATE SHARDS\n")
            .contains("leader\r\n$4\r\nnone\r\n$")
    });
    until(|| (1..=3).all(|id| readiness(id).0 == 200));

    // Shard 2 has no quorum without host 3, so it never readmits it.
    drop(three);
    std::fs::remove_dir_all(cluster.data(3)).unwrap();
    let _three = start(3);
    until(|| {
        let (code, why) = readiness(3);
        assert_eq!(code, 503);
        why == "shard 2 is empty or under repair\n"
    });
    until(|| readiness(2).0 == 200);
}

#[test]
fn a_slow_disk_delays_the_writes_of_shards() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start_after(":", dir.path(), &["--allow-faults"]);
    create(&member, "1 CREATE raft");
    member.until(
        "SELECT 1\nSET a 1\nQUORATE FAULT disk delay 300\n",
        &OK.repeat(3),
    );
    let begun = Instant::now();
    member.until("SELECT 1\nSET a 2\n", &OK.repeat(2));
    assert!(begun.elapsed() >= Duration::from_millis(300));
}

#[test]
fn a_host_ends_when_the_journal_of_its_shards_fails() {
    let dir = tempfile::tempdir().unwrap();
    // The first two journal files fit into this limit, and later ones are larger.
    let mut member = Member::start_after("ulimit -f 20000", dir.path(), &[]);
    create(&member, "1 CREATE raft");
    let request = format!("SELECT 1\n{}", set('a', 500_000));
    until(|| {
        if let Ok(mut client) = TcpStream::connect(&member.client) {
            let _ = client.write_all(request.as_bytes());
            BufReader::new(client).lines().take(2).for_each(drop);
        }
        member.exit_code().is_some()
    });
    assert_eq!(member.exit_code(), Some(74));
}

#[test]
fn the_port_of_a_data_set_takes_the_place_of_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start_after("ulimit -n 128", dir.path(), &[]);
    let connect = || BufReader::new(TcpStream::connect(&member.client).unwrap());
    let ask = |client: &mut BufReader<TcpStream>, request: &str| {
        let _ = writeln!(client.get_mut(), "{request}");
        client
            .lines()
            .next()
            .and_then(Result::ok)
            .unwrap_or_default()
    };
    let mut clients: Vec<_> = (0..64).map(|_| connect()).collect();
    assert!(clients.iter_mut().all(|it| ask(it, "PING") == "+PONG"));
    until(|| {
        let said = ask(
            &mut clients[0],
            "QUORATE DATABASE 1 CREATE raft PORT-OFFSET 1",
        );
        said == "+OK" || said.contains("exists")
    });
    until(|| ask(&mut clients[63], "PING").is_empty());
    assert_eq!(ask(&mut clients[62], "PING"), "+PONG");
    assert_ne!(ask(&mut connect(), "PING"), "+PONG");
}

#[test]
fn clients_are_sent_to_the_announced_address() {
    let cluster = Cluster::new();
    let invalid = cluster.refused(1, &["--announce-addr", "0.0.0.0:1"]);
    assert!(invalid.contains("--announce-addr 0.0.0.0:1: "), "{invalid}");
    let hosts = [(1, "one.test"), (2, "two.test:6379"), (3, "127.0.0.3:1")];
    let hosts = hosts.map(|(id, name)| cluster.start_founder(id, &["--announce-addr", name]));
    let one = hosts[0].client.replace("127.0.0.1", "one.test");
    let names = [&one, "two.test:6379", "127.0.0.3:1"];
    create(&hosts[0], "1 CREATE raft HOSTS 2 CLUSTER");
    hosts[0].until(
        "SELECT 1\nGET bar\n",
        "+OK\r\n-MOVED 5061 two.test:6379\r\n",
    );
    for host in &hosts {
        for request in ["QUORATE MEMBERS\n", "SELECT 1\nCLUSTER NODES\n"] {
            until(|| names.iter().all(|name| host.ask(request).contains(name)));
        }
        until(|| {
            let said = host.ask("SENTINEL get-master-addr-by-name any\n");
            let words: Vec<_> = said.lines().skip(2).step_by(2).collect();
            names.contains(&words.join(":").as_str())
        });
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn sentinels_name_a_host_that_has_the_data_set() {
    let cluster = Cluster::new();
    let hosts = [1, 2, 3].map(|id| {
        let announced = format!("host{id}:{id}000");
        cluster.start_founder(id, &["--announce-addr", &announced])
    });
    let ask = "SENTINEL get-master-addr-by-name any\n";
    await_change(&hosts[0], "SHARD 0 HOSTS 2");
    for (host, id) in hosts.iter().zip(1..) {
        host.until(ask, "*2\r\n$5\r\nhost2\r\n$4\r\n2000\r\n");
        assert_eq!(host.ask("ROLE\n").contains("master"), id == 2);
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_host_that_is_cut_off_says_so_and_names_others() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = start_three(dir.path(), &["--allow-faults"]);
    create(&hosts[0], "1 CREATE raft CLUSTER");
    create(&hosts[0], "2 CREATE primary-backup CLUSTER");
    let ask = |database, what| hosts[0].ask(&format!("SELECT {database}\nCLUSTER {what}\n"));
    for id in 1..=2 {
        await_change(&hosts[0], &format!("SHARD {id} HOSTS 1 2 3"));
        // On a busy machine, host 1 may have stepped aside as a slow leader.
        until(|| {
            let leads = ask(id, "NODES").contains("myself,master");
            for other in hosts[1..].iter().filter(|_| !leads) {
                other.ask(&format!("QUORATE SHARD {id} TRANSFER 1\n"));
            }
            leads
        });
    }
    assert_eq!(hosts[0].ask("QUORATE FAULT * both cut\n"), OK);
    for id in 1..=2 {
        until(|| ask(id, "INFO").contains("cluster_state:fail"));
        until(|| ask(id, "NODES").contains("myself,slave"));
        assert!(ask(id, "SLOTS").contains("Ask another host, such as"));
    }
    assert_eq!(hosts[0].ask("QUORATE FAULT * both clear\n"), OK);
    until(|| (1..=2).all(|id| ask(id, "INFO").contains("cluster_state:ok")));
}
