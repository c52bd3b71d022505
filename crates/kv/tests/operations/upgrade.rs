//! Rolling upgrade from the last release, under load, and back.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::autopilot::held_by;
use crate::cluster::Cluster;
use crate::process::{Member, NEW, member, until};
use crate::secret::new_secret;
use crate::shards::rows;

/// Commit of 0.1.5.
const LAST_RELEASE: &str = "a0a60e87";
/// Longest time without an acknowledged write. A failover takes about a second; a busy machine takes longer.
const OUTAGE_MAX: Duration = Duration::from_secs(20);
const WRITERS: usize = 4;

/// Builds the last release from the git history, and returns the path of its server.
fn build_last_release() -> PathBuf {
    let commit = LAST_RELEASE;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let dir = root.join("target/upgrade");
    let source = dir.join(commit);
    let run = |line: &str, why: &str| {
        let done = Command::new("sh")
            .current_dir(&root)
            .args(["-c", line])
            .status();
        assert!(done.unwrap().success(), "{why}");
    };
    if !source.join("Cargo.toml").exists() {
        let missing = format!("this clone has no commit {commit}: fetch the whole history");
        run(&format!("git cat-file -e {commit}"), &missing);
        let unpack = format!(
            "mkdir -p target/upgrade/{commit} && git archive {commit} | tar -x -C target/upgrade/{commit}"
        );
        run(&unpack, "git archive failed");
    }
    // Optimisation, scripts, metrics and TLS would only lengthen the build.
    let build = format!(
        "cd target/upgrade/{commit} && cargo build --quiet --target-dir target --profile quick \
         -p quorate-kv --no-default-features --features server"
    );
    run(&build, "the last release does not build");
    source.join("target/quick/quorate-kv")
}

/// Clients that write through whichever member answers.
struct Load {
    /// Client addresses of the members.
    members: Arc<Mutex<Vec<String>>>,
    done: Arc<AtomicBool>,
    /// Each returns the number of its acknowledged writes, and the longest time without one.
    writers: Vec<JoinHandle<(usize, Duration)>>,
}

/// Sends an inline request and returns the first line of the answer.
fn ask(
    connection: &mut Option<BufReader<TcpStream>>,
    address: &str,
    request: &str,
) -> Option<String> {
    if connection.is_none() {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
        *connection = Some(BufReader::new(stream));
    }
    let connection = connection.as_mut()?;
    connection.get_mut().write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    connection
        .read_line(&mut answer)
        .ok()
        .filter(|bytes| *bytes > 0)?;
    Some(answer)
}

impl Load {
    fn begin<'a>(members: impl IntoIterator<Item = &'a Member>) -> Self {
        let members = members
            .into_iter()
            .map(|member| member.client.clone())
            .collect();
        let (members, done) = (
            Arc::new(Mutex::new(members)),
            Arc::new(AtomicBool::new(false)),
        );
        let writer = |writer| {
            let (members, done) = (Arc::clone(&members), Arc::clone(&done));
            thread::spawn(move || write(writer, &members, &done))
        };
        let writers = (0..WRITERS).map(writer).collect();
        Self {
            members,
            done,
            writers,
        }
    }

    /// Stops the load and returns the number of acknowledged writes of each client.
    fn end(self) -> Vec<usize> {
        self.done.store(true, Ordering::Relaxed);
        let ended = self
            .writers
            .into_iter()
            .map(|writer| writer.join().unwrap());
        let ended: Vec<_> = ended.collect();
        println!("writes and longest outages: {ended:?}");
        assert!(
            ended.iter().all(|(_, outage)| *outage < OUTAGE_MAX),
            "{ended:?}"
        );
        ended.into_iter().map(|(count, _)| count).collect()
    }
}

