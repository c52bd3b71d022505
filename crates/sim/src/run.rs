//! Runs a plan and returns a report.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::checker::Violation;
use crate::histories::Histories;
use crate::trace::Line;
use crate::world::World;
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
        let seed = self.plan.seed;
        if !self.has_histories() {
            return finish(seed, World::new(protocol, workload, self, readable));
        }
        let mut histories = Histories::new(protocol, workload, self, readable);
        let outcome = catch_unwind(AssertUnwindSafe(|| histories.run()));
        let violation = outcome.unwrap_or_else(|panic| Err(panicked(panic.as_ref())));
        let (now, events, committed, requests) = histories.figures();
        let (hash, lines, marks) = histories.finish().finish();
        Report {
            seed,
            violation: violation.err(),
            state: None,
            hash,
            simulated: Duration::from_nanos(now.0),
            events,
            committed,
            requests,
            marks,
            lines,
        }
    }
}

/// Runs a world to its end.
fn finish<P: Protocol, W: Workload>(seed: u64, mut world: World<'_, P, W>) -> Report {
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run()));
    let (now, committed, requests) = world.figures();
    let (events, state) = (world.events, world.state);
    let (trace, violation) = match outcome {
        Ok(Ok(())) => {
            let (trace, verdict) = world.judge();
            (trace, verdict.err())
        }
        Ok(Err(violation)) => (world.finish(), Some(violation)),
        Err(panic) => (world.finish(), Some(panicked(panic.as_ref()))),
    };
    let (hash, lines, marks) = trace.finish();
    Report {
        seed,
        violation,
        state,
        hash,
        simulated: Duration::from_nanos(now.0),
        events,
        committed,
        requests: requests as u64,
        marks,
        lines,
    }
}

pub(crate) fn panicked(panic: &(dyn std::any::Any + Send)) -> Violation {
    let text = panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    Violation::new(
        "no assertion fails",
        text.unwrap_or_else(|| "a panic".to_owned()),
    )
}
