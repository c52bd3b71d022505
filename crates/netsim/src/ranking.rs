//! Measures many policies at once, and finds the best ones.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_core::{Policy, Protocol, ReadLevel, WriteAck};
use quorate_netsim::{Condition, Failure, Figures, OUTAGE_MAX, measure};

/// Share of the highest rate from which on a policy counts as equally good.
const TIE: f64 = 0.95;

/// A policy with its figures.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) policy: Policy,
    pub(crate) figures: Figures,
}

/// Returns the policy that acknowledges a write as soon as the primary has it.
pub(crate) fn lossy_policy() -> Policy {
    Policy {
        protocol: Protocol::PrimaryBackup,
        write_ack: WriteAck::One,
        read_level: ReadLevel::Local,
        ..Policy::default()
    }
}

/// Measures the policies on all processors. Leaves out those that find no leader.
pub(crate) fn measure_all(policies: &[Policy], condition: &Condition) -> Vec<Row> {
    let next = AtomicUsize::new(0);
    let work = || {
        let take = || policies.get(next.fetch_add(1, Ordering::Relaxed)).copied();
        let rows = std::iter::from_fn(take).filter_map(|policy| {
            let figures = measure(policy, condition)?;
            Some(Row { policy, figures })
        });
        rows.collect::<Vec<_>>()
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let mut rows: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads.min(policies.len()))
            .map(|_| scope.spawn(work))
            .collect();
        let joined = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        joined
            .flat_map(|rows| rows.expect("no measurement panics"))
            .collect()
    });
    rows.sort_by_key(|row| policies.iter().position(|policy| *policy == row.policy));
    rows
}

/// Returns `true` if `rate` is as good as `best`.
pub(crate) fn ties(rate: f64, best: f64) -> bool {
    rate >= best * TIE
}

/// Returns the rows of the best policies among those that lose nothing.
pub(crate) fn winners<'a>(rows: &'a [Row], condition: &Condition) -> Vec<&'a Row> {
    let safe = rows
        .iter()
        .filter(|row| row.policy.write_ack == WriteAck::Quorum);
    if condition.failure == Failure::Partition {
        return safe.filter(|row| row.figures.outage.is_some()).collect();
    }
    let best = safe.clone().map(|row| row.figures.rate).fold(0.0, f64::max);
    safe.filter(|row| ties(row.figures.rate, best)).collect()
}

impl Row {
    /// Returns the policy as `--policy` takes it, without the defaults at its end.
    pub(crate) fn name(&self) -> String {
        let Policy {
            protocol,
            strategy,
            write_ack,
            read_level,
            ..
        } = self.policy;
        if write_ack == WriteAck::Quorum {
            format!("{protocol}/{strategy}")
        } else {
            format!("{protocol}/{strategy}/{write_ack}/{read_level}")
        }
    }

    /// Returns the time without service in milliseconds.
    pub(crate) fn outage(&self) -> String {
        let never = || format!("over {}", millis(OUTAGE_MAX));
        self.figures.outage.map_or_else(never, millis)
    }
}

/// Returns milliseconds, with a decimal if there are less than ten.
pub(crate) fn millis(time: Duration) -> String {
    let millis = time.as_secs_f64() * 1000.0;
    format!("{millis:.*}", usize::from(millis < 10.0))
}
