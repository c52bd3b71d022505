//! Members that stop and return while clients write.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ReadLevel, RequestError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::harness::{Cluster, Member, count, increment_surely, within};
use crate::process::run;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_member_that_was_away_catches_up() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        let follower = cluster.follower().await;
        cluster.stop_member(follower).await;
        let leader = cluster.member(cluster.leader().await).clone();
        for _ in 0..300 {
            increment_surely(&leader, "a").await;
        }
        let back = cluster.start_member(follower).await.unwrap();
        cluster.agree().await;
        assert_eq!(count(&back, ReadLevel::Local, "a").await.0, 300);
        cluster.stop().await;
    });
}

/// Knowledge of one client about its own counter.
#[derive(Debug, Default)]
struct Tally {
    acknowledged: u64,
    unknown: u64,
}

/// Increments a counter until told to stop, and checks every reply.
async fn client(
    members: tokio::sync::watch::Receiver<Vec<Member>>,
    name: Bytes,
    deadline: Instant,
) -> (Bytes, Tally) {
    let mut tally = Tally::default();
    let mut turn = 0;
    while Instant::now() < deadline {
        let member = {
            let members = members.borrow();
            members[turn % members.len()].clone()
        };
        turn += 1;
        match within(member.propose(name.clone())).await {
            Ok(applied) => {
                tally.acknowledged += 1;
                let most = tally.acknowledged + tally.unknown;
                assert!(
                    (tally.acknowledged..=most).contains(&applied.reply),
                    "{tally:?} {applied:?}"
                );
            }
            Err(RequestError::Unknown) => tally.unknown += 1,
            Err(RequestError::TooLarge { .. } | RequestError::NoRoom) => {
                panic!("neither is the case")
            }
            Err(_) => sleep(Duration::from_millis(5)).await,
        }
    }
    (name, tally)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn every_acknowledged_increment_counts_exactly_once_while_leaders_go() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        cluster.leader().await;
        let all = |cluster: &Cluster| cluster.members.values().cloned().collect::<Vec<_>>();
        let (publish, members) = tokio::sync::watch::channel(all(&cluster));
        let deadline = Instant::now() + Duration::from_secs(4);
        let mut clients = JoinSet::new();
        for number in 0..8 {
            let name = Bytes::from(format!("client {number}"));
            clients.spawn(client(members.clone(), name, deadline));
        }
        let mut stopped = 0;
        while Instant::now() + Duration::from_secs(1) < deadline {
            sleep(Duration::from_millis(200)).await;
            let leader = cluster.leader().await;
            cluster.stop_member(leader).await;
            stopped += 1;
            publish.send_replace(all(&cluster));
            sleep(Duration::from_millis(200)).await;
            cluster.start_member(leader).await.unwrap();
            publish.send_replace(all(&cluster));
        }
        assert!(stopped >= 2, "leaders went {stopped} times");
        let tallies = clients.join_all().await;
        let leader = cluster.leader().await;
        let counts = cluster
            .member(leader)
            .read(ReadLevel::Linearizable, |state, _| state.counts());
        let counts = counts.await.unwrap();
        let mut acknowledged = 0;
        for (name, tally) in tallies {
            let count = counts.get(&name).copied().unwrap_or(0);
            let most = tally.acknowledged + tally.unknown;
            assert!(
                (tally.acknowledged..=most).contains(&count),
                "{name:?} {tally:?} {count}"
            );
            acknowledged += tally.acknowledged;
        }
        assert!(acknowledged > 100, "only {acknowledged} were acknowledged");
        cluster.agree().await;
        cluster.stop().await;
    });
}
