//! Members as processes, and the other commands of the binary.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_fixtures::ports::reserved_address;

/// Time limit that only a failure reaches.
pub(crate) const LONG: Duration = Duration::from_secs(60);

/// Address with a port that the system chooses.
pub(crate) const ANY: &str = "127.0.0.1:0";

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

/// Runs a command that is to fail. Returns its exit code and its standard error.
pub(crate) fn refused(command: &mut Command) -> (i32, String) {
    // A server that is not refused would never end.
    let mut process = Member::spawn(command.stderr(Stdio::piped()));
    let errors = process.child.stderr.take().unwrap();
    let said = std::thread::spawn(|| std::io::read_to_string(errors));
    wait_for("the refusal", || {
        process.child.try_wait().unwrap().is_some()
    });
    let code = process.child.wait().unwrap().code().unwrap();
    (code, said.join().unwrap().unwrap())
}

/// Returns a command without variables and without input.
pub(crate) fn command(program: &str, words: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(words).env_clear().stdin(Stdio::null());
    command
}

/// Returns the command of a member. It takes clients at any free port, unless `more` names one.
pub(crate) fn member(program: &str, id: u64, dir: &Path, more: &[&str]) -> Command {
    let mut command = command(program, &["--id", &id.to_string()]);
    command.arg("--data").arg(dir).args(more);
    if !more.contains(&"--client-addr") {
        command.args(["--client-addr", ANY]);
    }
    command
}

/// Returns the command of member 1 alone, after these commands of the shell.
pub(crate) fn alone_after(commands: &str, dir: &Path, more: &[&str]) -> Command {
    let script = format!("{commands} && exec \"$0\" \"$@\"");
    let mut command = command("sh", &["-c", &script, NEW, "--peer-addr", ANY]);
    command.args(member(NEW, 1, dir, more).get_args());
    command
}

/// Running member. It is killed when this is dropped.
pub(crate) struct Member {
    pub(crate) child: Child,
    /// First line of its output.
    pub(crate) ready: String,
    pub(crate) client: String,
}

impl Member {
    /// Starts a member and waits until it is ready.
    pub(crate) fn start(id: u64, dir: &Path, more: &[&str]) -> Self {
        Self::start_with(id, dir, more, Stdio::inherit())
    }

    /// Starts a member that writes its log to `log`.
    pub(crate) fn start_with(id: u64, dir: &Path, more: &[&str], log: Stdio) -> Self {
        Self::ready(member(NEW, id, dir, more).stderr(log))
    }

    /// Starts member 1 alone, after these commands of the shell.
    pub(crate) fn start_after(commands: &str, dir: &Path, more: &[&str]) -> Self {
        Self::ready(&mut alone_after(commands, dir, more))
    }

    /// Starts a process, and does not wait for it.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        Self {
            child: command.stdout(Stdio::piped()).spawn().unwrap(),
            ready: String::new(),
            client: String::new(),
        }
    }

    /// Starts a process, and waits until it is ready.
    pub(crate) fn ready(command: &mut Command) -> Self {
        let mut this = Self::spawn(command);
        let said = this.child.stdout.take().unwrap();
        BufReader::new(said).read_line(&mut this.ready).unwrap();
        assert!(this.ready.starts_with("ready "), "{}", this.ready);
        field(&this.ready, "client").clone_into(&mut this.client);
        this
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
    pub(crate) fn stop(self) {
        assert_eq!(self.end("-TERM"), Some(0));
    }

    /// Sends a signal and waits for the end. Returns the exit code, unless the signal has killed it.
    pub(crate) fn end(mut self, signal: &str) -> Option<i32> {
        self.signal(signal);
        self.child.wait().unwrap().code()
    }

    /// Returns its exit code if it has ended.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.child.try_wait().unwrap()?.code()
    }

    pub(crate) fn signal(&self, signal: &str) {
        let kill = format!("kill {signal} {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(status.success(), "{kill}");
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
pub(crate) fn until(reached: impl FnMut() -> bool) {
    wait_for("the state", reached);
}

/// Does the same, and names `what` if it does not come.
#[track_caller]
pub(crate) fn wait_for(what: &str, reached: impl FnMut() -> bool) {
    assert!(in_time(reached), "not reached in time: {what}");
}

/// Waits for a state, and returns `false` if it does not come.
pub(crate) fn in_time(mut reached: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !reached() {
        if begun.elapsed() >= LONG {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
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
