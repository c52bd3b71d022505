//! Choice of hosts for shards as version 0.1.2 made it, for programs that call that.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Policy};

use super::{Catalog, Goal, Shard, ShardId};
use crate::store::Slots;

/// Slots that each host holds or leads.
type Load = BTreeMap<NodeId, u64>;

/// Returns the host with the least load that is `wanted`.
fn lightest(load: &Load, wanted: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
    let hosts = load.iter().filter(|(host, _)| wanted(host));
    hosts
        .min_by_key(|(_, slots)| **slots)
        .map(|(host, _)| *host)
}

/// Returns the number of slots, rounded so that the shards of one `CREATE` count as equal.
fn weight(goal: &Goal) -> u64 {
    let slots = u64::from(goal.slots.len()).max(1);
    let unit = 1 << slots.ilog2().saturating_sub(2);
    (slots + unit / 2) / unit * unit
}

fn add(load: &mut Load, host: NodeId, goal: &Goal) {
    load.entry(host).and_modify(|slots| *slots += weight(goal));
}

/// Moves the load of a shard between hosts.
fn shift(load: &mut Load, (from, to): (NodeId, NodeId), goal: &Goal) {
    load.entry(from).and_modify(|slots| *slots -= weight(goal));
    add(load, to, goal);
}

/// Returns the load that moving a shard would take from the fuller host, if that evens the two out.
fn relief(load: &Load, (from, to): (NodeId, NodeId), goal: &Goal) -> Option<u64> {
    let (from, to) = (load.get(&from)?, load.get(&to)?);
    (to + weight(goal) < *from).then(|| from - to)
}

impl Shard {
    /// Returns its present state as a goal, with its leader first. The first log counts as being on its `voters`.
    pub fn as_goal(&self, voters: &[NodeId]) -> Goal {
        let mut hosts = if self.hosts.is_empty() {
            voters.to_vec()
        } else {
            self.hosts.clone()
        };
        hosts.sort_by_key(|host| Some(*host) != self.leader);
        Goal::new(self.slots, self.policy, hosts)
    }
}

