//! Opens `console-a0a60e87` as an operator would, with the commands of the console.

pub(crate) mod service;

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::{Result, TIMEOUT};

/// Variable that makes this program the [service]. The console takes all arguments for itself.
pub(crate) const AS_SERVICE: &str = "STORED_DATA_AS_SERVICE";

/// The logs that run. The further log `halted` has a command that panics.
const LOGS: [&str; 5] = ["notes", "paxos", "primary", "stock", "bank"];

/// The file `wanted.json`. It has the state of each log, as the running cluster gave it.
#[derive(Deserialize)]
struct Wanted {
    /// Time of the states in `earlier`.
    moment: String,
    /// States in the backups.
    earlier: Value,
    /// Last states in the archive of `lost`.
    archived: Value,
    /// States on the disks.
    latest: Value,
}

/// Process of a host. It is killed when this is dropped.
struct Host(Child);

impl Host {
    fn start(dir: &Path, id: u8) -> Result<Self> {
        const FLAGS: &str = "--seeds 1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003 \
            --archive archive --archive-every 1s --archive-keep 3650d";
        let line = format!("run --id {id} --dir data-{id} {FLAGS}");
        let mut command = service_command(dir)?;
        command.args(line.split(' ')).stdout(Stdio::null());
        Ok(Self(command.spawn()?))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn service_command(dir: &Path) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    // The console also takes its settings from variables.
    command.current_dir(dir).env_clear().env(AS_SERVICE, "1");
    Ok(command)
}

/// Repeats a command of the console until it succeeds, and returns what it prints.
async fn order(dir: &Path, words: &[&str]) -> Result<Vec<u8>> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let mut command = service_command(dir)?;
        command.args(["--dir", "data-1", "--yes"]).args(words);
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        if output.status.success() {
            return Ok(output.stdout);
        }
        if end < Instant::now() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{}: {errors}", words.join(" ")).into());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Checks the state of a log. `flags` may name an earlier moment.
async fn expect_state(dir: &Path, log: &str, flags: &[&str], wanted: &Value) -> Result<()> {
    let mut words = match log {
        "bank" => vec!["--json", "sql", log, "SELECT * FROM rows ORDER BY id"],
        _ => vec!["--json", "query", log],
    };
    words.extend(flags);
    let found: Value = serde_json::from_slice(&order(dir, &words).await?)?;
    if found != *wanted {
        return Err(format!("`{}` gives {found}, and not {wanted}", words.join(" ")).into());
    }
    Ok(())
}

async fn write_to_all(dir: &Path) -> Result<()> {
    const APPEND: &str = r#"{"Append": {"name": "n", "text": "new"}}"#;
    const INSERT: &str =
        "INSERT INTO rows (text, luck, at) VALUES ('new', random(), datetime('now'))";
    for log in LOGS {
        let words = match log {
            "bank" => vec!["sql", log, "--write", INSERT],
            "stock" => vec!["execute", log, "7"],
            _ => vec!["execute", log, APPEND],
        };
        order(dir, &words).await?;
    }
    Ok(())
}

async fn check_directories(dir: &Path, wanted: &Wanted) -> Result<()> {
    for log in LOGS {
        expect_state(dir, log, &[], &wanted.latest[log]).await?;
        expect_state(dir, log, &["--at", &wanted.moment], &wanted.earlier[log]).await?;
    }
    order(dir, &["skip", "halted"]).await?;
    expect_state(dir, "halted", &[], &json!([1, { "a": "kept" }])).await?;
    write_to_all(dir).await
}

/// Restores each log into a new cluster: from the archive, from a folder, and from a file.
async fn check_restores(dir: &Path, wanted: &Wanted) -> Result<()> {
    order(dir, &["wait"]).await?;
    for (source, states) in [("lost", &wanted.archived), ("saved", &wanted.earlier)] {
        for log in LOGS {
            order(dir, &["restore", log, "--from", source]).await?;
            expect_state(dir, log, &[], &states[log]).await?;
        }
    }
    for log in LOGS {
        order(dir, &["restore", log, "--file", &format!("{log}.backup")]).await?;
        expect_state(dir, log, &[], &wanted.earlier[log]).await?;
    }
    Ok(())
}

pub(super) async fn check(dir: &Path) -> Result<()> {
    let wanted: Wanted = serde_json::from_slice(&fs::read(dir.join("wanted.json"))?)?;
    let has_directories = dir.join("data-1").exists();
    let _hosts = [
        Host::start(dir, 1)?,
        Host::start(dir, 2)?,
        Host::start(dir, 3)?,
    ];
    if has_directories {
        check_directories(dir, &wanted).await
    } else {
        check_restores(dir, &wanted).await
    }
}
