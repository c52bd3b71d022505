//! The results of a comparison, as they are kept beside the page. The page can be drawn from them again.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use quorate_load::pauses::Pauses;
use quorate_load::raw::{Cost, Limits};
use quorate_load::recovery::Slot;
use quorate_load::{Latency, Measured, Tally};
use serde::{Deserialize, Serialize};

use super::contender::Contender;
use super::parts::Printed;
use super::plan::{OPEN_CLIENTS, SHARE};
use crate::fault::Fault;
use crate::workspace::{self, Origin};

/// The file that holds them.
pub(crate) const FILE: &str = "results.json";

/// All that was measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) about: About,
    /// The contenders. The fields below refer to them by index.
    pub(crate) contenders: Vec<Contender>,
    /// The reasons why others were not compared.
    pub(crate) skipped: Vec<String>,
    /// The limits of the host, in each round.
    pub(crate) limits: Vec<Limits>,
    /// Results without faults.
    pub(crate) steady: Vec<Steady>,
    /// Results with faults.
    pub(crate) trials: Vec<Trial>,
    /// Tables of other programs.
    #[serde(default)]
    pub(crate) parts: Vec<Printed>,
}

/// The run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct About {
    #[serde(flatten)]
    pub(crate) origin: Origin,
    pub(crate) minutes: f64,
    pub(crate) seed: u64,
    pub(crate) rounds: u32,
    /// Length of a measurement.
    pub(crate) seconds: f64,
    /// The usual number of members.
    pub(crate) members: u16,
    /// The usual bytes of a value.
    pub(crate) payload: usize,
    /// The usual number of clients on a connection.
    #[serde(default = "former_share")]
    pub(crate) share: usize,
}

/// Returns the default of runs whose results do not name it.
const fn former_share() -> usize {
    16
}

/// A measurement without faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Steady {
    pub(crate) contender: usize,
    pub(crate) round: u32,
    pub(crate) members: u16,
    pub(crate) payload: usize,
    pub(crate) load: Load,
    /// Rate and latency.
    pub(crate) measured: Measured,
    /// The cost of a request.
    pub(crate) cost: Cost,
    #[serde(default)]
    pub(crate) pauses: Pauses,
}

/// A kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Load {
    /// This number of clients, each of which waits for its answer.
    Closed(usize),
    /// This number of requests a second, whatever the answers.
    Open(u32),
    /// As [`Self::Closed`], with [`SHARE`] clients on each connection.
    Shared(usize),
    /// As [`Self::Closed`], with linearizable reads in place of writes.
    Reads(usize),
    /// The same with reads of the leader's own state, which may be stale.
    LocalReads(usize),
}

impl Load {
    /// Returns the load for a table.
    pub(crate) fn words(self) -> String {
        match self {
            Self::Closed(1) => "1 client".to_owned(),
            Self::Closed(clients) => format!("{clients} clients"),
            Self::Open(rate) => format!("{rate}/s open"),
            Self::Shared(clients) => format!("{clients} clients, {SHARE} a connection"),
            Self::Reads(clients) => format!("{clients} clients, linearizable reads"),
            Self::LocalReads(clients) => format!("{clients} clients, local reads"),
        }
    }

    /// Returns the largest number of requests in flight.
    pub(crate) const fn clients(self) -> usize {
        match self {
            Self::Closed(clients)
            | Self::Shared(clients)
            | Self::Reads(clients)
            | Self::LocalReads(clients) => clients,
            Self::Open(_) => OPEN_CLIENTS,
        }
    }

    /// Returns the requests a second of an open loop.
    pub(crate) const fn rate(self) -> Option<u32> {
        match self {
            Self::Open(rate) => Some(rate),
            _ => None,
        }
    }

    pub(crate) const fn reads(self) -> bool {
        matches!(self, Self::Reads(_) | Self::LocalReads(_))
    }
}

/// A fault run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) contender: usize,
    pub(crate) number: u32,
    pub(crate) rate: u32,
    /// Requests by outcome.
    pub(crate) tally: Tally,
    /// Latency of acknowledged requests, from the time when they were due.
    pub(crate) latency: Latency,
    /// Length of each slot, in milliseconds.
    pub(crate) slot_ms: u64,
    pub(crate) slots: Vec<Slot>,
    pub(crate) events: Vec<Event>,
    /// Acknowledged writes that one member at least does not have in the end.
    pub(crate) lost: u64,
    /// Rejected writes that were applied.
    pub(crate) extra: u64,
    /// Writes that were acknowledged.
    pub(crate) written: u64,
    /// Reads that were answered.
    pub(crate) read: u64,
    /// Reads that missed a write that had been acknowledged before.
    pub(crate) stale: u64,
    /// The worst staleness of a read, in milliseconds.
    pub(crate) stale_ms: f64,
    /// The promises of the policy that this run broke.
    pub(crate) broken: Vec<String>,
}

/// A fault. Times are in milliseconds since the load began.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) fault: Fault,
    /// The leader at its beginning.
    pub(crate) leader: u16,
    pub(crate) from_ms: f64,
    pub(crate) to_ms: f64,
    /// Time for the member to get ready again, if it was killed.
    pub(crate) restart_ms: Option<f64>,
    /// Longest time without an answer before the next fault.
    pub(crate) outage_ms: f64,
    /// Time until service had recovered, or `None` if that did not happen before the next fault.
    pub(crate) recovered_ms: Option<f64>,
    /// Worst staleness of a read.
    pub(crate) stale_ms: f64,
}

impl Results {
    /// Writes the results into `dir`.
    pub(crate) fn save(&self, dir: &Path) -> Result<()> {
        workspace::write(&dir.join(FILE), &(serde_json::to_string(self)? + "\n"))
    }

    /// Reads the results from `dir`.
    pub(crate) fn load(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text)
            .with_context(|| format!("{} holds no results of this version", path.display()))
    }

    /// Returns `true` if every policy kept its promises.
    pub(crate) fn holds(&self) -> bool {
        self.trials.iter().all(|trial| trial.broken.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn what_is_saved_is_loaded_again() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let results = sample::results();
        results.save(dir.path()).expect("it is written");
        assert_eq!(Results::load(dir.path()).expect("it is read"), results);
        assert!(results.holds());
        fs::write(dir.path().join(FILE), "{}").expect("it is spoilt");
        let error = Results::load(dir.path()).expect_err("it is spoilt");
        assert!(error.to_string().contains("no results of this version"));
    }
}
