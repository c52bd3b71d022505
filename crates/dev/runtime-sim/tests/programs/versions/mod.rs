//! A service whose versions have types of their own, from one release to the next.

mod calls;
mod hooks;
mod load;
mod releases;
mod v1;
mod v2;
mod v3;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::simulation::{SimulatedHost, Simulation};
use quorate::{Client, Cluster, ClusterConfig, LogSpec, Queryable};

use crate::Result;

const SECOND: Duration = Duration::from_secs(1);

type Release = fn(ClusterConfig) -> ClusterConfig;

fn first(config: ClusterConfig) -> ClusterConfig {
    config.machine("board", v1::Board::default)
}

fn second(config: ClusterConfig) -> ClusterConfig {
    second_alone(config)
        .after::<v1::Board>()
        .converted_by(convert)
}

fn convert(former: v1::Board) -> v2::Board {
    let card = |card: v1::Card| v2::Card {
        votes: card.votes,
        score: card.points,
    };
    let cards = former.cards.into_iter().map(|(id, old)| (id, card(old)));
    v2::Board {
        bonuses: 0,
        cards: cards.collect(),
    }
}

fn second_alone(config: ClusterConfig) -> ClusterConfig {
    config.machine("board", v2::Board::default)
}

fn third(config: ClusterConfig) -> ClusterConfig {
    third_alone(config).after::<v2::Board>()
}

fn third_alone(config: ClusterConfig) -> ClusterConfig {
    config.machine("board", v3::Board::default)
}

thread_local! {
    /// Release that each host runs from its next start on.
    static INSTALLED: RefCell<BTreeMap<u64, Release>> = RefCell::default();
}

fn installed(host: &SimulatedHost) -> Release {
    INSTALLED.with_borrow(|installed| installed[&host.id()])
}

/// Starts three hosts that run no service of their own.
fn start(world: &mut Simulation, release: Release) {
    INSTALLED.set((1..=3).map(|id| (id, release)).collect());
    world.start(3, async |host| {
        Ok(host.start(installed(&host)).await.map(drop)?)
    });
}

/// Starts them with the first release, and the log `a`, in which card 1 has one vote.
fn start_with_a_vote(world: &mut Simulation) {
    start(world, first);
    world.on(1, async |cluster| {
        let board = create::<v1::Board>(&cluster, "a").await?;
        board.execute(&v1::Command::Raise(1)).await?;
        Ok(())
    });
}

async fn create<S: Queryable>(cluster: &Cluster, name: &str) -> Result<Client<S>> {
    Ok(cluster.create(name, LogSpec::default()).await?)
}

/// Restarts a host with a release, and does not wait for it.
fn install(world: &mut Simulation, id: u64, release: Release) {
    INSTALLED.with_borrow_mut(|installed| installed.insert(id, release));
    world.restart(id);
}

fn roll_out(world: &mut Simulation, release: Release) {
    for id in 1..=3 {
        install(world, id, release);
        world.settle();
    }
}

fn switch<S: Queryable>(world: &mut Simulation) {
    let is_switched = world.on(1, async |cluster| Ok(cluster.switch_version::<S>().await?));
    assert!(is_switched);
}

fn former_can_go(world: &mut Simulation) -> bool {
    let health = world.on(1, async |cluster| Ok(cluster.health().await));
    let mut findings = health.findings.iter();
    findings.any(|finding| finding.name() == "former_unneeded")
}

fn wait_until_former_can_go(world: &mut Simulation) {
    let until = world.elapsed() + 60 * SECOND;
    while !former_can_go(world) {
        assert!(
            world.elapsed() < until,
            "the former version is still needed"
        );
        world.wait(SECOND / 10);
    }
}

/// Returns the points and the votes of card 1 in the log `a`, under the second release.
fn tally_on(world: &mut Simulation, id: u64) -> (i64, i64) {
    let tally = world.on(id, async |cluster| {
        Ok(cluster.log::<v2::Board>("a").await?.query(&1).await?.reply)
    });
    (tally.points, tally.votes)
}
