//! Catalog of a cluster: its data sets, their shards, and the changes to them.
//!
//! The catalog is part of the state of the first log, of which every host is a member. It says what should be, and
//! each host makes its logs follow. [`ClusterCatalog`] adds hosts and goals to it. It decides every change: an entry of the catalog
//! completes or undoes it, and only then do the shards get their slots.
//!
//! The types are stored in snapshots and commands, so their fields and variants never change.

mod cluster;
mod former;
mod order;
mod policy;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_core::{NodeId, Policy, Position};
use serde::{Deserialize, Serialize};

pub use self::cluster::{ClusterCatalog, ClusterOrder};
pub use self::order::Order;
use crate::store::Slots;

/// Number of a shard. It is never used again.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ShardId(u32);

impl ShardId {
    /// The first log. It holds database 0 until that is moved.
    pub const FIRST: Self = Self(0);

    /// Returns the shard with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns its number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Data sets, shards and changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Catalog {
    /// Data sets by the number that `SELECT` takes.
    pub data_sets: BTreeMap<u16, DataSet>,
    /// Shards, also those that are still being filled.
    pub shards: BTreeMap<ShardId, Shard>,
    /// Open changes and the last ended ones, by their numbers.
    pub changes: BTreeMap<u32, Change>,
    /// Hosts that get no shards.
    pub drained: BTreeSet<NodeId>,
    /// Number of the last shard that was made.
    pub last_shard: ShardId,
    /// Number of the last change that was ordered.
    pub last_change: u32,
}

/// Keys that one `SELECT` reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DataSet {
    /// `true` if the keys of a command have to be in one slot, so that there can be several shards.
    pub is_cluster: bool,
    /// Distance of its own port from the client port of each host. Zero if it has none.
    pub port_offset: u16,
}

/// Log that holds some slots of a data set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Shard {
    /// Its data set.
    pub data_set: u16,
    /// Its policy.
    pub policy: Policy,
    /// Slots that it is granted. None while it is being filled.
    pub slots: Slots,
    /// Number of that grant. It rises at the end of each copy from or to this shard.
    pub generation: u64,
    /// Hosts that serve it, in ascending order. None for the first log, which is on all.
    pub hosts: Vec<NodeId>,
    /// Hosts that no longer serve it, and may still be members of its log.
    pub leaving: Vec<NodeId>,
    /// Number of the last change that has moved it to other hosts, or tried to.
    pub placed: u32,
    /// Log index of a committed configuration with only its `hosts`.
    pub settled: Position,
    /// Its last known leader. `None` until its log is founded.
    pub leader: Option<NodeId>,
    /// Number that is added to its log indexes for clients, so that the fence of a key never falls.
    pub index_base: u64,
}

/// Change of one shard. A shard has at most one open change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The shard.
    pub shard: ShardId,
    /// Its goal.
    pub goal: Goal,
    /// The new shard, if slots are copied.
    pub target: Option<ShardId>,
    /// Its state.
    pub state: State,
}

/// State that a shard, or a part of it, is to reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Goal {
    /// Its last slots, or all.
    pub slots: Slots,
    /// Their policy.
    pub policy: Policy,
    /// Their hosts. The first is to lead.
    pub hosts: Vec<NodeId>,
}

impl Goal {
    /// Returns the goal with these parts.
    pub const fn new(slots: Slots, policy: Policy, hosts: Vec<NodeId>) -> Self {
        Self {
            slots,
            policy,
            hosts,
        }
    }
}

/// State of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum State {
    /// No host works on it yet.
    Waiting,
    /// A host works on it.
    Running {
        /// That host.
        host: NodeId,
        /// Part that is done.
        percent: u8,
        /// Number of its reports, which are its signs of life.
        reports: u32,
    },
    /// It is complete.
    Done,
    /// It was given up for this reason. The shard is as before.
    Undone(String),
}

impl Change {
    /// Reason of a change that an operator has undone.
    pub(crate) const CANCELLED: &'static str = "an operator has cancelled it";

