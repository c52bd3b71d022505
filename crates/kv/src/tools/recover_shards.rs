//! `quorate-kv recover` for a cluster with a catalog: finds a data set in the logs of stopped hosts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_kv::KvStore;
use quorate_kv::catalog::{ClusterCatalog, ShardId};
use quorate_kv::config::with_flags;
use quorate_kv::store::Slots;
use quorate_node::{StartError, StoppedLogs};
use quorate_switch::{SwitchableConfig, SwitchableLog};

use super::recover::{Member, is_short_of_quorum, missing, sort};
use super::slots::Gathered;
use super::stopped_host::{copy_of, name};
use crate::End;

/// Takes each slot of a data set from the most complete copy of its shard in `dirs`, and prints what
/// may be missing. `first` is the best of their first logs.
pub(super) fn gather(
    dirs: &[PathBuf],
    first: &Member,
    known: &ClusterCatalog,
    database: u16,
    slots: Slots,
) -> Result<Gathered, End> {
    let (catalog, name_of) = (&known.catalog, |id: &ShardId| name(copy_of(known, *id)));
    let numbers: Vec<_> = catalog.data_sets.keys().map(u16::to_string).collect();
    say!(
        "its catalog has the data sets {}, and a file holds one: choose it with --database. Of database {database}:",
        numbers.join(",")
    );
    let mut hosts = Vec::new();
    for dir in dirs {
        match StoppedLogs::open(dir) {
            Ok(logs) => hosts.extend(logs.map(|logs| (dir.as_path(), logs))),
            Err(error) => left_out(&format!("the shards in {}", dir.display()), &error),
        }
    }
    let names: BTreeSet<_> = catalog.shards.keys().map(name_of).collect();
    for (dir, logs) in &hosts {
        for log in logs.names().filter(|log| !names.contains(*log)) {
            let dir = dir.display();
            say!(
                "left out: {log} in {dir}: it was removed or replaced, or is newer than the catalog"
            );
        }
    }
    let mut gathered = Gathered::new(slots);
    // Slots only go to shards with higher numbers. So the catalog may even be outdated.
    let shards = catalog.shards.iter().rev();
    for (id, shard) in shards.filter(|(_, shard)| shard.data_set == database) {
        let policy = known
            .log(*id)
            .map_or(shard.policy, quorate_placement::Log::opening_policy);
        let config = SwitchableConfig::for_reading(policy, &shard.hosts);
        let mut found = copies(&hosts, *id, &name_of(id), &config);
        sort(&mut found).map_err(|end| End::new(end.code, format!("shard {id}: {}", end.why)))?;
        let first = (*id == ShardId::FIRST).then_some(first);
        let Some(best) = first.or(found.first()) else {
            say!("shard {id}: none of these directories has it");
            continue;
        };
        let (store, position) = (best.state.machine(), best.position.plus(shard.index_base));
        let owned = store.ownership().owned;
        let taken = gathered.take(store, position, |slot| owned.contains(slot));
        if first.is_none() {
            let needs_all = is_short_of_quorum(shard.policy);
            say!("shard {id}: {}", missing(&found, needs_all));
        }
        say!("shard {id} gives {taken} slots");
    }
    if let Some(slots) = gathered.missing() {
        say!("ALL KEYS of the slots {slots} of database {database} are missing");
    }
    Ok(gathered)
}

/// Returns the copies of a shard, also in files that a repair has set aside.
fn copies(
    hosts: &[(&Path, StoppedLogs)],
    id: ShardId,
    name: &str,
    config: &SwitchableConfig,
) -> Vec<Member> {
    let (mut found, empty) = (Vec::new(), KvStore::without_slots);
    for (dir, logs) in hosts {
        let what = format!("shard {id} in {}", dir.display());
        let mut take = |read: Result<Option<Member>, StartError>| {
            let member = read.inspect_err(|error| left_out(&what, error)).ok()??;
            if let Some(damage) = &member.damage {
                say!("{what} may lack entries: {}", with_flags(damage));
            }
            let is_whole = member.history.is_whole(std::iter::empty());
            found.push(member);
            Some(is_whole)
        };
        // Once the log is readmitted, it has everything that counts, and the rest may be wrong.
        if take(logs.read::<SwitchableLog, _>(name, config.clone(), empty)) == Some(false) {
            take(logs.read_set_aside::<SwitchableLog, _>(name, config.clone(), empty));
        }
    }
    found
}

fn left_out(what: &str, error: &StartError) {
    say!("left out: {what}: {}", with_flags(&error.to_string()));
}
