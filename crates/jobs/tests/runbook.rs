//! Runs the lines of `docs/library/runbook.md` on real processes, while tenants write.
//!
//! Each machine is a folder and a network namespace, and the test plays systemd. It changes the
//! lines only in their paths and in the index of the example, and it answers their questions with
//! `--yes`.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_fixtures::namespaces;
use serde_json::Value;

const PAGE: &str = include_str!("../../../docs/library/runbook.md");
const SETTINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/host.toml");
const TENANTS: [&str; 3] = ["acme", "initech", "o'hara"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// Acknowledged jobs: their tenants, numbers and tasks.
type Ledger = BTreeSet<(&'static str, u64, String)>;

struct Machine {
    root: PathBuf,
    address: String,
    http: String,
    process: Option<Child>,
}

struct Site {
    machines: BTreeMap<u64, Machine>,
    /// Sections of the page that have run.
    followed: BTreeSet<&'static str>,
    dir: tempfile::TempDir,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let machine = |id: u64| {
            let root = dir.path().join(format!("host{id}"));
            fs::create_dir_all(root.join("usr/local/bin")).unwrap();
            let link =
                |program, place| std::os::unix::fs::symlink(program, root.join(place)).unwrap();
            link(env!("CARGO_BIN_EXE_jobq-former"), "usr/local/bin/jobq");
            link(env!("CARGO_BIN_EXE_jobq"), "jobq-new");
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
            dir,
        }
    }

    fn start(&mut self, id: u64) {
        let seeds = [1, 2, 3].map(|seed| format!("{seed}={}", self.machines[&seed].address));
        let machine = self.machines.get_mut(&id).unwrap();
        let notify = machine.root.join("notify");
        let _ = fs::remove_file(&notify);
        let systemd = UnixDatagram::bind(&notify).unwrap();
        let log = File::options()
            .create(true)
            .append(true)
            .open(machine.root.join("log"));
        let mut host = namespaces::command(id, machine.root.join("usr/local/bin/jobq"));
        // Flags and variables replace the names and the paths in the file.
        host.args(["run", "--config", SETTINGS, "--id", &id.to_string()])
            .args(["--seeds", &seeds.join(","), "--address", &machine.address])
            .arg("--archive-every=1s")
            .envs(machine.variables())
            .env("QUORATE_ARCHIVE", self.dir.path().join("archive"))
            .env("QUORATE_SECRET", self.dir.path().join("secret"))
            .env("JOBS_HTTP", &machine.http)
            .env("NOTIFY_SOCKET", &notify);
        machine.process = Some(
            host.stdout(Stdio::null())
                .stderr(log.unwrap())
                .spawn()
                .unwrap(),
        );
        let mut said = [0; 64];
        systemd.set_read_timeout(Some(TIMEOUT / 4)).unwrap();
        systemd.recv(&mut said).unwrap();
        assert!(said.starts_with(b"READY=1"));
    }

    fn stop(&mut self, id: u64, signal: &str) -> Option<ExitStatus> {
        let mut process = self.machines.get_mut(&id).unwrap().process.take()?;
        let kill = format!("kill -{signal} {}", process.id());
        Command::new("sh").args(["-c", &kill]).status().unwrap();
        Some(process.wait().unwrap())
    }

    fn lose_disks(&mut self, ids: &[u64]) {
        for id in ids {
            self.stop(*id, "KILL");
            fs::remove_dir_all(self.machines[id].root.join("var/lib/jobq")).unwrap();
        }
    }

    fn shell(&self, id: u64, line: &str) -> Output {
        let machine = &self.machines[&id];
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).envs(machine.variables());
        shell.stdin(Stdio::null()).output().unwrap()
    }

    /// Runs a line that has to succeed. Returns its output, behind the warning if it has asked.
    fn run(&mut self, id: u64, line: &str) -> String {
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
    fn follow(
        &mut self,
        section: &'static str,
        block: usize,
        changes: &[(&str, &str)],
    ) -> Vec<String> {
        self.followed.insert(section);
        let text = PAGE
            .split("\n## ")
            .find(|text| text.starts_with(section))
            .unwrap();
        let mut lines = text
            .split("```console\n")
            .nth(block + 1)
            .unwrap()
            .to_owned();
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

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.shell(1, &format!("jobq --json {line}")).stdout)
            .unwrap_or_default()
    }

    /// Returns the lines to paste, once the status has a finding with this cause.
    fn advice(&self, cause: &str) -> Vec<String> {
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

    /// Returns the jobs that the tenants have, as host 1 reads them with these flags.
    fn jobs(&self, flags: &str) -> Ledger {
        let mut all = Ledger::new();
        for tenant in TENANTS {
            let state = self.json(&format!("show {flags} \"{tenant}\""));
            let jobs = state["jobs"].as_object().into_iter().flatten();
            all.extend(jobs.map(|(job, task)| {
                (
                    tenant,
                    job.parse().unwrap(),
                    task.as_str().unwrap().to_owned(),
                )
            }));
        }
        all
    }

    fn request(&self, line: &str, body: &str) -> (u16, String) {
        request(&self.machines[&1].http, line, body, TIMEOUT).unwrap()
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

fn request(address: &str, line: &str, body: &str, timeout: Duration) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(timeout))?;
    let length = body.len();
    write!(
        stream,
        "{line} HTTP/1.0\r\ncontent-length: {length}\r\n\r\n{body}"
    )?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let parts = response
        .split_once("\r\n\r\n")
        .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned())));
    parts.ok_or(io::ErrorKind::UnexpectedEof.into())
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "no {what}");
        sleep(Duration::from_millis(200));
    }
}

