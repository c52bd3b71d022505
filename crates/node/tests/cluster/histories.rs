//! Members that repair, on empty directories and on those of other clusters.

use std::fs;
use std::time::Duration;

use quorate_core::{Change, Member as Listed, NodeId, ReadLevel};
use quorate_node::{FoundingError, HistoryStatus, Keep, NodeBuilder, Standing, repair};
use quorate_raft::Raft;
use tokio::time::sleep;

use crate::harness::{Cluster, Counters, Member, count, increment_surely, within};
use crate::returning::{counts_without_the_third, memory};

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Starts a member that repairs. `voters` is its list; if it is not among them, it joins.
async fn start(cluster: &mut Cluster, id: NodeId, voters: &[u64]) -> Member {
    let (config, mut raft) = cluster.configs(id);
    raft.voters = voters.iter().copied().map(NodeId).collect();
    raft.learners = Vec::from_iter((!voters.contains(&id.0)).then_some(id));
    let builder = NodeBuilder::new(config).repairs(true);
    let node = builder
        .start::<Raft, _>(|_| raft, Counters::default)
        .await
        .unwrap();
    cluster.introduce(id, node.clone());
    node
}

async fn start_all(cluster: &mut Cluster) {
    for id in ALL {
        start(cluster, id, &[1, 2, 3]).await;
    }
    for _ in 0..20 {
        increment_surely(cluster.member(ALL[0]), "a").await;
    }
    cluster.agree().await;
}

async fn lose(cluster: &mut Cluster, id: NodeId) {
    cluster.stop_member(id).await;
    fs::remove_dir_all(cluster.dir(id)).unwrap();
}

