//! Backup, repair, metrics and status of a cluster with data sets and shards.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use crate::cluster::Cluster;
use crate::metrics::get;
use crate::process::{Member, field, in_time, peers, run, succeed, until};
use crate::status::status;

const ANY: [&str; 2] = ["--peer-addr", "127.0.0.1:0"];
const FROM_ONE: [&str; 2] = ["--from-database", "1"];
const OK: &str = "+OK\r\n";

pub(crate) fn path(dir: &Path, name: &str) -> String {
    dir.join(name).to_str().unwrap().to_owned()
}

/// Runs the binary, which must end with this code, and returns all that it has printed.
pub(crate) fn fail(code: i32, words: &[&str]) -> String {
    let output = run(words);
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{said}");
    said
}

/// Writes 100 keys into a data set, and `foo` with an expiry. Its slot is in the upper half.
pub(crate) fn fill(member: &Member, database: u16) {
    let keys: Vec<_> = (0..100).map(|at| format!("SET key{at} {at}\n")).collect();
    let requests = format!(
        "SELECT {database}\n{}SET foo old PXAT 9000000000000\n",
        keys.concat()
    );
    member.until(&requests, &OK.repeat(102));
}

/// Returns the number that the last of these requests answers.
fn number(member: &Member, requests: &str) -> u64 {
    let said = member.ask(requests);
    let last = said.trim_end().rsplit(':').next().unwrap();
    last.parse().unwrap_or_else(|_| panic!("{said}"))
}

pub(crate) fn await_changes(member: &Member) {
    until(|| {
        let changes = member.ask("QUORATE CHANGES\n");
        !changes.contains("waiting") && !changes.contains("running")
    });
}

/// Passes connections on to a member. It tells of each request with these words, and holds that
/// until it may go on, or nobody listens any more.
pub(crate) fn proxy(member: &str, words: &'static [&str]) -> (String, Receiver<Sender<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (member, (tell, held)) = (member.to_owned(), channel());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(&member).unwrap();
            let mut back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut back.0, &mut back.1));
            let (tell, mut buffer) = (tell.clone(), [0; 4096]);
            thread::spawn(move || {
                while let Ok(count @ 1..) = client.read(&mut buffer) {
                    let request = String::from_utf8_lossy(&buffer[..count]);
                    if words.iter().all(|word| request.contains(word)) {
                        let (resume, resumed) = channel();
                        drop(tell.send(resume));
                        let _ = resumed.recv();
                    }
                    server.write_all(&buffer[..count]).unwrap();
                }
            });
        }
    });
    (address, held)
}

