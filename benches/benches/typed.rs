//! Cost of checking a typed command before it is proposed, in three members with Raft: `execute`,
//! compared with `encode_command` and no check, which is what `execute` did in version 0.1.1.
//!
//! The difference is smaller than the noise of most hosts. So the same cluster runs with and without
//! the check in turn, in many short rounds.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::cluster::{Service, closed_loop};
use quorate_benches::journal::directory;
use quorate_core::{
    ApplyContext, ClusterId, Durability, NodeId, TypedStateMachine, encode_command,
};
use quorate_load::rounds::{LEGEND, Ratio, alternate, median};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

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

/// Starts three members. Returns them, and their leader.
async fn start(durability: Durability, dir: &Path) -> (Vec<Node<Counters>>, Node<Counters>) {
    let mut members = Vec::<Node<Counters>>::new();
    for id in VOTERS {
        let config = match durability {
            Durability::Memory => NodeConfig::in_memory(ClusterId(7), id),
            _ => NodeConfig::new(ClusterId(7), id, dir.join(id.to_string())),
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
    let leader = members[leader.0 as usize - 1].clone();
    (members, leader)
}

fn measure(runtime: &Runtime, durability: Durability, clients: usize) {
    let dir = directory();
    let (members, leader) = runtime.block_on(start(durability, dir.path()));
    let mut leaders = [true, false].map(|checks| Leader {
        node: leader.clone(),
        checks,
    });
    let rates = alternate(PAIRS, &mut leaders, |leader| {
        runtime.block_on(closed_loop(leader, clients, 0, ROUND))
    });
    let (rate, ratio) = (median(&rates[0]), Ratio::of(&rates[0], &rates[1]));
    let ratio = ratio.describe_rates();
    println!("{durability}, {clients} clients: {rate:.0} commits/s; against no check: {ratio}");
    for member in members {
        runtime.block_on(member.stop());
    }
}

fn main() {
    let runtime = Runtime::new().expect("a runtime starts");
    for durability in [Durability::Fsync, Durability::Memory] {
        for clients in [64, 1024] {
            measure(&runtime, durability, clients);
        }
    }
    println!("{LEGEND}");
}
