//! The binary as an operator meets it: its one line, its signals, its exit codes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A running server; killed if the test fails before it is stopped.
struct Server {
    child: Child,
    address: String,
}

fn command(flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-kv"));
    command.args(flags).env_clear().stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn flags(dir: &Path) -> Vec<String> {
    let any = "127.0.0.1:0";
    let dir = dir.to_str().unwrap();
    [
        "--id",
        "1",
        "--data",
        dir,
        "--client-addr",
        any,
        "--peer-addr",
        any,
    ]
    .map(String::from)
    .to_vec()
}

impl Server {
    fn start(dir: &Path) -> Self {
        Self::start_with(dir, &[])
    }

    fn start_with(dir: &Path, more: &[&str]) -> Self {
        let mut flags = flags(dir);
        flags.extend(more.iter().map(|&flag| flag.to_owned()));
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        Self::ready(command(&flags))
    }

    /// Starts it and waits for its line.
    fn ready(mut command: Command) -> Self {
        let mut child = command.stderr(Stdio::inherit()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert!(line.starts_with("ready id=1 client=127.0.0.1:"), "{line}");
        assert!(line.ends_with(" durability=fsync\n"), "{line}");
        let address = line
            .split("client=")
            .nth(1)
            .unwrap()
            .split(' ')
            .next()
            .unwrap()
            .into();
        Self { child, address }
    }

    /// Returns the answers to these inline requests as text.
    fn ask(&self, requests: &str) -> String {
        let mut client = TcpStream::connect(&self.address).unwrap();
        client
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        client.write_all(requests.as_bytes()).unwrap();
        client.write_all(b"QUIT\n").unwrap();
        let mut answers = String::new();
        client.read_to_string(&mut answers).unwrap();
        answers
    }

    fn field(&self, name: &str) -> String {
        let info = self.ask("INFO\n");
        let prefix = format!("{name}:");
        info.lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .unwrap()
            .into()
    }

    fn stop(mut self, signal: &str) -> i32 {
        let kill = format!("kill {signal} {}", self.child.id());
        assert!(
            Command::new("sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
        self.child.wait().unwrap().code().unwrap_or(-1)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The exit code of a server that does not start, and what it says about it.
fn refused(flags: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let output = command(flags)
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// The server on `dir` under a limit of the shell, soft and hard.
fn limited(limit: &str, dir: &Path) -> Command {
    let mut command = Command::new("/bin/sh");
    let script = format!("ulimit {limit} && exec \"$0\" \"$@\"");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_quorate-kv")]);
    command.args(flags(dir)).env_clear().stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn more_clients_than_descriptors_leave_the_member_what_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = limited("-n 120", dir.path());
    command.args(["--segment-bytes", "524288", "--max-request-bytes", "131072"]);
    command.args(["--max-value-bytes", "65536"]);
    let server = Server::ready(command);
    let mut first = TcpStream::connect(&server.address).unwrap();
    let crowd: Vec<_> = (0..200)
        .map(|_| TcpStream::connect(&server.address).unwrap())
        .collect();
    let mut last = crowd.last().unwrap();
    let mut said = String::new();
    last.read_to_string(&mut said).unwrap();
    assert_eq!(said, "-ERR max number of clients reached\r\n");
    // The log goes on into new files meanwhile.
    let set = format!(
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$60000\r\n{}\r\n",
        "v".repeat(60_000)
    );
    for _ in 0..30 {
        first.write_all(set.as_bytes()).unwrap();
        let mut answer = [0; 5];
        first.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"+OK\r\n");
    }
    assert_eq!(server.stop("-TERM"), 0);
}

#[test]
fn a_limit_for_the_size_of_files_is_named_as_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let output = limited("-f 64", dir.path()).output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(74), "{said}");
    let last = said.lines().last().unwrap();
    assert!(
        last.contains("raise the limit for the size of files"),
        "{last}"
    );
}

#[test]
fn what_was_acknowledged_is_there_after_a_stop_and_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    assert_eq!(
        server.ask("SET a 1\nINCR a\nSET t 1 EX 1000\n"),
        "+OK\r\n:2\r\n+OK\r\n+OK\r\n"
    );
    // Besides these three commands, a new member applies a no-op and the version that it knows.
    let until = Instant::now() + Duration::from_secs(60);
    while server.field("applied") != "5" {
        assert!(Instant::now() < until, "{}", server.field("applied"));
    }
    let digest = server.field("digest");
    assert_eq!(
        server.field("policy"),
        "raft/push/quorum/linearizable/fsync"
    );
    assert_eq!(server.stop("-TERM"), 0);

    let server = Server::start(dir.path());
    assert_eq!(server.ask("GET a\nEXISTS t\n"), "$1\r\n2\r\n:1\r\n+OK\r\n");
    assert_eq!(server.field("digest"), digest);
    assert_eq!(server.ask("INCR a\n"), ":3\r\n+OK\r\n");
    assert_eq!(server.stop("-KILL"), -1);

    let server = Server::start(dir.path());
    assert_eq!(server.ask("GET a\n"), "$1\r\n3\r\n+OK\r\n");
    assert_eq!(server.stop("-INT"), 0);
}

#[test]
fn a_disk_is_slowed_down_where_faults_are_allowed_and_made_fast_again() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &["--allow-faults"]);
    let delay = Duration::from_millis(400);
    assert_eq!(server.ask("SET a 1\n"), "+OK\r\n+OK\r\n");
    assert!(
        server
            .ask("QUORATE FAULT disk delay 400\n")
            .starts_with("+OK")
    );
    let begun = Instant::now();
    assert_eq!(server.ask("SET a 2\n"), "+OK\r\n+OK\r\n");
    assert!(begun.elapsed() >= delay, "{:?}", begun.elapsed());
    assert!(server.ask("QUORATE FAULT disk clear\n").starts_with("+OK"));
    // Writes that began on the slow disk must end first.
    assert_eq!(server.ask("SET a 3\n"), "+OK\r\n+OK\r\n");
    let begun = Instant::now();
    assert_eq!(server.ask("SET a 4\n"), "+OK\r\n+OK\r\n");
    assert!(begun.elapsed() < delay, "{:?}", begun.elapsed());
    assert_eq!(server.stop("-TERM"), 0);
}

#[test]
fn a_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let flags = flags(dir.path());
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let (code, said) = refused(&flags, &[]);
    assert_eq!(code, 78, "{said}");
    assert!(said.contains("in use") || said.contains("lock"), "{said}");
    assert_eq!(server.ask("PING\n"), "+PONG\r\n+OK\r\n");
}

