//! The worker in Python, on hosts that ask for a token.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use quorate_fixtures::namespaces;
use serde_json::json;

use crate::PROGRAM;
use crate::site::{Site, until};

/// A process of Python, which is killed when this is dropped.
struct Python(Child);

impl Python {
    fn start(site: &mut Site, arguments: &[&str]) -> Self {
        let token = site.run(1, "jobq secret --token ~/../secret");
        let mut python = Command::new("python3");
        python
            .args(arguments)
            .args([1, 2, 3].map(|id| &site.machines[&id].http))
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .env("PYTHONPATH", ".")
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("JOBS_TOKEN", token.trim())
            .stdout(Stdio::piped());
        Self(python.spawn().expect("this test needs python3"))
    }
}

impl Drop for Python {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_worker_does_abandoned_and_new_jobs_and_outlives_its_host() {
    let test = "worker::a_worker_does_abandoned_and_new_jobs_and_outlives_its_host";
    if !namespaces::enter(test, 4) {
        return;
    }
    let site = &mut Site::found(PROGRAM);
    for (command, refusal) in [
        (json!({"Put": "paint"}), "TooFewCredits"),
        (json!({"Put": "x".repeat(501)}), "TaskTooLong"),
        (json!({"Receive": 5}), "NotAllowed"),
        (json!({"Expire": 5}), "NotAllowed"),
    ] {
        assert_eq!(site.execute("acme", &command)["Err"], refusal);
    }
    site.execute("acme", &json!({"Grant": 2}));
    site.execute("acme", &json!({"Put": "paint"}));
    site.execute("acme", &json!({"Take": {"seconds": 2}}));
    let _worker = Python::start(site, &["worker.py", "acme"]);
    site.until_has("acme", 1, "done");
    site.until_has("acme", 1, "expired");

    site.stop(1, "KILL");
    site.start(1);
    site.execute("acme", &json!({"Put": "sweep"}));
    site.until_has("acme", 2, "done");
    until("notice of that job", || {
        let log = |id| fs::read_to_string(site.machines[&id].root.join("log")).unwrap();
        (1..=3).any(|id| log(id).contains("is done: \"sweep\""))
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn ten_thousand_transfers_count_once_while_hosts_are_killed() {
    let test = "worker::ten_thousand_transfers_count_once_while_hosts_are_killed";
    if !namespaces::enter(test, 4) {
        return;
    }
    let site = &mut Site::found(PROGRAM);
    let mut python = Python::start(site, &["tests/transfers.py"]);
    let mut lines = BufReader::new(python.0.stdout.take().unwrap()).lines();
    // The last of them hits all hosts at once.
    for ids in [&[1][..], &[2], &[3], &[1, 2], &[1, 2, 3]] {
        assert_eq!(lines.next().unwrap().unwrap(), "kill");
        for id in ids {
            site.stop(*id, "KILL");
        }
        for id in ids {
            site.start(*id);
        }
    }
    assert_eq!(lines.next().unwrap().unwrap(), "made");
    until("right credits of each tenant", || {
        python.0.try_wait().unwrap().is_some()
    });
    assert!(python.0.wait().unwrap().success());

    // With no message left, no credit can arrive a second time.
    until("end of the messages", || {
        site.json("show tenants")["queued"] == 0
    });
    let credits = (0..20).map(|number| {
        let overview = site.json(&format!("query 'tenants/tenant/{number} ü'"));
        overview["credits"].as_u64().unwrap()
    });
    assert_eq!(credits.sum::<u64>(), 20 * 200);
}
