//! Runs a plan and returns a report.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::checker::Violation;
use crate::trace::Line;
use crate::world::{Family, LogPlan, World};
use crate::{ExtendedPlan, Plan, Protocol, Workload};

/// Report of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Seed.
    pub seed: u64,
    /// First violation.
    pub violation: Option<Violation>,
    /// Digest of the final state machine, which all healed members share. `None` if the run did not finish.
    pub state: Option<u64>,
    /// Hash of all events. Equal in all runs of a plan.
    pub hash: u64,
    /// Duration in virtual time.
    pub simulated: Duration,
    /// Number of events.
    pub events: u64,
    /// Number of committed positions.
    pub committed: u64,
    /// Number of client requests.
    pub requests: u64,
    /// Rare states that were reached.
    pub marks: BTreeSet<&'static str>,
    /// Trace, if it was requested.
    pub lines: Vec<Line>,
}

/// Runs a plan. With `readable`, the report contains the trace.
///
/// A panic in the simulated code counts as a violation. The panic hook of the process still prints it.
pub fn run<P: Protocol, W: Workload>(
    protocol: &P,
    workload: &W,
    plan: &Plan,
    readable: bool,
) -> Report {
    ExtendedPlan::from(plan.clone()).run(protocol, workload, readable)
}

impl ExtendedPlan {
    /// Runs the plan like [`run`].
    pub fn run<P: Protocol, W: Workload>(
        &self,
        protocol: &P,
        workload: &W,
        readable: bool,
    ) -> Report {
        let log = LogPlan::only(self, protocol, workload);
        let family = if self.has_histories() {
            Family::Histories
        } else {
            Family::Faults
        };
        World::new(self, family, vec![log], readable).run_to_end()
    }
}

impl World<'_> {
    /// Runs to the end or to the first violation.
    pub(crate) fn run_to_end(mut self) -> Report {
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run()));
        let outcome = outcome.unwrap_or_else(|panic| Err(panicked(panic.as_ref())));
        let violation = outcome.and_then(|()| self.check_clients()).err();
        self.report(violation)
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> Violation {
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    Violation::new(
        "no assertion fails",
        text.unwrap_or_else(|| "a panic".to_owned()),
    )
}
