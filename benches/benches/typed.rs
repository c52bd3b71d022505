//! Cost of checking a typed command before it is proposed, in three members with Raft.
//!
//! The difference is smaller than the noise of most hosts. So the same cluster runs with and without
//! the check in turn, in many short rounds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::cluster::{Service, closed_loop};
use quorate_benches::journal::directory;
use quorate_benches::rounds::Rate;
use quorate_core::{
    ApplyContext, ClusterId, Durability, MalformedSnapshot, NodeId, RequestError, Serialized,
    StateMachine, TypedStateMachine, encode_command,
};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PAIRS: usize = 300;
const ROUND: Duration = Duration::from_millis(20);

static CHECKS: AtomicBool = AtomicBool::new(true);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counters(BTreeMap<String, u64>);

#[derive(Serialize, Deserialize)]
enum Command {
    Add { name: String, amount: u64 },
}

impl TypedStateMachine for Counters {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, Command::Add { name, amount }: Command) -> u64 {
        let counter = self.0.entry(name).or_default();
        *counter += amount;
        *counter
    }
}

/// Counters whose check can be turned off.
#[derive(Default)]
struct Optional(Counters);

impl StateMachine for Optional {
    type Reply = u64;
    type Snapshot = Serialized<Counters>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> u64 {
        StateMachine::apply(&mut self.0, at, command)
    }

    fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
        if CHECKS.load(Ordering::Relaxed) {
            self.0.check_command(command)?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Counters::restore(chunks).map(Self)
    }

    fn digest(&self) -> u64 {
        self.0.digest()
    }

    fn digest_version(&self) -> Option<u16> {
        self.0.digest_version()
    }
}

#[derive(Clone)]
struct Leader(Node<Optional>);

impl Service for Leader {
    async fn commit(&self, _: Bytes) {
        let (name, amount) = ("visits".into(), 1);
        let add = Command::Add { name, amount };
        let command = if CHECKS.load(Ordering::Relaxed) {
            Counters::ENCODING.encode(&add).expect("it fits").into()
        } else {
            encode_command(&add)
        };
        self.0.propose(command).await.expect("the leader stays");
    }
}

async fn measure(durability: Durability, clients: usize) {
    let (dir, mut members) = (directory(), Vec::<Node<Optional>>::new());
    for id in VOTERS {
        let mut config = NodeConfig::new(ClusterId(7), id, dir.path().join(id.to_string()));
        config.journal.durability = durability;
        let node = Node::start::<Raft>(config, RaftConfig::for_voters(&VOTERS), Optional::default);
        let node = node.await.expect("a member starts");
        for (other, known) in members.iter().zip(VOTERS) {
            other.set_peer(id, node.address());
            node.set_peer(known, other.address());
        }
        members.push(node);
    }
    let mut leadership = members[0].leadership();
    let led = leadership.wait_for(|now| now.leader.is_some()).await;
    let leader = led.expect("it runs").leader.expect("there is one");
    let leader = Leader(members[leader.0 as usize - 1].clone());
    let (mut checked, mut ratios) = (Vec::new(), Vec::new());
    for pair in 0..PAIRS {
        let mut rates = [0.0; 2];
        for checks in [pair % 2, 1 - pair % 2] {
            CHECKS.store(checks == 1, Ordering::Relaxed);
            rates[checks] = closed_loop(&leader, clients, 0, ROUND).await;
        }
        checked.push(rates[1]);
        ratios.push(rates[1] / rates[0]);
    }
    let (rate, ratio) = (Rate::of(checked).median, Rate::of(ratios).median);
    println!(
        "{durability}, {clients} clients: {rate:.0} commits/s, {ratio:.3} times as many as without the check"
    );
    for member in members {
        member.stop().await;
    }
}

fn main() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    for durability in [Durability::Fsync, Durability::Memory] {
        for clients in [64, 1024] {
            runtime.block_on(measure(durability, clients));
        }
    }
}
