//! Runs all lines that the runbook has for `jobq`. The crate `typed-queue` runs the others.

use quorate_fixtures::namespaces;
use serde_json::{Value, json};

use crate::PROGRAM;
use crate::site::{Program, Site, assert_has, until};

impl Site {
    fn pay(&self, from: &str, to: &str, credits: u64) {
        let reply = self.execute(from, &json!({"Transfer": {"to": to, "credits": credits}}));
        assert!(reply["Ok"].is_object(), "{reply}");
    }

    fn until_credits_are(&self, acme: u64, globex: u64) {
        self.until_has("acme", acme, "credits");
        self.until_has("globex", globex, "credits");
    }

    /// Returns a field of the last command of a tenant.
    fn last(&self, tenant: &str, field: &str) -> String {
        let value = &self.json(&format!("commands tenants/{tenant} --last 1"))[0][field];
        value.as_str().map_or(value.to_string(), str::to_owned)
    }
}

fn look(site: &mut Site) {
    assert_has(&site.follow("Begin here", 0, &[])[0], "8 of 8 logs serving");
    let time = site.last("acme", "time");
    let outputs = site.follow("Look into objects", 0, &[("14:03", &time)]);
    assert_has(&outputs[1], "globex");
    assert!(outputs[2].contains("acme") && !outputs[2].contains("globex"));
    assert_has(&outputs[3], "\"task\": \"paint\"");
    assert_has(&outputs[4], "\"waiting\": 1");
}

fn undo(site: &mut Site) {
    site.pay("acme", "globex", 30);
    site.until_credits_are(70, 80);
    let index = site.last("acme", "index");
    let outputs = site.follow("Undo a command of one object", 0, &[("4711", &index)]);
    assert_has(&outputs[0], "Transfer");
    assert_has(&outputs[1], "sent 1 message");
    site.until_credits_are(100, 80);

    site.pay("acme", "globex", 10);
    site.until_credits_are(90, 90);
    let time = site.last("globex", "time");
    site.pay("acme", "globex", 20);
    site.follow("Set all objects back", 0, &[("14:03", &time)]);
    site.until_credits_are(90, 90);
}

fn set_aside(site: &mut Site) {
    let excess = u64::MAX - 90;
    site.execute("globex", &json!({"Grant": excess}));
    site.pay("acme", "globex", 1);
    site.pay("acme", "globex", 2);
    let mut aside = Value::Null;
    until("two messages that are set aside", || {
        aside = site.json("set-aside tenants");
        aside[1].is_object()
    });
    site.pay("globex", "vault", excess);
    let [first, second] = [0, 1].map(|place| aside[place]["id"].as_str().unwrap());
    let ids = [("4711.0", first), ("4712.0", second)];
    assert_has(
        &site.follow("Messages are set aside", 0, &ids)[2],
        "{\"Receive\":2}",
    );
    site.until_credits_are(87, 91);
}

fn lose_message(site: &mut Site) {
    site.execute("globex", &json!({"Grant": 0}));
    let index = site.last("globex", "index");
    site.pay("acme", "globex", 7);
    site.until_credits_are(80, 98);
    let log = site.json("status tenants/globex")["logs"][0]["name"].take();
    site.run(1, &format!("jobq restore {log} --at {index}"));
    until("lost message", || site.json("show tenants")["lost"] == 1);
    assert_has(&site.follow("Messages are lost", 0, &[])[0], "1 message to");
    site.until_credits_are(80, 91);
}

fn upgrade(site: &mut Site, job: &Value) {
    for host in ["host1$", "host2$", "host3$"] {
        site.run(1, "jobq wait");
        site.follow("Upgrade", 0, &[("host1$", host)]);
    }
    let cancel = json!({"Cancel": job});
    let early = site.shell(1, &format!("jobq execute tenants/acme '{cancel}'"));
    assert_has(&String::from_utf8_lossy(&early.stderr), "switch");
    assert!(site.advice("switch_due")[0].ends_with(" switch tenants"));
    site.follow("Switch a collection's version", 0, &[]);
    let outputs = site.follow("Upgrade", 1, &[]);
    assert_eq!(outputs[0].matches(" 2.0 ").count(), 3, "{outputs:?}");
    assert_eq!(site.execute("acme", &cancel)["Ok"]["Job"]["task"], "paint");
    site.until_credits_are(81, 91);
}

fn lose_disks(site: &mut Site) {
    // A look at the latest moment of the archive first has that log uploaded.
    for tenant in ["acme", "globex"] {
        site.run(1, &format!("jobq show tenants/{tenant} --at latest"));
    }
    site.lose_disks(&[1, 2, 3]);
    site.follow("All disks are lost", 0, &[]);
    site.until_credits_are(81, 91);

    site.pay("acme", "globex", 9);
    until("copy of that transfer", || {
        let credits =
            |tenant| site.json(&format!("show --local tenants/{tenant}"))["credits"].take();
        credits("acme") == 72 && credits("globex") == 100
    });
    site.lose_disks(&[2, 3]);
    site.start(2);
    site.start(3);
    site.follow("Two of three disks are lost", 0, &[]);
    site.until_credits_are(72, 100);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn each_duty_of_the_runbook_keeps_the_credits_that_it_promises() {
    let test = "runbook::each_duty_of_the_runbook_keeps_the_credits_that_it_promises";
    if !namespaces::enter(test, 4) {
        return;
    }
    let site = &mut Site::found(Program {
        installed: env!("CARGO_BIN_EXE_jobq-former"),
        ..PROGRAM
    });
    site.execute("globex", &json!({"Grant": 50}));
    site.execute("acme", &json!({"Grant": 101}));
    let job = site.execute("acme", &json!({"Put": "paint"}))["Ok"]["Job"]["id"].take();
    site.run(1, "jobq wait");

    look(site);
    undo(site);
    set_aside(site);
    lose_message(site);
    upgrade(site, &job);
    assert_has(&site.follow("Each week", 0, &[])[0], "verified ");
    lose_disks(site);
    site.install_next(4);
    site.follow("Replace a host", 0, &[]);
    site.pay("acme", "globex", 2);
    site.until_credits_are(70, 102);
    assert_has(
        &site.follow("Delete an object's data", 0, &[])[1],
        "no host has what",
    );
    site.until_credits_are(0, 102);
    site.assert_has_followed_all("jobq");
}
