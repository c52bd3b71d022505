//! Addresses that the logs of a host have for another host.

use quorate_core::{Change, Member as Entry};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_address_in_one_log_does_not_cut_the_host_off_in_another() {
    let (dir, [one, two, _]) = (tempfile::tempdir().unwrap(), VOTERS);
    let config = |id: NodeId| HostConfig::new(ClusterId(1), id, dir.path().join(id.to_string()));
    let first = Host::start(config(one)).await.unwrap();
    let second = Host::start(config(two).peers([(one, first.address())]))
        .await
        .unwrap();
    let right = first.found("right", raft(&[one])).await.unwrap();
    let wrong = first.found("wrong", raft(&[one])).await.unwrap();
    let joined = second.join("right", raft(&[one])).await.unwrap();
    for log in [&right, &wrong] {
        increment_surely(log, "n").await;
    }
    let added = right.reconfigure(Change::Add(Entry::learner(two, second.address())));
    within(added).await.unwrap();
    assert_eq!(count(&joined, "n").await, 1);

    // The first host refuses a connection that is meant for the second.
    let mistake = Change::Add(Entry::learner(two, first.address()));
    for (change, expected) in [(mistake, 2), (Change::Remove(two), 3)] {
        within(wrong.reconfigure(change)).await.unwrap();
        increment_surely(&right, "n").await;
        assert_eq!(count(&joined, "n").await, expected);
    }
    for host in [first, second] {
        within(host.stop()).await;
    }
}
