//! Real processes on which a test runs the lines of `docs/library/runbook.md`.
//!
//! Each machine is a folder and a network namespace, and the test plays systemd. It changes the
//! lines only in their paths and in the values of the example, and it answers their questions with
//! `--yes`. The crate `typed-queue` uses this file, too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_fixtures::namespaces;
use serde_json::Value;

const PAGE: &str = include_str!("../../../../docs/library/runbook.md");
const SETTINGS: &str = include_str!("../../deploy/host.toml");
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The program that the machines have as `jobq`.
#[derive(Clone, Copy)]
pub(crate) struct Program {
    pub(crate) installed: &'static str,
    /// The release for the upgrade.
    pub(crate) next: &'static str,
    /// Variable that takes its address for HTTP.
    pub(crate) http_variable: &'static str,
}

pub(crate) struct Machine {
    pub(crate) root: PathBuf,
    address: String,
    pub(crate) http: String,
    process: Option<Child>,
}

pub(crate) struct Site {
    pub(crate) machines: BTreeMap<u64, Machine>,
    /// Sections of the page that have run.
    followed: BTreeSet<&'static str>,
    program: Program,
    dir: tempfile::TempDir,
}

impl Site {
    /// Founds a cluster on the first three of four machines.
    pub(crate) fn found(program: Program) -> Self {
        let mut site = Self::new(program);
        site.run(1, "jobq secret > ~/../secret");
        (1..=3).for_each(|id| site.start(id));
        site.run(1, "jobq init");
        site.run(1, "jobq wait");
        site
    }

