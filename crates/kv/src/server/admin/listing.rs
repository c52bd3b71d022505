//! `QUORATE DATABASES`, `SHARDS` and `CHANGES`. They show this host's copy of the catalog, so they need no leader.

use std::collections::BTreeSet;

use quorate_core::NodeId;

use super::status::{Fields, joined, or, yes_no};
use crate::catalog::{Catalog, Change, ClusterCatalog, ShardId, State};

pub(super) fn databases(catalog: &Catalog, known: Option<&ClusterCatalog>) -> Vec<Fields> {
    let fields = |(number, data_set): (&u16, &crate::catalog::DataSet)| {
        let shards = || catalog.serving().filter(|(_, it)| it.data_set == *number);
        let policies: BTreeSet<_> = shards().map(|(_, it)| it.policy.to_string()).collect();
        let is_default =
            known.is_some_and(|known| shards().all(|(id, _)| known.has_default_copies(id)));
        vec![
            ("database", number.to_string()),
            ("policy", joined(policies)),
            ("shards", shards().count().to_string()),
            ("cluster", yes_no(data_set.is_cluster)),
            ("port_offset", data_set.port_offset.to_string()),
            ("default_copies", yes_no(is_default)),
        ]
    };
    catalog.data_sets.iter().map(fields).collect()
}

/// The first log is on `all` hosts.
pub(super) fn shards(catalog: &Catalog, all: &[NodeId]) -> Vec<Fields> {
    let mut shards: Vec<_> = catalog.serving().collect();
    shards.sort_by_key(|(_, shard)| (shard.data_set, shard.slots.start()));
    let fields = shards.into_iter().map(|(id, shard)| {
        let hosts = if id == ShardId::FIRST {
            all
        } else {
            &shard.hosts
        };
        vec![
            ("shard", id.to_string()),
            ("database", shard.data_set.to_string()),
            ("slots", shard.slots.to_string()),
            ("policy", shard.policy.to_string()),
            ("hosts", joined(hosts)),
            ("leader", or(shard.leader, "none")),
            ("leaving", joined(&shard.leaving)),
            ("change", or(catalog.change_of(id).map(|it| it.0), "none")),
            ("index_base", shard.index_base.to_string()),
        ]
    });
    fields.collect()
}

pub(super) fn changes(catalog: &Catalog, known: Option<&ClusterCatalog>) -> Vec<Fields> {
    let fields = |(number, change): (&u32, &Change)| {
        let placed = known.and_then(|known| known.placement.changes.get(number));
        let kind = match change.target {
            Some(_) => "copy",
            None if placed.is_some_and(|placed| placed.policy.is_some()) => "policy",
            None => "move",
        };
        let (state, percent, reason) = match &change.state {
            State::Waiting => ("waiting", 0, "none"),
            State::Running { percent, .. } => ("running", *percent, "none"),
            State::Done => ("done", 100, "none"),
            State::Undone(why) => ("undone", 0, why.as_str()),
        };
        vec![
            ("change", number.to_string()),
            ("kind", kind.to_owned()),
            ("shard", change.shard.to_string()),
            ("new_shard", or(change.target, "none")),
            ("slots", change.goal.slots.to_string()),
            ("policy", change.goal.policy.to_string()),
            ("hosts", joined(&change.goal.hosts)),
            ("state", state.to_owned()),
            ("percent", percent.to_string()),
            ("reason", reason.to_owned()),
        ]
    };
    catalog.changes.iter().map(fields).collect()
}
