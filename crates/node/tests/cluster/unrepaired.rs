//! Members that must not be repaired, although repair is on.

use quorate_core::{
    ByteBudget, Input, Instant, NodeId, Outbox, PersistedState, ReplicatedLog, RestoreError,
    forward_log,
};
use quorate_journal::JournalError;
use quorate_node::{Keep, Node, StartError, StopReason, repair};
use quorate_raft::Raft;

use crate::harness::{Cluster, Counters, Member, increment_surely, within};

/// Raft as a user's protocol, which does not say that it can be repaired.
struct OwnProtocol(Raft);

impl ReplicatedLog for OwnProtocol {
    type Config = <Raft as ReplicatedLog>::Config;
    type Message = <Raft as ReplicatedLog>::Message;
    type Record = <Raft as ReplicatedLog>::Record;
    const ELECTS: bool = true;

    fn within(config: Self::Config, budget: &ByteBudget) -> Self::Config {
        Raft::within(config, budget)
    }

    fn restore(
        config: Self::Config,
        now: Instant,
        memory: PersistedState<'_, Self::Record>,
    ) -> Result<Self, RestoreError> {
        Raft::restore(config, now, memory).map(Self)
    }

    fn step(&mut self, now: Instant, input: Input<Self::Message>, out: &mut Outbox<Self>) {
        let mut inner = Outbox::new();
        self.0.step(now, input, &mut inner);
        for output in inner.drain() {
            out.push(output);
        }
    }

    forward_log!(0);
}

/// Returns a cluster that has written, and its follower, which is stopped.
async fn with_stopped_follower() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    let follower = cluster.follower().await;
    cluster.stop_member(follower).await;
    (cluster, follower)
}

async fn start_own_protocol(cluster: &Cluster, id: NodeId) -> Result<Member, StartError> {
    let (mut config, raft) = cluster.configs(id);
    config.repairs = true;
    Node::start::<OwnProtocol>(config, raft, Counters::default).await
}

#[tokio::test]
async fn own_protocol_is_repaired_neither_at_its_start_nor_by_hand() {
    let (cluster, id) = with_stopped_follower().await;
    let segment = cluster.dir(id).join("0000000000000001.segment");
    std::fs::write(&segment, [7; 100]).unwrap();
    let error = start_own_protocol(&cluster, id).await.unwrap_err();
    assert_eq!(error.exit_code(), 65, "{error}");
    assert_eq!(std::fs::read(&segment).unwrap(), [7; 100]);

    repair(&cluster.configs(id).0, Keep::Undamaged).unwrap();
    let error = start_own_protocol(&cluster, id).await.unwrap_err();
    assert!(error.to_string().contains("cannot repair it"), "{error}");
    cluster.stop().await;
}

#[tokio::test]
async fn own_protocol_ends_after_the_loss_of_its_disk() {
    let (cluster, id) = with_stopped_follower().await;
    std::fs::remove_dir_all(cluster.dir(id)).unwrap();
    let member = start_own_protocol(&cluster, id).await.unwrap();
    let end = within(member.stopped()).await;
    assert!(matches!(end, StopReason::Wiped { .. }), "{end}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_member_whose_directory_is_gone_refuses_to_start_as_itself() {
    let (cluster, id) = with_stopped_follower().await;
    std::fs::remove_dir_all(cluster.dir(id)).unwrap();
    // A start that has left files behind would let the next one succeed.
    for repairs in [true, true, false] {
        let (mut config, raft) = cluster.configs(id);
        config.may_create = false;
        config.repairs = repairs;
        let started = Node::start::<Raft>(config, raft, Counters::default).await;
        let error = started.unwrap_err();
        assert!(
            matches!(error, StartError::Journal(JournalError::Missing)),
            "{error}"
        );
    }
    cluster.stop().await;
}
