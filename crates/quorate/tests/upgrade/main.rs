//! Rolling upgrade of a `Cluster` from the last release, under load, on real processes.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[allow(dead_code, reason = "it is only checked here, and `build` compiles it")]
mod program;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::LazyLock;

use tempfile::{NamedTempFile, TempDir};
use tokio::net::TcpSocket;

/// Commit of 0.1.5.
const LAST_RELEASE: &str = "a0a60e87";
/// Names of the logs, and their first policies. Only the last one gets another.
const LOGS: [(&str, &str); 5] = [
    ("raft", "raft"),
    ("paxos", "paxos"),
    ("primary-backup", "primary-backup/push/quorum"),
    ("compared", "raft"),
    ("changing", "raft"),
];

/// The programs of the last release and of this source.
static PROGRAMS: LazyLock<[PathBuf; 2]> = LazyLock::new(|| {
    let programs = [build(Some(LAST_RELEASE)), build(None)];
    let [old, new] = programs.each_ref().map(|path| fs::read(path).unwrap());
    assert!(old != new, "the builds got mixed up");
    programs
});

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Builds the program against a commit or this source, without optimisation, and returns its path.
fn build(commit: Option<&str>) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap();
    let dir = root.join("target/upgrade");
    let source = commit.map_or_else(|| root.to_owned(), |commit| dir.join(commit));
    if let Some(commit) = commit.filter(|_| !source.join("Cargo.toml").exists()) {
        fs::create_dir_all(&source).unwrap();
        let unpack = format!("git archive {commit} | tar -x -C target/upgrade/{commit}");
        run(Command::new("sh").current_dir(root).args(["-c", &unpack]));
    }
    let package = dir.join("library").join(commit.unwrap_or("new"));
    fs::create_dir_all(&package).unwrap();
    let features = if commit.is_some() { "[]" } else { "['tls']" };
    let manifest = format!(
        r#"
        [package]
        name = "program"
        edition = "2024"

        [[bin]]
        name = "program"
        path = '{root}/crates/quorate/tests/upgrade/program.rs'

        [features]
        default = {features}
        tls = ["quorate/tls"]

        [dependencies]
        quorate.path = '{source}/crates/quorate'
        serde = {{ version = "1", features = ["derive"] }}
        tokio = {{ version = "1", features = ["rt-multi-thread", "time"] }}
        tracing-subscriber = "0.3"

        [profile.dev]
        codegen-units = 1
        incremental = false
        debug = false
        debug-assertions = false
        overflow-checks = true

        [workspace]
        "#,
        root = root.display(),
        source = source.display(),
    );
    fs::write(package.join("Cargo.toml"), manifest).unwrap();
    fs::copy(source.join("Cargo.lock"), package.join("Cargo.lock")).unwrap();
    // Both versions share the build of their dependencies.
    let words = ["build", "--quiet", "--target-dir", "../target"];
    run(Command::new("cargo").current_dir(&package).args(words));
    let program = package.join("program");
    fs::copy(dir.join("library/target/debug/program"), &program).unwrap();
    program
}

/// Returns an address on loopback that no other test gets, even while its host restarts.
fn reserved_address() -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    std::mem::forget(socket);
    address
}

/// Running host or client. It is killed when this is dropped.
struct Process {
    child: Child,
    answers: BufReader<ChildStdout>,
}

