//! Orders that seal a log for another protocol, and that begin its next generation.

use quorate_core::NodeId;

use super::{Need, Plan};
use crate::catalog::{CopyId, Log, Order, Succession};
use crate::report::{SealStep, Standing, StoredSeal};
use crate::view::{Failures, View};

/// Number of logs that are sealed at once. More would lengthen each other's pauses. Seals
/// that are stuck count, too, so that one cause cannot stop all logs.
const SEALS_MAX: usize = 4;

/// Orders the seals that can begin.
pub(super) fn seal(view: &View<'_>, plan: &mut Plan<'_>) {
    let catalog = view.catalog;
    let logs = catalog
        .all_logs()
        .filter(|(_, log)| log.wanted_policy.is_some());
    let logs = logs.map(|(id, log)| (CopyId::new(id, log.birth), log));
    let mut room = view.room_for_seals();
    for (copy, log) in logs.filter(|(_, log)| !catalog.is_sealing(log)) {
        match (view.sealer(copy, log), catalog.switch_of(log)) {
            (Ok(leader), _) if room > 0 => {
                room -= 1;
                plan.orders.push(Order::Seal {
                    log: copy.log,
                    after: log.placed,
                    leader,
                });
            }
            // The policy stays the goal.
            (Err(why), Some(number)) if may_need_move(view, plan, copy, log) => {
                plan.orders.push(Order::Undo(number, why));
            }
            _ => {}
        }
    }
}

fn may_need_move(view: &View<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> bool {
    let is_down = |host: &NodeId| view.heard.standing(*host, copy) >= Standing::Stalled;
    !log.may_be_sealed()
        || log.hosts.iter().any(is_down)
        || matches!(
            view.need(copy, log, plan.loads(), &Failures::new()),
            Need::Move { .. }
        )
}

/// Orders the next generation of each log whose voters agree on its seal.
pub(super) fn succeed(view: &View<'_>, orders: &mut Vec<Order>) {
    for (number, change) in view
        .catalog
        .open_changes()
        .filter(|(_, change)| change.is_sealing())
    {
        let log = &view.catalog.logs[&change.log];
        let succession = view.succession(CopyId::new(change.log, log.birth), log);
        orders.extend(succession.map(|succession| Order::Succeed(number, succession)));
    }
}

impl View<'_> {
    /// Returns the number of further logs that may be sealed now.
    pub(crate) fn room_for_seals(&self) -> usize {
        let changes = self.catalog.open_changes();
        SEALS_MAX.saturating_sub(changes.filter(|(_, change)| change.is_sealing()).count())
    }

    /// Returns the host that can seal a log now, or the reason to wait.
    pub(crate) fn sealer(&self, copy: CopyId, log: &Log) -> Result<NodeId, String> {
        if log.change != self.catalog.switch_of(log) || !log.may_be_sealed() {
            return Err("it is not settled on its hosts yet".to_owned());
        }
        if let Some(host) = log
            .hosts
            .iter()
            .find(|host| self.heard.standing(**host, copy) != Standing::Live)
        {
            return Err(self.explain(*host, copy).what());
        }
        for &host in &log.hosts {
            let why = match self.seal_step(host, copy, log) {
                Some(SealStep::Ready) => continue,
                Some(SealStep::Unproven) => "has yet to show that it can store a snapshot",
                Some(SealStep::Impossible) => "cannot change its protocol",
                // The catalog of this host is behind.
                Some(SealStep::Storing | SealStep::Stored(_)) => "is sealed already",
                None => "has not heard of that",
            };
            return Err(format!("the copy on host {host} {why}"));
        }
        self.leader(copy, log)
            .ok_or_else(|| "it has no leader".to_owned())
    }

    /// Returns the step of a copy that counts in the present generation of its log.
    fn seal_step(&self, host: NodeId, copy: CopyId, log: &Log) -> Option<SealStep> {
        let sealing = self.heard.copy(host, copy)?.progress.sealing?;
        (sealing.generation == log.generation_number()).then_some(sealing.step)
    }

    /// Returns the voters that have stored a seal of the present generation.
    pub(crate) fn stored_seals(&self, copy: CopyId, log: &Log) -> Vec<(NodeId, StoredSeal)> {
        let stored = |host: &NodeId| match self.seal_step(*host, copy, log)? {
            SealStep::Stored(stored) => Some((*host, stored)),
            _ => None,
        };
        log.hosts.iter().filter_map(stored).collect()
    }

    /// Returns `true` if the leader of a log has waited at a seal for longer than that should take.
    pub(crate) fn is_long_sealed(&self, copy: CopyId, log: &Log) -> bool {
        let leader = self
            .lead(copy, log)
            .and_then(|(host, _)| self.heard.copy(host, copy));
        let sealing = leader.and_then(|report| report.progress.sealing);
        sealing.is_some_and(|sealing| sealing.is_late)
    }

    /// Returns the decision on a sealed log, once a majority has stored one seal. That a seal is
    /// committed is not enough: at `one` or `none`, a promotion can lose it.
    pub(crate) fn succession(&self, copy: CopyId, log: &Log) -> Option<Succession> {
        let mut voters = self.stored_seals(copy, log);
        let seals = voters.iter().map(|(_, stored)| stored.seal);
        let has_majority =
            |seal: &_| 2 * seals.clone().filter(|other| other == seal).count() > log.hosts.len();
        let seal = seals.clone().find(has_majority)?;
        voters.retain(|(_, stored)| stored.seal == seal);

        // The leader should stay, because its clients are there.
        let present = self.leader(copy, log);
        let is_storing =
            present.and_then(|host| self.seal_step(host, copy, log)) == Some(SealStep::Storing);
        if is_storing && !self.is_long_sealed(copy, log) {
            return None;
        }
        let rank = |host| (Some(host) != present, Some(host) != log.leader);
        let (leader, of_leader) = voters.iter().min_by_key(|(host, _)| rank(*host))?;
        Some(Succession {
            seal,
            round: voters.iter().map(|(_, stored)| stored.round).max()?,
            leader: *leader,
            leader_life: of_leader.life,
        })
    }
}
