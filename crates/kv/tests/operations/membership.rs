//! Members of real processes that come, go, are wiped and hand leadership over, as an operator does it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use quorate_fixtures::ports::reserved_address;

use crate::cluster::Cluster;
use crate::process::{LONG, Member, NEW, refused, wait_for};

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_member_starts_again_only_with_its_founders() {
    let mut cluster = Cluster::start(&[]);
    let before = cluster.increment();
    cluster.kill(3);
    let others = [&[3][..], &[1, 3], &[1, 2, 3, 4]].map(|ids| cluster.peers(ids));
    for other in &others {
        let said = cluster.refused(3, &["--peers", other]);
        assert!(said.contains("founded by members 1, 2, 3"), "{said}");
    }
    let said = cluster.refused(3, &[]);
    assert!(said.contains("name them with --peers"), "{said}");
    let founders = cluster.peers(&[3, 1, 2]);
    cluster.run(3, &["--peers", &founders]);
    assert_eq!(cluster.increment(), before + 1);
    cluster.agree();
}

#[test]
fn a_new_founder_with_another_list_ends_and_may_still_join() {
    let mut cluster = Cluster::start(&[]);
    let before = cluster.increment();
    let list = cluster.peers(&[1, 2, 3, 4]);
    let said = cluster.refused(4, &["--peers", &list]);
    assert!(said.contains("founded by members 1, 2, 3"), "{said}");
    std::fs::remove_dir_all(cluster.data(4)).unwrap();
    let founders = cluster.peers(&[1, 2, 3]);
    cluster.run(4, &["--join", &founders]);
    cluster.order(&format!("QUORATE ADD 4 {}", cluster.peer(4)));
    cluster.until("4 follows", |this| this.field(4, "keys") == "1");
    assert_eq!(cluster.increment(), before + 1);
    cluster.agree();
}

#[test]
fn a_wiped_member_is_refused_and_its_place_is_taken_by_a_new_one() {
    let mut cluster = Cluster::start(&[]);
    let before = cluster.increment();
    cluster.agree();
    let leader = cluster.leader();
    let victim = if leader == 3 { 2 } else { 3 };
    cluster.kill(victim);
    std::fs::remove_dir_all(cluster.data(victim)).unwrap();
    let founders = cluster.peers(&[1, 2, 3]);

    // Its directory is gone.
    let said = cluster.refused(victim, &["--peers", &founders, "--require-data"]);
    assert!(said.contains("start it without --require-data"), "{said}");
    let unrepaired = ["--peers", &founders, "--repair=false"];
    let (code, said) = refused(&mut cluster.command(victim, &unrepaired));
    assert_eq!(code, 66, "{said}");
    assert!(said.contains("rejoin under a new id with --join"), "{said}");

    let rest: Vec<_> = cluster.running.keys().copied().collect();
    let join = cluster.peers(&rest);
    cluster.run(4, &["--join", &join]);
    cluster.order(&format!("QUORATE ADD 4 {}", cluster.peer(4)));
    cluster.until("4 follows", |this| this.field(4, "keys") == "1");
    cluster.order(&format!("QUORATE REPLACE {victim} 4"));
    let mut voters = vec![1, 2, 3, 4];
    voters.retain(|id| *id != victim);
    let voters: Vec<_> = voters.iter().map(u64::to_string).collect();
    cluster.until("the configuration everywhere", |this| {
        let mut ids = this.running.keys();
        ids.all(|id| this.field(*id, "members") == voters.join(","))
    });
    assert_eq!(cluster.increment(), before + 1);
    cluster.agree();
    // The new one counts: without another, two of three still decide.
    let other = cluster
        .running
        .keys()
        .copied()
        .find(|id| *id != 4 && *id != cluster.leader());
    cluster.kill(other.unwrap());
    assert_eq!(cluster.increment(), before + 2);
}

#[test]
fn leadership_and_priorities_are_ordered_and_members_are_listed() {
    let cluster = Cluster::start(&[]);
    cluster.increment();
    cluster.agree();
    let leader = cluster.leader();
    let other = leader % 3 + 1;
    // Any member takes orders, and hands them to the leader.
    let done = cluster.ask(other, &format!("QUORATE TRANSFER {other}"));
    assert!(
        done.contains(&format!("leader\r\n$1\r\n{other}\r\n")),
        "{done}"
    );
    cluster.until("it leads", |this| this.field(other, "role") == "leader");
    cluster.until("an order through a member that does not lead", |this| {
        let ordered = this.ask(leader, &format!("QUORATE PRIORITY {other} 7"));
        ordered.contains("configured")
    });
    let listed = cluster.order("QUORATE MEMBERS");
    assert!(listed.starts_with("*3\r\n"), "{listed}");
    assert!(listed.contains("$8\r\npriority\r\n$1\r\n7\r\n"), "{listed}");
    let taken = cluster.ask(leader, "QUORATE SNAPSHOT");
    assert!(taken.contains("position"), "{taken}");
    assert_ne!(cluster.field(leader, "snapshot"), "0");
    assert_eq!(cluster.field(other, "configuration"), "1 2 3");
    cluster.increment();
    cluster.agree();
}