fn write(writer: usize, members: &Mutex<Vec<String>>, done: &AtomicBool) -> (usize, Duration) {
    let (mut connection, mut count, mut member) = (None, 0, writer);
    let (mut last, mut outage) = (Instant::now(), Duration::ZERO);
    while !done.load(Ordering::Relaxed) {
        let address = members.lock().unwrap()[member % 3].clone();
        let request = format!("SET {writer}-{count} {count}\n");
        let mut answer = ask(&mut connection, &address, &request);
        if let Some(moved) = answer.take_if(|it| it.starts_with("-MOVED")) {
            answer = ask(
                &mut None,
                moved.trim_end().rsplit(' ').next().unwrap(),
                &request,
            );
        }
        if answer.as_deref() == Some("+OK\r\n") {
            count += 1;
            outage = outage.max(last.elapsed());
            last = Instant::now();
        } else {
            (connection, member) = (None, member + 1);
            thread::sleep(Duration::from_millis(10));
        }
    }
    (count, outage.max(last.elapsed()))
}

#[test]
#[ignore = "builds an old version: cargo xtask upgrade"]
fn servers_are_updated_from_the_last_release() {
    let old = build_last_release();
    let old = old.to_str().unwrap();
    update_from(old);
    // A member of each version catches up by a snapshot of the other.
    catch_up(old, NEW);
    catch_up(NEW, old);
    update_shards_from(old);
    add_secret_to(old);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn two_rolling_restarts_give_busy_servers_a_secret() {
    add_secret_to(NEW);
}

/// Gives members without TLS a secret under load. A member without it is refused afterwards.
fn add_secret_to(old: &str) {
    let cluster = Cluster::new();
    let secret = new_secret(cluster.dir.path(), "secret");
    let start = |program, index: usize, more: &[&str]| {
        Member::ready(&mut cluster.founder(program, index as u64 + 1, more))
    };
    let mut members: Vec<_> = (0..3).map(|index| start(old, index, &[])).collect();
    members[0].until("SET a 1\n", "+OK\r\n");
    let load = Load::begin(&members);
    for flags in [
        &["--secret", &secret, "--insecure"][..],
        &["--secret", &secret],
    ] {
        for index in 0..3 {
            members.remove(index).stop();
            members.insert(index, start(NEW, index, flags));
            load.members.lock().unwrap()[index].clone_from(&members[index].client);
            for member in &members {
                member.until("SET a 1\n", "+OK\r\n");
            }
        }
    }
    assert_written(&members, &load.end());
    members.remove(2).stop();
    let log = cluster.dir.path().join("log");
    let mut outsider = cluster.founder(NEW, 3, &[]);
    let _outsider = Member::ready(outsider.stderr(std::fs::File::create(&log).unwrap()));
    until(|| {
        let said = std::fs::read_to_string(&log).unwrap();
        said.contains("TLS: the other side uses it")
    });
}

/// Checks that all members have the writes of a load that has ended with these `counts`.
fn assert_written(members: &[Member], counts: &[usize]) {
    for member in members {
        for (writer, count) in counts.iter().enumerate() {
            let requests = (0..*count).map(|number| format!("GET {writer}-{number}\n"));
            let requests = requests.collect::<Vec<_>>().concat();
            let answers = member.ask(&requests);
            let expected =
                (0..*count).map(|number| format!("${}\r\n{number}\r\n", number.to_string().len()));
            assert!(
                answers == expected.collect::<Vec<_>>().concat(),
                "writer {writer} misses acknowledged writes"
            );
        }
    }
}

/// Lets a member miss entries that the two others have dropped, when it has a snapshot of its own.
fn catch_up(senders: &str, receiver: &str) {
    let cluster = Cluster::new();
    let often = ["--snapshot-every-bytes", "65536"];
    let start = |program, id| Member::ready(&mut cluster.founder(program, id, &often));
    let late = start(receiver, 3);
    let (first, _second) = (start(senders, 1), start(senders, 2));
    let value = "v".repeat(4000);
    let write = |keys: std::ops::Range<usize>| {
        keys.for_each(|key| first.until(&format!("SET {key} {value}\n"), "+OK\r\n"));
    };
    write(0..300);
    late.until("DBSIZE\n", ":300\r\n");
    late.stop();
    write(300..400);
    start(receiver, 3).until("DBSIZE\n", ":400\r\n");
}

/// Waits until all members show the same id of their history.
fn agree_on_a_history(members: &[Member]) {
    let history = |member: &Member| {
        let status = member.ask("QUORATE STATUS\n");
        let mut lines = status.lines().skip_while(|line| *line != "history");
        lines.nth(2).unwrap().to_owned()
    };
    let begun = Instant::now();
    while members
        .iter()
        .any(|one| history(one) == "none" || history(one) != history(&members[0]))
    {
        assert!(begun.elapsed() < OUTAGE_MAX, "no history");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Updates the members one by one under load, and one of them back.
fn update_from(old: &str) {
    let cluster = Cluster::new();
    let start =
        |program, at: usize| Member::ready(&mut cluster.founder(program, at as u64 + 1, &[]));
    let mut members: Vec<_> = (0..3).map(|index| start(old, index)).collect();
    members[0].until("SET a 1\n", "+OK\r\n");
    let load = Load::begin(&members);
    // One returns to the old version before the last one is updated.
    let steps = [(NEW, 0), (NEW, 1), (old, 0), (NEW, 0), (NEW, 2)];
    for (program, index) in steps {
        members[index].ask("QUORATE TRANSFER\n");
        members.remove(index).stop();
        members.insert(index, start(program, index));
        load.members.lock().unwrap()[index].clone_from(&members[index].client);
        members[index].until("SET a 1\n", "+OK\r\n");
        members[index].until("GET a\n", "$1\r\n1\r\n");
        // Both versions know the same stored commands, so a transaction leaves the way back open.
        members[index].until(
            "MULTI\nSET b 1\nGET b\nEXEC\n",
            "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n$1\r\n1\r\n",
        );
    }
    assert_written(&members, &load.end());
    agree_on_a_history(&members);
}

/// Updates a cluster with shards under load, which then manages itself.
fn update_shards_from(old: &str) {
    let mut hosts = Cluster::new();
    let start = |hosts: &mut Cluster, program: &str, id: u64| {
        let mut command = hosts.founder(program, id, &["--log", "warn"]);
        if id > 3 {
            let more = [
                "--join",
                &hosts.peers(&[1, 2, 3]),
                "--peer-addr",
                &hosts.peer(id),
            ];
            command = member(program, id, &hosts.data(id), &more);
        }
        command.args(["--replace-after-ms", "5000"]);
        hosts.running.insert(id, Member::ready(&mut command));
    };
    (1..=4).for_each(|id| start(&mut hosts, old, id));
    hosts.order(&format!("QUORATE ADD 4 {}", hosts.peer(4)));
    let load = Load::begin(hosts.running.values());
    for order in [
        "DATABASE 0 CLUSTER",
        "SHARD 0 SPLIT",
        "SHARD 0 SPLIT",
        "SHARD 0 HOSTS 2 3 4",
    ] {
        hosts.order(&format!("QUORATE {order}"));
        crate::data_sets::await_changes(hosts.host(1));
    }
    // One returns to the old version before the last one is updated.
    for (program, id) in [(NEW, 1), (NEW, 4), (old, 1), (NEW, 2), (NEW, 1), (NEW, 3)] {
        hosts.running.remove(&id).unwrap().stop();
        start(&mut hosts, program, id);
        if let Some(address) = load.members.lock().unwrap().get_mut(id as usize - 1) {
            address.clone_from(&hosts.host(id).client);
        }
        hosts.shows(0, "SHARD");
    }
    let before = rows(hosts.host(1), "CHANGES").len();
    hosts.kill(3);
    hosts.shows(1, "host 3 is silent");
    assert_eq!(rows(hosts.host(1), "CHANGES").len(), before);

    hosts.order("QUORATE AUTOPILOT ON");
    hosts.settles(1, |shards| held_by(shards, 3) == 0);
    until(|| hosts.field(1, "members") == "1,2,4");
    let counts = load.end();
    for (writer, count) in counts.iter().enumerate() {
        let requests = (0..*count).map(|number| format!("EXISTS {writer}-{number}\n"));
        let answers = hosts.host(4).ask(&requests.collect::<Vec<_>>().concat());
        assert!(
            answers == ":1\r\n".repeat(*count),
            "writer {writer} misses acknowledged writes"
        );
    }
}
