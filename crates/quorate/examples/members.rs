//! Adds a member to a log on three hosts, and removes another one. A `Cluster` does that by itself.
//!
//! `cargo run --example members`

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::{ApplyContext, Change, ClusterId, Host, HostConfig, LogConfig, Member, Node, NodeId};
use quorate::{OrderError, Raft, RaftConfig, ReadLevel, RoleKind, TypedStateMachine};
use serde::{Deserialize, Serialize};

/// The sum of all commands.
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

/// Starts a host that knows the `earlier` ones, and returns it with its member of the log.
async fn start(
    dir: &Path,
    id: NodeId,
    earlier: &[(Host, Node<Sum>)],
) -> Result<(Host, Node<Sum>), Box<dyn Error>> {
    let addresses = earlier.iter().map(|(host, _)| host.address());
    let peers = (1..).map(NodeId).zip(addresses);
    let config = HostConfig::new(ClusterId(1), id, dir.join(id.to_string()));
    let host = Host::start(config.peers(peers)).await?;
    let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&FOUNDERS), Sum::default);
    let member = if FOUNDERS.contains(&id) {
        host.found("sum", log).await?
    } else {
        // A member that joins has no vote until the others give it one.
        host.join("sum", log).await?
    };
    Ok((host, member))
}

/// Orders a change from the leader. A new leader refuses changes for a moment.
async fn change(members: &[(Host, Node<Sum>)], change: Change) -> Result<(), Box<dyn Error>> {
    for _ in 0..100 {
        for (_, member) in members {
            let leads = member.status().borrow().log.role == RoleKind::Leader;
            match member.reconfigure(change.clone()).await {
                Ok(position) => {
                    println!("{change:?}: done at position {position}");
                    return Ok(());
                }
                Err(OrderError::Change(why)) if leads => println!("not yet: {why}"),
                Err(_) => {}
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err("the change was never accepted".into())
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let mut members = Vec::new();
    for id in FOUNDERS {
        members.push(start(dir.path(), id, &members).await?);
    }
    members[0].1.execute(&40).await?;

    // The new member gets a vote as soon as it has caught up.
    let new = NodeId(4);
    let (host, node) = start(dir.path(), new, &members).await?;
    let learner = Member::learner(new, host.address());
    members.push((host, node.clone()));
    change(&members, Change::Add(learner)).await?;
    change(&members, Change::Promote(new)).await?;

    let (old, _) = members.remove(0);
    change(&members, Change::Remove(FOUNDERS[0])).await?;
    old.stop().await;

    assert_eq!(node.execute(&2).await?.reply, 42);
    let sum = node.read(ReadLevel::Linearizable, |sum, _| sum.0).await?;
    let voters = node.status().borrow().configuration.voters();
    println!("{voters:?} have the sum {sum}");
    assert_eq!(voters, [NodeId(2), NodeId(3), new]);
    for (host, _) in &members {
        host.stop().await;
    }
    Ok(())
}
