//! Typed state machines: their encodings, versions and feed, and their clients in other processes.

mod client;
mod encodings;
mod feed;
mod other_history;
mod other_types;
mod versions;

use std::path::Path;
use std::time::Duration;

use quorate::Queryable;
use quorate_core::{ApplyContext, ClusterId, NodeId, ReadLevel, TypedStateMachine};
use quorate_fixtures::members::within;
use quorate_node::{Node, NodeConfig, StartError};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};

const CLUSTER: ClusterId = ClusterId(7);

/// All commands so far. An empty one panics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Words(Vec<String>);

impl TypedStateMachine for Words {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, word: String) -> usize {
        assert!(!word.is_empty(), "an empty word");
        self.0.push(word);
        self.0.len()
    }
}

impl Queryable for Words {
    type Query = usize;
    type Answer = String;

    fn query(&self, index: usize) -> String {
        self.0[index].clone()
    }
}

/// Starts member `id` of a cluster of `size`.
async fn start<S>(dir: &Path, id: u64, size: u64) -> Result<Node<S>, StartError>
where
    S: TypedStateMachine + Default,
{
    let mut config = NodeConfig::new(CLUSTER, NodeId(id), dir.join(id.to_string()));
    // A switch waits that long for an older member.
    config.replica.request_timeout = Duration::from_secs(if size == 1 { 30 } else { 2 });
    config.links.timing.redial_max = Duration::from_millis(100);
    let voters: Vec<_> = (1..=size).map(NodeId).collect();
    Node::start::<Raft>(config, RaftConfig::for_voters(&voters), S::default).await
}

async fn alone<S: TypedStateMachine + Default>(dir: &Path) -> Node<S> {
    start(dir, 1, 1).await.unwrap()
}

/// Tells two members each other's address.
fn connect<A: TypedStateMachine, B: TypedStateMachine>(one: &Node<A>, other: &Node<B>) {
    one.set_peer(other.status().borrow().id, other.address());
    other.set_peer(one.status().borrow().id, one.address());
}

async fn state<S: TypedStateMachine>(node: &Node<S>) -> S {
    within(async {
        loop {
            // A read fails while no leader is elected.
            let read = node.read(ReadLevel::Linearizable, |state, _| state.clone());
            if let Ok(state) = read.await {
                return state;
            }
        }
    })
    .await
}
