//! Hosts that get a later program one by one, and the switch of all logs to its version.
//!
//! This runs the decisions of catalog, planner and keepers. The entry that switches one log has
//! runs of its own (`world/programs.rs`), so here a log counts as switched once it has the task.

use std::collections::BTreeSet;

use quorate_core::NodeId;
use quorate_placement::{Catalog, Order};

use super::checks::ensure;
use super::driver::KIND;
use crate::checker::Verdict;

const INVARIANT: &str = "logs switch to a version once all hosts have it (G14)";

#[derive(Default)]
pub(super) struct Versions {
    /// Seed that runs version 1 until it starts after the order. All other hosts run version 2.
    pub(super) outdated: Option<NodeId>,
    is_ordered: bool,
    switched: BTreeSet<usize>,
}

impl Versions {
    pub(super) fn order(&mut self) -> Order {
        self.is_ordered = true;
        Order::WantVersion(KIND.to_owned(), 2)
    }

    /// Returns the version of the program with which a host starts.
    pub(super) fn on_start(&mut self, host: NodeId) -> u16 {
        self.outdated
            .take_if(|outdated| *outdated == host && self.is_ordered);
        2 - u16::from(self.outdated == Some(host))
    }

    pub(super) fn of_log(&self, log: usize) -> u16 {
        1 + u16::from(self.switched.contains(&log))
    }

    pub(super) fn on_switch(&mut self, log: usize, version: u16, truth: &Catalog) -> Verdict {
        self.switched.insert(log);
        ensure(version == truth.version_of(KIND), INVARIANT, || {
            format!("a log switches to version {version}, which is not in force")
        })
    }

    pub(super) fn check_catalog(&self, former: &Catalog, truth: &Catalog) -> Verdict {
        let is_switch = truth.version_of(KIND) > former.version_of(KIND);
        let outdated = truth
            .members()
            .find(|(host, _)| Some(*host) == self.outdated);
        ensure(!is_switch || outdated.is_none(), INVARIANT, || {
            format!("{outdated:?} has version 1")
        })
    }
}