#[test]
fn a_backup_has_each_slot_once_although_its_shard_is_split_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let [file, new] = ["file", "new"].map(|name| path(dir.path(), name));
    let member = Member::start(1, &dir.path().join("old"), &ANY);
    fill(&member, 0);
    member.until("QUORATE DATABASE 0 CLUSTER\n", OK);
    assert!(member.ask("QUORATE BACKUP\n").starts_with("-SHARDED "));

    let (address, held) = proxy(&member.client, &["SHARD", "BACKUP"]);
    let (said, fence) = thread::scope(|scope| {
        let backup = scope.spawn(|| succeed(&["backup", &address, &file]));
        let resume = held.recv().unwrap();
        member.ask("QUORATE SHARD 0 SPLIT\n");
        await_changes(&member);
        let writes = "SET foo new KEEPTTL\n".repeat(50);
        let fence = number(&member, &(writes + "QUORATE INDEX\n"));
        drop((resume, held));
        (backup.join().unwrap(), fence)
    });
    assert_eq!(field(&said, "not_saved"), "none");
    assert!(field(&said, "position").parse::<u64>().unwrap() >= fence);

    succeed(&["restore", &file, "--id", "1", "--data", &new]);
    let restored = Member::start(1, new.as_ref(), &ANY);
    restored.until(
        "DBSIZE\nGET foo\nPEXPIRETIME foo\n",
        ":101\r\n$3\r\nnew\r\n:9000000000000\r\n",
    );
    assert!(number(&restored, "SET foo later\nQUORATE INDEX\n") > fence);
    assert!(
        restored.ask("QUORATE BACKUP\n").starts_with("*2"),
        "no catalog"
    );
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn each_data_set_is_saved_loaded_measured_and_recovered_by_itself() {
    let (dir, metrics) = (tempfile::tempdir().unwrap(), peers().1.remove(0));
    let [old, zero, one, saved, new] =
        ["old", "zero", "one", "saved", "new"].map(|name| path(dir.path(), name));
    let more = [ANY, ["--metrics-addr", &metrics]];
    let member = Member::start(1, old.as_ref(), more.as_flattened());
    member.until("SET a 1\n", OK);
    fail(78, &["backup", &member.client, &one, "--database", "1"]);
    assert!(!get(&metrics, "/metrics").1.contains("quorate_shard_"));
    member.until("QUORATE DATABASE 1 CREATE paxos SHARDS 2\n", OK);
    member.until("QUORATE DATABASE 2 CREATE raft SHARDS 3\n", OK);
    fill(&member, 1);

    let said = fail(1, &["backup", &member.client, &zero]);
    assert!(said.contains("only database 0 was saved, and not 1,2"));
    let said = succeed(&["backup", &member.client, &one, "--database", "1"]);
    assert_eq!(field(&said, "not_saved"), "0,2");
    member.until("SELECT 2\nSET key7 newer\n", &OK.repeat(2));
    let load = ["load", &member.client, &one, "--database", "2"];
    assert!(fail(78, &load).contains("holds database 1"));
    fail(78, &[&load[..], &["--from-database", "0"]].concat());
    let said = succeed(&[&load[..], &FROM_ONE].concat());
    assert_eq!([field(&said, "loaded"), field(&said, "kept")], ["100", "1"]);
    assert_eq!(
        member.ask("SELECT 2\nGET key7\nPEXPIRETIME foo\n"),
        "+OK\r\n$5\r\nnewer\r\n:9000000000000\r\n"
    );
    let keyspace = member.ask("INFO keyspace\n");
    for line in ["db0:keys=1,", "db1:keys=101,expires=1,", "db2:keys=101,"] {
        assert!(keyspace.contains(line), "{keyspace}");
    }
    check_metrics(&get(&metrics, "/metrics").1, old.as_ref());

    member.until("SELECT 1\nSET foo last\n", &OK.repeat(2));
    member.stop();
    let settings = ["--id", "1", "--data", &new];
    let replay = [&["restore", &zero, "--replay", &old][..], &settings].concat();
    assert!(fail(78, &replay).contains("whose writes --replay cannot apply"));
    let recover = ["recover", &old, "--database", "1"];
    fs::write(Path::new(&old).join("logs/shard-1.founders"), [7; 100]).unwrap();
    fs::write(Path::new(&old).join("logs/_shared.watermark"), [7; 100]).unwrap();
    let said = succeed(&recover);
    assert!(said.contains("journal is damaged: watermark"), "{said}");
    assert!(said.contains("first log: member 1 has the most complete state"));
    assert!(said.contains("shard 2: member 1 has the most complete state"));
    let position = said.split_whitespace().nth_back(2).unwrap();
    succeed(&[&recover[..], &["--accept", position, "--to", &saved]].concat());
    fail(78, &[&["restore", &saved][..], &settings].concat());
    succeed(&[&["restore", &saved][..], &settings, &FROM_ONE].concat());
    let restored = Member::start(1, new.as_ref(), &ANY);
    restored.until("DBSIZE\nGET foo\n", ":101\r\n$4\r\nlast\r\n");
    remove_shard(old.as_ref(), 2);
    fs::write(Path::new(&old).join("logs/shard-9.head"), []).unwrap();
    let said = succeed(&recover);
    assert!(said.contains("slots 8192-16383 of database 1 are missing"));
    assert!(said.contains("left out: shard-9 in"), "{said}");
    let (position, half) = (
        said.split_whitespace().nth_back(2).unwrap(),
        path(dir.path(), "half"),
    );
    let accept = [&recover[..], &["--accept", position, "--to", &half]].concat();
    assert!(fail(78, &accept).contains("--incomplete"));
    succeed(&[&accept[..], &["--slots", "0-8191"]].concat());
    assert!(fail(78, &["recover", &old, "--database", "3"]).contains("If it was made later"));

    // What has no entry at all can be restored, too.
    remove_shard(old.as_ref(), 1);
    let [empty, blank] = ["empty", "blank"].map(|name| path(dir.path(), name));
    succeed(
        &[
            &recover[..],
            &["--accept", "0", "--to", &empty, "--incomplete"],
        ]
        .concat(),
    );
    succeed(
        &[
            &["restore", &empty, "--id", "1", "--data", &blank][..],
            &FROM_ONE,
        ]
        .concat(),
    );
    Member::start(1, blank.as_ref(), &ANY).until("DBSIZE\n", ":0\r\n");
}

