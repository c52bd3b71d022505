//! Runs the lines of `docs/library/runbook.md` on typed logs, while tenants write.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../../jobs/tests/all/site.rs"]
mod site;

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use quorate_fixtures::namespaces;
use serde_json::Value;

use self::site::{Program, Site, TIMEOUT, assert_has, until};

const PROGRAM: Program = Program {
    installed: env!("CARGO_BIN_EXE_typed-queue-former"),
    next: env!("CARGO_BIN_EXE_typed-queue"),
    http_variable: "JOBS_HTTP",
};
const TENANTS: [&str; 3] = ["acme", "initech", "o'hara"];

/// Acknowledged jobs: their tenants, numbers and tasks.
type Ledger = BTreeSet<(&'static str, u64, String)>;

impl Site {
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
    let site = &mut Site::found(PROGRAM);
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
    site.install_next(4);
    site.follow("Replace a host", 0, &[]);
    load.check(site);
    assert_eq!(site.json("logs --host 3"), Value::Array(Vec::new()));
    delete(site, load);

    site.assert_has_followed_all("shop");
}