/// A client that asks a member for `n` at level `lease` all the time, without waiting for answers: when each question was sent,
/// and what it was answered. Sets `leased` once a lease has answered.
fn read_leases(address: &str, done: &AtomicBool, leased: &AtomicBool) -> Vec<(Instant, Answer)> {
    let client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(LONG)).unwrap();
    let (asked, asking) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(|| {
            let begun = Instant::now();
            while !done.load(Ordering::Relaxed) && begun.elapsed() < LONG {
                asked.send(Instant::now()).unwrap();
                let question = b"QUORATE READ LEASE GET n\n";
                (&client).write_all(question).unwrap();
                sleep(Duration::from_micros(200));
            }
            drop(asked);
        });
        let mut answers = BufReader::new(&client);
        let heard = asking.iter().map(|sent| (sent, Answer::of(&mut answers)));
        let note =
            |(_, answer): &(_, Answer)| _ = leased.fetch_or(answer.leased, Ordering::Relaxed);
        heard.inspect(note).collect()
    })
}

/// The answer to a read.
struct Answer {
    /// None: it was refused.
    seen: Option<u64>,
    leased: bool,
}

impl Answer {
    /// The next one: an error, or names and values in turns.
    fn of(answers: &mut impl BufRead) -> Self {
        let mut line = || {
            let mut line = String::new();
            answers.read_line(&mut line).unwrap();
            line.trim_end().to_owned()
        };
        let head = line();
        let Some(parts) = head.strip_prefix('*') else {
            assert!(head.starts_with('-'), "{head:?}");
            return Self {
                seen: None,
                leased: false,
            };
        };
        let parts = (0..parts.parse().unwrap()).map(|_| match line() {
            number if number.starts_with(':') => number,
            _ => line(),
        });
        let parts: Vec<_> = parts.collect();
        let field = |name| parts.chunks(2).find(|pair| pair[0] == name).unwrap();
        Self {
            seen: Some(field("value")[1].parse().unwrap()),
            leased: field("level")[1] == "lease",
        }
    }
}

/// Increments `n` all the time: what it was then, and when that was acknowledged.
fn write_on(address: &str, done: &AtomicBool) -> Vec<(Instant, u64)> {
    let client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(LONG)).unwrap();
    let (mut answers, mut written) = (BufReader::new(&client), Vec::new());
    let begun = Instant::now();
    while !done.load(Ordering::Relaxed) && begun.elapsed() < LONG {
        (&client).write_all(b"INCR n\n").unwrap();
        let mut line = String::new();
        answers.read_line(&mut line).unwrap();
        let count = line.trim_end().strip_prefix(':');
        written.extend(count.map(|count| (Instant::now(), count.parse().unwrap())));
    }
    written
}

