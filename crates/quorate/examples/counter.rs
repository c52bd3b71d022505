//! Three members in one process replicate counters, and survive a restart.

use std::{collections::BTreeMap, error::Error, path::Path};

use quorate::{ApplyContext, ClusterId, Host, HostConfig, LogConfig, Node, NodeId};
use quorate::{Raft, RaftConfig, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

/// The replicated state: counters with names.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counters(BTreeMap<String, u64>);

#[derive(Serialize, Deserialize)]
enum Command {
    Add { name: String, amount: u64 },
    Remove { name: String },
}

impl TypedStateMachine for Counters {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, command: Command) -> u64 {
        match command {
            Command::Add { name, amount } => {
                let counter = self.0.entry(name).or_default();
                *counter += amount;
                *counter
            }
            Command::Remove { name } => self.0.remove(&name).unwrap_or(0),
        }
    }
}

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Starts three hosts, each with a directory of its own, new or not, and a log on them.
async fn start(dir: &Path) -> Result<(Vec<Host>, Vec<Node<Counters>>), Box<dyn Error>> {
    let (mut hosts, mut members) = (Vec::<Host>::new(), Vec::new());
    for id in VOTERS {
        let earlier = VOTERS.into_iter().zip(hosts.iter().map(Host::address));
        let config = HostConfig::new(ClusterId(1), id, dir.join(id.to_string()));
        let host = Host::start(config.peers(earlier).repair(true)).await?;
        let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), Counters::default);
        members.push(host.found("counters", log).await?);
        hosts.push(host);
    }
    Ok((hosts, members))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::temp_dir().join(format!("counters-{}", std::process::id()));
    for expected in [3, 6] {
        let (hosts, members) = start(&dir).await?;
        // Any member takes commands. The reply comes once a majority has the command on disk.
        let (name, amount) = ("visits".into(), 3);
        members[0].execute(&Command::Add { name, amount }).await?;
        // A linearizable read sees every acknowledged command, on any member, also after a restart.
        let read = members[2].read(ReadLevel::Linearizable, |counters, _| counters.0["visits"]);
        assert_eq!(read.await?, expected);
        println!("{expected} visits");
        for host in hosts {
            host.stop().await;
        }
    }
    Ok(std::fs::remove_dir_all(dir)?)
}