fn check_metrics(text: &str, dir: &Path) {
    let sum = |start: &str| -> u64 {
        let samples = text.lines().filter(|line| line.starts_with(start));
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        samples.map(value).sum()
    };
    assert_eq!(sum("quorate_keys "), 1);
    assert_eq!(sum("quorate_shard_keys{"), 203);
    assert_eq!(sum("quorate_shard_up{"), 6);
    assert_eq!(sum("quorate_is_leader"), 1);
    assert_eq!(sum("quorate_shard_is_leader{shard="), 5);
    assert!(text.contains("quorate_changes{state=\"running\"} 0\n"));
    let files = fs::read_dir(dir).unwrap();
    let first: u64 = files.map(|it| it.unwrap().metadata().unwrap().len()).sum();
    assert!(sum("quorate_disk_used_bytes ") > first + (1 << 20));
    let mut families = BTreeSet::new();
    for line in text.lines().filter(|line| line.starts_with("# TYPE")) {
        assert!(families.insert(line.split(' ').nth(2)), "twice: {line}");
    }
}

fn shard_files(dir: &Path, shard: u32) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("logs")).unwrap().flatten();
    let prefix = format!("shard-{shard}.");
    let own = files.filter(|it| it.file_name().to_string_lossy().starts_with(&prefix));
    own.map(|it| it.path()).collect()
}

pub(crate) fn remove_shard(dir: &Path, shard: u32) {
    for file in shard_files(dir, shard) {
        fs::remove_file(file).unwrap();
    }
}

/// Three hosts. Database 1 is shard 1.
impl Cluster {
    pub(crate) fn with_data_set(policy: &str) -> Self {
        let this = Self::start(&[]);
        let create = format!("QUORATE DATABASE 1 CREATE {policy} CLUSTER HOSTS 1 2 3\n");
        until(|| {
            let said = this.host(1).ask(&create);
            said == OK || said.contains("exists")
        });
        fill(this.host(1), 1);
        this.shows(0, "101 ok");
        this
    }

    pub(crate) fn host(&self, id: u64) -> &Member {
        &self.running[&id]
    }

