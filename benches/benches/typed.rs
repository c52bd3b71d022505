//! Cost of checking a typed command before it is proposed, in three members with Raft: `execute`,
//! compared with `encode_command` and no check, which is what `execute` did in version 0.1.1.
//!
//! The difference is smaller than the noise of most hosts. So the same cluster runs with and without
//! the check in turn, in many short rounds.

mod suite;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::cluster::{Nodes, Service, VOTERS, closed_count};
use quorate_benches::journal::directory;
use quorate_benches::workloads::Workload;
use quorate_core::{ApplyContext, Durability, TypedStateMachine, encode_command};
use quorate_node::Node;
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use self::suite::Suite;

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

fn main() {
    let runtime = &Runtime::new().expect("a runtime starts");
    let mut suite = Suite::new(Duration::from_secs(1));
    (suite.row_time, suite.turn) = (Duration::from_secs(6), Duration::from_millis(20));
    for durability in [Durability::Fsync, Durability::Memory] {
        let (dir, raft) = (directory(), || RaftConfig::for_voters(&VOTERS));
        let configs = VOTERS.map(|id| Nodes::config(id, durability, dir.path()));
        let start = |config| Node::start::<Raft>(config, raft(), Counters::default);
        let nodes = runtime.block_on(Nodes::start_each(configs.into(), start));
        for clients in [64, 1024] {
            let both = [("no check", false), ("execute", true)].map(|(name, checks)| {
                let (node, commits) = (nodes.leader().clone(), clients as u64);
                let leader = Leader { node, checks };
                Workload::new(name, commits, move |iterations| {
                    runtime.block_on(closed_count(&leader, clients, 0, iterations * commits))
                })
            });
            let group = format!("typed {durability}");
            suite.compare(&group, &format!("{clients} clients"), both.into());
        }
        runtime.block_on(nodes.stop());
    }
    suite.finish();
}
