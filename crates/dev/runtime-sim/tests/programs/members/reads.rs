//! Reads that have to wait, and fail if their member stays behind.

use std::time::Duration;

use quorate_core::{NodeId, ReadLevel, ReadStamp, RequestError};
use quorate_raft::Lease;
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::time::sleep;

use super::harness::{Cluster, Member, Tune, increment, within};
use crate::process::run;

const BOUNDED: ReadLevel = ReadLevel::Bounded(Duration::from_millis(200));

/// Enables leases, and lets requests fail soon.
const LEASED: Tune = |config, raft| {
    raft.lease = Some(Lease { drift_ppm: 10_000 });
    config.replica.request_timeout = Duration::from_millis(500);
};

async fn count(
    member: &Member,
    level: ReadLevel,
    name: &'static [u8],
) -> Result<(u64, ReadStamp), RequestError> {
    within(member.read(level, move |state, stamp| (state.count(name), stamp))).await
}

fn is_too_stale<T>(answer: &Result<T, RequestError>) -> bool {
    matches!(answer, Err(RequestError::TooStale { .. }))
}

/// Cuts the links between a member and all others, or restores them.
fn cut_off(cluster: &Cluster, member: NodeId, cut: bool) {
    let faults = cluster.member(member).faults();
    for peer in cluster.members.keys().filter(|peer| **peer != member) {
        for way in [TrafficDirection::In, TrafficDirection::Out] {
            if cut {
                faults.set(*peer, way, LinkFault::cut());
            } else {
                faults.clear(*peer, way);
            }
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_member_that_is_cut_off_refuses_what_may_be_too_old_and_shows_the_rest() {
    run(async || {
        let cluster = Cluster::start_tuned(3, LEASED).await;
        let id = cluster.follower().await;
        let follower = cluster.member(id);
        increment(follower, "a").await.unwrap();
        // The way to the leader may take longer than the bound.
        let (seen, stamp) = within(async {
            loop {
                match count(follower, BOUNDED, b"a").await {
                    Ok(seen) => return seen,
                    Err(failure) => assert!(is_too_stale::<()>(&Err(failure)), "{failure}"),
                }
            }
        })
        .await;
        assert!(
            seen == 1
                && stamp
                    .behind
                    .is_some_and(|behind| behind <= Duration::from_millis(200))
        );
        cut_off(&cluster, id, true);
        sleep(Duration::from_millis(250)).await;
        let refused = count(follower, BOUNDED, b"a").await;
        assert!(is_too_stale(&refused), "{refused:?}");
        let (seen, stamp) = count(follower, ReadLevel::Local, b"a").await.unwrap();
        assert_eq!((seen, stamp.behind), (1, None));
        assert!(count(follower, ReadLevel::Lease, b"a").await.is_err());
        cut_off(&cluster, id, false);
        within(async { while count(follower, BOUNDED, b"a").await.is_err() {} }).await;
        cluster.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_cluster_that_was_stopped_shows_nothing_before_it_has_what_it_had() {
    run(async || {
        let mut cluster = Cluster::start_tuned(3, LEASED).await;
        let leader = cluster.leader().await;
        for _ in 0..100 {
            increment(cluster.member(leader), "a").await.unwrap();
        }
        cluster.agree().await;
        for id in [1, 2, 3] {
            cluster.stop_member(NodeId(id)).await;
        }
        let one = cluster.start_member(NodeId(1)).await.unwrap();
        let alone = count(&one, ReadLevel::Local, b"a").await;
        assert!(is_too_stale(&alone), "{alone:?}");
        let looked = within(one.inspect(|state, _| state.count(b"a"))).await;
        assert!(looked.unwrap() <= 100, "whoever wants to may look");
        for id in [2, 3] {
            cluster.start_member(NodeId(id)).await.unwrap();
        }
        for member in cluster.members.values() {
            let seen = within(async {
                loop {
                    match count(member, ReadLevel::Local, b"a").await {
                        Ok((seen, _)) => return seen,
                        Err(failure) => assert!(is_too_stale::<()>(&Err(failure)), "{failure}"),
                    }
                }
            });
            assert_eq!(seen.await, 100);
        }
        cluster.stop().await;
    });
}
