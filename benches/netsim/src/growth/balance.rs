//! Even spread of the copies and leaders of shards that have about the same size.
//!
//! The server's planner needs the reports of running hosts, which this model does not have.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_core::NodeId;
use quorate_kv::catalog::{Catalog, Goal, ShardId};

/// Number of the shards that each host holds, or leads.
type Load = BTreeMap<NodeId, usize>;

/// Change of the leader of one shard.
#[derive(Clone, Copy)]
struct Transfer {
    /// Index of the shard's goal.
    shard: usize,
    /// Index of the next leader among the hosts of that goal.
    leader: usize,
}

/// Returns the changes after which all `hosts` hold and lead about as many shards.
pub(super) fn moves(catalog: &Catalog, hosts: &[NodeId]) -> Vec<(ShardId, Goal)> {
    let present = catalog
        .serving()
        .map(|(id, shard)| (id, shard.as_goal(&[])));
    let mut planned: Vec<_> = present.collect();
    let mut goals: Vec<_> = planned.iter_mut().map(|(_, goal)| goal).collect();
    goals.sort_by_key(|goal| Reverse(goal.slots.len()));
    even_copies(&mut goals, hosts);
    even_leaders(&mut goals, hosts);
    planned.retain(|(id, goal)| {
        let before = catalog.shards[id].as_goal(&[]).hosts;
        before[0] != goal.hosts[0] || !before.iter().all(|host| goal.hosts.contains(host))
    });
    planned
}

/// Counts how often each of the `hosts` is among the `used` ones.
fn count<'a>(hosts: &[NodeId], used: impl Iterator<Item = &'a NodeId>) -> Load {
    let mut load: Load = hosts.iter().map(|host| (*host, 0)).collect();
    for host in used {
        *load.entry(*host).or_default() += 1;
    }
    load
}

fn shift(load: &mut Load, from: NodeId, to: NodeId) {
    *load.entry(from).or_default() -= 1;
    *load.entry(to).or_default() += 1;
}

/// Returns `true` if two hosts are more even once one has passed a shard to the other.
fn evens_out(load: &Load, from: NodeId, to: NodeId) -> bool {
    load[&to] + 1 < load[&from]
}

/// Moves copies from the fullest host of each shard to the emptiest other host.
fn even_copies(goals: &mut [&mut Goal], hosts: &[NodeId]) {
    let mut load = count(hosts, goals.iter().flat_map(|goal| &goal.hosts));
    // Each move lowers the sum of the squares of all loads, so this ends.
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for goal in &mut *goals {
            let others = hosts.iter().filter(|host| !goal.hosts.contains(host));
            let emptiest = others.min_by_key(|host| load[host]);
            let fullest = goal.hosts.iter_mut().max_by_key(|host| load[&**host]);
            if let (Some(from), Some(&to)) = (fullest, emptiest)
                && evens_out(&load, *from, to)
            {
                shift(&mut load, *from, to);
                *from = to;
                has_moved = true;
            }
        }
    }
}

/// Passes leaderships along chains of shards, because the hosts that lead most and least need not
/// share a shard.
fn even_leaders(goals: &mut [&mut Goal], hosts: &[NodeId]) {
    let mut leads = count(hosts, goals.iter().map(|goal| &goal.hosts[0]));
    while let Some(chain) = hosts.iter().find_map(|from| chain(goals, &leads, *from)) {
        for Transfer { shard, leader } in chain {
            let hosts = &mut goals[shard].hosts;
            shift(&mut leads, hosts[0], hosts[leader]);
            hosts.swap(0, leader);
        }
    }
}

/// Finds the shortest chain of transfers that passes a leadership to a host which leads fewer shards.
fn chain(goals: &[&mut Goal], leads: &Load, from: NodeId) -> Option<Vec<Transfer>> {
    let mut chains = vec![(from, Vec::new())];
    let mut next = 0;
    while let Some((host, transfers)) = chains.get(next).cloned() {
        let numbered = goals.iter().enumerate();
        for (shard, goal) in numbered.filter(|(_, goal)| goal.hosts[0] == host) {
            for (leader, to) in goal.hosts.iter().enumerate().skip(1) {
                let longer = || [&transfers[..], &[Transfer { shard, leader }]].concat();
                if evens_out(leads, from, *to) {
                    return Some(longer());
                } else if chains.iter().all(|(seen, _)| seen != to) {
                    chains.push((*to, longer()));
                }
            }
        }
        next += 1;
    }
    None
}
