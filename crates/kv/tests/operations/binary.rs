//! The binary as an operator meets it: its one line, its signals, its exit codes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::process::{
    ANY, Member, NEW, alone_after, command, member, refused, set, succeed, wait_for,
};

/// Returns the command of member 1 alone.
fn alone(dir: &Path) -> Command {
    member(NEW, 1, dir, &["--peer-addr", ANY])
}

/// Starts member 1, and checks its line.
fn start(command: &mut Command) -> Member {
    let server = Member::ready(command);
    let line = &server.ready;
    assert!(line.starts_with("ready id=1 client=127.0.0.1:"), "{line}");
    assert!(line.ends_with(" durability=fsync\n"), "{line}");
    server
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn more_clients_than_descriptors_leave_the_member_what_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = alone_after("ulimit -n 120", dir.path(), &[]);
    command.args(["--segment-bytes", "524288", "--max-request-bytes", "131072"]);
    command.args(["--max-value-bytes", "65536"]);
    let server = start(&mut command);
    let mut first = TcpStream::connect(&server.client).unwrap();
    let crowd: Vec<_> = (0..200)
        .map(|_| TcpStream::connect(&server.client).unwrap())
        .collect();
    let mut last = crowd.last().unwrap();
    let mut said = String::new();
    last.read_to_string(&mut said).unwrap();
    assert_eq!(said, "-ERR max number of clients reached\r\n");
    // The log goes on into new files meanwhile.
    let set = set('k', 60_000);
    for _ in 0..30 {
        first.write_all(set.as_bytes()).unwrap();
        let mut answer = [0; 5];
        first.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"+OK\r\n");
    }
    server.stop();
}

#[test]
fn a_limit_for_the_size_of_files_is_named_as_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let (code, said) = refused(&mut alone_after("ulimit -f 64", dir.path(), &[]));
    assert_eq!(code, 74, "{said}");
    let last = said.lines().last().unwrap();
    assert!(
        last.contains("raise the limit for the size of files"),
        "{last}"
    );
}

#[test]
fn what_was_acknowledged_is_there_after_a_stop_and_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&mut alone(dir.path()));
    assert_eq!(
        server.ask("SET a 1\nINCR a\nSET t 1 EX 1000\n"),
        "+OK\r\n:2\r\n+OK\r\n"
    );
    // Besides these three commands, a new member applies a no-op and the version that it knows.
    wait_for("five entries", || server.status("applied") == "5");
    let digest = server.status("digest");
    assert_eq!(
        server.status("policy"),
        "raft/push/quorum/linearizable/fsync"
    );
    server.stop();

    let server = start(&mut alone(dir.path()));
    assert_eq!(server.ask("GET a\nEXISTS t\n"), "$1\r\n2\r\n:1\r\n");
    assert_eq!(server.status("digest"), digest);
    assert_eq!(server.ask("INCR a\n"), ":3\r\n");
    assert_eq!(server.end("-KILL"), None);

    let server = start(&mut alone(dir.path()));
    assert_eq!(server.ask("GET a\n"), "$1\r\n3\r\n");
    assert_eq!(server.end("-INT"), Some(0));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_disk_is_slowed_down_where_faults_are_allowed_and_made_fast_again() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(alone(dir.path()).arg("--allow-faults"));
    let delay = Duration::from_millis(400);
    assert_eq!(server.ask("SET a 1\n"), "+OK\r\n");
    assert!(
        server
            .ask("QUORATE FAULT disk delay 400\n")
            .starts_with("+OK")
    );
    let begun = Instant::now();
    assert_eq!(server.ask("SET a 2\n"), "+OK\r\n");
    assert!(begun.elapsed() >= delay, "{:?}", begun.elapsed());
    assert!(server.ask("QUORATE FAULT disk clear\n").starts_with("+OK"));
    // Writes that began on the slow disk must end first.
    assert_eq!(server.ask("SET a 3\n"), "+OK\r\n");
    let begun = Instant::now();
    assert_eq!(server.ask("SET a 4\n"), "+OK\r\n");
    assert!(begun.elapsed() < delay, "{:?}", begun.elapsed());
    server.stop();
}

#[test]
fn a_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&mut alone(dir.path()));
    let (code, said) = refused(&mut alone(dir.path()));
    assert_eq!(code, 78, "{said}");
    assert!(said.contains("in use") || said.contains("lock"), "{said}");
    assert_eq!(server.ask("PING\n"), "+PONG\r\n");
}

#[test]
fn a_damaged_journal_is_refused_with_the_place() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&mut alone(dir.path()));
    let marker = "needle-in-the-haystack";
    server.ask(&format!("SET old {marker}\n"));
    for _ in 0..5 {
        server.ask("INCR n\n");
    }
    server.stop();
    let (file, mut bytes, at) = find(dir.path(), marker.as_bytes());
    bytes[at] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let (code, said) = refused(&mut alone(dir.path()));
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
    let cases: [Case<'_>; 7] = [
        (
            &["--id", "1", "--durability", "memory", "--log", "verbose"],
            &[],
            "MODULE=LEVEL",
        ),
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
        let (code, said) = refused(command(NEW, flags).envs(variables.iter().copied()));
        assert_eq!(code, 78, "{said}");
        assert!(said.contains(reason), "{flags:?}: {said}");
    }
    assert!(succeed(&["--help"]).contains("QUORATE_CLIENT_ADDR"));
}

#[test]
fn an_address_that_is_taken_is_refused() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    for (client, peer) in [(taken.as_str(), ANY), (ANY, taken.as_str())] {
        let mut command = command(NEW, &["--id", "1", "--durability", "memory"]);
        let (code, said) = refused(command.args(["--client-addr", client, "--peer-addr", peer]));
        assert_eq!(code, 69, "{said}");
        assert!(said.contains(&taken), "{said}");
    }
}