impl Catalog {
    /// Returns the slots that each of these hosts holds, unless it is drained.
    fn load<'a>(&self, hosts: &[NodeId], goals: impl Iterator<Item = &'a Goal>) -> Load {
        let hosts = hosts.iter().filter(|host| !self.drained.contains(host));
        let mut load: Load = hosts.map(|host| (*host, 0)).collect();
        for goal in goals {
            for host in &goal.hosts {
                add(&mut load, *host, goal);
            }
        }
        load
    }

    fn goals(&self, voters: &[NodeId]) -> BTreeMap<ShardId, Goal> {
        let shards = self.serving();
        shards.map(|(id, it)| (id, it.as_goal(voters))).collect()
    }

    /// Places the `count` shards of a new data set, each with so many `copies`, on the `hosts` in turn, the emptiest first.
    ///
    /// Returns `None` if too few of them are not drained.
    #[deprecated(note = "the server plans with `quorate_placement::Forecast`")]
    pub fn place(
        &self,
        policy: Policy,
        (count, copies): (u16, usize),
        hosts: &[NodeId],
    ) -> Option<Vec<Goal>> {
        let load = self.load(hosts, self.goals(&[]).values());
        let mut hosts: Vec<_> = load.keys().copied().collect();
        hosts.sort_by_key(|host| load[host]);
        let mut turns = hosts.iter().copied().cycle();
        let bound = |at: u16| (u32::from(Slots::COUNT) * u32::from(at) / u32::from(count)) as u16;
        let place = |at| {
            let slots = Slots::new(bound(at), bound(at + 1));
            Goal::new(slots, policy, turns.by_ref().take(copies).collect())
        };
        (copies <= hosts.len()).then(|| (0..count).map(place).collect())
    }

    /// Plans the changes that free drained hosts, and those that are not among the `hosts` of the cluster.
    ///
    /// With `evens`, each host also holds and leads about as many slots of each data set afterwards. One that does not speak
    /// Redis Cluster is not moved for that, because its clients would not follow. The first log has these `voters`.
    ///
    /// # Errors
    /// A shard for which too few hosts are left.
    #[deprecated(note = "the server plans with `quorate_placement::Forecast`")]
    pub fn rebalance(
        &self,
        (hosts, voters): (&[NodeId], &[NodeId]),
        evens: bool,
    ) -> Result<Vec<(ShardId, Goal)>, ShardId> {
        let before = self.goals(voters);
        let (mut load, mut goals) = (self.load(hosts, before.values()), before.clone());
        for (id, goal) in &mut goals {
            while let Some(at) = goal.hosts.iter().position(|it| !load.contains_key(it)) {
                let to = lightest(&load, |host| !goal.hosts.contains(host)).ok_or(*id)?;
                add(&mut load, to, goal);
                goal.hosts.remove(at);
                goal.hosts.push(to);
            }
        }
        let is_movable = |data_set: u16| evens && self.data_sets[&data_set].is_cluster;
        // Each data set is spread by itself, because slots say nothing about the sizes of different ones.
        for number in self.data_sets.keys().filter(|number| is_movable(**number)) {
            let own = goals
                .iter_mut()
                .filter(|(id, _)| self.shards[id].data_set == *number);
            let mut own: Vec<_> = own.map(|(_, goal)| goal).collect();
            own.sort_by_key(|goal| std::cmp::Reverse(goal.slots.len()));
            let mut held = self.load(hosts, own.iter().map(|goal| &**goal));
            even_copies(&mut own, &mut held);
            even_leaders(&mut own, &mut self.load(hosts, [].into_iter()));
        }
        // The first log is on all hosts, however few of them vote.
        let spreads = |id: &ShardId| {
            *id == ShardId::FIRST
                && hosts.len() > voters.len()
                && (is_movable(0) || !self.drained.is_empty())
        };
        let differs = |(id, goal): &(ShardId, Goal)| {
            let old = &before[id].hosts;
            spreads(id) || old[0] != goal.hosts[0] || !old.iter().all(|it| goal.hosts.contains(it))
        };
        Ok(goals.into_iter().filter(differs).collect())
    }
}

/// Each step lowers the sum of the squares of all loads, so this ends.
fn even_copies(goals: &mut [&mut Goal], load: &mut Load) {
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for goal in &mut *goals {
            let Some(to) = lightest(load, |host| !goal.hosts.contains(host)) else {
                continue;
            };
            let gain = |at: usize| Some((relief(load, (goal.hosts[at], to), goal)?, at));
            if let Some((_, at)) = (0..goal.hosts.len()).filter_map(gain).max() {
                shift(load, (goal.hosts[at], to), goal);
                (goal.hosts[at], has_moved) = (to, true);
            }
        }
    }
}

/// Passes leaderships along chains of shards, because the host that leads least need not share one with that which leads most.
fn even_leaders(goals: &mut [&mut Goal], leads: &mut Load) {
    for goal in &*goals {
        add(leads, goal.hosts[0], goal);
    }
    while let Some(chain) = leads.keys().find_map(|from| chain(goals, leads, *from)) {
        for (index, at) in chain {
            let goal = &mut *goals[index];
            shift(leads, (goal.hosts[0], goal.hosts[at]), goal);
            goal.hosts.swap(0, at);
        }
    }
}

/// Finds shards of one size, each with the place of its next leader, that pass load from a host to one with less.
fn chain(goals: &[&mut Goal], leads: &Load, from: NodeId) -> Option<Vec<(usize, usize)>> {
    let mut chains = vec![(from, Vec::<(usize, usize)>::new())];
    let mut next = 0;
    while let Some((host, steps)) = chains.get(next).cloned() {
        let size = steps.first().map(|(index, _)| weight(goals[*index]));
        let fits = |goal: &Goal| goal.hosts[0] == host && size.is_none_or(|it| it == weight(goal));
        for (index, goal) in goals.iter().enumerate().filter(|(_, goal)| fits(goal)) {
            for (at, to) in goal.hosts.iter().enumerate().skip(1) {
                let longer = || [&steps[..], &[(index, at)]].concat();
                if relief(leads, (from, *to), goal).is_some() {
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
