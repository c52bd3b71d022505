//! Members whose programs know different versions of the command format.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, MalformedSnapshot, NodeId, RequestError, StateMachine, Timestamp,
};
use quorate_kv::store::{KvSnapshot, Outcomes, Transaction};
use quorate_kv::{Command, CommandError, KvStore, Reply};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::time::timeout;

/// A command of version 8, as `Command` describes how one is stored.
const LATER: &[u8] = b"\xffQKV\x08\x00what version 8 brings";

/// The store of a later program: it also knows [`LATER`], which sets a key.
struct LaterStore(KvStore);

impl StateMachine for LaterStore {
    type Reply = Reply;
    type Snapshot = KvSnapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Reply {
        if command == LATER {
            return self.0.apply(at, &Command::set(b"later", b"yes").encode());
        }
        self.0.apply(at, command)
    }

    fn reject(&self, command: &[u8]) -> Option<Reply> {
        (command != LATER).then(|| self.0.reject(command)).flatten()
    }

    fn halted(&self) -> Option<&str> {
        self.0.halted()
    }

    fn advance(&mut self, time: Timestamp) {
        self.0.advance(time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.0.wakeup()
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

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

async fn start<S: StateMachine>(dir: &Path, id: NodeId, empty: fn() -> S) -> Node<S> {
    let mut config = NodeConfig::in_memory(ClusterId(1), id);
    config.journal.durability = quorate_core::Durability::Buffered;
    config.data_dir = dir.join(id.to_string());
    let log = RaftConfig::new(id, &VOTERS);
    Node::start::<Raft>(config, log, empty).await.unwrap()
}

async fn propose<S: StateMachine>(node: &Node<S>, command: Bytes) -> S::Reply {
    loop {
        match node.propose(command.clone()).await {
            Ok(applied) => return applied.reply,
            // There is no leader yet.
            Err(RequestError::NotLeader { .. } | RequestError::Overloaded { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
}

/// Waits until the members have applied the same, and compares their states.
async fn agree<S: StateMachine>(members: &[&Node<S>]) {
    loop {
        let mut states = Vec::new();
        for member in members {
            states.push(member.digest().await.unwrap());
        }
        if states
            .iter()
            .all(|state| state.applied == states[0].applied)
        {
            assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn a_member_that_does_not_know_a_command_stops_and_the_others_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let later = || LaterStore(KvStore::new());
    let [one, two] = [
        start(dir, NodeId(1), later).await,
        start(dir, NodeId(2), later).await,
    ];
    let old = start(dir, NodeId(3), KvStore::new).await;
    let addresses = [one.address(), two.address(), old.address()];
    for (id, address) in VOTERS.into_iter().zip(addresses) {
        one.set_peer(id, address);
        two.set_peer(id, address);
        old.set_peer(id, address);
    }
    let before = Command::set(b"before", b"x").encode();
    assert_eq!(propose(&old, before).await, Reply::Ok);
    // Neither gets into the log through a member that does not know it.
    for unknown in [LATER, b"no command"] {
        let refused = propose(&old, Bytes::from_static(unknown)).await;
        assert_eq!(refused, Reply::Refused(CommandError::NotACommand));
    }
    // The others tell no version, so they may know only the first.
    let refused = propose(&old, Transaction::default().encode()).await;
    assert_eq!(refused, Reply::Refused(CommandError::NotACommand));
    let position = loop {
        match one.propose(Bytes::from_static(LATER)).await {
            Ok(applied) => break applied.position,
            // The old member led, and ended with the command in its hands.
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };
    old.stopped().await;
    let halted = old.halted().expect("it says why");
    assert!(halted.position <= position, "{halted}");
    assert!(halted.reason.contains("knows version 8"), "{halted}");
    assert!(old.status().borrow().applied < halted.position);
    drop(old);

    assert_eq!(
        propose(&two, Command::add(b"n", 1).encode()).await,
        Reply::Integer(1)
    );
    agree(&[&one, &two]).await;
    let updated = start(dir, NodeId(3), later).await;
    for (id, address) in VOTERS.into_iter().zip([one.address(), two.address()]) {
        updated.set_peer(id, address);
    }
    one.set_peer(NodeId(3), updated.address());
    two.set_peer(NodeId(3), updated.address());
    assert_eq!(
        propose(&updated, Command::add(b"n", 1).encode()).await,
        Reply::Integer(2)
    );
    agree(&[&one, &two, &updated]).await;
    for member in [one, two, updated] {
        member.stop().await;
    }
}

#[tokio::test]
async fn a_command_of_a_later_version_stops_the_member_that_does_not_know_it() {
    let all = a_member_that_does_not_know_a_command_stops_and_the_others_go_on();
    timeout(Duration::from_secs(30), Box::pin(all))
        .await
        .expect("in time");
}

async fn every_member_learns_that_all_know_version_2() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Vec::new();
    for id in VOTERS {
        members.push(start(dir.path(), id, KvStore::new).await);
    }
    for member in &members {
        for (id, other) in VOTERS.into_iter().zip(&members) {
            member.set_peer(id, other.address());
        }
    }
    // Followers hear it from the leader alone.
    for member in &members {
        while Outcomes::of(&propose(member, Transaction::default().encode()).await).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    agree(&members.iter().collect::<Vec<_>>()).await;
    for member in members {
        member.stop().await;
    }
}

#[tokio::test]
async fn transactions_are_proposed_once_every_member_knows_them() {
    let all = every_member_learns_that_all_know_version_2();
    timeout(Duration::from_secs(30), Box::pin(all))
        .await
        .expect("in time");
}
