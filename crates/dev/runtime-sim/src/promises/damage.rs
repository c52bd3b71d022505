//! An archive whose store loses or damages one object.

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use quorate::archive::{Archive, ArchiveError, Moment, Restore};
use quorate::simulation::{Outcome, Simulation};
use quorate::{Cluster, LogSpec, Position, ReadLevel, Timestamp};
use quorate_node::runtime::simulated::reach;
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{SECOND, append, start_with_archive};
use crate::archives::{check_moment, offline, until_archived};
use crate::dice::Dice;
use crate::disaster::LISTED_WITHIN;
use crate::scene::MAIN;

const HOSTS: u64 = 3;
/// Number of the copies of the store that a run damages.
const TRIALS: usize = 10;
/// Number of the commands to whose moments each is restored.
const SAMPLES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Lost,
    Flipped,
    Cut,
    /// It has the bytes of another object.
    Mixed,
}

/// What has happened to which object.
struct Damage(Harm, Path);

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {:?}", self.1, self.0)
    }
}

pub(super) fn run(world: &mut Simulation, dice: &Rc<Dice>) {
    if dice.one_in(2) {
        world.lower_limits(&["object of an archive", "pieces between two bases"]);
    }
    let store = FaultyStore::new(dice.below(u64::MAX));
    let archive = start_with_archive(world, HOSTS, &store, LogSpec::new(dice.policy()));
    for _ in 0..=dice.below(6) {
        let dice = Rc::clone(dice);
        world.on(1, async move |cluster| {
            append(&cluster, &dice, 1 << dice.below(5)).await?;
            if dice.one_in(5) {
                cluster.renew_archive(MAIN).await?;
            }
            sleep(dice.millis(2500)).await;
            Ok(())
        });
        // Another leader uploads what follows.
        if world.random(4) == 0 {
            let host = 1 + world.random(HOSTS);
            world.restart(host);
            world.settle();
        }
    }
    let dice = Rc::clone(dice);
    world.on(1, async move |cluster| {
        let state = archived_state(&cluster).await?;
        sleep(LISTED_WITHIN).await;
        check_copies(&store.inner.fork(), &state, &dice).await?;
        let damage = harm(&store.inner, &dice).await?;
        check_replacement(&cluster, &archive, &state, &damage).await?;
        check_renewal(&cluster, &archive, &damage).await
    });
}

async fn state_of(cluster: &Cluster) -> Outcome<List> {
    let log = cluster.log::<List>(MAIN).await?;
    Ok(log.state(ReadLevel::Linearizable).await?.reply)
}

async fn archived_state(cluster: &Cluster) -> Outcome<List> {
    until_archived(cluster, MAIN).await;
    state_of(cluster).await
}

async fn harm(store: &InMemory, dice: &Dice) -> Outcome<Damage> {
    let all: Vec<_> = store.list(None).try_collect().await?;
    let draw = || dice.pick(&all).map(|it| it.location).ok_or("no objects");
    let path = draw()?;
    let mut bytes = store.get(&path).await?.bytes().await?.to_vec();
    let place = dice.below(bytes.len() as u64) as usize;
    let kinds = [Harm::Lost, Harm::Flipped, Harm::Cut, Harm::Mixed];
    let harm = kinds[dice.below(4) as usize];
    match harm {
        Harm::Lost => {
            store.delete(&path).await?;
            return Ok(Damage(harm, path));
        }
        Harm::Flipped => bytes[place] ^= 1 << dice.below(8),
        Harm::Cut => bytes.truncate(place),
        Harm::Mixed => bytes = store.get(&draw()?).await?.bytes().await?.to_vec(),
    }
    store.put(&path, bytes.into()).await?;
    Ok(Damage(harm, path))
}

/// Damages copies of a sound store. What they no longer give has to fail, and `verify` with it.
async fn check_copies(sound: &InMemory, state: &List, dice: &Dice) -> Outcome {
    let mut moments = vec![Moment::Latest];
    for _ in 0..SAMPLES {
        let place = dice.below(state.items.len() as u64) as usize;
        moments.push(Moment::Index(Position(state.items[place].index)));
        moments.push(Moment::Time(Timestamp(state.times[place])));
    }
    let archive_in = |store| Archive::new(Arc::new(store)).upload_every(SECOND);
    let offered = restorable(&archive_in(sound.fork()), &moments, state).await;
    assert!(
        offered.contains(&Moment::Latest),
        "what is called archived can be restored: the latest state cannot"
    );
    for _ in 0..TRIALS {
        let copy = sound.fork();
        let damage = harm(&copy, dice).await?;
        tracing::info!(%damage, "a copy of the store is damaged");
        let archive = archive_in(copy);
        let left = restorable(&archive, &offered, state).await;
        if left.len() == offered.len() {
            continue;
        }
        reach("a damaged object is needed");
        // Without its oldest objects, a log looks as if they had expired.
        let looks_expired = damage.0 == Harm::Lost && left.contains(&Moment::Latest);
        assert!(
            archive.verify(&offline()).await.is_err() || looks_expired,
            "`verify` finds what cannot be restored: {damage}, and of {offered:?} only {left:?} are left"
        );
    }
    Ok(())
}

/// Returns the moments that an archive gives, and checks their states.
async fn restorable(archive: &Archive, moments: &[Moment], state: &List) -> Vec<Moment> {
    let mut found = Vec::new();
    for &moment in moments {
        match archive.state::<List>(MAIN, moment, &offline()).await {
            Ok(restored) => {
                check_moment(&restored, moment, state);
                found.push(moment);
            }
            Err(ArchiveError::State(why)) => {
                panic!("damage is not blamed on the program: {moment} gives: {why}")
            }
            Err(_) => {}
        }
    }
    found
}

/// Replaces the log by its latest state in the archive. Success or not, it has to keep all items.
async fn check_replacement(
    cluster: &Cluster,
    archive: &Archive,
    state: &List,
    damage: &Damage,
) -> Outcome {
    let restore = Restore::log(MAIN).replacing();
    let outcome = cluster.restore_from(archive, restore).await;
    assert!(
        state_of(cluster).await?.items == state.items,
        "a restore gives the state that the log had: {damage}, and it ends with {outcome:?}"
    );
    Ok(())
}

async fn check_renewal(cluster: &Cluster, archive: &Archive, damage: &Damage) -> Outcome {
    let renewed = cluster.renew_archive(MAIN).await;
    sleep(LISTED_WITHIN).await;
    let state = state_of(cluster).await?;
    let offline = offline();
    match archive.state::<List>(MAIN, Moment::Latest, &offline).await {
        Ok(restored) => check_moment(&restored, Moment::Latest, &state),
        Err(error) => panic!("`renew` mends an archive: {damage}, and after {renewed:?}: {error}"),
    }
    Ok(())
}
