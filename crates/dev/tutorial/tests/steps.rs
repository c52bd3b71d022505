//! Follows `docs/library/tutorial.md` step by step, with a process for each host.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_fixtures::ports::reserved_address;

const PAGE: &str = include_str!("../../../../docs/library/tutorial.md");

/// Process of a host. Dropping it kills that.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn counter(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-tutorial"));
    command.args(line.split(' ')).current_dir(dir);
    command
}

fn output(dir: &Path, line: &str) -> String {
    let output = counter(dir, line).stderr(Stdio::inherit()).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

/// Repeats a command, as the reader does, until its output has this `part`.
fn until(dir: &Path, line: &str, part: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !output(dir, line).contains(part) {
        assert!(Instant::now() < deadline, "no {part:?} from {line}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_tutorial_works_as_written() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let seeds = [1, 2, 3].map(|id| format!("{id}={}", reserved_address()));
    let start = |id: u64| {
        let line = format!("run --id {id} --dir data-{id}");
        assert!(PAGE.contains(&line));
        let mut host = counter(dir, &line);
        host.env("QUORATE_SEEDS", seeds.join(","))
            .stderr(Stdio::null());
        let host = Host(host.spawn().unwrap());
        until(dir, &format!("--dir data-{id} status"), "sees it");
        host
    };
    // Each command of the page that has an answer below it, with the host that may stand for host 2.
    let lines = PAGE.lines().zip(PAGE.lines().skip(1));
    let mut steps = lines
        .filter_map(|(line, answer)| Some((line.strip_prefix("$ counter --dir data-")?, answer)));
    let mut follow = |count: usize, host: Option<u64>| {
        for _ in 0..count {
            let (line, answer) = steps.next().unwrap();
            let line = host.map_or(line.to_owned(), |host| format!("{host}{}", &line[1..]));
            assert_eq!(
                output(dir, &format!("--dir data-{line}")).trim_end(),
                answer,
                "{line}"
            );
        }
    };
    let mut hosts = BTreeMap::from([1, 2, 3].map(|id| (id, start(id))));
    follow(3, None);

    // Kill the leader.
    output(dir, "--dir data-1 wait");
    let logs = output(dir, "--dir data-1 logs --json");
    let leader = (1..=3)
        .find(|id| logs.contains(&format!("\"leader\":{id}")))
        .unwrap();
    hosts.remove(&leader);
    let other = leader % 3 + 1;
    follow(1, Some(other));
    until(
        dir,
        &format!("--dir data-{other} status"),
        &format!("host {leader} is silent"),
    );
    hosts.insert(leader, start(leader));

    // Lose a disk.
    follow(1, None);
    hosts.remove(&2);
    std::fs::remove_dir_all(dir.join("data-2")).unwrap();
    hosts.insert(2, start(2));
    follow(2, None);

    // Add a host, and remove another.
    hosts.insert(4, start(4));
    follow(3, None);
    assert_eq!(
        hosts.get_mut(&3).unwrap().0.wait().unwrap().code(),
        Some(77)
    );

    // Change a policy.
    follow(2, None);
    assert!(output(dir, "--dir data-4 logs").contains("paxos/pull/"));
    assert_eq!(steps.next(), None);
}
