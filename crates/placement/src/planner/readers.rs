//! The hosts of a log's read copies. A working copy goes only once its successor is live.

use quorate_core::NodeId;

use super::needs::Case;
use super::{Goal, Need, Plan};
use crate::catalog::{CopyId, Log, Order};
use crate::report::Standing;
use crate::view::{Cause, Failures, Loads, Remedy, View};

/// Orders the next step for the read copies of each log, as far as the moves leave room for that.
pub(super) fn place(view: &View<'_>, plan: &mut Plan<'_>) {
    let logs = view
        .catalog
        .all_logs()
        .filter(|(_, log)| log.read_copies.is_some());
    for (id, log) in logs.clone() {
        let copy = CopyId::new(id, log.birth);
        for host in &log.readers {
            if view.heard.standing(*host, copy) == Standing::CatchingUp {
                plan.occupy(view, id, &[*host], true);
            }
        }
    }
    for (id, log) in logs {
        let copy = CopyId::new(id, log.birth);
        let Need::Move { hosts, .. } = view.need_of_readers(copy, log, &plan.loads) else {
            continue;
        };
        let new = hosts.iter().find(|host| !log.readers.contains(host));
        if new.is_none_or(|host| plan.occupy(view, id, &[*host], false)) {
            plan.shift(view.size(copy, log), &log.readers, &hosts);
            plan.orders.push(Order::Readers {
                log: id,
                after: log.placed,
                hosts,
            });
        }
    }
}

impl View<'_> {
    /// Returns the next step for the read copies of a log. A move names all their hosts.
    pub(crate) fn need_of_readers(&self, copy: CopyId, log: &Log, loads: &Loads) -> Need {
        let is_placed = log.history.is_some() && !log.is_restoring && log.change.is_none();
        let Some(wanted) = log.read_copies.as_ref().filter(|_| is_placed) else {
            return Need::Nothing;
        };
        let case = Case {
            view: self,
            copy,
            log,
            loads,
            failures: &Failures::new(),
        };
        if log.hosts.len() == 1 && wanted.zones().next().is_some() {
            // A sole voter asks nobody. On an older disk, it would commit other entries than they have applied.
            let why = Cause::ReadersOfSoleVoter;
            return case
                .unless_hindered(case.drop_readers(&[], false))
                .or(|| Need::Wait(Goal::ReadCopies.unmet(why)));
        }
        let mut fit = log.readers.clone();
        fit.retain(|host| case.must_leave(*host).is_none());
        fit.sort_by_key(|host| case.standing(*host));
        let mut kept = Vec::new();
        let mut missing = Vec::new();
        for zone in wanted.zones() {
            match fit.iter().position(|host| self.is_in(*host, zone)) {
                Some(place) => kept.push(fit.remove(place)),
                None => missing.push(zone),
            }
        }
        let need = case.add_reader(&missing);
        let lacks_host = !matches!(need, Need::Nothing);
        case.unless_hindered(need.or(|| case.drop_readers(&kept, lacks_host)))
    }

    fn is_in(&self, host: NodeId, zone: Option<&str>) -> bool {
        zone.is_none_or(|zone| zone == self.catalog.zone_of(host))
    }
}

impl Case<'_> {
    /// Returns the step that adds a copy in one of the zones that are `missing` one.
    fn add_reader(&self, missing: &[Option<&str>]) -> Need {
        let Self { view, log, .. } = *self;
        let leader = view.leader(self.copy, log);
        let is_reached =
            |host: &NodeId| leader.is_none_or(|leader| view.heard.are_linked(leader, *host));
        let mut need = Need::Nothing;
        for zone in missing {
            let unmet = Goal::ReadCopies.unmet(Cause::LacksReader {
                zone: zone.map(str::to_owned),
            });
            let free = view
                .candidates(log)
                .filter(|host| view.is_in(*host, *zone) && !view.catalog.is_on(log, *host));
            let others = [&log.hosts[..], &log.readers].concat();
            if let Some(new) =
                view.choose(free.filter(is_reached), &others, self.loads, self.failures)
            {
                let hosts = [&log.readers[..], &[new]].concat();
                return Need::Move { hosts, unmet };
            }
            // Voters spread over all zones, and may have taken the only host of this one. They serve its reads as well.
            let voters = log
                .hosts
                .iter()
                .filter(|host| zone.is_some() && view.is_in(**host, *zone));
            if voters.count() < missing.iter().filter(|other| *other == zone).count() {
                need = Need::Wait(unmet.with(Remedy::NoHostForReader));
            }
        }
        need
    }

    /// Returns the step that drops the copies beyond the `kept` ones, or the wait for one of those.
    fn drop_readers(&self, kept: &[NodeId], lacks_host: bool) -> Need {
        let late = kept.iter().find(|host| !self.is_live(**host));
        let mut hosts = self.log.readers.clone();
        hosts.retain(|host| {
            let is_needed_meanwhile = self.is_live(*host)
                && kept
                    .iter()
                    .any(|new| self.standing(*new) == Standing::CatchingUp);
            let may_return = lacks_host
                && self
                    .must_leave(*host)
                    .is_some_and(|unmet| unmet.goal != Goal::Drain);
            kept.contains(host) || is_needed_meanwhile || may_return
        });
        if hosts != self.log.readers {
            let unmet = Goal::ReadCopies.unmet(Cause::SpareReader);
            return Need::Move { hosts, unmet };
        }
        late.map_or(Need::Nothing, |host| {
            let view = self.view;
            let unmet = Goal::ReadCopies.unmet(view.explain(*host, self.copy));
            let is_braked = view.catalog.is_managed
                && view.is_braked()
                && self.standing(*host) == Standing::Silent;
            Need::Wait(unmet.with(is_braked.then(|| view.brake_on(*host))))
        })
    }
}
