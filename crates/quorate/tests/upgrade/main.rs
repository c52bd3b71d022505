//! Rolling upgrade of a `Cluster` from the last release, under load, on real processes.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[allow(dead_code, reason = "it is only checked here, and `build` compiles it")]
mod program;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use tempfile::TempDir;
use tokio::net::TcpSocket;

/// Commit of 0.1.5.
const LAST_RELEASE: &str = "a0a60e87";
/// Names of the logs, and their first policies. The first three keep theirs.
const LOGS: [(&str, &str); 4] = [
    ("raft", "raft"),
    ("paxos", "paxos"),
    ("primary-backup", "primary-backup/push/quorum"),
    ("changing", "raft"),
];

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
    let manifest = format!(
        r#"
        [package]
        name = "program"
        edition = "2024"

        [[bin]]
        name = "program"
        path = '{root}/crates/quorate/tests/upgrade/program.rs'

        [dependencies]
        quorate.path = '{source}/crates/quorate'
        serde = {{ version = "1", features = ["derive"] }}
        tokio = {{ version = "1", features = ["rt-multi-thread", "time"] }}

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
    dir: TempDir,
}

impl Deployment {
    fn found(program: &Path) -> Self {
        let mut this = Self {
            processes: Vec::new(),
            acknowledged: Vec::new(),
            for_hosts: [(); 3].map(|()| reserved_address()),
            for_clients: [(); 3].map(|()| reserved_address()),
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
        command.args(&self.for_hosts).arg(id.to_string());
        command.arg(self.dir.path().join(id.to_string()));
        Process::start(command.arg(&self.for_clients[id - 1]))
    }

    fn add_client(&mut self, program: &Path) {
        let mut client = Process::start(Command::new(program).args(&self.for_clients));
        client.begin_writing();
        self.processes.push(client);
        self.await_writes();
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
    fn check(mut self) {
        for process in &mut self.processes {
            self.acknowledged.extend(process.end_writing());
        }
        for Acknowledged { log, writer, count } in &self.acknowledged {
            for process in &mut self.processes {
                let applied = process.ask(&format!("count {log} {writer}"));
                assert_eq!(applied, count.to_string(), "writer {writer} of {log}");
            }
        }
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
    let new = build(None);
    let old = build(Some(LAST_RELEASE));
    assert!(
        fs::read(&old).unwrap() != fs::read(&new).unwrap(),
        "the builds got mixed up"
    );
    let mut deployment = Deployment::found(&old);
    deployment.add_client(&old);
    deployment.add_client(&new);
    deployment.install(1, &new);
    deployment.set_policy(1, "paxos");
    deployment.install(2, &new);
    deployment.set_policy(3, "primary-backup/push/quorum");
    // It finds files, seals and sessions that the new version has written.
    deployment.install(1, &old);
    deployment.install(1, &new);
    deployment.install(3, &new);
    deployment.add_client(&old);
    deployment.set_policy(2, "raft/pull");
    deployment.check();
}
