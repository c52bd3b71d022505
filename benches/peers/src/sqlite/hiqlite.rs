//! The process that runs hiqlite. Its source is in `benches/peers/hiqlite`.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result};

use super::workload::Round;

const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/hiqlite/Cargo.toml");

pub(super) struct Hiqlite {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Hiqlite {
    /// Builds and starts the program, and waits until its cluster is ready.
    pub(super) fn start(dir: &Path) -> Result<Self> {
        let mut process = Command::new(env!("CARGO"))
            .args(["run", "--release", "--manifest-path", MANIFEST, "--"])
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = process.stdout.take().expect("it is piped");
        let answers = BufReader::new(output).lines();
        let mut hiqlite = Self { process, answers };
        hiqlite.answer()?;
        Ok(hiqlite)
    }

    /// Returns the calls a second.
    pub(super) fn rate(&mut self, round: Round) -> Result<f64> {
        let input = self.process.stdin.as_mut().expect("it is piped");
        writeln!(input, "{}", serde_json::to_string(&round)?)?;
        Ok(self.answer()?.parse()?)
    }

    fn answer(&mut self) -> Result<String> {
        Ok(self.answers.next().context("hiqlite has ended")??)
    }
}

impl Drop for Hiqlite {
    fn drop(&mut self) {
        // This closes its input first, which ends it.
        let _ = self.process.wait();
    }
}
