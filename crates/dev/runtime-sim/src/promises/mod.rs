//! Short runs, each of which aims at one kind of promise. The long runs seldom get there.
//!
//! | file | promise |
//! |---|---|
//! | `../gray/changes.rs` | the steps of a change of members, and the advice during one |
//! | `calls.rs` | without a fault, each call succeeds |
//! | `damage.rs` | an archive that has lost or damaged an object gives no other state |
//! | `pauses.rs` | what a caller is told after its pause is true and fresh |
//! | `rules.rs` | a database with older rules of SQL is as safe as any |
//! | `../stopping.rs` | a skip keeps each other write |

mod calls;
mod damage;
mod pauses;
mod rules;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::Archive;
use quorate::simulation::{Outcome, Simulation};
use quorate::{Cluster, LogSpec};
use quorate_runtime_sim::gray;
use quorate_runtime_sim::list::{Item, List};
use quorate_runtime_sim::store::FaultyStore;

use crate::dice::Dice;
use crate::errors::{HAS_FULL_DISKS, LEAVING};
use crate::scene::{MAIN, machines};
use crate::stopping::Stopping;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn run(world: &mut Simulation, seed: u64) {
    HAS_FULL_DISKS.set(false);
    LEAVING.set(None);
    let dice = Dice::new(world.random(u64::MAX));
    match world.random(4) {
        0 => world.use_usual_sizes(),
        1 => {}
        _ => world.draw_limits(),
    }
    match seed % 6 {
        0 => gray::run_change(world),
        1 => calls::run(world, &dice),
        2 => damage::run(world, &dice),
        3 => pauses::run(world, &dice),
        4 => rules::run(world, &dice),
        _ => stop_a_log(world, dice),
    }
}

fn stop_a_log(world: &mut Simulation, dice: Rc<Dice>) {
    let hosts = 3 + dice.below(3);
    let stopping = Stopping::new(dice);
    let of_hosts = Rc::clone(&stopping);
    world.start(hosts, async move |host| {
        let cluster = host.start(machines).await?;
        Rc::clone(&of_hosts).on_host(cluster).await;
        Ok(())
    });
    world.settle();
    stopping.run(world, hosts);
}

/// Starts hosts that upload to `store`, and creates the main log.
fn start_with_archive(
    world: &mut Simulation,
    hosts: u64,
    store: &FaultyStore,
    spec: LogSpec,
) -> Archive {
    let archive = Archive::new(Arc::new(store.clone())).upload_every(SECOND);
    let of_hosts = archive.clone();
    world.start(hosts, async move |host| {
        let configure = |config| machines(config).archive(of_hosts.clone());
        host.start(configure).await?;
        Ok(())
    });
    world.settle();
    world.on(1, async move |cluster| {
        cluster.create::<List>(MAIN, spec).await?;
        Ok(())
    });
    archive
}

/// Adds so many items to the main log, and returns them.
async fn append(cluster: &Cluster, dice: &Dice, count: u64) -> Outcome<Vec<Item>> {
    let log = cluster.log::<List>(MAIN).await?;
    let mut items = Vec::new();
    for _ in 0..count {
        let command = (dice.below(u64::MAX), "x".repeat(1 << dice.below(11)));
        items.push(log.execute(&command).await?.reply);
    }
    Ok(items)
}