#[test]
fn a_damaged_journal_is_refused_with_the_place() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path());
    let marker = "needle-in-the-haystack";
    server.ask(&format!("SET old {marker}\n"));
    for _ in 0..5 {
        server.ask("INCR n\n");
    }
    assert_eq!(server.stop("-TERM"), 0);
    let (file, mut bytes, at) = find(dir.path(), marker.as_bytes());
    bytes[at] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let flags = flags(dir.path());
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let (code, said) = refused(&flags, &[]);
    assert_eq!(code, 65, "{said}");
    assert!(
        said.contains(file.file_name().unwrap().to_str().unwrap()),
        "{said}"
    );
    assert!(said.contains(" at byte "), "{said}");
}

/// The file below `dir` that holds these bytes, its content, and where they are.
fn find(dir: &Path, bytes: &[u8]) -> (std::path::PathBuf, Vec<u8>, usize) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let content = std::fs::read(&path).unwrap();
            let at = content
                .windows(bytes.len())
                .position(|window| window == bytes);
            if let Some(at) = at {
                return (path, content, at);
            }
        }
    }
    panic!("no file in {} holds the value", dir.display());
}

/// Flags, variables, and what is said about them.
type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], &'a str);

#[test]
fn settings_that_make_no_sense_are_refused_with_the_reason() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "id = 1\nspeed = 9\n").unwrap();
    let path = file.path().to_str().unwrap();
    let cases: [Case<'_>; 6] = [
        (
            &["--log", "info"],
            &[("HOME", "/nowhere")],
            "--id is needed",
        ),
        (&["--id", "1", "--velocity", "9"], &[], "--velocity"),
        (&["--id", "1"], &[("QUORATE_SPEED", "9")], "QUORATE_SPEED"),
        (&["--config", path], &[], "speed"),
        (
            &["--data", "d"],
            &[("QUORATE_ID", "x")],
            "invalid value 'x'",
        ),
        (
            &["--id", "1", "--durability", "memory", "--log", "=="],
            &[],
            "--log",
        ),
    ];
    for (flags, variables, reason) in cases {
        let (code, said) = refused(flags, variables);
        assert_eq!(code, 78, "{said}");
        assert!(said.contains(reason), "{flags:?}: {said}");
    }
    let help = command(&["--help"]).output().unwrap();
    assert!(help.status.success());
    assert!(
        String::from_utf8(help.stdout)
            .unwrap()
            .contains("QUORATE_CLIENT_ADDR")
    );
}

#[test]
fn an_address_that_is_taken_is_refused() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let any = "127.0.0.1:0";
    for (client, peer) in [(taken.as_str(), any), (any, taken.as_str())] {
        let flags = [
            "--id",
            "1",
            "--durability",
            "memory",
            "--client-addr",
            client,
            "--peer-addr",
            peer,
        ];
        let (code, said) = refused(&flags, &[]);
        assert_eq!(code, 69, "{said}");
        assert!(said.contains(&taken), "{said}");
    }
}

#[test]
fn one_command_starts_three_members() {
    let dir = tempfile::tempdir().unwrap();
    // Below the ports that the system gives to others.
    let port = 21_000 + std::process::id() % 300 * 3;
    let data = dir.path().to_str().unwrap();
    let mut cluster = command(&["cluster", "--data", data, "--port", &port.to_string()]);
    let mut child = cluster.stderr(Stdio::inherit()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let addresses: Vec<_> = (0..3)
        .map(|at| {
            let line = lines.next().unwrap().unwrap();
            let told = format!("redis-cli -p {} ", port + at);
            assert!(line.contains(&told), "{line}");
            format!("127.0.0.1:{}", port + at)
        })
        .collect();
    let mut cluster = Server {
        child,
        address: String::new(),
    };
    for (address, request) in addresses.into_iter().zip(["SET a 1", "INCR a", "INCR a"]) {
        cluster.address = address;
        let answer = cluster.ask(&format!("{request}\n"));
        assert!(
            ["+OK", ":2", ":3"]
                .iter()
                .any(|good| answer.starts_with(good)),
            "{answer}"
        );
    }
    assert_eq!(cluster.stop("-TERM"), 0);
}
