//! Last part of some runs with an archive: all disks are lost, and a new cluster restores all logs.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, ArchiveError};
use quorate::simulation::{Outcome, Simulation};
use quorate::{
    Cluster, ClusterError, DropOptions, FeedError, LogSpec, Policy, Position, ReadLevel,
};
use quorate_node::runtime::simulated::reach;
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::{sleep, timeout};

use crate::archives::Archives;
use crate::bank::BANK;
use crate::rollout::{LEASES, check_version};
use crate::scene::{MAIN, Shared};
use crate::tenants::states;

/// Time in which the archive's list of all logs has caught up.
pub(crate) const LISTED_WITHIN: Duration = Duration::from_secs(12);

pub(crate) struct Disaster {
    archive: Archive,
    is_restored: Cell<bool>,
}

impl Disaster {
    /// The program of the new hosts. Each may create the main log, and host 1 restores until that
    /// has succeeded. The restore founds the cluster, unless that host has begun an empty one.
    pub(crate) async fn on_host(&self, cluster: &Cluster, shared: &Shared) -> Outcome {
        if cluster.id().0 == 1 && shared.dice.one_in(2) {
            let _ = cluster.init_new().await;
        }
        if shared.dice.one_in(3) {
            let _ = cluster
                .create::<List>(MAIN, LogSpec::new(shared.policy))
                .await;
        }
        while cluster.id().0 == 1 && !self.is_restored.get() {
            let restored = shared.dice.mistreat(cluster.restore_all(&self.archive));
            let outcome = restored.await;
            if is_main_refused(outcome.as_ref()) && has_dropped_entries(cluster).await {
                // Only its entries could show that it is empty. This operator knows that.
                let options = DropOptions::default().unarchived();
                let _ = cluster.drop_with(MAIN, options).await;
            }
            tracing::info!(?outcome, "`restore_all` has ended");
            self.is_restored.set(matches!(outcome, Some(Ok(_))));
            sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }
}

fn is_main_refused<T>(outcome: Option<&Result<T, ArchiveError>>) -> bool {
    let Some(Err(ArchiveError::Incomplete { failed, .. })) = outcome else {
        return false;
    };
    failed.iter().any(|(name, error)| {
        name == MAIN && matches!(error, ArchiveError::Cluster(ClusterError::Refused(_)))
    })
}

/// Returns `true` if a snapshot has replaced the first entries of the main log.
async fn has_dropped_entries(cluster: &Cluster) -> bool {
    let Ok(log) = cluster.log::<List>(MAIN).await else {
        return false;
    };
    let first = timeout(Duration::from_secs(1), log.feed(Position(1)).next()).await;
    matches!(first, Ok(Err(FeedError::Dropped(_))))
}

fn policies(cluster: &Cluster) -> Vec<(String, Policy)> {
    let catalog = cluster.catalog();
    let logs = catalog.logs.values();
    let mut all: Vec<_> = logs.map(|log| (log.name.clone(), log.policy)).collect();
    all.sort_by(|one, other| one.0.cmp(&other.0));
    all
}

pub(crate) fn run(world: &mut Simulation, shared: &Rc<Shared>, archives: &Archives) {
    let is_saved_once = world.random(3) == 0;
    let archive = if is_saved_once {
        Archive::new(Arc::new(FaultyStore::new(0)))
    } else {
        archives.for_uploads.clone()
    };
    let target = archive.clone();
    let before = world.on(1, async move |cluster| {
        if is_saved_once {
            cluster.backup_all(&target, ReadLevel::Linearizable).await?;
        } else {
            for (name, _) in policies(&cluster) {
                crate::archives::until_archived(&cluster, &name).await;
            }
            sleep(LISTED_WITHIN).await;
        }
        Ok((states(&cluster).await?, policies(&cluster)))
    });

    let disaster = Rc::new(Disaster {
        archive,
        is_restored: Cell::new(false),
    });
    shared.disaster.replace(Some(Rc::clone(&disaster)));
    world.crash(shared.client.get());
    (1..=shared.hosts).for_each(|host| world.wipe(host));
    world.heal();
    // The founders listen for another cluster first.
    world.wait(Duration::from_secs(5));
    if world.random(2) == 0 {
        world.random_faults(Duration::from_secs(4));
    }
    world.wait_until("all orders have ended", || disaster.is_restored.get());
    world.settle();

    let bank = shared.bank.clone();
    let has_leases = shared.rollout.is_some();
    world.on(2, async move |cluster| {
        let after = (states(&cluster).await?, policies(&cluster));
        assert!(
            after == before,
            "a restored cluster has all logs as they were: it has {:?} for {:?}",
            after.1,
            before.1
        );
        if let Some(bank) = bank {
            bank.check(&cluster, BANK).await?;
        }
        if has_leases {
            check_version(&cluster.log(LEASES).await?, 2).await?;
            check_version(&cluster.create("new", LogSpec::default()).await?, 1).await?;
        }
        Ok(())
    });
    reach("a cluster is restored");
}
