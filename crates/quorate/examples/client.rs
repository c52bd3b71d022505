//! Calls a log on `Host`s from a process that is not a member. For a `Cluster`, use `ClusterClient`.
//!
//! Each member serves clients on a port of its own. The client numbers its commands, and repeats one
//! through another member without a second effect. The example `jobs` does this with real processes.
//!
//! `cargo run --example client`

use std::error::Error;

use quorate::{ApplyContext, Client, ClientConfig, ClusterId, Host, HostConfig, LogConfig, NodeId};
use quorate::{PortConfig, Position, Queryable, Raft, RaftConfig, ReadLevel};
use quorate::{TypedStateMachine, serve_clients};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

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

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let voters = [NodeId(1), NodeId(2), NodeId(3)];
    let (mut hosts, mut addresses) = (Vec::new(), Vec::new());
    for id in voters {
        let earlier = voters.into_iter().zip(hosts.iter().map(Host::address));
        let config = HostConfig::new(ClusterId(1), id, dir.path().join(id.to_string()));
        let host = Host::start(config.peers(earlier)).await?;
        let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&voters), Sum::default);
        let node = host.found("sum", log).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        addresses.push(listener.local_addr()?);
        tokio::spawn(serve_clients(node, listener, PortConfig::default()));
        hosts.push(host);
    }

    // From here on, only the addresses are used: this could be another process.
    let client = Client::<Sum>::new(ClientConfig::new(ClusterId(1), addresses));
    let mut feed = client.feed(Position(1));
    for number in 1..=10 {
        if number == 6 {
            hosts[0].stop().await;
        }
        let applied = client.execute(&number).await?;
        let change = feed.next().await?;
        assert_eq!(
            (change.position, change.command),
            (applied.position, number)
        );
    }
    let sum = client.read(ReadLevel::Linearizable, &()).await?.reply;
    assert_eq!(sum, 55, "each command counts once");
    println!("ten commands, of which five came after the first member had stopped");
    for host in &hosts[1..] {
        host.stop().await;
    }
    Ok(())
}