    fn new(program: Program) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("host.toml"), SETTINGS).unwrap();
        let machine = |id: u64| {
            let root = dir.path().join(format!("host{id}"));
            fs::create_dir_all(root.join("usr/local/bin")).unwrap();
            let link = |file, place| std::os::unix::fs::symlink(file, root.join(place)).unwrap();
            link(program.installed, "usr/local/bin/jobq");
            link(program.next, "jobq-new");
            let machine = Machine {
                root,
                address: format!("{}:7000", namespaces::ip(id)),
                http: format!("{}:8000", namespaces::ip(id)),
                process: None,
            };
            (id, machine)
        };
        Self {
            machines: (1..=4).map(machine).collect(),
            followed: BTreeSet::new(),
            program,
            dir,
        }
    }

    /// Gives a machine the next release, from its next start on.
    pub(crate) fn install_next(&mut self, id: u64) {
        self.run(id, "ln -sf ~/jobq-new ~/usr/local/bin/jobq");
    }

    pub(crate) fn start(&mut self, id: u64) {
        let seeds = [1, 2, 3].map(|seed| format!("{seed}={}", self.machines[&seed].address));
        let machine = self.machines.get_mut(&id).unwrap();
        let notify = machine.root.join("notify");
        let _ = fs::remove_file(&notify);
        let systemd = UnixDatagram::bind(&notify).unwrap();
        let log = File::options()
            .create(true)
            .append(true)
            .open(machine.root.join("log"))
            .unwrap();
        let mut host = namespaces::command(id, machine.root.join("usr/local/bin/jobq"));
        // Flags and variables replace the names and the paths in the file.
        host.args(["run", "--id", &id.to_string(), "--config"])
            .arg(self.dir.path().join("host.toml"))
            .args(["--seeds", &seeds.join(","), "--address", &machine.address])
            .arg("--archive-every=1s")
            .envs(machine.variables())
            .env("QUORATE_ARCHIVE", self.dir.path().join("archive"))
            .env("QUORATE_SECRET", self.dir.path().join("secret"))
            .env(self.program.http_variable, &machine.http)
            .env("NOTIFY_SOCKET", &notify);
        machine.process = Some(
            host.stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        );
        let mut said = [0; 64];
        systemd.set_read_timeout(Some(TIMEOUT / 4)).unwrap();
        systemd.recv(&mut said).unwrap();
        assert!(said.starts_with(b"READY=1"));
    }

    pub(crate) fn stop(&mut self, id: u64, signal: &str) -> Option<ExitStatus> {
        let mut process = self.machines.get_mut(&id).unwrap().process.take()?;
        let kill = format!("kill -{signal} {}", process.id());
        Command::new("sh").args(["-c", &kill]).status().unwrap();
        Some(process.wait().unwrap())
    }

    pub(crate) fn lose_disks(&mut self, ids: &[u64]) {
        for id in ids {
            self.stop(*id, "KILL");
            fs::remove_dir_all(self.machines[id].root.join("var/lib/jobq")).unwrap();
        }
    }

    pub(crate) fn shell(&self, id: u64, line: &str) -> Output {
        let machine = &self.machines[&id];
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).envs(machine.variables());
        shell.stdin(Stdio::null()).output().unwrap()
    }

    /// Runs a line that has to succeed. Returns its output, behind the warning if it has asked.
    pub(crate) fn run(&mut self, id: u64, line: &str) -> String {
        let exited = |status: Option<ExitStatus>| status.and_then(|status| status.code());
        match line {
            "systemctl start jobq" => self.start(id),
            // A host that was removed has ended by itself, or is about to.
            "systemctl stop jobq" => assert!(matches!(exited(self.stop(id, "TERM")), Some(0 | 77))),
            "systemctl restart jobq" => {
                assert_eq!(exited(self.stop(id, "TERM")), Some(0));
                self.start(id);
            }
            _ => {
                let mut output = self.shell(id, line);
                let mut warning = String::from_utf8_lossy(&output.stderr).into_owned();
                if warning.contains("add --yes") {
                    assert_eq!(output.status.code(), Some(1));
                    output = self.shell(id, &format!("{line} --yes"));
                } else {
                    warning.clear();
                }
                assert!(output.status.success(), "{line} on host {id}: {output:?}");
                return warning + &String::from_utf8(output.stdout).unwrap();
            }
        }
        String::new()
    }

    /// Runs one block of a section, and returns the output of each line.
    pub(crate) fn follow(
        &mut self,
        section: &'static str,
        block: usize,
        changes: &[(&str, &str)],
    ) -> Vec<String> {
        self.followed.insert(section);
        let text = sections().find(|text| title(text) == section).unwrap();
        let mut lines = text
            .split("```console\n")
            .nth(block + 1)
            .unwrap()
            .replace("$ shop ", "$ jobq ");
        for (example, actual) in changes {
            lines = lines.replace(example, actual);
        }
        let mut outputs = Vec::new();
        for line in lines.lines().take_while(|line| *line != "```") {
            let (prompt, line) = line.split_once("$ ").unwrap();
            let ids = prompt
                .strip_prefix("host")
                .map_or(vec![1, 2, 3], |id| vec![id.parse().unwrap()]);
            for id in ids {
                let root = self.machines[&id].root.display().to_string();
                let line = line.replace(" /var/", &format!(" {root}/var/"));
                outputs.push(self.run(id, &line.replace(" /usr/", &format!(" {root}/usr/"))));
            }
        }
        outputs
    }

    /// Checks that each section has run that has lines for the program with this name.
    pub(crate) fn assert_has_followed_all(&self, name: &str) {
        for text in sections().filter(|text| text.contains(&format!("$ {name} "))) {
            let is_followed = self.followed.contains(title(text));
            assert!(is_followed, "no test has followed: {text}");
        }
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.shell(1, &format!("jobq --json {line}")).stdout)
            .unwrap_or_default()
    }

    /// Returns the lines to paste, once the status has a finding with this cause.
    pub(crate) fn advice(&self, cause: &str) -> Vec<String> {
        let mut lines = Vec::new();
        until(cause, || {
            let status = self.json("status");
            let findings = status["findings"].as_array().into_iter().flatten();
            let commands = findings
                .filter(|finding| finding["cause"] == cause)
                .map(|finding| &finding["commands"]);
            let commands = commands.filter_map(Value::as_array).flatten();
            lines = commands
                .map(|command| command["line"].as_str().unwrap().to_owned())
                .collect();
            !lines.is_empty()
        });
        lines
    }
}

impl Machine {
    fn variables(&self) -> [(&str, String); 3] {
        let root = self.root.display();
        let path = std::env::var("PATH").unwrap();
        [
            ("PATH", format!("{root}/usr/local/bin:{path}")),
            ("HOME", root.to_string()),
            ("QUORATE_DIR", format!("{root}/var/lib/jobq")),
        ]
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for id in 1..=4 {
            self.stop(id, "KILL");
            if std::thread::panicking() {
                let log =
                    fs::read_to_string(self.machines[&id].root.join("log")).unwrap_or_default();
                let last: Vec<_> = log.lines().rev().take(20).collect();
                eprintln!("host {id}, the latest first:\n{}", last.join("\n"));
            }
        }
    }
}

/// Returns the sections of the page, each from its title on.
fn sections() -> impl Iterator<Item = &'static str> {
    let sections = PAGE.split("\n#");
    sections.map(|text| text.trim_start_matches(['#', ' ']))
}

fn title(section: &str) -> &str {
    section.lines().next().unwrap()
}

pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "no {what}");
        sleep(Duration::from_millis(200));
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}
