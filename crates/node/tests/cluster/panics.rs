//! A command that panics on every member, until a corrected program is installed.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, MalformedSnapshot, NodeId, Position, ReadLevel, RequestError,
    StateMachine,
};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::sleep;

use crate::harness::within;

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Set once the corrected program is installed. A second type would compile the node again.
static IS_CORRECTED: AtomicBool = AtomicBool::new(false);

/// Adds up numbers. The first version of the program does not expect an empty command.
#[derive(Default)]
struct Sum(u64);

impl StateMachine for Sum {
    type Reply = u64;
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, _: ApplyContext, command: &[u8]) -> u64 {
        self.0 += 1000;
        if IS_CORRECTED.load(Ordering::Relaxed) && command.is_empty() {
            self.0 -= 1000;
            return self.0;
        }
        self.0 = self.0 - 1000 + u64::from(command[0]);
        self.0
    }

    fn snapshot(&self) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(&self.0.to_le_bytes()))
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let chunk = chunks.next().ok_or(MalformedSnapshot("empty"))?;
        Ok(Self(u64::from_le_bytes(chunk[..].try_into().unwrap())))
    }

    fn digest(&self) -> u64 {
        self.0
    }
}

async fn start(dir: &Path) -> Vec<Node<Sum>> {
    let mut members = Vec::<Node<Sum>>::new();
    for id in VOTERS {
        let mut config = NodeConfig::new(ClusterId(7), id, dir.join(id.to_string()));
        config.journal.segment_bytes = 1 << 20;
        config.journal.record_bytes_max = 512 << 10;
        config.journal.reserve_bytes = 64 << 10;
        config.replica.command_bytes_max = 128 << 10;
        let started = members.iter().zip(VOTERS);
        config.peers = started
            .map(|(node, id)| (id, node.address().to_owned()))
            .collect();
        let raft = RaftConfig::for_voters(&VOTERS);
        let node = Node::start::<Raft>(config, raft, Sum::default)
            .await
            .unwrap();
        for other in &members {
            other.set_peer(id, node.address());
        }
        members.push(node);
    }
    members
}

/// Waits until every member has met the command, and checks what it still serves.
async fn assert_halted(members: &[Node<Sum>], sum: u64) {
    for member in members {
        let local = within(async {
            loop {
                let local = member.read(ReadLevel::Local, |state, stamp| (state.0, stamp.applied));
                match (member.halted(), local.await) {
                    (Some(halted), Ok(read)) => break (halted, read),
                    _ => sleep(std::time::Duration::from_millis(5)).await,
                }
            }
        });
        let (halted, (state, applied)) = local.await;
        assert!(halted.reason.contains("index out of bounds"), "{halted}");
        assert_eq!((state, applied.next()), (sum, halted.position));
        let refused = member.propose("a".into()).await;
        assert_eq!(refused.unwrap_err(), RequestError::Stopped);
        let refused = member.read(ReadLevel::Linearizable, |_, _| ()).await;
        assert_eq!(refused.unwrap_err(), RequestError::Stopped);
    }
}

#[tokio::test]
async fn no_acknowledged_write_is_lost_to_a_command_that_panics() {
    let dir = tempfile::tempdir().unwrap();
    let members = start(dir.path()).await;
    let mut last = Position::ZERO;
    for sum in 1..=9 {
        let applied = within(members[1].propose("\u{1}".into())).await.unwrap();
        last = applied.position;
        assert_eq!(applied.reply, sum);
    }
    let outcome = within(members[1].propose(Bytes::new())).await;
    assert_eq!(outcome.unwrap_err(), RequestError::Unknown);
    assert_halted(&members, 9).await;
    assert_eq!(members[0].halted().unwrap().position, last.next());
    for member in members {
        member.stop().await;
    }
    // The same program meets the command again, and does not end.
    let members = start(dir.path()).await;
    assert_halted(&members, 9).await;
    for member in members {
        member.stop().await;
    }
    IS_CORRECTED.store(true, Ordering::Relaxed);
    let members = start(dir.path()).await;
    let applied = within(members[2].propose("\u{1}".into())).await.unwrap();
    assert_eq!(applied.reply, 10);
    assert_eq!(members[2].halted(), None);
    for member in members {
        member.stop().await;
    }
}
