//! Further measurements, most by the programs of the benchmarks. The page repeats their tables.

use std::fs::{self, File};

use anyhow::{Context, Result};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::plan::Plan;
use super::servers::Servers;
use super::{keys, leader_time};
use crate::workspace;

/// Subject of a program of the benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Part {
    /// The leader's processor time for a request, and that of one Redis that stores nothing.
    Leader,
    /// One server with 0.2, 2 and 20 million keys, and Redis.
    Keys,
    /// The protocols alone, raft-rs and `OmniPaxos`.
    Cores,
    /// A cluster in one process, and openraft.
    Cluster,
    /// A commit of one client, and the limits of the host.
    Latency,
    /// The journal, and a plain file.
    Journal,
    /// The transport, and plain TCP.
    Transport,
    /// Reading a journal, and a plain file.
    Recovery,
    /// Memory over ten million commands.
    Growth,
    /// None of these.
    None,
}

/// Output of such a program.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Printed {
    pub(crate) part: Part,
    pub(crate) text: String,
    /// The rounds behind the text of [`Part::Keys`].
    #[serde(default)]
    pub(crate) keys: Vec<keys::Sample>,
}

impl Part {
    /// Returns the heading of its table.
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Leader => "Processor time of the leader",
            Self::Keys => "One server with many keys",
            Self::Cores => "Protocols alone",
            Self::Cluster => "Cluster in one process",
            Self::Latency => "Commit of one client",
            Self::Journal => "Journal",
            Self::Transport => "Transport",
            Self::Recovery => "Reading a journal",
            Self::Growth => "Memory over ten million commands",
            Self::None => "",
        }
    }

    /// Returns the arguments with which cargo runs the program.
    const fn arguments(self) -> &'static str {
        match self {
            Self::Cores => "run --release --manifest-path benches/peers/Cargo.toml -- cores",
            Self::Cluster => "run --release --manifest-path benches/peers/Cargo.toml -- cluster",
            Self::Latency => "run --release -p quorate-benches --example latency",
            Self::Journal => "bench -p quorate-benches --bench journal -- ratios-only",
            Self::Transport => "bench -p quorate-benches --bench transport -- ratios-only",
            Self::Recovery => "run --release -p quorate-benches --example recovery",
            Self::Growth => "run --release -p quorate-benches --example growth",
            Self::Leader | Self::Keys | Self::None => "",
        }
    }

    pub(crate) async fn measure(self, plan: &Plan, servers: &Servers) -> Result<Printed> {
        let (part, mut keys) = (self, Vec::new());
        let text = match self {
            Self::Leader => leader_time::measure(plan, servers).await?,
            Self::Keys => {
                keys = keys::measure(plan, servers).await?;
                keys::comparison(&keys).table().to_string()
            }
            _ => self.run_program(&servers.dir).await?,
        };
        Ok(Printed { part, text, keys })
    }

    /// Builds and runs the program, with its data below `dir`. Returns its output.
    async fn run_program(self, dir: &std::path::Path) -> Result<String> {
        let output = dir.join("printed");
        let file = File::create(&output).context("cannot write what a program prints")?;
        workspace::cargo(self.arguments(), |it| {
            it.env("QUORATE_BENCH_DIR", dir).stdout(file)
        })
        .await?;
        let text = fs::read_to_string(&output).context("a program printed no text")?;
        Ok(text.trim().to_owned())
    }
}
