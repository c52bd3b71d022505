//! Copies the state of a log on a `Host` to a file, and starts a new cluster from it.
//!
//! A `Cluster` has the calls `backup` and `restore` for that.
//!
//! `cargo run --example new_cluster`

use std::error::Error;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use quorate::core::{Epoch, Restored, SnapshotMeta};
use quorate::node::create_from_state;
use quorate::{ApplyContext, ClusterId, Host, HostConfig, LogConfig, Node, NodeId, Position};
use quorate::{Raft, RaftConfig, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

/// Names in the order in which they came.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Guests(Vec<String>);

impl TypedStateMachine for Guests {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, name: String) -> usize {
        self.0.push(name);
        self.0.len()
    }
}

const ID: NodeId = NodeId(1);

async fn start(cluster: ClusterId, dir: &Path) -> Result<Host, Box<dyn Error>> {
    Ok(Host::start(HostConfig::new(cluster, ID, dir)).await?)
}

/// Opens the log.
async fn found(host: &Host) -> Result<Node<Guests>, Box<dyn Error>> {
    let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&[ID]), Guests::default);
    let node = host.found("guests", log).await?;
    node.leadership().wait_for(|it| it.leader.is_some()).await?;
    Ok(node)
}

/// Writes the present state to a file, while other commands go on. Returns the last log index in it.
async fn export(node: &Node<Guests>, to: &Path) -> Result<Position, Box<dyn Error>> {
    let mut backup = node.backup().await?;
    let mut file = File::create(to)?;
    while let Some(chunk) = backup.next_chunk(64 << 10) {
        file.write_all(&chunk)?;
    }
    file.sync_all()?;
    Ok(backup.position())
}

/// Creates the directory of a founder. Do this for each founder of the new cluster, with the same file.
fn import(from: &Path, at: Position, cluster: ClusterId, dir: &Path) -> Result<(), Box<dyn Error>> {
    let mut bytes = Vec::new();
    File::open(from)?.read_to_end(&mut bytes)?;
    let described = SnapshotMeta {
        position: at,
        epoch: Epoch::default(),
        bytes: bytes.len() as u64,
        checksum: 0,
    };
    let state = Restored::<Guests>::read(described, &mut std::iter::once(bytes.into()))?;
    let raft = RaftConfig::new(ID, &[ID]);
    create_from_state::<Raft, _>(dir, (cluster, ID), &raft, (at, state))?;
    Ok(())
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("guests.backup");
    let old_host = start(ClusterId(1), &dir.path().join("old")).await?;
    let old = found(&old_host).await?;
    old.execute(&"Ada".to_owned()).await?;
    old.execute(&"Grace".to_owned()).await?;
    let at = export(&old, &file).await?;
    println!("{} bytes up to position {at}", fs::metadata(&file)?.len());
    old.execute(&"too late".to_owned()).await?;

    // Another number keeps the members of both clusters apart.
    let (cluster, place) = (ClusterId(2), dir.path().join("founder"));
    import(&file, at, cluster, &place)?;
    let new_host = start(cluster, &dir.path().join("new")).await?;
    new_host.import("guests", place).await?;
    let new = found(&new_host).await?;
    assert_eq!(new.execute(&"Barbara".to_owned()).await?.reply, 3);
    let read = new.read(ReadLevel::Linearizable, |guests, _| guests.0.join(", "));
    let names = read.await?;
    println!("the new cluster has {names}");
    assert_eq!(names, "Ada, Grace, Barbara");
    old_host.stop().await;
    new_host.stop().await;
    Ok(())
}
