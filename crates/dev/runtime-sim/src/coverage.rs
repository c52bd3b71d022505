//! The rare states that some seed has to reach. Without them, a change of the workload could leave
//! a check with nothing to check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use quorate::simulation::internals::PHASES;
use quorate_runtime_sim::store::UPLOADS;

use crate::Runs;

const WITHOUT_ARCHIVE: [&str; 11] = [
    "a call meets a full disk",
    "a call meets an overload",
    "a client is told that its log is gone",
    "a failover after the faults",
    "a host is drained",
    "a host is removed",
    "a log is replaced",
    "a migration fails",
    "a restore is cancelled",
    "a switch of the version waits",
    "a version is switched under faults",
];
const WITH_ARCHIVE: [&str; 5] = [
    "a cluster is restored",
    "a command is undone",
    "a dropped log is restored",
    "a moment of an earlier log is restored",
    "the archive has a gap",
];
const OF_PROMISES: [&str; 5] = [
    "a call meets a log without a command",
    "a caller has missed writes in its pause",
    "a damaged object is needed",
    "a host asks to stop during a change",
    "older rules of SQL meet faults",
];

/// Number of the seeds that have reached each state.
#[derive(Default)]
pub(crate) struct Coverage(Mutex<BTreeMap<String, u64>>);

impl Coverage {
    pub(crate) fn add(&self, reached: BTreeSet<String>) {
        let mut counts = self.0.lock().expect("no holder panics");
        for state in reached {
            *counts.entry(state).or_default() += 1;
        }
    }

    /// Prints the counts. Returns `false` if a state was not reached.
    pub(crate) fn report(self, runs: Runs) -> bool {
        let counts = self.0.into_inner().expect("no holder panics");
        for (state, count) in &counts {
            println!("{count:>6} {state}");
        }
        let mut missing = required(runs);
        missing.retain(|state| !counts.contains_key(state));
        if !missing.is_empty() {
            println!("FAILED: no seed has reached these rare states: {missing:?}");
        }
        missing.is_empty()
    }
}

fn required(runs: Runs) -> Vec<String> {
    let fault_in = |phase| format!("a fault in the {phase}");
    let order_in = |phase| format!("an order in the {phase}");
    match runs {
        Runs::Usual => {
            let states = WITHOUT_ARCHIVE.map(str::to_owned);
            [&states[..], &PHASES.map(fault_in), &PHASES.map(order_in)].concat()
        }
        Runs::Archive => {
            let uploads = UPLOADS.map(|(_, phase)| fault_in(phase));
            [&WITH_ARCHIVE.map(str::to_owned)[..], &uploads].concat()
        }
        Runs::Promises => OF_PROMISES.map(str::to_owned).into(),
    }
}