    /// Returns `true` until it is done or undone.
    pub const fn is_open(&self) -> bool {
        matches!(self.state, State::Waiting | State::Running { .. })
    }
}

impl Catalog {
    /// Largest number of data sets. They have the numbers below it.
    pub const DATA_SETS_MAX: u16 = 256;
    /// Largest number of shards of all data sets.
    pub const SHARDS_MAX: usize = 1024;
    /// Largest number of hosts of one shard.
    pub const COPIES_MAX: usize = 16;
    /// Number of ended changes that are kept, beside those that were ordered with an open one.
    const ENDED_MAX: usize = 64;

    /// Returns the catalog of a cluster whose first log has this policy, and all the data.
    pub fn of_first_log(policy: Policy) -> Self {
        let shard = Shard::new(0, &Goal::new(Slots::ALL, policy, Vec::new()));
        Self {
            data_sets: [(0, DataSet::default())].into(),
            shards: [(ShardId::FIRST, shard)].into(),
            ..Self::default()
        }
    }

    /// Returns the shards that have slots.
    pub fn serving(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        let shards = self.shards.iter().map(|(id, shard)| (*id, shard));
        shards.filter(|(_, shard)| !shard.slots.is_empty())
    }

    /// Returns the open changes, oldest first.
    pub fn open_changes(&self) -> impl Iterator<Item = (u32, &Change)> {
        let changes = self.changes.iter().map(|(id, change)| (*id, change));
        changes.filter(|(_, change)| change.is_open())
    }

    /// Returns the open change of a shard, or that which fills it.
    pub fn change_of(&self, id: ShardId) -> Option<(u32, &Change)> {
        (self.open_changes()).find(|(_, change)| change.shard == id || change.target == Some(id))
    }

    /// Returns the open changes that have their turn in an inherited catalog: those of one host run
    /// one after the other.
    pub fn due(&self) -> impl Iterator<Item = (u32, &Change)> {
        let mut busy = BTreeSet::<NodeId>::new();
        self.open_changes().filter(move |(_, change)| {
            let hosts = self.shards[&change.shard].hosts.iter();
            let hosts = hosts.chain(&change.goal.hosts);
            let is_free = !hosts.clone().any(|host| busy.contains(host));
            busy.extend(hosts);
            is_free
        })
    }

    /// Returns the logs that `host` has to run, apart from the first.
    pub fn logs_of(&self, host: NodeId) -> BTreeSet<ShardId> {
        let has = |shard: &Shard| shard.hosts.contains(&host) || shard.leaving.contains(&host);
        let mut logs: BTreeSet<_> = (self.shards.iter())
            .filter_map(|(id, shard)| has(shard).then_some(*id))
            .collect();
        for (_, change) in self.open_changes() {
            if change.target.is_none() && change.goal.hosts.contains(&host) {
                logs.insert(change.shard);
            }
        }
        logs
    }
}

impl Shard {
    /// Returns its present state as a goal, with its leader first. The first log counts as being on
    /// its `voters`.
    pub fn as_goal(&self, voters: &[NodeId]) -> Goal {
        let mut hosts = if self.hosts.is_empty() {
            voters.to_vec()
        } else {
            self.hosts.clone()
        };
        hosts.sort_by_key(|host| Some(*host) != self.leader);
        Goal::new(self.slots, self.policy, hosts)
    }

    fn new(data_set: u16, goal: &Goal) -> Self {
        Self {
            data_set,
            policy: goal.policy,
            slots: goal.slots,
            generation: 0,
            hosts: sorted(&goal.hosts),
            leaving: Vec::new(),
            placed: 0,
            settled: Position::ZERO,
            leader: None,
            index_base: 0,
        }
    }
}

pub(crate) fn sorted(hosts: &[NodeId]) -> Vec<NodeId> {
    let hosts: BTreeSet<_> = hosts.iter().copied().collect();
    hosts.into_iter().collect()
}
