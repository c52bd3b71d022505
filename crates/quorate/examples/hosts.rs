//! Runs three logs with three protocols on three `Host`s, the layer below a `Cluster`, and adds a
//! fourth host by hand.
//!
//! `cargo run --example hosts`

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::{ApplyContext, Change, ClusterId, Host, HostConfig, LogConfig, Member, Node, NodeId};
use quorate::{ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

/// The sum of all commands. Each log could have a state machine of another type.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl TypedStateMachine for Sum {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, number: u64) -> u64 {
        self.0 += number;
        self.0
    }
}

const FOUNDERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Name and policy of each log.
const LOGS: [(&str, &str); 3] = [
    ("orders", "raft"),
    ("stock", "paxos/pull"),
    ("visits", "primary-backup/push/quorum"),
];

/// Starts a host that knows the `earlier` ones, and opens all logs on it.
async fn start(dir: &Path, id: NodeId, earlier: &[Host]) -> Result<Host, Box<dyn Error>> {
    let peers = (1..).map(NodeId).zip(earlier.iter().map(Host::address));
    let config = HostConfig::new(ClusterId(1), id, dir.join(id.to_string()));
    let host = Host::start(config.peers(peers)).await?;
    for (name, policy) in LOGS {
        let log = LogConfig::with_policy(policy.parse()?, &FOUNDERS, Sum::default);
        if FOUNDERS.contains(&id) {
            host.found(name, log).await?;
        } else {
            host.join(name, log).await?;
        }
    }
    Ok(host)
}

/// Orders a change. It is refused for a moment by a new leader, and until a new voter has caught up.
async fn change(log: &Node<Sum>, change: Change) -> Result<(), Box<dyn Error>> {
    for _ in 0..200 {
        if log.reconfigure(change.clone()).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(format!("{change:?} was never accepted").into())
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut hosts = Vec::new();
    for id in FOUNDERS {
        hosts.push(start(dir.path(), id, &hosts).await?);
    }
    for ((name, _), amount) in LOGS.into_iter().zip([10, 20, 30]) {
        let log = hosts[0].get::<Sum>(name).ok_or("the log is open")?;
        log.execute(&amount).await?;
    }

    let new = NodeId(4);
    let host = start(dir.path(), new, &hosts).await?;
    for ((name, policy), expected) in LOGS.into_iter().zip([12, 22, 32]) {
        let old = hosts[0].get::<Sum>(name).ok_or("the log is open")?;
        change(&old, Change::Add(Member::learner(new, host.address()))).await?;
        change(&old, Change::Promote(new)).await?;

        let log = host.get::<Sum>(name).ok_or("the log is open")?;
        log.execute(&2).await?;
        let sum = log.read(ReadLevel::Linearizable, |sum, _| sum.0).await?;
        let voters = log.status().borrow().configuration.voters();
        println!(
            "{name} ({policy}): {} voters have the sum {sum}",
            voters.len()
        );
        assert_eq!((sum, voters.len()), (expected, 4));
    }
    hosts.push(host);
    for host in hosts {
        host.stop().await;
    }
    Ok(())
}
