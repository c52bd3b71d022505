//! Checks of what each host has once the cluster is at rest.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::simulation::Simulation;
use quorate_journal::Disk;
use quorate_node::runtime::simulated::disk;
use quorate_placement::{Catalog, CopyId};

/// Time in which a settled host has the latest catalog, and has deleted what that lacks.
const TIDY_WITHIN: Duration = Duration::from_secs(30);

/// Checks that hosts have equal catalogs, whichever snapshots they have read, and only the files of
/// their own copies.
pub(crate) fn check(world: &mut Simulation, hosts: &[u64]) {
    let deadline = world.elapsed() + TIDY_WITHIN;
    while let Err(why) = look(world, hosts) {
        assert!(world.elapsed() < deadline, "{why}");
        world.wait(Duration::from_secs(1));
    }
}

fn look(world: &mut Simulation, hosts: &[u64]) -> Result<(), String> {
    let mut first: Option<Catalog> = None;
    for host in hosts {
        let (catalog, strays) = world.on(*host, async |cluster| {
            let catalog = Catalog::clone(&cluster.catalog());
            let is_own = |id| {
                catalog
                    .log_of(id)
                    .is_some_and(|log| catalog.is_on(log, cluster.id()))
            };
            let mut strays: BTreeSet<_> = disk()
                .list()?
                .iter()
                .filter_map(|name| copy_of(name))
                .collect();
            strays.retain(|id| *id != CopyId::CATALOG && !is_own(*id));
            Ok((catalog, strays))
        });
        if !strays.is_empty() {
            return Err(format!(
                "a host deletes the copies that it has lost: host {host} has {strays:?}"
            ));
        }
        let first = first.get_or_insert_with(|| catalog.clone());
        if *first != catalog {
            return Err(format!(
                "all hosts have one catalog: host {host} has {catalog:?}, not {first:?}"
            ));
        }
    }
    Ok(())
}

/// Returns the copy whose snapshot a file is.
fn copy_of(path: &str) -> Option<CopyId> {
    let (copy, rest) = path.strip_prefix("logs/log-")?.split_once('.')?;
    CopyId::parse(copy).filter(|_| rest.ends_with("snapshot"))
}
