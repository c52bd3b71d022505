//! The archive, one hazard at a time. `sim --log runtime --archive` mixes faults at random.

mod builds;
mod damage;
mod drops;
mod erasures;
mod founding;
mod mistakes;
mod packs;
mod refusals;
mod restores;
mod saves;
mod uploads;

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::ObjectStore;
use object_store::path::Path;
use quorate::archive::{Archive, ArchiveError, Moment, Offline};
use quorate::simulation::{SimulatedHost, Simulation, elapsed};
use quorate::{Cluster, ClusterConfig, DropOptions, LogSpec, Position, ReadLevel, Timestamp};
use quorate_node::runtime::simulated::{root, wall_time};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use crate::Result;

const SECOND: Duration = Duration::from_secs(1);

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine("list", List::default)
}

fn offline() -> Offline {
    Offline::new(root().join("offline"), machines)
}

fn archive_in(store: &FaultyStore) -> Archive {
    Archive::new(Arc::new(store.clone())).upload_every(SECOND)
}

fn start_with(world: &mut Simulation, hosts: u64, archive: Archive) {
    world.start(hosts, async move |host: SimulatedHost| {
        host.start(|config| machines(config).archive(archive.clone()))
            .await?;
        Ok(())
    });
}

/// Starts hosts with an archive, and the log `a`.
fn start(world: &mut Simulation, hosts: u64, policy: &'static str) -> FaultyStore {
    let store = FaultyStore::new(world.random(u64::MAX));
    start_with(world, hosts, archive_in(&store));
    world.on(1, async |cluster| create(&cluster, "a", policy).await);
    store
}

/// Gives all hosts empty disks, on which they found a new cluster.
fn lose_all(world: &mut Simulation, hosts: u64) {
    (1..=hosts).for_each(|id| world.wipe(id));
    world.heal();
    world.on(1, async |cluster| Ok(cluster.init_new().await?));
    world.settle();
}

async fn create(cluster: &Cluster, name: &str, policy: &str) -> Result {
    cluster
        .create::<List>(name, LogSpec::new(policy.parse()?))
        .await?;
    Ok(())
}

async fn drop_unarchived(cluster: &Cluster, name: &str) -> Result {
    let options = DropOptions::default().unarchived();
    Ok(cluster.drop_with(name, options).await?)
}

/// Appends ids to a log, and returns the index of the last.
async fn write(
    cluster: &Cluster,
    name: &str,
    ids: impl IntoIterator<Item = u64>,
) -> Result<Position> {
    let log = cluster.log::<List>(name).await?;
    let mut last = Position::ZERO;
    for id in ids {
        last = log.execute(&(id, String::new())).await?.position;
    }
    Ok(last)
}

fn ids_in(list: &List) -> Vec<u64> {
    list.items.iter().map(|item| item.id).collect()
}

async fn ids(cluster: &Cluster, name: &str) -> Result<Vec<u64>> {
    let log = cluster.log::<List>(name).await?;
    Ok(ids_in(&log.state(ReadLevel::Linearizable).await?.reply))
}

async fn ids_at(
    archive: &Archive,
    name: &str,
    moment: Moment,
) -> std::result::Result<Vec<u64>, ArchiveError> {
    let state = archive.state::<List>(name, moment, &offline()).await?;
    Ok(ids_in(&state))
}

fn time_of_day() -> Moment {
    Moment::Time(Timestamp(wall_time().as_millis() as u64))
}

/// Returns the objects whose paths contain `part`, oldest first.
async fn objects(store: &dyn ObjectStore, part: &str) -> Vec<Path> {
    let mut all: Vec<_> = store
        .list(None)
        .map_ok(|object| object.location)
        .try_collect()
        .await
        .unwrap();
    all.retain(|path| path.as_ref().contains(part));
    all.sort();
    all
}

/// Waits until the health of a host has this text, for at most a minute.
async fn until_health_says(cluster: &Cluster, text: &str) {
    let until = elapsed() + 60 * SECOND;
    loop {
        let health = cluster.health().await.to_string();
        if health.contains(text) {
            return;
        }
        assert!(elapsed() < until, "{text:?} is not in: {health}");
        sleep(SECOND / 2).await;
    }
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(outcome: std::result::Result<T, ArchiveError>, text: &str) {
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains(text), "{error}");
}
