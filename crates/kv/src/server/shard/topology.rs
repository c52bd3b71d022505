//! The part that each host plays in a data set, in the terms of Redis: primary or replica.
//!
//! A node of Redis Cluster stands for fixed slots, and its replicas have the same keys. A host has
//! any set of shards. All answers about roles, and the commands about all keys, use this one
//! translation, so that they agree.

use std::collections::BTreeMap;
use std::time::SystemTime;

use quorate_core::NodeId;

use super::Shard;
use super::router::Map;
use crate::catalog::{Catalog, ShardId};
use crate::store::Slots;

/// Part of a host in a data set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Clients are sent to it for some slots.
    Primary,
    /// It is up and has all shards of this primary, so clients may read there instead.
    Replica(NodeId),
    /// It has or had some shards of this primary. Only the lists of all hosts name it.
    Bystander(NodeId),
    /// It has no part, and so stands for a primary without slots.
    Empty,
}

impl Role {
    /// Returns the primary that a host follows, unless it counts as one itself.
    pub(crate) const fn follows(self) -> Option<NodeId> {
        match self {
            Self::Replica(primary) | Self::Bystander(primary) => Some(primary),
            Self::Primary | Self::Empty => None,
        }
    }
}

/// Shard of a [`Topology`].
pub(crate) struct Range {
    pub(crate) id: ShardId,
    pub(crate) slots: Slots,
    /// `None` if the address of none of its hosts is known.
    pub(crate) primary: Option<NodeId>,
}

/// Data set as its clients see it at one moment.
pub(crate) struct Topology<'a, M> {
    pub(crate) map: &'a Map<M>,
    pub(crate) database: u16,
    /// Its shards, in the order of their slots.
    pub(crate) ranges: Vec<Range>,
}

impl<'a, M: Shard> Topology<'a, M> {
    pub(crate) fn new(map: &'a Map<M>, database: u16) -> Self {
        let ranges = map.shards(database).map(|(id, shard)| Range {
            id,
            slots: shard.slots,
            primary: map.primary(id),
        });
        Self {
            map,
            database,
            ranges: ranges.collect(),
        }
    }

    /// Returns the shards of which `host` is the primary.
    pub(crate) fn led_by(&self, host: NodeId) -> impl Iterator<Item = &Range> {
        (self.ranges.iter()).filter(move |range| range.primary == Some(host))
    }

    /// Returns the shards of which `host` has a copy.
    pub(crate) fn held_by(&self, host: NodeId) -> impl Iterator<Item = &Range> {
        (self.ranges.iter()).filter(move |range| self.map.is_host(range.id, host))
    }

    /// Returns the slots of which `host` is the primary, or else of which it was so last.
    pub(crate) fn last_led(&self, host: NodeId) -> &[Slots] {
        let record = self.map.history.records.get(&(self.database, host));
        record.map_or(&[], |it| &it.last_led)
    }

    pub(crate) fn role(&self, host: NodeId) -> Role {
        if self.led_by(host).next().is_some() {
            return Role::Primary;
        }
        // As in Redis, a former primary follows the host that has got its slots.
        let last_led = self.last_led(host);
        let has_them = |it: &&Range| last_led.iter().any(|old| old.contains(it.slots.start()));
        let heirs = self.ranges.iter().filter(has_them);
        let mut near = heirs.chain(self.held_by(host)).filter_map(|it| it.primary);
        let first = near.next();
        let has_all = |primary: &NodeId| {
            let mut shards = self.led_by(*primary);
            self.map.hears(host) && shards.all(|it| self.map.is_host(it.id, host))
        };
        if let Some(primary) = first.into_iter().chain(near).find(has_all) {
            return Role::Replica(primary);
        }
        // Clients of Sentinel would stay with any host that calls itself a primary.
        let may_be_empty =
            self.map.is_cluster(self.database) && !self.map.catalog.drained.contains(&host);
        let any = || self.ranges.iter().find_map(|it| it.primary);
        let primary = first.or_else(|| any().filter(|_| !may_be_empty));
        primary.map_or(Role::Empty, Role::Bystander)
    }

