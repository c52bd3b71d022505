//! Runs of many seeds on all cores. Each run uses one thread.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::rare::HISTORIES;
pub use crate::rare::{
    ACCEPTED_AGAIN, ACCEPTED_BEHIND_A_HOLE, CHANGES, CHOSEN_BEHIND_A_HOLE, HANDOVERS, JOINT,
    PROMOTIONS, RARE, RETURNS, STOP_SIGNS,
};
use crate::{ExtendedPlan, Options, Protocol, Report, Workload};

/// Runs of consecutive seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Campaign {
    /// First seed.
    pub from: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Number of parallel runs.
    pub jobs: usize,
    /// Settings that are not drawn.
    pub options: Options,
    /// Number of failures after which the campaign stops.
    pub failures_max: usize,
}

/// Results of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Number of finished seeds.
    pub seeds: u64,
    /// Total virtual time.
    pub simulated: Duration,
    /// Total number of events.
    pub events: u64,
    /// Total number of client requests.
    pub requests: u64,
    /// Total number of committed positions.
    pub committed: u64,
    /// Number of seeds that reached each rare state.
    pub marks: BTreeMap<&'static str, u64>,
    /// Failed runs, sorted by seed.
    pub failures: Vec<Report>,
}

impl Summary {
    /// Returns the rare states that no seed reached.
    pub fn missed<P: Protocol>(&self, protocol: &P) -> Vec<&'static str> {
        let changes = protocol.changes_members().then_some(CHANGES);
        let transfers = protocol.transfers().then_some(HANDOVERS);
        let returns = protocol.readmits().then_some(RETURNS);
        let histories = protocol.readmits().then_some(HISTORIES);
        let orders = [changes, transfers, returns, histories];
        let orders = orders.into_iter().flatten().flatten();
        let all = RARE.iter().chain(orders).copied().chain(protocol.rare());
        all.filter(|mark| !self.marks.contains_key(mark)).collect()
    }

    fn add(&mut self, report: Report) {
        self.seeds += 1;
        self.simulated += report.simulated;
        self.events += report.events;
        self.requests += report.requests;
        self.committed += report.committed;
        for mark in &report.marks {
            *self.marks.entry(mark).or_default() += 1;
        }
        if report.violation.is_some() {
            self.failures.push(report);
            self.failures.sort_by_key(|failure| failure.seed);
        }
    }
}

impl Campaign {
    /// Runs all seeds. `workload` creates the workload of a seed, and `progress` is called from time to time.
    pub fn run<P: Protocol + Sync, W: Workload>(
        &self,
        protocol: &P,
        workload: impl Fn(u64) -> W + Sync,
        progress: impl Fn(&Summary) + Sync,
    ) -> Summary {
        let run = |seed| {
            let plan = ExtendedPlan::draw_for(protocol, seed, &self.options);
            plan.run(protocol, &workload(seed), false)
        };
        self.run_each(&run, &progress)
    }

    /// Calls `run` for all seeds.
    pub(crate) fn run_each(
        &self,
        run: &(dyn Fn(u64) -> Report + Sync),
        progress: &(dyn Fn(&Summary) + Sync),
    ) -> Summary {
        let next = AtomicU64::new(self.from);
        let stop = AtomicBool::new(false);
        let summary = Mutex::new(Summary::default());
        let work = || {
            while !stop.load(Ordering::Relaxed) {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.from.saturating_add(self.seeds) {
                    break;
                }
                let report = run(seed);
                let mut summary = summary.lock().unwrap_or_else(PoisonError::into_inner);
                summary.add(report);
                progress(&summary);
                if summary.failures.len() >= self.failures_max {
                    stop.store(true, Ordering::Relaxed);
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(work);
            }
        });
        summary.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}