    /// Waits until the status through host 2 has this exit code and this text.
    #[track_caller]
    pub(crate) fn shows(&self, code: i32, text: &str) {
        let mut seen = (0, Vec::new());
        let is_shown = in_time(|| {
            seen = status(&[&self.host(2).client]);
            seen.0 == code && seen.1.iter().any(|line| line.contains(text))
        });
        assert!(is_shown, "{code} and {text:?} are not in {seen:#?}");
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn after_a_change_to_all_wait_counts_the_voters_only_if_the_new_primary_serves() {
    let mut hosts = Cluster::with_data_set("raft");
    let policy = "QUORATE DATABASE 1 POLICY primary-backup/push/all\n";
    hosts.host(1).until(policy, "*1\r\n:1\r\n");
    hosts.host(1).until("SELECT 1\nWAIT 0 0\n", "+OK\r\n:2\r\n");
    hosts.kill(2);
    hosts.kill(3);
    assert_eq!(hosts.host(1).ask("SELECT 1\nWAIT 0 0\n"), "+OK\r\n:0\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_status_names_the_next_step_for_a_shard_until_it_is_repaired() {
    let mut hosts = Cluster::with_data_set("primary-backup/push/all");
    let waited = hosts.host(1).ask("WAIT 0 0\nSELECT 1\nWAIT 0 0\n");
    assert_eq!(waited, ":1\r\n+OK\r\n:2\r\n");

    hosts.kill(3);
    for file in shard_files(&hosts.data(3), 1) {
        fs::write(file, [7; 100]).unwrap();
    }
    hosts.shows(1, "does not serve start host 3");
    hosts
        .host(2)
        .until("QUORATE SHARD 1 SPLIT\n", "*1\r\n:1\r\n");
    hosts.host(2).until("QUORATE CANCEL 1\n", OK);
    hosts.shows(1, "undone an operator has cancelled it");
    hosts.run_founder(3, &["--repair=false"]);
    hosts.shows(1, "stopped on 3 journal is corrupt");
    hosts.shows(1, "(--repair)");
    hosts.kill(3);
    hosts.run_founder(3, &[]);
    hosts.shows(0, "101 ok");

    hosts.kill(1);
    // A promotion would not help at this level.
    hosts.shows(1, "no leader start all voters");
    hosts.run_founder(1, &[]);
    hosts
        .host(2)
        .until("QUORATE DATABASE 2 CREATE primary-backup HOSTS 1 2 3\n", OK);
    hosts.host(2).until("SELECT 2\nSET a 1\n", &OK.repeat(2));
    hosts.kill(1);
    hosts.shows(
        1,
        "no leader start the primary, or order QUORATE SHARD 3 PROMOTE",
    );
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_wiped_host_gets_its_shard_back_and_a_lost_shard_is_replaced() {
    let mut hosts = Cluster::with_data_set("raft");
    let file = path(hosts.dir.path(), "file");
    hosts.kill(3);
    fs::remove_dir_all(hosts.data(3)).unwrap();
    hosts.run_founder(3, &[]);
    hosts.shows(0, "101 ok");
    hosts.kill(1);
    // Only with the vote of the repaired host is there a quorum.
    hosts.host(2).until("SELECT 1\nSET a 1\n", &OK.repeat(2));
    succeed(&["backup", &hosts.host(2).client, &file, "--database", "1"]);
    let (part, backup) = (format!("{file}.part"), ["backup", &hosts.host(2).client]);
    succeed(
        &[
            &backup[..],
            &[&part, "--database", "1", "--slots", "0-8191"],
        ]
        .concat(),
    );
    let other = format!("{file}.other");
    succeed(&[&backup[..], &[&other, "--database", "0"]].concat());
    let fence = number(hosts.host(2), "SELECT 1\nSET b 1\nQUORATE INDEX\n");

    hosts.kill(3);
    for id in [1, 3] {
        remove_shard(&hosts.data(id), 1);
        hosts.run_founder(id, &[]);
    }
    hosts.shows(1, "restore --replace-shard 1");
    for id in 1..=3 {
        hosts.kill(id);
        let (own, dir) = (id.to_string(), hosts.data(id));
        let settings = ["--id", &own, "--data", dir.to_str().unwrap()];
        let partly = [&["restore", &part, "--replace-shard", "1"][..], &settings].concat();
        assert!(fail(78, &partly).contains("only 0-8191"));
        let wrong = [&["restore", &other, "--replace-shard", "1"][..], &settings].concat();
        assert!(fail(78, &wrong).contains("holds database 0"));
        let restore = ["restore", &file, "--replace-shard", "1"];
        succeed(&[&restore[..], &settings].concat());
        hosts.run_founder(id, &[]);
    }
    hosts.shows(0, "102 ok");
    assert!(number(hosts.host(2), "SELECT 1\nSET b 2\nQUORATE INDEX\n") > fence + (1 << 35));

    // As a new cluster, that part serves all slots. `foo` is in the upper half.
    let new = format!("{part}.restored");
    succeed(
        &[
            &["restore", &part, "--id", "1", "--data", &new][..],
            &FROM_ONE,
        ]
        .concat(),
    );
    Member::start(1, new.as_ref(), &ANY).until("SET foo 1\n", OK);
}

#[test]
fn control_characters_of_a_member_do_not_reach_the_terminal() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let answers = "*6\r\n$2\r\nid\r\n$1\r\n1\r\n$7\r\nversion\r\n$5\r\n0.2.0\r\n\
                       $6\r\nhealth\r\n$6\r\na\x1b[2J\n\r\n*0\r\n";
        client.write_all(answers.as_bytes()).unwrap();
        io::copy(&mut client, &mut io::sink())
    });
    let said = fail(1, &["status", &address]);
    assert!(said.contains("a [2J") && !said.contains('\x1b'), "{said}");
}
