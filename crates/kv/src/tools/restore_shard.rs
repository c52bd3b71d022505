//! `quorate-kv restore --replace-shard`: founds a lost shard again, in the cluster that has lost it.

use std::path::Path;

use quorate_core::{Durability, Position};
use quorate_kv::KvStore;
use quorate_kv::catalog::{Shard, ShardId};
use quorate_node::HostError;
use quorate_placement::CopyId;

use super::recover::Member;
use super::slots::{grant, state_of};
use super::stopped_host::{StoppedHost, copy_of};
use crate::End;

/// Keys for a shard, and the lowest log index with which it may begin.
pub(super) struct Source<'a> {
    pub(super) store: &'a KvStore,
    pub(super) position: Position,
    pub(super) skip: u64,
}

/// Replaces the log of shard `id` in `dir`, whose first log is `first`.
pub(super) fn replace(dir: &Path, first: &Member, id: ShardId, from: &Source) -> Result<(), End> {
    let found = find(first, id);
    let (shard, copies) =
        found.map_err(|why| End::new(78, format_args!("--replace-shard {id}: {why}")))?;
    let saved = from.store.ownership().owned;
    if !(saved.contains(shard.slots.start()) && saved.contains(shard.slots.end() - 1)) {
        let why = format!(
            "--replace-shard {id}: it has the slots {}, but the file only {saved}. Nothing was changed",
            shard.slots
        );
        return Err(End::new(78, why));
    }
    // The catalog ignores configurations before the one that it knows.
    let position = from.position.max(shard.settled).plus(from.skip);
    let (mut store, generation, slots) = (KvStore::without_slots(), shard.generation, shard.slots);
    store.merge(from.store, |slot| slots.contains(slot));
    let keys = store.dbsize();
    grant(&mut store, generation, slots);
    let state = (position, state_of(store)?);
    StoppedHost::open(dir, first.cluster, first.id)
        .and_then(|host| host.replace(copies, shard, state))
        .map_err(|error| match error.downcast_ref() {
            Some(HostError::Start(error)) => End::new(error.exit_code(), error),
            _ => End::new(74, error),
        })?;
    let hosts: Vec<_> = shard.hosts.iter().map(ToString::to_string).collect();
    say!(
        "position={position} shard={id} database={} slots={slots} keys={keys} hosts={}",
        shard.data_set,
        hosts.join(",")
    );
    Ok(())
}

/// Returns the shard with its present and its next copy, or the reason why it cannot be replaced on
/// this host.
fn find(first: &Member, id: ShardId) -> Result<(&Shard, [CopyId; 2]), &'static str> {
    let known = first.state.machine().cluster_catalog();
    let known = known.ok_or("this directory has no catalog: let the host catch up first")?;
    let catalog = &known.catalog;
    let shard = catalog.serving().find(|(other, _)| *other == id);
    let (_, shard) = shard.ok_or("there is no such shard")?;
    if id == ShardId::FIRST {
        Err("that is the first log: restore a new cluster")
    } else if !shard.hosts.contains(&first.id) {
        Err("this is none of its hosts: see QUORATE SHARDS")
    } else if shard.policy.durability == Durability::Memory {
        Err("it has no files: use `quorate-kv load`")
    } else if known
        .log(id)
        .is_some_and(|log| log.change != known.placement.switch_of(log))
    {
        Err("it has an open change: start the host, and order QUORATE CANCEL")
    } else {
        let (present, log) = (copy_of(known, id), known.log(id));
        let is_founded = log.is_some_and(|it| it.history.is_some());
        // The other hosts may have begun the next copies already. An inherited catalog knows
        // only one name for a copy.
        let is_next =
            known.placement.is_inherited || (!is_founded && log.is_some_and(|it| it.is_restoring));
        if !is_next && !is_founded {
            return Err("it is still being founded: start the host, and use `quorate-kv load`");
        }
        let next = CopyId::new(present.log, present.birth + u32::from(!is_next));
        Ok((shard, [present, next]))
    }
}