/// A leader with a lease is stopped for longer than that; another leads and acknowledges writes. Whatever is asked of it
/// before, meanwhile and after is answered by what had been acknowledged when it was asked, or refused.
fn no_lease_outlives_a_stop(protocol: &str) {
    let options = ["--protocol", protocol, "--lease-drift-ppm", "1000"];
    let cluster = Cluster::start(&options);
    cluster.increment();
    for _ in 0..4 {
        let leader = cluster.leader();
        let other = leader % 3 + 1;
        let address = |id| cluster.running[&id].client.clone();
        let done = AtomicBool::new(false);
        let leased = AtomicBool::new(false);
        let (reads, writes, stopped) = thread::scope(|scope| {
            let reads = scope.spawn(|| read_leases(&address(leader), &done, &leased));
            let writes = scope.spawn(|| write_on(&address(other), &done));
            wait_for("a read by a lease", || leased.load(Ordering::Relaxed));
            cluster.running[&leader].signal("-STOP");
            let stopped = Instant::now();
            cluster.until("a write through another", |this| {
                this.ask(other, "INCR n").starts_with(':')
            });
            sleep(Duration::from_millis(100));
            cluster.running[&leader].signal("-CONT");
            sleep(Duration::from_millis(300));
            done.store(true, Ordering::Relaxed);
            (reads.join().unwrap(), writes.join().unwrap(), stopped)
        });
        for (sent, answer) in &reads {
            let before = writes.iter().rev().find(|(at, _)| at < sent);
            let known = before.map_or(0, |(_, count)| *count);
            let after = sent.saturating_duration_since(stopped);
            assert!(
                answer.seen.is_none_or(|seen| seen >= known),
                "{known} was acknowledged, {:?} read {after:?} after the stop",
                answer.seen
            );
        }
    }
    cluster.agree();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_raft_leader_that_was_stopped_answers_no_old_lease_read() {
    no_lease_outlives_a_stop("raft");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_paxos_leader_that_was_stopped_answers_no_old_lease_read() {
    no_lease_outlives_a_stop("paxos");
}

#[test]
fn the_log_names_the_commands_of_the_server() {
    let cluster = Cluster::new();
    let mut command = crate::process::member(NEW, 1, &cluster.data(1), &[]);
    command.args([
        "--peer-addr",
        &cluster.peer(1),
        "--peers",
        &cluster.peers(&[1, 2, 3]),
    ]);
    let mut member = Member::spawn(command.stderr(Stdio::piped()));
    let mut lines = BufReader::new(member.child.stderr.take().unwrap()).lines();
    let said = lines.find_map(|line| line.ok().filter(|line| line.contains("has no vote")));
    assert!(said.unwrap().contains("QUORATE FOUND goes on"));
}

/// Starts one of three founders with a `flag`. Its log goes to a file.
fn start_logged(cluster: &Cluster, id: u64, flags: &str) -> Member {
    let flags: Vec<_> = flags.split(' ').collect();
    let log = std::fs::File::create(cluster.data(id).with_extension("log")).unwrap();
    Member::ready(cluster.founder(NEW, id, &flags).stderr(log))
}

fn log_of(cluster: &Cluster, id: u64) -> String {
    std::fs::read_to_string(cluster.data(id).with_extension("log")).unwrap()
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn subscribers_hear_of_changes_after_a_repair_of_the_running_server() {
    let cluster = Cluster::new();
    let data = |name: &str| cluster.dir.path().join(name);
    let start = |id| start_logged(&cluster, id, "--repair");
    let (others, third) = ([start(1), start(2)], start(3));
    third.until("SET a 1\n", "+OK\r\n");
    third.stop();
    let copy = Command::new("cp")
        .arg("-R")
        .args([data("3"), data("old")])
        .status();
    assert!(copy.unwrap().success());
    let third = start(3);
    third.until("SET a 2\n", "+OK\r\n");
    for other in &others {
        other.until("GET a\n", "$1\r\n2\r\n");
    }
    third.stop();
    std::fs::remove_dir_all(data("3")).unwrap();
    std::fs::rename(data("old"), data("3")).unwrap();

    // The server begins with the older copy, which the others retire when they go on.
    for other in &others {
        other.signal("-STOP");
    }
    let third = start(3);
    assert_eq!(third.ask("PING\n"), "+PONG\r\n");
    for other in &others {
        other.signal("-CONT");
    }
    third.until("GET a\n", "$1\r\n2\r\n");
    let said = log_of(&cluster, 3);
    assert!(said.contains("repairing this member"), "{said}");

    let mut subscriber = TcpStream::connect(&third.client).unwrap();
    subscriber.set_read_timeout(Some(LONG)).unwrap();
    subscriber
        .write_all(b"SUBSCRIBE __keyspace@0__:b\n")
        .unwrap();
    let mut lines = BufReader::new(subscriber).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == ":1"));
    third.until("SET b 1\n", "+OK\r\n");
    assert!(lines.any(|line| line == "set"));
}

#[test]
fn a_transaction_reads_after_a_state_was_rebuilt_without_a_snapshot() {
    let cluster = Cluster::new();
    let metrics = reserved_address();
    let start = |id| {
        let address = if id == 3 { &metrics } else { "off" };
        start_logged(
            &cluster,
            id,
            &format!("--allow-faults --metrics-addr {address}"),
        )
    };
    let members = [1, 2, 3].map(start);
    let (first, third) = (&members[0], &members[2]);
    third.until("SET k v\n", "+OK\r\n");
    let transaction = "MULTI\nSET other 1\nGET k\nEXEC\n";
    let answers = "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n$1\r\nv\r\n";
    third.until(transaction, answers);

    assert_eq!(third.ask("QUORATE FAULT state\n"), "+OK\r\n");
    wait_for("a state that agrees again", || {
        first.ask("INCR n\n");
        log_of(&cluster, 3).contains("agrees with that")
    });
    third.until(transaction, answers);
    let text = crate::metrics::get(&metrics, "/metrics").1;
    assert!(
        text.contains("quorate_state_differences_total 1\n"),
        "{text}"
    );
}