    /// Returns all hosts with their roles.
    pub(crate) fn roles(&self) -> BTreeMap<NodeId, Role> {
        (self.map.hosts.keys().map(|id| (*id, self.role(*id)))).collect()
    }

    /// Returns the epoch of a host. It rises when the host gains slots, as primary or as replica.
    pub(crate) fn epoch(&self, host: NodeId) -> u64 {
        let history = &self.map.history;
        let record = history.records.get(&(self.database, host));
        record.map_or(history.first_epoch, |it| it.epoch)
    }
}

/// Returns the time of this host's clock, in milliseconds since 1970.
pub(super) fn unix_millis() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis() as u64
}

/// Returns the number of slots that are in both.
fn overlap(one: Slots, other: Slots) -> u16 {
    Slots::new(one.start().max(other.start()), one.end().min(other.end())).len()
}

/// Returns `true` if each of the `wanted` slots is among `slots`, which do not overlap.
pub(crate) fn covers(slots: &[Slots], wanted: &[Slots]) -> bool {
    let found = |wanted| slots.iter().map(|it| overlap(*it, wanted)).sum::<u16>();
    slots == wanted || wanted.iter().all(|it| found(*it) == it.len())
}

/// Changes of the hosts' slots, as this process has seen them.
///
/// A primary can change without an entry of any log, so no stored number could serve as an epoch.
/// Epochs are milliseconds of this host's clock instead, which lets them rise over restarts, too.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Epoch of the hosts that have had no slots.
    first_epoch: u64,
    /// Epoch of the last change.
    pub(crate) epoch: u64,
    records: BTreeMap<(u16, NodeId), Record>,
}

/// Slots of one host in one data set.
#[derive(Clone, Debug, Default)]
struct Record {
    epoch: u64,
    held: Vec<Slots>,
    led: Vec<Slots>,
    /// Last value of `led` that was not empty.
    last_led: Vec<Slots>,
}

impl History {
    /// Returns this history continued by a catalog, whose first log is on these `hosts`.
    pub(crate) fn after(&self, catalog: &Catalog, hosts: &[NodeId]) -> Self {
        let (now, mut epoch) = (unix_millis(), self.epoch);
        let mut next_epoch = || {
            epoch = now.max(epoch + 1);
            epoch
        };
        let first_epoch = Some(self.first_epoch).filter(|it| *it > 0);
        let first_epoch = first_epoch.unwrap_or_else(&mut next_epoch);
        let known = self.records.keys().copied();
        let mut records: BTreeMap<_, _> = known
            .filter(|(database, _)| catalog.data_sets.contains_key(database))
            .map(|key| (key, Record::default()))
            .collect();
        for (_, shard) in catalog.serving() {
            let own = Some(&shard.hosts[..]).filter(|it| !it.is_empty());
            for &host in own.unwrap_or(hosts) {
                let record = records.entry((shard.data_set, host)).or_default();
                record.held.push(shard.slots);
                (record.led).extend((shard.leader == Some(host)).then_some(shard.slots));
            }
        }
        let (none, mut has_changed) = (Record::default(), false);
        for (key, new) in &mut records {
            let old = self.records.get(key).unwrap_or(&none);
            let has_gained = !covers(&old.held, &new.held) || !covers(&old.led, &new.led);
            has_changed |= !has_gained && (&old.held, &old.led) != (&new.held, &new.led);
            new.epoch = if has_gained { next_epoch() } else { old.epoch };
            let led = Some(&new.led).filter(|it| !it.is_empty());
            new.last_led = led.unwrap_or(&old.last_led).clone();
        }
        Self {
            first_epoch,
            epoch: if has_changed { next_epoch() } else { epoch },
            records,
        }
    }
}
