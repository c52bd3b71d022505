//! Comparison of what the view says about each log with what becomes of real writes.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestError, WriteAck};
use quorate_placement::{CopyId, Finding, LogHealth, LogId};

use super::driver::{Awaited, TIMEOUT};
use crate::Moment;
use crate::checker::Violation;
use crate::world::{World, index};

/// Time in which the view has to agree with the writes. A copy calls itself stalled after 5 s, and
/// a promotion or a move may change the truth meanwhile.
const RESTING: Duration = Duration::from_secs(16);

/// Rounds of one write to each copy that takes requests.
#[derive(Default)]
pub(super) struct Probe {
    /// Beginning of the first round, and of the present one.
    began: Option<Moment>,
    round: Option<Moment>,
    /// Logs that have taken a write in this round, or refused one for lack of room.
    served: BTreeSet<usize>,
    /// Logs on which the view and the writes have agreed.
    agreed: BTreeSet<usize>,
    pub(super) promised: Option<Promise>,
}

/// Logs that must take writes, and the invariant that says so.
pub(super) struct Promise {
    pub(super) invariant: &'static str,
    pub(super) logs: BTreeSet<usize>,
}

impl Probe {
    pub(super) fn on_answer(&mut self, log: usize, failure: Option<RequestError>) {
        // The write closes a session that does not exist. It learns that when it is applied.
        if matches!(
            failure,
            None | Some(RequestError::Session(_) | RequestError::NoRoom)
        ) {
            self.served.insert(log);
        }
    }

    /// Takes the next step. Returns `true` once the view is right about each log.
    pub(super) fn step(world: &mut World<'_>) -> Result<bool, Violation> {
        let now = world.now;
        let cluster = world.cluster();
        let exists =
            |log: &usize| *log == 0 || cluster.truth.log_of(cluster.logs[*log].copy).is_some();
        let open = (0..cluster.logs.len())
            .filter(|log| exists(log) && !cluster.probe.agreed.contains(log));
        let open: Vec<_> = open.collect();
        let Some(round) = cluster.probe.round else {
            return Self::begin_round(world, &open).map(|()| false);
        };
        if now < round.after(TIMEOUT) && !open.iter().all(|log| cluster.probe.served.contains(log))
        {
            return Ok(false);
        }
        let is_late = cluster
            .probe
            .began
            .is_some_and(|began| began.after(RESTING) <= now);
        let mut is_done = true;
        for log in open {
            match Self::compare(world, log) {
                Ok(serves) => {
                    world.cluster_mut().probe.agreed.insert(log);
                    if !serves {
                        world.trace.mark("the view knew that a log took no writes");
                    }
                }
                Err(violation) if is_late => return Err(violation),
                Err(_) => is_done = false,
            }
        }
        world.cluster_mut().probe.round = None;
        if is_done {
            world.cluster_mut().probe = Self::default();
        }
        Ok(is_done)
    }

    fn begin_round(world: &mut World<'_>, logs: &[usize]) -> Result<(), Violation> {
        let now = world.now;
        let this = &mut world.cluster_mut().probe;
        this.began.get_or_insert(now);
        this.round = Some(now);
        this.served.clear();
        for log in logs {
            for at in world.places_of(*log) {
                let driver = world.hosts[at.host].driver.as_ref();
                let takes_orders =
                    *log == 0 && driver.is_some_and(|driver| driver.keeper.is_confirmed());
                if world[at].running.is_some() && (takes_orders || world.is_served(at)) {
                    world.touch(at, Awaited::Probe(*log))?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether a log has taken a write, if all hosts say the same.
    fn compare(world: &World<'_>, log: usize) -> Result<bool, Violation> {
        let cluster = world.cluster();
        let facts = &cluster.logs[log];
        let serves = cluster.probe.served.contains(&log);
        if !serves && facts.policy.write_ack != WriteAck::Quorum {
            // Its engines wait for a quorum, although the keepers are told of another level.
            return Ok(false);
        }
        let says = |(host, health): (NodeId, LogHealth)| {
            let LogHealth {
                id,
                serves,
                leader,
                unmet,
                ..
            } = health;
            format!("host {host} says of log {id}: serves {serves}, leader {leader:?}, {unmet:?}")
        };
        let mut views = views_of(world, facts.copy);
        if let Some(promise) = &cluster.probe.promised
            && !serves
            && promise.logs.contains(&log)
        {
            let what = views.next().map_or_default(says);
            return Err(Violation::new(promise.invariant, what));
        }
        match views.find(|(_, health)| health.serves != serves) {
            Some(wrong) => Err(Violation::new(
                "a log serves exactly if a write succeeds (G11)",
                says(wrong),
            )),
            None => Ok(serves),
        }
    }
}

/// Returns the health of a log on each host that has the latest catalog, and no cut link.
pub(super) fn views_of<'a>(
    world: &'a World<'_>,
    copy: CopyId,
) -> impl Iterator<Item = (NodeId, LogHealth)> + 'a {
    let truth = &world.cluster().truth;
    let keepers = truth.members().filter_map(|(host, _)| {
        let keeper = &world.hosts[world.places[index(host)]]
            .driver
            .as_ref()?
            .keeper;
        let is_informed =
            keeper.catalog().serial == truth.serial && !world.network.has_cut(index(host));
        is_informed.then(|| (host, keeper.view()))
    });
    let views: Vec<_> = keepers.collect();
    views.into_iter().filter_map(move |(host, view)| {
        let health = match copy.log {
            LogId::CATALOG => &view.catalog,
            id => view.logs.iter().find(|log| log.id == id)?,
        };
        Some((host, health.clone()))
    })
}

/// Returns `true` if there are such hosts, and each has such a finding for a goal that a log misses.
pub(super) fn view_says(world: &World<'_>, copy: CopyId, fits: impl Fn(&Finding) -> bool) -> bool {
    let mut views = views_of(world, copy).peekable();
    views.peek().is_some()
        && views.all(|(_, health)| {
            let mut findings = health.findings.iter();
            findings.any(|finding| finding.goal.is_some() && fits(finding))
        })
}
