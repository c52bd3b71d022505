//! Moves and leaders that even out the hosts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_core::{NodeId, Timestamp};

use super::survey::{Loads, Survey};
use crate::catalog::{CopyId, HostState, Log, LogId, sorted};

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
    survey: &Survey<'_>,
    mut loads: Loads,
    wall: Timestamp,
    is_free: impl Fn(LogId) -> bool,
) -> Vec<(LogId, Vec<NodeId>)> {
    loads.retain(|host, _| survey.is_usable(*host));
    let mut logs = movable(survey, wall, is_free);
    // Indexes of the logs on each host.
    let mut held = BTreeMap::<NodeId, Vec<usize>>::new();
    for (index, one) in logs.iter().enumerate().rev() {
        one.hosts
            .iter()
            .for_each(|it| held.entry(*it).or_default().push(index));
    }
    // Each step lowers the sum of the squares of all loads, so this ends.
    while let Some((from, at, to)) = next_move(survey, &loads, &logs, &held) {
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

/// Returns the logs that may move, the largest first.
fn movable<'a>(
    survey: &Survey<'a>,
    wall: Timestamp,
    is_free: impl Fn(LogId) -> bool,
) -> Vec<Movable<'a>> {
    let is_movable = |(id, log): &(LogId, &Log)| {
        let copy = CopyId::new(*id, log.birth);
        let has_rested = log
            .evened_at
            .is_none_or(|at| at.plus_millis(REST_MILLIS) <= wall);
        let is_in_order = log.change.is_none() && log.wanted_hosts.is_empty();
        let is_whole =
            survey.live(copy, log) == log.copies.into() && log.hosts.len() == log.copies.into();
        let is_led = survey.leader(copy, log).is_some();
        has_rested && is_in_order && is_whole && is_led && !log.is_pinned && is_free(*id)
    };
    let movable = |(id, log): (LogId, &'a Log)| Movable {
        id,
        log,
        size: survey.size(CopyId::new(id, log.birth), log),
        hosts: log.hosts.clone(),
    };
    let mut logs: Vec<_> = survey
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
    survey: &Survey<'_>,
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
                one.size < full - empty && may_swap(survey, one, from, to)
            };
            if let Some(at) = held.get(&from).and_then(|all| all.iter().rposition(fits)) {
                return Some((from, at, to));
            }
        }
    }
    None
}

/// Returns `true` if a log can move a copy without missing another goal.
fn may_swap(survey: &Survey<'_>, one: &Movable<'_>, from: NodeId, to: NodeId) -> bool {
    let (log, hosts, catalog) = (one.log, &one.hosts, survey.catalog);
    let stays_in_zone = catalog.zone_of(from) == catalog.zone_of(to);
    let keeps_zones = || {
        let leads_here = log.leader_zone.as_deref() == Some(catalog.zone_of(from));
        !leads_here && survey.neighbours(to, hosts) <= survey.neighbours(from, hosts)
    };
    let is_named = log.is_leader_named && log.leader == Some(from);
    !hosts.contains(&to)
        && !is_named
        && (stays_in_zone || keeps_zones())
        && survey.can_take(to, log)
        && survey.cut_links(to, hosts) == 0
}

/// Returns the logs that should prefer another leader. If it `evens`, no host keeps two more than
/// another could take.
///
/// A silent host stays preferred, so that it gets its logs back after a restart.
pub(super) fn choose_leaders(
    survey: &Survey<'_>,
    evens: bool,
    is_live: impl Fn(NodeId, CopyId) -> bool,
) -> Vec<(LogId, NodeId)> {
    let (mut leads, mut chosen) = (survey.leads(), Vec::new());
    let logs = survey.catalog.all_logs();
    for (id, log) in logs.filter(|(_, log)| log.history.is_some() && log.change.is_none()) {
        let copy = CopyId::new(id, log.birth);
        let is_fit = |host: &NodeId| survey.is_usable(*host) && is_live(*host, copy);
        let Some(best) =
            survey.choose_leader(log, log.hosts.iter().copied().filter(is_fit), &leads)
        else {
            continue;
        };
        let count = |host| leads.get(&host).copied().unwrap_or(0);
        let present = log
            .leader
            .filter(|it| survey.catalog.state_of(*it) == HostState::Active);
        let is_better = present.is_none_or(|present| {
            let in_zone = [present, best].map(|it| survey.is_in_leader_zone(it, log));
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
