//! Moves and leaders that even out the hosts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_core::{NodeId, Timestamp};

use crate::catalog::{CopyId, HostState, Log, LogId, sorted};
use crate::view::{Loads, View};

/// Time for which a log stays after it was moved to even out the hosts, in milliseconds.
const REST_MILLIS: u64 = 10 * 60 * 1000;

/// Log that may move, with the hosts that it has in the plan.
struct Movable<'a> {
    id: LogId,
    log: &'a Log,
    size: u64,
    hosts: Vec<NodeId>,
}

/// Returns the logs that have to move until no host is much fuller than another, with their hosts.
///
/// It plans all moves at once, and always takes from the fullest host and gives to the emptiest. So
/// no copy goes to a host that has to pass it on, and a log moves all its copies in one change.
pub(super) fn even_copies(
    view: &View<'_>,
    mut loads: Loads,
    wall: Timestamp,
    is_free: impl Fn(LogId) -> bool,
) -> Vec<(LogId, Vec<NodeId>)> {
    // A full host takes no copy, but gives copies away.
    loads.retain(|host, _| view.is_working(*host));
    let mut logs = movable(view, wall, is_free);
    // Indexes of the logs on each host.
    let mut held = BTreeMap::<NodeId, Vec<usize>>::new();
    for (index, one) in logs.iter().enumerate().rev() {
        one.hosts
            .iter()
            .for_each(|it| held.entry(*it).or_default().push(index));
    }
    // Each step lowers the sum of the squares of all loads, so this ends.
    while let Some((from, at, to)) = next_move(view, &loads, &logs, &held) {
        let index = held.entry(from).or_default().remove(at);
        let one = &mut logs[index];
        one.hosts.retain(|it| *it != from);
        one.hosts.push(to);
        held.entry(to).or_default().insert(0, index);
        *loads.entry(from).or_default() -= one.size;
        *loads.entry(to).or_default() += one.size;
    }
    let planned = logs.into_iter().map(|it| (it.id, it.log, sorted(it.hosts)));
    let moved = planned.filter(|(_, log, hosts)| log.hosts != *hosts);
    moved.map(|(id, _, hosts)| (id, hosts)).collect()
}

/// Returns `true` unless a log has recently moved to even out the hosts.
pub(super) fn has_rested(log: &Log, wall: Timestamp) -> bool {
    log.evened_at
        .is_none_or(|at| at.plus_millis(REST_MILLIS) <= wall)
}

/// Returns the logs that may move, the largest first.
fn movable<'a>(
    view: &View<'a>,
    wall: Timestamp,
    is_free: impl Fn(LogId) -> bool,
) -> Vec<Movable<'a>> {
    let is_movable = |(id, log): &(LogId, &Log)| {
        let copy = CopyId::new(*id, log.birth);
        let has_rested = has_rested(log, wall);
        let is_in_order = log.change.is_none() && log.wanted_hosts.is_empty();
        // On a full disk, a copy is stalled because it cannot save its state. A move mends that.
        let is_well = |host: &NodeId| {
            view.heard.is_live(*host, copy)
                || (view.is_full(*host) && view.heard.counts(*host, copy))
        };
        let is_whole = log.hosts.iter().all(is_well) && log.hosts.len() == log.copies.into();
        let is_led = view.leader(copy, log).is_some();
        has_rested && is_in_order && is_whole && is_led && !log.is_pinned && is_free(*id)
    };
    let movable = |(id, log): (LogId, &'a Log)| Movable {
        id,
        log,
        size: view.size(CopyId::new(id, log.birth), log),
        hosts: log.hosts.clone(),
    };
    let mut logs: Vec<_> = view
        .catalog
        .all_logs()
        .filter(is_movable)
        .map(movable)
        .collect();
    logs.sort_by_key(|it| Reverse(it.size));
    logs
}

/// Returns a host, the place of a log among those that it holds, and the host that gets that copy.
fn next_move(
    view: &View<'_>,
    loads: &Loads,
    logs: &[Movable<'_>],
    held: &BTreeMap<NodeId, Vec<usize>>,
) -> Option<(NodeId, usize, NodeId)> {
    let mut hosts: Vec<_> = loads.iter().map(|(host, load)| (*load, *host)).collect();
    hosts.sort_unstable();
    for &(full, from) in hosts.iter().rev() {
        // Small gaps stay, so that logs do not go back and forth as their sizes vary.
        for &(empty, to) in hosts
            .iter()
            .take_while(|it| it.0 + (full / 10).max(1) < full)
        {
            let fits = |index: &usize| {
                let one = &logs[*index];
                one.size < full - empty && may_swap(view, one, from, to)
            };
            if let Some(at) = held.get(&from).and_then(|all| all.iter().rposition(fits)) {
                return Some((from, at, to));
            }
        }
    }
    None
}

/// Returns `true` if a log can move a copy without missing another goal.
fn may_swap(view: &View<'_>, one: &Movable<'_>, from: NodeId, to: NodeId) -> bool {
    let (log, hosts, catalog) = (one.log, &one.hosts, view.catalog);
    let stays_in_zone = catalog.zone_of(from) == catalog.zone_of(to);
    let keeps_zones = || {
        let leads_here = log.leader_zone.as_deref() == Some(catalog.zone_of(from));
        !leads_here && view.neighbours(to, hosts) <= view.neighbours(from, hosts)
    };
    let is_named = log.is_leader_named && log.leader == Some(from);
    !hosts.contains(&to)
        && !log.readers.contains(&to)
        && !is_named
        && (stays_in_zone || keeps_zones())
        && view.can_take(to, log)
        && view.cut_links(to, hosts) == 0
}

/// Returns the logs that should prefer another leader. If it `evens`, no host keeps two more than
/// another could take.
///
/// A silent host stays preferred, so that it gets its logs back after a restart.
pub(super) fn choose_leaders(
    view: &View<'_>,
    evens: bool,
    is_live: impl Fn(NodeId, CopyId) -> bool,
) -> Vec<(LogId, NodeId)> {
    let (mut leads, mut chosen) = (view.leads(), Vec::new());
    let logs = view.catalog.all_logs();
    for (id, log) in logs.filter(|(_, log)| log.history.is_some() && log.change.is_none()) {
        let copy = CopyId::new(id, log.birth);
        let is_fit = |host: &NodeId| view.is_usable(*host) && is_live(*host, copy);
        let Some(best) = view.choose_leader(log, log.hosts.iter().copied().filter(is_fit), &leads)
        else {
            continue;
        };
        let count = |host| leads.get(&host).copied().unwrap_or(0);
        let present = log
            .leader
            .filter(|it| view.catalog.state_of(*it) == HostState::Active);
        let is_better = present.is_none_or(|present| {
            let in_zone = [present, best].map(|it| view.is_in_leader_zone(it, log));
            let is_uneven = evens && in_zone[0] == in_zone[1] && count(best) + 1 < count(present);
            !log.is_leader_named && (in_zone == [false, true] || is_uneven)
        });
        if is_better {
            log.leader.inspect(|it| *leads.entry(*it).or_default() -= 1);
            *leads.entry(best).or_default() += 1;
            chosen.push((id, best));
        }
    }
    chosen
}
