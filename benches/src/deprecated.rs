//! Names of version 0.1.2, for programs that were written before [`quorate_load::rounds`].
#![allow(deprecated, reason = "these are the deprecated items")]

use quorate_core::Durability;
use quorate_load::{Middle, rounds};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::Linked;

use crate::cluster::Links;
use crate::comparison::{Comparison, Row, Unit};
use crate::cores::Contender;
use crate::workloads::{Clusters, Mode};

/// Median and extremes of several rounds, in units per second.
#[derive(Clone, Copy, Debug, PartialEq)]
#[deprecated(note = "use `median` and `Ratio` of `quorate_load::rounds`")]
pub struct Rate {
    /// Median.
    pub median: f64,
    /// Slowest round.
    pub least: f64,
    /// Fastest round.
    pub most: f64,
}

impl Rate {
    /// Summarises rounds. Panics if there are none.
    pub fn of(rounds: Vec<f64>) -> Self {
        let middle = Middle::of(rounds).expect("there is a round");
        Self {
            median: middle.median,
            least: middle.least,
            most: middle.most,
        }
    }

    /// Returns the difference between the fastest and the slowest round, relative to the median.
    pub fn spread(&self) -> f64 {
        (self.most - self.least) / self.median
    }
}

/// Runs each contender once in each of `count` rounds. A first round does not count.
#[deprecated(note = "use `quorate_load::rounds::alternate`")]
pub fn alternate<C>(
    count: usize,
    contenders: &mut [C],
    run: impl FnMut(&mut C) -> f64,
) -> Vec<Rate> {
    let rates = rounds::alternate(count, contenders, run);
    rates.into_iter().map(Rate::of).collect()
}

impl Comparison {
    /// Adds a setting of which only the medians are known, so its ratios have no intervals.
    #[deprecated(note = "use `push`")]
    pub fn add(&mut self, setting: String, rates: Vec<(String, Rate)>) {
        let row = |(name, rate): (String, Rate)| Row::new(name, vec![rate.median]);
        let rows = rates.into_iter().map(row).collect();
        self.push(setting, Unit::Rate("commits/s"), rows);
    }
}

impl Clusters {
    /// Returns a cluster for each protocol in each mode.
    #[deprecated(note = "use `new`, and name the protocols")]
    #[inline] // Only a caller then compiles the node six times.
    pub fn start(durability: Durability, links: Links, modes: &[Mode]) -> Self {
        let clusters = Self::new(durability, links).in_modes::<Raft>(modes);
        let clusters = clusters.in_modes::<Paxos>(modes);
        clusters.in_modes::<PrimaryBackup>(modes)
    }

    fn in_modes<L>(self, modes: &[Mode]) -> Self
    where
        L: Contender<Config: Send + 'static> + Send + 'static,
        Linked<L>: Send,
    {
        modes.iter().fold(self, |clusters, mode| match mode {
            Some(mode) => clusters.linked::<L>(*mode),
            None => clusters.plain::<L>(),
        })
    }
}
