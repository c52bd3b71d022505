//! `quorate-kv cluster`: three members on this machine, to try them.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Parser;
use quorate_kv::config::user_data;
use rustix::process::{Pid, Signal, kill_process};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::arguments::parse;
use crate::End;

const MEMBERS: u16 = 3;

/// Run three members on this machine until Ctrl-C. Their data stays.
#[derive(Parser)]
#[command(name = "quorate-kv cluster")]
struct Arguments {
    /// Directory for the data [default: quorate-kv-cluster in the user's data directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Port for clients of the first member; the others follow. Members reach each other 1000 ports higher
    #[arg(long, default_value_t = 17001, value_parser = clap::value_parser!(u16).range(1..=64_000))]
    port: u16,
}

/// Process of a member. It ends when this is dropped.
struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let Arguments { data, port } = parse(words);
    let data = data.or_else(|| Some(user_data()?.join("quorate-kv-cluster")));
    let data = data.ok_or_else(|| End::new(78, "there is no home directory: give --data"))?;
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| End::new(71, error))?;
    runtime.block_on(async {
        let unheard = |error| End::new(71, format_args!("cannot listen for signals: {error}"));
        let mut terminate = signal(SignalKind::terminate()).map_err(unheard)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(unheard)?;
        let started: Result<Vec<_>, End> = (0..MEMBERS).map(|at| start(&data, port, at)).collect();
        let mut members = started?;
        for (at, member) in (0..MEMBERS).zip(&mut members) {
            wait_until_ready(member, at + 1)?;
            let (port, pid) = (port + at, member.0.id());
            say!("member {}: redis-cli -p {port}    (process {pid})", at + 1);
        }
        say!("data: {}", data.display());
        say!("any member takes any command; kill one, and the others go on; Ctrl-C stops all");
        tokio::select! {
            () = all_ended(&mut members) => return Err(End::new(70, "all members have ended")),
            Some(()) = terminate.recv() => {}
            Some(()) = interrupt.recv() => {}
        }
        for Member(child) in &members {
            // After Ctrl-C in a terminal, the members have got the signal themselves.
            if let Some(pid) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
        all_ended(&mut members).await;
        Ok(())
    })
}

fn start(data: &std::path::Path, port: u16, at: u16) -> Result<Member, End> {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let peer = |at: u16| address(port + 1000 + at);
    let peers: Vec<_> = (0..MEMBERS)
        .map(|at| format!("{}={}", at + 1, peer(at)))
        .collect();
    let id = (at + 1).to_string();
    let program = std::env::current_exe().map_err(|error| End::new(71, error))?;
    let started = Command::new(program)
        .args(["--id", &id, "--peers", &peers.join(",")])
        .args([
            "--client-addr",
            &address(port + at),
            "--peer-addr",
            &peer(at),
        ])
        .args(["--log", "error", "--data"])
        .arg(data.join(id))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn();
    started.map(Member).map_err(|error| End::new(71, error))
}

/// Waits for the line that a member prints once it serves clients. If the member ends instead, it has printed the
/// reason.
fn wait_until_ready(Member(child): &mut Member, id: u16) -> Result<(), End> {
    let mut line = String::new();
    if let Some(output) = child.stdout.take() {
        let _ = BufReader::new(output).read_line(&mut line);
    }
    if line.starts_with("ready ") {
        return Ok(());
    }
    let code = child.wait().ok().and_then(|status| status.code());
    let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(70);
    Err(End::new(code, format_args!("member {id} did not start")))
}

async fn all_ended(members: &mut [Member]) {
    while members
        .iter_mut()
        .any(|Member(child)| matches!(child.try_wait(), Ok(None)))
    {
        sleep(Duration::from_millis(50)).await;
    }
}
