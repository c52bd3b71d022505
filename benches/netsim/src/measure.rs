//! One measurement: a leader is found, clients warm up and are measured, and then something fails.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use quorate_core::{Policy, RoleKind};

use crate::cluster::{Cluster, Work};
use crate::condition::{Condition, FALLING_BEHIND, Failure, MEASURED, OUTAGE_MAX, RETRY, WARM_UP};
use crate::run::{Run, percentile};

/// A measurement ends early after the first step by which [`ENOUGH`] requests are answered.
const STEP: Duration = Duration::from_millis(250);
const ENOUGH: usize = 12_000;

/// Result of a measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// Answered requests per second.
    pub rate: f64,
    /// Median time of a request.
    pub p50: Duration,
    /// Time within which 99 % of the requests are answered.
    pub p99: Duration,
    /// Bytes that the leader has sent for each answered request, packet headers included.
    pub leader_bytes: u64,
    /// Messages between members for each answered request.
    pub messages: f64,
    /// Bytes of these messages, without packet headers.
    pub bytes: f64,
    /// Syncs of all hosts for each answered request.
    pub syncs: f64,
    /// Entries that the last follower lacks at the end of the measurement.
    pub lag: u64,
    /// Requests that failed without an effect.
    pub rejected: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// `true` if leadership has moved before the failure.
    pub deposed: bool,
    /// Longest time without an answer after the failure. `None` if service has not returned within [`OUTAGE_MAX`].
    pub outage: Option<Duration>,
    /// Acknowledged writes that the leader after the failure does not have.
    pub lost: usize,
}

/// A policy with its figures for each seed. A seed is a round in which all policies take part.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The policy.
    pub policy: Policy,
    /// Its figures, by seed.
    pub runs: Vec<Figures>,
}

impl Row {
    /// Returns one figure for each seed.
    pub fn each(&self, figure: impl Fn(&Figures) -> f64) -> Vec<f64> {
        self.runs.iter().map(figure).collect()
    }

    /// Returns the outage for each seed in milliseconds, up to [`OUTAGE_MAX`].
    pub fn outages(&self) -> Vec<f64> {
        self.each(|run| run.outage.unwrap_or(OUTAGE_MAX).as_secs_f64() * 1e3)
    }
}

/// Measures the policies with the first `seeds` seeds, on all processors. Leaves out those that
/// find no leader.
pub fn measure_all(policies: &[Policy], condition: &Condition, seeds: usize) -> Vec<Row> {
    let results = vec![OnceLock::new(); policies.len() * seeds];
    let next = AtomicUsize::new(0);
    let work = || {
        let jobs = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for job in jobs.take_while(|job| *job < results.len()) {
            let mut condition = condition.clone();
            condition.seed = (job % seeds) as u64;
            results[job].get_or_init(|| measure(policies[job / seeds], &condition));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let row = |(&policy, runs): (&Policy, &[OnceLock<Option<Figures>>])| {
        let runs = runs.iter().map(|run| run.get()?.clone());
        let runs = runs.collect::<Option<_>>()?;
        Some(Row { policy, runs })
    };
    let rows = policies.iter().zip(results.chunks(seeds));
    rows.filter_map(row).collect()
}

/// Measures a policy with the default settings of the server. Returns `None` if member 0 cannot become the leader.
pub fn measure(policy: Policy, condition: &Condition) -> Option<Figures> {
    Run::measure(policy, condition)
}

impl Run {
    fn measure(policy: Policy, condition: &Condition) -> Option<Figures> {
        let mut run = Self::new(policy, condition)?;
        let figures = run.load();
        Some(run.fail(figures))
    }

    /// Returns the figures of the time before the failure.
    fn load(&mut self) -> Figures {
        let epoch = self.cluster.members[0].replica().status().epoch;
        self.run_for(WARM_UP);
        self.answers.clear();
        self.cluster.work = Work::default();
        let (start, sent) = (self.cluster.now, self.cluster.hosts[0].outbound.sent);
        while self.cluster.now < start + MEASURED && self.answers.len() < ENOUGH {
            self.run_for(STEP);
        }
        let (times, Cluster { hosts, members, .. }) = (self.latencies(), &self.cluster);
        let mut figures = Figures {
            rate: times.len() as f64 / self.cluster.now.since(start).as_secs_f64(),
            p50: percentile(&times, 50).unwrap_or_default(),
            p99: percentile(&times, 99).unwrap_or_default(),
            leader_bytes: (hosts[0].outbound.sent - sent) / times.len().max(1) as u64,
            rejected: self.rejected,
            unknown: self.unknown,
            ..Figures::default()
        };
        let (work, each) = (self.cluster.work, |all| {
            all as f64 / times.len().max(1) as f64
        });
        [figures.messages, figures.bytes, figures.syncs] =
            [work.messages, work.bytes, work.syncs].map(each);
        let status = members[0].replica().status();
        let applied = members
            .iter()
            .map(|one| one.replica().applied().get())
            .min();
        figures.lag = status.committed.get().saturating_sub(applied.unwrap_or(0));
        figures.deposed = status.epoch != epoch || status.role != RoleKind::Leader;
        figures
    }

    /// Adds the outage and the lost writes to `figures`. Errors that the failure causes do not count.
    fn fail(&mut self, figures: Figures) -> Figures {
        self.cause_failure();
        let start = self.cluster.now;
        self.answers.clear();
        let settled = start + self.cluster.condition.failure.shows_within();
        while self.answers.last().is_none_or(|(sent, _)| *sent < settled) {
            if self.cluster.now.since(start) >= OUTAGE_MAX {
                return figures;
            }
            self.run_for(RETRY);
        }
        let times = || self.answers.iter().map(|(_, at)| *at);
        let gaps = times().zip([start].into_iter().chain(times()));
        let outage = gaps.map(|(at, before)| at.since(before)).max();
        let acknowledged = std::mem::take(&mut self.acknowledged);
        // A follower may answer before the leader has applied the entry.
        self.run_for(Duration::from_millis(500));
        let leader = self.leader().unwrap_or(1);
        let machine = self.cluster.members[leader].replica().machine();
        let lost = acknowledged
            .iter()
            .filter(|one| !machine.contains(one.write.0));
        Figures {
            outage,
            lost: lost.count(),
            ..figures
        }
    }

    fn cause_failure(&mut self) {
        let condition = &self.cluster.condition;
        let (failure, links) = (condition.failure, condition.failed_links());
        self.clients_move = !links.is_empty();
        match failure {
            Failure::Leader => self.kill(0),
            Failure::Follower => self.kill(self.cluster.hosts.len() - 1),
            Failure::CutOff => self.cut(&links),
            Failure::Partition => {
                self.cut(&links[..1]);
                self.run_for(FALLING_BEHIND);
                self.cut(&links[1..]);
            }
        }
    }

    fn cut(&mut self, links: &[[usize; 2]]) {
        for &[a, b] in links {
            self.cluster.set_cut(a, b, true);
        }
    }
}
