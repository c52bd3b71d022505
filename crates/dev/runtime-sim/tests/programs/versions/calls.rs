//! Commands, queries, watches and feeds on both sides of a switch.

use std::cell::Cell;
use std::rc::Rc;

use quorate::simulation::{Simulation, simulate};
use quorate::{
    ApplyContext, ClientError, ClusterClient, ErrorKind, NodeId, Queryable, ReadLevel,
    RequestError, TypedStateMachine,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    SECOND, create, roll_out, second, second_alone, start, start_with_a_vote, switch, tally_on,
    third, v1, v2, v3,
};

/// Starts a cluster that is ready for the switch to version 2. Host 1 leads the log.
fn start_before_the_switch(world: &mut Simulation) {
    start_with_a_vote(world);
    roll_out(world, second);
    world.on(1, async |cluster| {
        Ok(cluster.move_to("a", &[1, 2, 3].map(NodeId)).await?)
    });
    world.settle();
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_client_of_the_new_type_reads_both_sides_of_the_switch() {
    simulate(0..1, |world| {
        start_before_the_switch(world);
        world.on(2, async |cluster| {
            let board = cluster.log::<v2::Board>("a").await?;
            let tally = |points, votes| v2::Tally { votes, points };
            let mut watch = board.watch(&1);
            assert_eq!(watch.next().await?.reply, tally(10, 1));
            let lowered = board.execute(&v2::Command::Lower(1)).await?;
            assert_eq!(lowered.reply, tally(0, 2));
            let state = board.state(ReadLevel::Linearizable).await?.reply;
            assert_eq!(state.cards[&1].votes, 2);
            let mut feed = board.feed(lowered.position);
            assert_eq!(feed.next().await?.command, v2::Command::Lower(1));

            assert!(cluster.switch_version::<v2::Board>().await?);
            let raised = board.execute(&v2::Command::Raise(1)).await?;
            assert_eq!(raised.reply, tally(11, 3));
            assert_eq!(watch.next().await?.reply, tally(11, 3));
            // The outdated attempt is in the log, and had no effect.
            let entry = feed.next().await?;
            assert_eq!(entry.command, v2::Command::Raise(1));
            assert_eq!(entry.position, raised.position);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn many_watches_get_their_news_on_both_sides_of_the_switch() {
    simulate(0..1, |world| {
        start_before_the_switch(world);
        world.on(2, async |cluster| {
            let board = cluster.log::<v2::Board>("a").await?;
            let mut watches: Vec<_> = (2..40).map(|card| (card, board.watch(&card))).collect();
            for (_, watch) in &mut watches {
                assert_eq!(watch.next().await?.reply.votes, 0);
                assert!(timeout(SECOND / 100, watch.next()).await.is_err());
            }
            for (card, watch) in &mut watches {
                if *card == 20 {
                    assert!(cluster.switch_version::<v2::Board>().await?);
                }
                let tally = board.execute(&v2::Command::Raise(*card)).await?.reply;
                // A switch may repeat the present answer.
                while timeout(SECOND, watch.next()).await??.reply != tally {}
            }
            Ok(())
        });
    });
}

/// A client of a later version, whose tally has no points, and whose query is a text.
#[derive(Clone, Serialize, Deserialize)]
struct Terse;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Votes {
    votes: i64,
}

impl TypedStateMachine for Terse {
    type Command = v3::Command;
    type Reply = Votes;

    const VERSION: u16 = 4;

    fn apply(&mut self, _: ApplyContext, _: v3::Command) -> Votes {
        unreachable!("no host runs it")
    }
}

impl Queryable for Terse {
    type Query = String;
    type Answer = Votes;

    fn query(&self, _: String) -> Votes {
        unreachable!("no host runs it")
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_value_that_would_lose_a_field_fails_with_the_kind_version() {
    simulate(0..1, |world| {
        start(world, second_alone);
        world.on(1, async |cluster| {
            create::<v2::Board>(&cluster, "a").await.map(drop)
        });
        roll_out(world, third);
        world.on(1, async |cluster| {
            let board = cluster.log::<v3::Board>("a").await?;
            let close = |reason| v3::Command::Close { id: 1, reason };
            board.execute(&v3::Command::Raise(1)).await?;
            let with_reason = close(Some("done".to_owned()));
            let error = board.execute(&with_reason).await.unwrap_err();
            assert!(error.to_string().contains("would lose"), "{error}");
            assert!(error.kind() == ErrorKind::Version && !error.may_have_applied());
            assert_eq!(board.query(&1).await?.reply.votes, 1);
            board.execute(&close(None)).await?;

            let remote = ClusterClient::connect(cluster.client_address()).await?;
            let terse = remote.log_of_kind::<Terse>("a", "board").await?;
            let terse = terse.after::<v2::Board>();
            let error = terse.execute(&v3::Command::Raise(1)).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Version && error.may_have_applied());
            let error = terse.query(&"one".to_owned()).await.unwrap_err();
            assert!(matches!(error, ClientError::NeedsSwitch(_)), "{error}");

            assert!(cluster.switch_version::<v3::Board>().await?);
            board.execute(&with_reason).await?;
            let state = board.state(ReadLevel::Linearizable).await?.reply;
            assert_eq!(state.reasons, ["done"]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_former_command_behind_the_switch_has_no_effect_and_is_sent_again() {
    simulate(0..2, |world| {
        start_before_the_switch(world);
        let raise = async |cluster: quorate::Cluster| {
            let board = cluster.log::<v2::Board>("a").await?;
            Ok(board.execute(&v2::Command::Raise(1)).await?.reply.points)
        };
        assert_eq!(world.on(3, raise), 20);
        // Host 3 takes the command, but the leader gets it only after the switch.
        world.isolate(3);
        let points = Rc::new(Cell::new(0));
        let result = Rc::clone(&points);
        world.on(3, async move |cluster| {
            tokio::task::spawn_local(async move { result.set(raise(cluster).await.unwrap()) });
            Ok(())
        });
        switch::<v2::Board>(world);
        world.heal();
        world.wait_until("the command has its reply", || points.get() != 0);
        assert_eq!(points.get(), 31);
        assert_eq!(tally_on(world, 1), (31, 3));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_repeated_command_gets_its_reply_from_before_the_switch() {
    simulate(0..1, |world| {
        start_before_the_switch(world);
        let points = Rc::new(Cell::new(0));
        let result = Rc::clone(&points);
        let client = world.client(async move |config| {
            let cluster = ClusterClient::connect_with(config).await?;
            let board = cluster.log::<v2::Board>("a").await?.after::<v1::Board>();
            for _ in 0..2 {
                result.set(board.execute(&v2::Command::Raise(1)).await?.reply.points);
                sleep(SECOND).await;
            }
            Ok(())
        });
        world.wait_until("the first vote counts", || points.get() == 20);
        // The second vote is still on its way to the disks when the client is cut off.
        (1..=3).for_each(|id| world.slow_disk(id, SECOND / 4));
        world.wait(SECOND + SECOND / 8);
        world.isolate(client);
        world.wait(3 * SECOND);
        assert_eq!((tally_on(world, 1), points.get()), ((30, 3), 20));
        switch::<v2::Board>(world);
        world.wait(5 * SECOND);
        world.heal();
        world.wait_until("the second vote has its reply", || points.get() != 20);
        assert_eq!((tally_on(world, 1), points.get()), ((30, 3), 30));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_client_of_the_former_type_is_refused_after_the_switch() {
    simulate(0..1, |world| {
        start_before_the_switch(world);
        switch::<v2::Board>(world);
        world.on(1, async |cluster| {
            create::<v2::Board>(&cluster, "new").await?;
            for name in ["a", "new"] {
                let remote = ClusterClient::connect(cluster.client_address()).await?;
                let former = remote.log::<v1::Board>(name).await?;
                let outdated = Err(RequestError::OUTDATED.into());
                assert_eq!(former.execute(&v1::Command::Raise(1)).await, outdated);
                assert_eq!(former.query(&1).await, outdated);
                // A client that has only the new type needs no setting.
                let remote = ClusterClient::connect(cluster.client_address()).await?;
                let board = remote.log::<v2::Board>(name).await?;
                let raised = board.execute(&v2::Command::Raise(2)).await?;
                assert_eq!(raised.reply.points, 11);
            }
            Ok(())
        });
        assert_eq!(tally_on(world, 1), (10, 1));
    });
}