/// Number of the commands that a log has acknowledged to one process.
struct Acknowledged {
    log: &'static str,
    writer: u32,
    count: u64,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Self { child, answers }
    }

    fn ask(&mut self, order: &str) -> String {
        writeln!(self.child.stdin.as_ref().unwrap(), "{order}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        assert_eq!(
            answer.pop(),
            Some('\n'),
            "the process has ended at: {order}"
        );
        answer
    }

    fn begin_writing(&mut self) {
        for (log, _) in LOGS {
            self.ask(&format!("begin-writing {log} {}", self.child.id()));
        }
    }

    fn assert_no_alarm(&mut self) {
        assert_eq!(self.ask("has-alarmed"), "false", "see the error above");
    }

    fn end_writing(&mut self) -> [Acknowledged; LOGS.len()] {
        LOGS.map(|(log, _)| Acknowledged {
            log,
            writer: self.child.id(),
            count: self.ask(&format!("end-writing {log}")).parse().unwrap(),
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Three hosts and their clients. Each process writes to all logs, so each start opens sessions.
struct Deployment {
    /// The hosts in the order of their ids, followed by the clients.
    processes: Vec<Process>,
    acknowledged: Vec<Acknowledged>,
    for_hosts: [String; 3],
    for_clients: [String; 3],
    /// Environment of the processes that start from now on.
    variables: BTreeMap<&'static str, String>,
    dir: TempDir,
}

impl Deployment {
    fn found(program: &Path) -> Self {
        let mut this = Self {
            processes: Vec::new(),
            acknowledged: Vec::new(),
            for_hosts: [(); 3].map(|()| reserved_address()),
            for_clients: [(); 3].map(|()| reserved_address()),
            variables: BTreeMap::new(),
            dir: tempfile::tempdir().unwrap(),
        };
        this.processes = (1..=3).map(|id| this.start_host(id, program)).collect();
        this.processes[0].ask("settle");
        for (log, policy) in LOGS {
            this.processes[0].ask(&format!("create {log} {policy}"));
        }
        this.processes.iter_mut().for_each(Process::begin_writing);
        this
    }

    fn start_host(&self, id: usize, program: &Path) -> Process {
        let mut command = Command::new(program);
        command.envs(&self.variables);
        command.args(&self.for_hosts).arg(id.to_string());
        command.arg(self.dir.path().join(id.to_string()));
        Process::start(command.arg(&self.for_clients[id - 1]))
    }

    fn add_client(&mut self, program: &Path) {
        let mut command = Command::new(program);
        let mut client = Process::start(command.envs(&self.variables).args(&self.for_clients));
        client.begin_writing();
        self.processes.push(client);
        self.await_writes();
    }

    fn end_clients(&mut self) {
        for mut client in self.processes.drain(3..) {
            self.acknowledged.extend(client.end_writing());
            client.assert_no_alarm();
        }
    }

    fn await_writes(&mut self) {
        for process in &mut self.processes {
            process.ask("await-writes");
        }
    }

    fn install(&mut self, id: usize, program: &Path) {
        println!("host {id} gets {}", program.display());
        let mut former = self.processes.remove(id - 1);
        self.acknowledged.extend(former.end_writing());
        former.ask("stop");
        former.assert_no_alarm();
        drop(former);
        // The two others serve alone, and the host has something to catch up on.
        self.await_writes();
        let mut host = self.start_host(id, program);
        host.ask("settle");
        host.begin_writing();
        self.processes.insert(id - 1, host);
        self.await_writes();
    }

    fn set_policy(&mut self, id: usize, policy: &str) {
        println!("host {id} orders {policy}");
        self.processes[id - 1].ask(&format!("set-policy changing {policy}"));
        self.processes[id - 1].ask("settle");
        self.await_writes();
    }

    /// Ends the load, and checks through every process that each command has counted once.
    fn check(&mut self) {
        for process in &mut self.processes {
            self.acknowledged.extend(process.end_writing());
        }
        for Acknowledged { log, writer, count } in &self.acknowledged {
            for process in &mut self.processes {
                let applied = process.ask(&format!("count {log} {writer}"));
                assert_eq!(applied, count.to_string(), "writer {writer} of {log}");
            }
        }
        self.processes.iter_mut().for_each(Process::assert_no_alarm);
        let total: u64 = self
            .acknowledged
            .iter()
            .map(|commands| commands.count)
            .sum();
        println!("{total} commands were acknowledged");
    }
}

#[test]
#[ignore = "builds an old version: cargo xtask upgrade"]
fn hosts_are_updated_from_the_last_release() {
    let [old, new] = &*PROGRAMS;
    let mut deployment = Deployment::found(old);
    deployment.add_client(old);
    deployment.add_client(new);
    // Host 1 goes on from snapshots of the release, and the others replay all its commands.
    deployment.processes[0].ask("rewrite-snapshots");
    deployment.install(1, new);
    deployment.set_policy(1, "paxos");
    deployment.install(2, new);
    deployment.set_policy(3, "primary-backup/push/quorum");
    // It finds snapshots, seals and sessions that the new version has written.
    deployment.processes[0].ask("rewrite-snapshots");
    deployment.install(1, old);
    deployment.install(1, new);
    deployment.install(3, new);
    deployment.processes[0].ask("await-upgrade");
    deployment.add_client(old);
    deployment.set_policy(2, "raft/pull");
    // Each start now checks its replay: one across the update, and one from snapshots with hashes.
    deployment.install(2, new);
    deployment.processes[2].ask("rewrite-snapshots");
    deployment.install(3, new);
    deployment.check();
    // The silence so far means something only if the copies are compared by now.
    println!("the copies of a log are made to differ");
    deployment.processes[0].ask("make-copies-differ raft");
    deployment.processes[0].ask("await-finding state_disputed");
}

#[test]
#[ignore = "builds an old version: cargo xtask upgrade"]
fn two_restarts_from_the_last_release_give_hosts_a_secret() {
    let [old, new] = &*PROGRAMS;
    // No other user can read these files.
    let files = [(); 2].map(|()| NamedTempFile::new().unwrap());
    let [secret, key] = files
        .each_ref()
        .map(|file| file.path().display().to_string());
    let mut deployment = Deployment::found(old);
    deployment.add_client(old);
    deployment.add_client(new);
    deployment.processes[4].ask(&format!("make-secret {secret} {key}"));

    deployment.variables.insert("SECRET", secret);
    deployment.variables.insert("INSECURE", "true".to_owned());
    (1..=3).for_each(|id| deployment.install(id, new));

    deployment.end_clients();
    deployment.variables.insert("KEY", key);
    deployment.add_client(new);

    deployment.variables.remove("INSECURE");
    (1..=3).for_each(|id| deployment.install(id, new));
    deployment.check();

    println!("host 3 comes back without the secret");
    deployment.processes.remove(2).ask("stop");
    deployment.variables.clear();
    let _outsider = deployment.start_host(3, new);
    deployment.processes[0].ask("await-finding refusal");
}
