//! Cost of checking a typed command before it is proposed, in three members with Raft: `execute`,
//! compared with `encode_command` and no check, which is what `execute` did in version 0.1.1.
//!
//! The difference is smaller than the noise of most hosts. So the same cluster runs with and without
//! the check in turn, in many short rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::cluster::{Service, closed_loop};
use quorate_benches::journal::directory;
use quorate_benches::rounds::Rate;
use quorate_core::{
    ApplyContext, ClusterId, Durability, NodeId, TypedStateMachine, encode_command,
};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PAIRS: usize = 300;
const ROUND: Duration = Duration::from_millis(20);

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

#[derive(Clone)]
struct Leader {
    node: Node<Counters>,
    checks: bool,
}

impl Service for Leader {
    async fn commit(&self, _: Bytes) {
        let (name, amount) = ("visits".into(), 1);
        let add = Command::Add { name, amount };
        let applied = if self.checks {
            self.node.execute(&add).await
        } else {
            self.node.propose_checked(encode_command(&add)).await
        };
        applied.expect("the leader stays");
    }
}

async fn measure(durability: Durability, clients: usize) {
    let (dir, mut members) = (directory(), Vec::<Node<Counters>>::new());
    for id in VOTERS {
        let config = match durability {
            Durability::Memory => NodeConfig::in_memory(ClusterId(7), id),
            _ => NodeConfig::new(ClusterId(7), id, dir.path().join(id.to_string())),
        };
        let node = Node::start::<Raft>(config, RaftConfig::for_voters(&VOTERS), Counters::default);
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
    let leaders = [false, true].map(|checks| Leader {
        node: members[leader.0 as usize - 1].clone(),
        checks,
    });
    let (mut checked, mut ratios) = (Vec::new(), Vec::new());
    for pair in 0..PAIRS {
        let mut rates = [0.0; 2];
        for checks in [pair % 2, 1 - pair % 2] {
            rates[checks] = closed_loop(&leaders[checks], clients, 0, ROUND).await;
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
