//! Reads of every consistency level, from every member.

use std::time::Duration;

use quorate_core::{NodeId, ReadLevel, ReadStamp, RequestError};
use quorate_raft::Lease;

use crate::harness::{Cluster, Member, Tune, increment_surely, within};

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

#[tokio::test]
async fn a_read_of_any_level_sees_on_any_member_the_write_that_it_comes_after() {
    let cluster = Cluster::start_tuned(3, LEASED).await;
    cluster.leader().await;
    let levels = [
        ReadLevel::Linearizable,
        ReadLevel::Lease,
        BOUNDED,
        ReadLevel::Local,
    ];
    for round in 1..=12 {
        let writer = cluster.member(NodeId(1 + round % 3));
        let at = increment_surely(writer, "a").await.position;
        for member in cluster.members.values() {
            for level in levels {
                let read = member.read(level.after(at), |state, stamp| (state.count(b"a"), stamp));
                let (seen, stamp) = within(read).await.unwrap();
                assert!(seen >= round && stamp.applied >= at, "{stamp} saw {seen}");
                assert_eq!(level.is_linearizable(), stamp.level.is_linearizable());
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_lease_is_good_for_reads_through_any_member_and_none_is_old_after_a_transfer() {
    let cluster = Cluster::start_tuned(3, LEASED).await;
    let mut leased = 0;
    for round in 0..8 {
        let leader = cluster.leader().await;
        // A former leader must not answer from its lease. The test does not depend on the success of the transfer.
        let _ = within(cluster.member(leader).transfer(None)).await;
        for id in [1, 2, 3] {
            increment_surely(cluster.member(NodeId(id)), "a").await;
        }
        for member in cluster.members.values() {
            let (seen, stamp) = count(member, ReadLevel::Lease, b"a").await.unwrap();
            assert!(
                seen >= 3 * (round + 1),
                "{stamp} saw {seen} in round {round}"
            );
            leased += u64::from(stamp.level == ReadLevel::Lease);
        }
    }
    assert!(leased > 0, "no lease was ever held");
    cluster.stop().await;
}
