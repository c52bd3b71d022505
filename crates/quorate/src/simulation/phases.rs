//! Phases of the changes in a catalog, at which drawn faults aim.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_placement::{ChangeState, Log, LogId};

use super::Simulation;
use crate::Catalog;

/// Longest wait for a phase to begin.
const AWAITED_FOR: Duration = Duration::from_secs(3);

/// Returns the phase of the change that a log is in, if it is in one.
#[cfg_attr(
    not(feature = "simulation-internals"),
    allow(unreachable_pub, reason = "only `internals` exports it")
)]
pub fn phase_of(catalog: &Catalog, log: &Log) -> Option<&'static str> {
    let change = log.change.and_then(|number| catalog.changes.get(&number));
    Some(match change {
        _ if log.history.is_none() && log.is_restoring => "import",
        _ if log.history.is_none() => "founding",
        _ if log.is_restoring => "filling of a restored log",
        Some(change) if change.is_sealing() => "seal",
        Some(change) if change.policy.is_some() => "preparation of a seal",
        Some(change) if change.state == ChangeState::Waiting => "start of a move",
        Some(_) => "move",
        None if !log.leaving.is_empty() => "end of a move",
        None => return None,
    })
}

fn phases(catalog: &Catalog) -> BTreeSet<(LogId, &'static str)> {
    let logs = catalog.logs.iter();
    logs.filter_map(|(id, log)| Some((*id, phase_of(catalog, log)?)))
        .collect()
}

/// Returns the hosts that take part in the change of a log. Those with a special role come twice.
fn hosts_of(catalog: &Catalog, log: &Log) -> Vec<u64> {
    let mut hosts = [&log.hosts[..], &log.leaving].concat();
    hosts.extend(log.leader.into_iter().chain(log.restorer()));
    if let Some(change) = log.change.and_then(|number| catalog.changes.get(&number)) {
        hosts.extend(&change.hosts);
    }
    hosts.into_iter().map(|host| host.0).collect()
}

impl Simulation {
    /// Waits a while for a phase to begin. Returns the hosts that take part in it.
    pub(super) fn await_phase(&mut self) -> Option<Vec<u64>> {
        let until = self.elapsed() + AWAITED_FOR;
        self.record.phase.take();
        let mut before = self.newest_catalog();
        while self.elapsed() < until {
            self.step();
            if let Some((phase, host)) = self.record.phase.take()
                && self.aims_at(phase)
            {
                return Some(vec![host]);
            }
            let catalog = self.newest_catalog();
            if catalog.serial <= before.serial {
                continue;
            }
            if let Some((id, phase)) = phases(&catalog).difference(&phases(&before)).next()
                && self.aims_at(phase)
            {
                return Some(hosts_of(&catalog, &catalog.logs[id]));
            }
            before = catalog;
        }
        None
    }

    /// Decides whether a fault falls into a phase that has begun. One that was hit before mostly
    /// passes, or the frequent phases and the first of each change would get all faults.
    fn aims_at(&mut self, phase: &str) -> bool {
        let mut reached = self.record.reached.borrow_mut();
        let state = format!("a fault in the {phase}");
        let aims = self
            .rng
            .one_in(if reached.contains(&state) { 16 } else { 2 });
        reached.extend(aims.then_some(state));
        aims
    }
}
