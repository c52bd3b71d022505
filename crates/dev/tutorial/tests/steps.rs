//! Follows `docs/library/tutorial.md` step by step, with a process for each host.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_fixtures::ports::reserved_address;

const PAGE: &str = include_str!("../../../../docs/library/tutorial.md");

/// Terminal in which a host runs. Dropping it kills the process.
struct Terminal {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Terminal {
    fn read_line(&mut self) -> String {
        self.output.next().expect("the host runs").unwrap()
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Types a line, and expects the answer that the page shows below it.
    fn expect(&mut self, line: &str, answer: &str) {
        let shown = format!("\n> {line}\n{answer}\n");
        assert!(PAGE.contains(&shown), "the page lacks {shown}");
        self.type_line(line);
        assert_eq!(self.read_line(), answer);
    }

    /// Repeats `status`, as the reader does, until the answer has all `parts`. Returns that answer.
    fn until_status(&mut self, parts: &[&str]) -> String {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            // A status has any number of lines, so the answer to an unknown order marks its end.
            self.type_line("status\n?");
            let lines = std::iter::repeat_with(|| self.read_line());
            let lines: Vec<_> = lines.take_while(|it| !it.starts_with("error:")).collect();
            let status = lines.join("\n");
            if parts.iter().all(|part| status.contains(part)) {
                return status;
            }
            assert!(Instant::now() < deadline, "no {parts:?} in:\n{status}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_tutorial_works_as_written() {
    const WHOLE: [&str; 2] = ["3 of 3 copies", "health: ok"];
    let dir = tempfile::tempdir().unwrap();
    let seeds = [(); 3].map(|()| reserved_address()).join(",");
    let start = |id: u64| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-tutorial"));
        command.arg(id.to_string()).env("SEEDS", &seeds);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.current_dir(dir.path()).spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut terminal = Terminal { process, output };
        assert_eq!(terminal.read_line(), format!("host {id} is running"));
        terminal
    };
    let mut hosts = BTreeMap::from([1, 2, 3].map(|id| (id, start(id))));
    let [one, two, three] = hosts
        .values_mut()
        .collect::<Vec<_>>()
        .try_into()
        .ok()
        .unwrap();
    one.expect("create visits", "done");
    two.expect("add visits 5", "visits is 5");
    three.expect("get visits", "visits is 5");

    // Kill the leader.
    let status = one.until_status(&WHOLE);
    let leads = |id: &u64| status.contains(&format!("leader {id}"));
    let leader = (1..=3).find(leads).unwrap();
    hosts.remove(&leader);
    let other = hosts.values_mut().next().unwrap();
    other.expect("add visits 2", "visits is 7");
    other.until_status(&["2 of 3 copies", &format!("host {leader} is silent")]);
    let back = hosts.entry(leader).or_insert_with(|| start(leader));
    back.expect("get visits", "visits is 7");
    back.until_status(&WHOLE);

    // Lose a disk.
    hosts.remove(&2);
    std::fs::remove_dir_all(dir.path().join("data-2")).unwrap();
    let empty = hosts.entry(2).or_insert_with(|| start(2));
    empty.expect("get visits", "visits is 7");
    empty.until_status(&WHOLE);

    // Add a host, and remove another.
    let mut new = start(4);
    new.expect("add visits 1", "visits is 8");
    new.until_status(&["hosts: [1, 2, 3, 4]"]);
    new.expect("remove 3", "done");
    new.until_status(&["hosts: [1, 2, 4]", "on [1, 2, 4]", "health: ok"]);
    let end = hosts.remove(&3).unwrap().process.wait().unwrap();
    assert_eq!(end.code(), Some(77));

    // Change a policy.
    new.expect("policy visits paxos/pull", "done");
    new.expect("add visits 1", "visits is 9");
    new.until_status(&["visits: paxos/pull/"]);
}
