//! Real process on a real disk, killed with SIGKILL while it commits.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;

use crate::common::{entry, open};
use quorate_core::Mark;
use quorate_journal::{Disk, FileDisk, JournalEvent, JournalThread};

/// Environment variable with the directory of the child process. If it is set, this test binary is that process.
const CHILD: &str = "QUORATE_JOURNAL_CHILD";

fn size(mark: u64) -> usize {
    (mark * 7919 % 9000) as usize
}

#[test]
fn nothing_acknowledged_is_lost_however_often_the_process_is_killed() {
    let test = "kill::nothing_acknowledged_is_lost_however_often_the_process_is_killed";
    kill_repeatedly(test, |dir| FileDisk::open(dir).unwrap());
}

/// Kills processes that commit on `disk`, and checks what they leave. `test` names the caller.
pub fn kill_repeatedly<D>(test: &str, disk: fn(&Path) -> D)
where
    D: Disk<File: Send> + Send + 'static,
{
    if let Some(dir) = std::env::var_os(CHILD) {
        commit_until_killed(&disk(Path::new(&dir)));
    }
    let dir = tempfile::tempdir().unwrap();
    let mut life = 0;
    let mut reached = 0;
    for round in 1..=8 {
        let acknowledged = run_and_kill(test, dir.path(), reached + 40 * round);
        let (journal, recovery) = open(&disk(dir.path())).unwrap();
        assert!(recovery.last.0 >= acknowledged, "round {round}");
        assert!(recovery.life.0 > life);
        life = recovery.life.0;
        for (record, mark) in recovery.records().zip(1..) {
            let (found, bytes) = record.unwrap();
            assert_eq!(found, Mark(mark));
            assert!(bytes.starts_with(format!("{mark}/").as_bytes()));
        }
        reached = recovery.last.0;
        drop(journal);
    }
}

/// Starts the process and kills it once it has acknowledged `upto`. Returns the last record that it acknowledged.
fn run_and_kill(test: &str, dir: &Path, upto: u64) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture", "--test-threads=1"])
        .env(CHILD, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acknowledged = 0;
    let mut killed = false;
    // The pipe still holds its last output.
    while let Some(Ok(line)) = lines.next() {
        if let Some(mark) = line.strip_prefix("durable ") {
            acknowledged = mark.parse().unwrap_or(acknowledged);
        }
        if acknowledged >= upto && !killed {
            child.kill().unwrap();
            killed = true;
        }
    }
    assert!(!child.wait().unwrap().success());
    assert!(killed, "it died by itself at {acknowledged}");
    acknowledged
}

fn commit_until_killed(disk: &(impl Disk<File: Send> + Send + 'static)) -> ! {
    let (journal, recovery) = open(disk).unwrap();
    let (send, events) = channel();
    let thread = JournalThread::spawn(journal, move |event| drop(send.send(event))).unwrap();
    let mut next = recovery.last.0 + 1;
    let mut durable = recovery.last.0;
    loop {
        while next - durable < 16 {
            thread.append([entry(next, 1, size(next))]).unwrap();
            next += 1;
        }
        if let JournalEvent::Durable(mark) = events.recv().unwrap() {
            durable = mark.0;
            let mut out = std::io::stdout().lock();
            writeln!(out, "durable {mark}")
                .and_then(|()| out.flush())
                .unwrap();
        }
    }
}
