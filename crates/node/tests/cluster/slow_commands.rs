//! Commands that take longer than an election timeout.

use std::path::Path;
use std::time::Duration;

use quorate_core::{ClusterId, Durability, NodeId, ReplicatedLog};
use quorate_node::NodeConfig;
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::runtime::{Builder, Handle};

use crate::harness::{Counters, Member, STALLING, increment, status, until};

pub(crate) const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Less than a third of the slow command, and more than a busy machine delays a thread.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(600);

/// Starts members that do not sync. `place` may change a member's config, and returns its runtime.
pub(crate) async fn start<L>(
    dir: &Path,
    configure: fn(NodeId) -> L::Config,
    mut place: impl FnMut(&mut NodeConfig) -> Handle,
) -> Vec<Member>
where
    L: ReplicatedLog + Send + 'static,
    L::Config: Clone + Sync + Send + 'static,
{
    let mut members = Vec::<Member>::new();
    for id in VOTERS {
        let mut config = NodeConfig::new(ClusterId(7), id, dir.join(id.to_string()));
        config.journal.durability = Durability::Buffered;
        let started = members.iter().zip(VOTERS);
        config.peers = started
            .map(|(node, id)| (id, node.address().to_owned()))
            .collect();
        let runtime = place(&mut config);
        let node = runtime.spawn(Member::start::<L>(config, configure(id), Counters::default));
        let node = node.await.unwrap().unwrap();
        for other in &members {
            other.set_peer(id, node.address());
        }
        members.push(node);
    }
    members
}

async fn a_slow_command_does_not_cost_the_leader_its_place(members: Vec<Member>) {
    until(&members[0], |status| status.log.leader.is_some()).await;
    let leader = status(&members[0]).log.leader.unwrap();
    let leader = &members[VOTERS.iter().position(|id| *id == leader).unwrap()];
    let first = increment(leader, "a").await.unwrap();
    let epoch = status(leader).log.epoch;
    // After the first slow command, the member expects others.
    for round in 1..=2 {
        let slow = increment(leader, STALLING).await.unwrap();
        assert_eq!(slow.reply, round);
        let last = increment(leader, "a").await.unwrap();
        assert_eq!(last.reply, first.reply + round);
        for member in &members {
            until(member, |status| status.applied >= last.position).await;
        }
    }
    for member in &members {
        assert_eq!(status(member).log.epoch, epoch, "nobody campaigned");
        member.stop().await;
    }
}

/// Gives every member a runtime of its own, as in separate processes. In a shared one, all members would stall together.
fn run<L>(configure: fn(NodeId) -> L::Config, direct_gap: Duration)
where
    L: ReplicatedLog + Send + 'static,
    L::Config: Clone + Sync + Send + 'static,
{
    let dir = tempfile::tempdir().unwrap();
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).enable_all();
    let runtimes = VOTERS.map(|_| builder.build().unwrap());
    let mut free = runtimes.iter();
    let place = |config: &mut NodeConfig| {
        config.links.timing.direct_gap = direct_gap;
        free.next().unwrap().handle().clone()
    };
    builder.build().unwrap().block_on(async {
        let members = start::<L>(dir.path(), configure, place).await;
        a_slow_command_does_not_cost_the_leader_its_place(members).await;
    });
}

fn raft(id: NodeId) -> RaftConfig {
    let mut config = RaftConfig::new(id, &VOTERS);
    config.election_timeout = ELECTION_TIMEOUT;
    config
}

fn paxos(id: NodeId) -> PaxosConfig {
    let mut config = PaxosConfig::new(id, &VOTERS);
    config.election_timeout = ELECTION_TIMEOUT;
    config
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_slow_command_on_raft() {
    run::<Raft>(raft, Duration::ZERO);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_slow_command_on_paxos() {
    run::<Paxos>(paxos, Duration::ZERO);
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_slow_command_while_frames_wait_for_the_task_of_their_link() {
    run::<Raft>(raft, Duration::MAX);
}