pub(crate) async fn until_history(member: &Member, what: impl Fn(&HistoryStatus) -> bool) {
    within(async {
        while !what(&member.history()) {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

async fn until_it_waits_for(member: &Member, text: &str) {
    until_history(member, |status| {
        status
            .waits_for
            .as_ref()
            .is_some_and(|why| why.contains(text))
    })
    .await;
}

/// Adds a member as a voter, once it has caught up.
async fn grow(cluster: &mut Cluster, id: NodeId, voters: &[u64]) {
    let new = start(cluster, id, voters).await;
    for change in [
        Change::Add(Listed::learner(id, new.address())),
        Change::Promote(id),
    ] {
        within(async {
            while cluster
                .member(ALL[0])
                .reconfigure(change.clone())
                .await
                .is_err()
            {
                sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_lost_disks_found_no_second_cluster() {
    let mut cluster = Cluster::start(0).await;
    start_all(&mut cluster).await;
    let history = cluster.member(ALL[2]).history().id;
    cluster.stop_member(ALL[2]).await;
    for id in &ALL[..2] {
        lose(&mut cluster, *id).await;
    }
    let first = start(&mut cluster, ALL[0], &[1, 2, 3]).await;
    start(&mut cluster, ALL[1], &[1, 2, 3]).await;
    until_it_waits_for(&first, "waits for member 3.").await;
    let whole = start(&mut cluster, ALL[2], &[1, 2, 3]).await;
    until_it_waits_for(&first, "which lacks member 2").await;
    assert_eq!(first.found().await, Err(FoundingError::HasData(ALL[2])));
    assert_eq!((first.history().id, whole.history().id), (None, history));
    assert_eq!(whole.history().standing, Standing::Admitted);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_founds_when_an_operator_orders_it() {
    let mut cluster = Cluster::start(0).await;
    let second = start(&mut cluster, ALL[1], &[1, 2, 3]).await;
    assert_eq!(second.found().await, Err(FoundingError::NoMajority));
    let first = start(&mut cluster, ALL[0], &[1, 2, 3]).await;
    until_it_waits_for(&second, "waits for member 3.").await;
    second.found().await.unwrap();
    for _ in 0..20 {
        increment_surely(&first, "a").await;
    }
    assert_eq!(first.found().await, Err(FoundingError::NotEmpty));
    let late = start(&mut cluster, ALL[2], &[1, 2, 3]).await;
    until_history(&late, |status| status.id == first.history().id).await;
    counts_without_the_third(cluster, ALL[2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_directory_of_another_history_retires_nobody() {
    let mut cluster = Cluster::start(0).await;
    start_all(&mut cluster).await;
    let (own, former) = (cluster.dir(ALL[2]), cluster.dir(NodeId(99)));
    cluster.stop_member(ALL[2]).await;
    fs::rename(&own, &former).unwrap();
    for id in &ALL[..2] {
        lose(&mut cluster, *id).await;
    }
    start_all(&mut cluster).await;
    lose(&mut cluster, ALL[2]).await;
    fs::rename(&former, &own).unwrap();
    let foreign = start(&mut cluster, ALL[2], &[1, 2, 3]).await;
    let is_refused = || {
        let links = foreign.links();
        let errors = links
            .iter()
            .filter_map(|link| link.outgoing.last_error.as_ref());
        errors
            .filter(|error| error.to_string().contains("refused"))
            .count()
            == 4
    };
    until_history(&foreign, |_| is_refused()).await;
    increment_surely(cluster.member(ALL[0]), "a").await;
    assert_ne!(foreign.history().id, cluster.member(ALL[0]).history().id);
    for member in cluster.members.values() {
        assert_eq!(member.history().standing, Standing::Admitted);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_member_that_lost_its_disk_returns_to_the_cluster_that_has_grown() {
    let mut cluster = Cluster::start(0).await;
    let first = start(&mut cluster, ALL[0], &[1]).await;
    // Nobody can call it yet. At its return it knows of others, and listens for them first.
    assert_eq!(first.history().standing, Standing::Admitted);
    for _ in 0..20 {
        increment_surely(&first, "a").await;
    }
    grow(&mut cluster, ALL[1], &[1]).await;
    grow(&mut cluster, ALL[2], &[1, 2]).await;
    cluster.agree().await;
    lose(&mut cluster, ALL[0]).await;
    let returned = start(&mut cluster, ALL[0], &[1]).await;
    until_history(&returned, |status| status.id == first.history().id).await;
    counts_without_the_third(cluster, ALL[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn an_empty_member_takes_the_founders_in_place_of_the_present_members() {
    let mut cluster = Cluster::start(0).await;
    start_all(&mut cluster).await;
    grow(&mut cluster, NodeId(4), &[1, 2, 3]).await;
    cluster.agree().await;
    lose(&mut cluster, ALL[1]).await;
    let learning = start(&mut cluster, ALL[1], &[1, 2, 3, 4]).await;
    within(learning.stopped()).await;
    assert!(learning.needs_restart());
    let founders = quorate_journal::recorded_founders(&cluster.dir(ALL[1]));
    assert_eq!(founders.unwrap().unwrap().voters, ALL);
    let returned = start(&mut cluster, ALL[1], &[1, 2, 3, 4]).await;
    increment_surely(&returned, "b").await;
    assert!(count(&returned, ReadLevel::Local, "a").await.0 >= 20);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_member_that_nobody_reaches_leaves_the_former_disk_its_id() {
    let mut cluster = Cluster::start(0).await;
    start_all(&mut cluster).await;
    cluster.stop_member(ALL[2]).await;
    let (mut config, mut raft) = cluster.configs(ALL[2]);
    (config.data_dir, raft.voters) = (cluster.dir(NodeId(99)), ALL.to_vec());
    // It listens at another port, which the others are not told.
    let builder = NodeBuilder::new(config).repairs(true);
    let unreached = builder
        .start::<Raft, _>(|_| raft, Counters::default)
        .await
        .unwrap();
    until_it_waits_for(&unreached, "until the others reach it").await;
    unreached.stop().await;
    let whole = start(&mut cluster, ALL[2], &[1, 2, 3]).await;
    increment_surely(&whole, "a").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_member_without_files_is_readmitted_also_if_it_repairs() {
    let mut cluster = Cluster::start_tuned(0, memory).await;
    start_all(&mut cluster).await;
    let returned = cluster.follower().await;
    cluster.stop_member(returned).await;
    start(&mut cluster, returned, &[1, 2, 3]).await;
    counts_without_the_third(cluster, returned).await;
}

#[tokio::test]
async fn the_only_voter_is_not_repaired() {
    let mut cluster = Cluster::start(1).await;
    increment_surely(cluster.member(ALL[0]), "a").await;
    cluster.stop_member(ALL[0]).await;
    let dir = cluster.dir(ALL[0]);
    // The second time, it is a directory of an older release.
    for file in ["watermark", "history"] {
        fs::remove_file(dir.join(file)).unwrap();
        let refused = repair(&cluster.configs(ALL[0]).0, Keep::Undamaged).unwrap_err();
        assert!(refused.to_string().contains("only voter"), "{refused}");
        assert!(dir.join("0000000000000001.segment").exists());
    }
}
