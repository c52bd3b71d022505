//! A bit that flips in the typed state of one member, and its repair.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::{ApplyContext, ClusterId, NodeId, ReadLevel, TypedStateMachine};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::within;

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Command after which a bit flips on one member.
const FLIP: u64 = 1000;
static FLIPPED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl TypedStateMachine for Sum {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, number: u64) {
        self.0 += number;
        if number == FLIP && !FLIPPED.swap(true, Ordering::Relaxed) {
            self.0 ^= 1 << 40;
        }
    }
}

#[tokio::test]
async fn a_wrong_typed_state_is_noticed_and_rebuilt() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Vec::<Node<Sum>>::new();
    for id in VOTERS {
        let config = NodeConfig::new(ClusterId(7), id, dir.path().join(id.to_string()));
        let raft = RaftConfig::for_voters(&VOTERS);
        let node = Node::start::<Raft>(config, raft, Sum::default)
            .await
            .unwrap();
        for (other, known) in members.iter().zip(VOTERS) {
            other.set_peer(id, node.address());
            node.set_peer(known, other.address());
        }
        members.push(node);
    }
    within(members[0].execute(&FLIP)).await.unwrap();
    assert!(FLIPPED.load(Ordering::Relaxed));
    for member in &members {
        let repaired = async {
            // Reads are refused while the state is rebuilt.
            while member.read(ReadLevel::Local, |state, _| state.0).await != Ok(FLIP) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        within(repaired).await;
    }
    for member in members {
        member.stop().await;
    }
}
