//! Members as processes, and the other commands of the binary.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::ports::reserved_address;

/// Time limit that only a failure reaches.
const LONG: Duration = Duration::from_secs(60);

/// Server of this version.
pub(crate) const NEW: &str = env!("CARGO_BIN_EXE_quorate-kv");

/// Runs the binary with these words until it ends.
pub(crate) fn run(words: &[&str]) -> Output {
    command(NEW, words).output().unwrap()
}

/// Runs the binary, which must succeed, and returns its standard output.
pub(crate) fn succeed(words: &[&str]) -> String {
    let output = run(words);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the value behind `name=` in a line of the binary.
pub(crate) fn field<'a>(said: &'a str, name: &str) -> &'a str {
    let mut words = said.split_whitespace();
    words
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        .unwrap_or_else(|| panic!("no {name} in {said}"))
}

fn command(program: &str, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(words).env_clear().stdin(Stdio::null());
    command
}

/// Running member. It is killed when this is dropped.
pub(crate) struct Member {
    child: Child,
    pub(crate) client: String,
}

impl Member {
    /// Starts a member and waits until it is ready.
    pub(crate) fn start(id: u64, dir: &Path, more: &[&str]) -> Self {
        Self::start_as(NEW, id, dir, more)
    }

    /// Starts a member of another version.
    pub(crate) fn start_as(program: &str, id: u64, dir: &Path, more: &[&str]) -> Self {
        Self::start_with(program, id, dir, more, Stdio::inherit())
    }

    /// Starts a member that writes its log to `log`.
    pub(crate) fn start_with(
        program: &str,
        id: u64,
        dir: &Path,
        more: &[&str],
        log: Stdio,
    ) -> Self {
        let (id, dir) = (id.to_string(), dir.to_str().unwrap());
        let words = ["--id", &id, "--data", dir, "--client-addr", "127.0.0.1:0"];
        let words = &words[..if more.contains(&"--client-addr") {
            4
        } else {
            6
        }];
        let mut command = command(program, &[words, more].concat());
        command.stderr(log);
        Self::spawn(command)
    }

    /// Starts member 1 alone, after these commands of the shell.
    pub(crate) fn start_after(commands: &str, dir: &Path, more: &[&str]) -> Self {
        let script = format!("{commands}; exec \"$0\" \"$@\"");
        let words = [
            "-c",
            &script,
            NEW,
            "--id",
            "1",
            "--data",
            dir.to_str().unwrap(),
        ];
        let any = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
        Self::spawn(command("sh", &[&words[..], &any, more].concat()))
    }

    fn spawn(mut command: Command) -> Self {
        command.stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        let said = child.stdout.take().unwrap();
        BufReader::new(said).read_line(&mut line).unwrap();
        assert!(line.starts_with("ready "), "{line}");
        let client = field(&line, "client").to_owned();
        Self { child, client }
    }

    /// Returns the answers to these inline requests as text.
    pub(crate) fn ask(&self, requests: &str) -> String {
        let mut client = TcpStream::connect(&self.client).unwrap();
        client.set_read_timeout(Some(LONG)).unwrap();
        client.write_all(requests.as_bytes()).unwrap();
        client.write_all(b"QUIT\n").unwrap();
        let mut answers = String::new();
        client.read_to_string(&mut answers).unwrap();
        answers
            .strip_suffix("+OK\r\n")
            .unwrap_or(&answers)
            .to_owned()
    }

    /// Repeats a request until it gets this answer: the member may have no leader yet.
    pub(crate) fn until(&self, request: &str, answer: &str) {
        let begun = Instant::now();
        loop {
            let said = self.ask(request);
            if said == answer {
                return;
            }
            assert!(begun.elapsed() < LONG, "{request}: {said}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns a field of its status.
    pub(crate) fn status(&self, name: &str) -> String {
        let info = self.ask("INFO quorate\n");
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value
            .unwrap_or_else(|| panic!("no {name} in {info}"))
            .to_owned()
    }

    /// Stops the member as an operator does.
    pub(crate) fn stop(mut self) {
        self.signal("-TERM");
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
    }

    /// Returns its exit code if it has ended.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.child.try_wait().unwrap()?.code()
    }

    pub(crate) fn signal(&self, signal: &str) {
        let kill = format!("kill {signal} {}", self.child.id());
        assert!(
            Command::new("sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the list of three members on reserved ports, and their addresses.
pub(crate) fn peers() -> (String, Vec<String>) {
    let addresses: Vec<_> = (0..3).map(|_| reserved_address()).collect();
    let named = addresses.iter().zip(1..);
    let named: Vec<_> = named
        .map(|(address, id)| format!("{id}={address}"))
        .collect();
    (named.join(","), addresses)
}

/// Waits for a state that has to come.
#[track_caller]
pub(crate) fn until(mut reached: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !reached() {
        assert!(begun.elapsed() < LONG, "not reached in time");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the request that sets `key` to a value of this length.
pub(crate) fn set(key: char, bytes: usize) -> String {
    format!(
        "*3\r\n$3\r\nSET\r\n$1\r\n{key}\r\n${bytes}\r\n{}\r\n",
        "v".repeat(bytes)
    )
}

/// Starts three founders in `dir`.
pub(crate) fn start_three(dir: &Path, more: &[&str]) -> Vec<Member> {
    let (list, addresses) = peers();
    let members = addresses.iter().zip(1..).map(|(address, id)| {
        let own = ["--peers", &list, "--peer-addr", address];
        Member::start(id, &dir.join(id.to_string()), &[&own, more].concat())
    });
    members.collect()
}