/// A writer for each tenant, which tries one host after the other.
#[derive(Default)]
struct Load {
    acknowledged: Mutex<Ledger>,
    has_ended: AtomicBool,
}

impl Load {
    fn write(&self, tenant: &'static str, addresses: &[String]) {
        let filling = if tenant == "initech" { 180 } else { 0 };
        for (number, address) in addresses.iter().cycle().enumerate() {
            let task = format!("task-{number}{}", ".".repeat(filling));
            let line = format!("POST /{tenant}/jobs");
            if let Ok((200, job)) = request(address, &line, &task, Duration::from_secs(2)) {
                let job = job.split(' ').next().unwrap().parse().unwrap();
                self.acknowledged
                    .lock()
                    .unwrap()
                    .insert((tenant, job, task));
            }
            if self.has_ended.load(Ordering::Relaxed) {
                return;
            }
            sleep(Duration::from_millis(50));
        }
    }

    fn so_far(&self) -> Ledger {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Waits until each tenant writes again, and checks that all its writes are there.
    #[track_caller]
    fn check(&self, site: &Site) {
        let before = self.so_far();
        until("new write of each tenant", || {
            let now = self.so_far();
            let new: BTreeSet<_> = now.difference(&before).map(|job| job.0).collect();
            new.len() == TENANTS.len()
        });
        let acknowledged = self.so_far();
        let present = site.jobs("");
        let lost: Vec<_> = acknowledged.difference(&present).collect();
        assert!(lost.is_empty(), "{lost:?}");
    }

    /// Forgets the writes to these tenants that their restore may lose: those that are not
    /// `promised`, and were acknowledged before it.
    fn on_restore(&self, tenants: &[&str], promised: &Ledger) {
        for tenant in tenants {
            let last = promised.iter().rfind(|job| job.0 == *tenant).unwrap().1;
            // A restore leaves out 2³⁶ indexes.
            let is_later = |job: u64| job >> 36 > last >> 36;
            // Only then has its writer noted all earlier ones.
            until("write behind the restore", || {
                let mut all = self.so_far().into_iter();
                all.any(|job| job.0 == *tenant && is_later(job.1))
            });
            let mut all = self.acknowledged.lock().unwrap();
            all.retain(|job| job.0 != *tenant || is_later(job.1) || promised.contains(job));
        }
    }
}

/// Ends the writers, also after a panic.
struct Ending(Arc<Load>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.has_ended.store(true, Ordering::Relaxed);
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

fn undo(site: &mut Site, load: &Load) {
    let (_, job, _) = load
        .so_far()
        .into_iter()
        .find(|job| job.0 == "acme")
        .unwrap();
    assert_eq!(
        site.request(&format!("POST /acme/jobs/{job}/done"), "").0,
        200
    );
    let commands = site.json("commands acme --since '10m ago'");
    let mut commands = commands.as_array().unwrap().iter();
    let wrong = commands
        .find(|entry| entry["command"]["Done"] == job)
        .unwrap();
    let index = wrong["index"].as_u64().unwrap();
    let outputs = site.follow("Undo a command", 0, &[("4711", &index.to_string())]);
    assert_has(&outputs[0], &format!("{{\"Done\":{job}}}"));
    assert_has(&outputs[1], &format!("\"{job}\": \"task-"));
    assert_has(&outputs[2], " later write");
    let mut promised = load.so_far();
    promised.retain(|(_, job, _)| *job < index);
    load.on_restore(&["acme"], &promised);
    load.check(site);
}

fn delete(site: &mut Site, load: &Load) {
    assert_eq!(site.request("PUT /globex", "").0, 200);
    let outputs = site.follow("Delete a tenant's data", 0, &[]);
    assert_has(&outputs[0], "no host has what");
    assert_has(&outputs[1], "is dropped");
    load.check(site);
}

fn skip(site: &mut Site, load: &Load) {
    let cut_in_two = format!("{}é", "x".repeat(199));
    let address = site.machines[&2].http.clone();
    let _ = request(
        &address,
        "POST /acme/jobs",
        &cut_in_two,
        Duration::from_secs(2),
    );
    let advice = site.advice("halted");
    assert!(
        advice[0].starts_with("jobq --dir ") && advice[0].ends_with(" skip acme"),
        "{advice:?}"
    );
    assert_eq!(site.shell(1, "jobq status").status.code(), Some(1));
    let outputs = site.follow("A command stops a log", 0, &[]);
    assert_has(&outputs[0], &cut_in_two);
    load.check(site);
}

fn upgrade(site: &mut Site, load: &Load) {
    for host in ["host1$", "host2$", "host3$"] {
        site.run(1, "jobq wait");
        site.follow("Upgrade", 0, &[("host1$", host)]);
    }
    assert_eq!(site.request("DELETE /acme/jobs/0", "").0, 409);
    assert!(site.advice("switch_due")[0].ends_with(" switch queue"));
    let outputs = site.follow("Upgrade", 1, &[]);
    assert_eq!(outputs[0].matches(" 2.0 ").count(), 3, "{outputs:?}");
    assert_eq!(site.request("DELETE /acme/jobs/0", "").0, 404);
    load.check(site);
}

fn lose_all_disks(site: &mut Site, load: &Load) {
    let promised = load.so_far();
    until("upload of those writes", || {
        let logs = site.json("logs");
        logs.as_array().unwrap().iter().all(|log| {
            let last = promised.iter().rfind(|job| log["name"] == job.0).unwrap();
            log["archived"]["index"].as_u64() >= Some(last.1)
        })
    });
    site.lose_disks(&[1, 2, 3]);
    assert_eq!(site.shell(1, "jobq status").status.code(), Some(69));
    site.follow("All disks are lost", 0, &[]);
    load.on_restore(&TENANTS, &promised);
    load.check(site);
}

fn lose_two_disks(site: &mut Site, load: &Load) {
    let promised = load.so_far();
    until("copy of those writes", || {
        promised.is_subset(&site.jobs("--local"))
    });
    site.lose_disks(&[2, 3]);
    site.start(2);
    site.start(3);
    let advice = site.advice("quorum_lost");
    assert!(advice[0].ends_with(" rescue --to ~/rescued"), "{advice:?}");
    site.follow("Two of three disks are lost", 0, &[]);
    load.on_restore(&TENANTS, &promised);
    load.check(site);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn each_duty_of_the_runbook_keeps_the_writes_that_it_promises() {
    let test = "each_duty_of_the_runbook_keeps_the_writes_that_it_promises";
    if !namespaces::enter(test, 4) {
        return;
    }
    let site = &mut Site::new();
    site.run(1, "jobq secret > ~/../secret");
    (1..=3).for_each(|id| site.start(id));
    site.run(1, "jobq init");
    site.run(1, "jobq wait");
    let load = Ending(Arc::default());
    let load = &load.0;
    for tenant in TENANTS {
        assert_eq!(site.request(&format!("PUT /{tenant}"), "").0, 200);
        let addresses: Vec<_> = site
            .machines
            .values()
            .map(|machine| machine.http.clone())
            .collect();
        let load = Arc::clone(load);
        std::thread::spawn(move || load.write(tenant, &addresses));
    }
    let console = site.machines[&1].root.join("var/lib/jobq/console");
    assert_eq!(
        Path::metadata(&console).unwrap().permissions().mode() & 0o777,
        0o700
    );

    until("moment of 10 s ago, and a largest tenant", || {
        site.json("logs --sort size")[0]["name"] == "initech"
            && site.json("query acme Counts --at '10s ago'")["Counts"]["waiting"].as_u64() > Some(0)
    });
    assert_has(&site.follow("Begin here", 0, &[])[0], "3 of 3 logs serving");
    assert_has(
        &site.follow("Find the largest tenant", 0, &[])[0],
        "POLICY\ninitech ",
    );
    assert_has(&site.follow("Look into a tenant", 0, &[])[2], "\"waiting\"");
    undo(site, load);
    skip(site, load);
    upgrade(site, load);
    assert_has(&site.follow("Each week", 0, &[])[0], "verified 5 of 5 logs");
    lose_all_disks(site, load);
    lose_two_disks(site, load);
    site.run(
        4,
        &format!(
            "ln -sf ~/jobq-new {}/usr/local/bin/jobq",
            site.machines[&4].root.display()
        ),
    );
    site.follow("Replace a host", 0, &[]);
    load.check(site);
    assert_eq!(site.json("logs --host 3"), Value::Array(Vec::new()));
    delete(site, load);

    let sections = PAGE.split("\n## ").filter(|text| text.contains("$ jobq "));
    assert_eq!(site.followed.len(), sections.count());
}
