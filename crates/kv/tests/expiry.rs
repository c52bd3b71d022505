//! Reads while the store is still removing keys that have expired.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, MalformedSnapshot, NodeId, ReadLevel, StateMachine, Timestamp,
};
use quorate_kv::store::KvSnapshot;
use quorate_kv::{Command, KvStore, Reply};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::{sleep, timeout};

/// Store that asks for log time as if it never finished removing keys.
struct Backlog(KvStore);

impl StateMachine for Backlog {
    type Reply = Reply;
    type Snapshot = KvSnapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Reply {
        self.0.apply(at, command)
    }

    fn advance(&mut self, time: Timestamp) {
        self.0.advance(time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        Some(self.0.time().plus_millis(1))
    }

    fn snapshot(&self) -> KvSnapshot {
        self.0.snapshot()
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        KvStore::restore(chunks).map(Self)
    }

    fn digest(&self) -> u64 {
        self.0.digest()
    }
}

#[tokio::test]
async fn reads_that_advance_log_time_wait_for_no_timer() {
    let id = NodeId(1);
    let (config, log) = (
        NodeConfig::in_memory(ClusterId(1), id),
        RaftConfig::new(id, &[id]),
    );
    let node = Node::start::<Raft>(config, log, || Backlog(KvStore::new()))
        .await
        .unwrap();
    node.propose(Command::set(b"a", b"1").encode())
        .await
        .unwrap();
    let reads = async {
        for _ in 0..200 {
            // Log time has to pass, or the read would need no commit.
            sleep(Duration::from_millis(2)).await;
            node.read(ReadLevel::Linearizable, |_, _| ()).await.unwrap();
        }
    };
    // They take less than a second. Waiting for the next timer, they take more than a minute.
    timeout(Duration::from_secs(30), reads)
        .await
        .expect("in time");
}
