//! Opens what this service has stored as `jobq` of Quorate 0.1.5, and with 0.2.0.
//!
//! In each, one host began as the former release, and was upgraded, switched and killed.
//! `wanted.json` has the state that it had last shown.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_fixtures::namespaces;
use serde_json::Value;

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");

/// Process of a host. It is killed when this is dropped.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_typed-queue"));
    command.current_dir(dir).args(["--dir", "data"]);
    command.args(line.split(' '));
    command
}

/// Repeats a command of the console until it succeeds.
fn json(dir: &Path, line: &str) -> Value {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let output = command(dir, line).arg("--json").output().unwrap();
        if output.status.success() {
            return serde_json::from_slice(&output.stdout).unwrap();
        }
        assert!(Instant::now() < deadline, "{line}: {output:?}");
        sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_copied_service_opens_its_directory_and_its_archive() {
    // The stored catalog names a fixed port.
    if !namespaces::enter("a_copied_service_opens_its_directory_and_its_archive", 0) {
        return;
    }
    for release in ["0.1.5", "0.2.0"] {
        open(&format!("{TESTS}/stored-{release}.tar.gz"));
    }
}

fn open(stored: &str) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf", stored]);
    assert!(tar.current_dir(dir).status().unwrap().success());
    let wanted = fs::read(dir.join("wanted.json")).unwrap();
    let wanted: Value = serde_json::from_slice(&wanted).unwrap();
    assert_eq!(wanted["takes"], 1);

    let run = "run --id 1 --seeds 1=127.0.0.1:7001 --archive archive --archive-keep 3650d";
    let _host = Host(command(dir, run).stdout(Stdio::null()).spawn().unwrap());
    assert_eq!(json(dir, "show acme"), wanted);
    assert_eq!(json(dir, "show acme --at latest"), wanted);
    assert_eq!(json(dir, r#"execute acme {"Put":"new"}"#)[1], "new");
}
