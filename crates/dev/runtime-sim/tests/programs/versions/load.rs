//! Three versions, host by host, while all hosts vote and faults strike.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate::simulation::{SimulatedHost, Simulation, simulate};
use quorate::{Client, Queryable, ReadLevel, TypedStateMachine};
use tokio::time::sleep;

use super::{
    Release, SECOND, create, first, second, switch, third, third_alone, v1, v2, v3,
    wait_until_former_can_go,
};
use crate::Result;

thread_local! {
    /// Number of the acknowledged votes for each card.
    static VOTES: RefCell<BTreeMap<u64, i64>> = RefCell::default();
}

/// One version of the machine, as the service uses it.
trait Board: Queryable<Query = u64, Answer = <Self as TypedStateMachine>::Reply> {
    fn raise(card: u64) -> Self::Command;
    fn points_and_votes(tally: Self::Answer) -> (i64, i64);
}

macro_rules! boards {
    ($($version:ident),*) => {$(
        impl Board for $version::Board {
            fn raise(card: u64) -> $version::Command {
                $version::Command::Raise(card)
            }

            fn points_and_votes(tally: $version::Tally) -> (i64, i64) {
                (tally.points, tally.votes)
            }
        }
    )*};
}

boards!(v1, v2, v3);

/// Votes for a card of its own, so that it knows each right answer.
async fn vote<S: Board>(board: Client<S>, card: u64) -> Result {
    let mut watch = board.watch(&card);
    let mut points = 0;
    for votes in 1.. {
        let tally = S::points_and_votes(board.execute(&S::raise(card)).await?.reply);
        assert!([(points + 10, votes), (points + 11, votes)].contains(&tally));
        points = tally.0;
        VOTES.with_borrow_mut(|cards| cards.insert(card, votes));
        assert_eq!(S::points_and_votes(board.query(&card).await?.reply), tally);
        while S::points_and_votes(watch.next().await?.reply) != tally {}
        sleep(SECOND / 5).await;
    }
    Ok(())
}

async fn serve<S: Board>(host: SimulatedHost, release: Release) -> Result {
    let cluster = host.start(release).await?;
    vote::<S>(create(&cluster, "a").await?, host.random(u64::MAX)).await
}

fn update<S: Board>(world: &mut Simulation, release: Release) {
    for id in 1..=3 {
        world.update(id, async move |host| serve::<S>(host, release).await);
        world.random_faults(2 * SECOND);
    }
}

/// Lets the faults meet the switch, and the snapshots behind it.
fn switch_under_faults<S: Board>(world: &mut Simulation) {
    world.on(1, async |cluster| {
        // Only the order has to arrive.
        let ordered = tokio::time::timeout(SECOND / 100, cluster.switch_version::<S>());
        drop(ordered.await);
        Ok(())
    });
    world.random_faults(5 * SECOND);
    switch::<S>(world);
    wait_until_former_can_go(world);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_service_goes_through_three_versions_under_faults_and_ends_with_one() {
    simulate(0..4, |world| {
        VOTES.take();
        world.start(3, async |host| serve::<v1::Board>(host, first).await);
        world.wait(SECOND);
        update::<v2::Board>(world, second);
        switch_under_faults::<v2::Board>(world);
        update::<v3::Board>(world, third);
        switch_under_faults::<v3::Board>(world);
        // A crash takes no snapshot, so the next start shows that none was missing.
        (1..=3).for_each(|id| world.crash(id));
        world.heal();
        update::<v3::Board>(world, third_alone);
        world.wipe(2);
        world.heal();
        world.settle();

        let acknowledged = VOTES.with_borrow(Clone::clone);
        let board = world.on(2, async |cluster| {
            let board = cluster.log::<v3::Board>("a").await?;
            Ok(board.state(ReadLevel::Linearizable).await?.reply)
        });
        for (card, votes) in acknowledged {
            assert!(board.cards[&card].votes >= votes, "a vote is lost");
        }
        let sum = |part: fn(&v3::Card) -> i64| board.cards.values().map(part).sum::<i64>();
        let votes = sum(|card| card.votes);
        assert_eq!(sum(|card| card.score), 10 * votes + board.bonuses);
        assert!((1..votes).contains(&board.bonuses), "both rules have run");
    });
}
