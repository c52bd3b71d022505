//! Opens `hosts-6edbacbe`: directories of `Host`, with a first log and named logs.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate::{ApplyContext, ClusterId, Host, HostConfig, LogConfig, Node, NodeId};
use quorate::{Raft, RaftConfig, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

use crate::support::Result;

/// Texts by key. A command appends to one, so a command that is lost or repeated shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Texts(BTreeMap<u8, String>);

impl TypedStateMachine for Texts {
    type Command = (u8, String);
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, (key, text): (u8, String)) {
        self.0.entry(key).or_default().push_str(&text);
    }
}

/// Name, policy (none: Raft by its type), founders, and the hosts that have it in the end. All but
/// `entries` have snapshots.
const LOGS: [(&str, &str, &[u64], &[u64]); 8] = [
    (Host::FIRST_LOG, "", &[1, 2, 3], &[1, 2, 3]),
    ("alone", "", &[3], &[3]),
    (
        "backed-up",
        "primary-backup/push/quorum",
        &[1, 2, 3],
        &[1, 2, 3],
    ),
    ("entries", "", &[1, 2, 3], &[1, 2, 3]),
    ("moved", "raft/push", &[1, 2], &[2, 3]),
    ("paxos", "paxos/pull", &[1, 2, 3], &[1, 2, 3]),
    ("removed", "", &[1, 2, 3], &[]),
    ("reused", "", &[1, 2, 3], &[1, 2, 3]),
];

fn config(policy: &str, founders: &[u64]) -> Result<LogConfig<Texts>> {
    let voters: Vec<_> = founders.iter().copied().map(NodeId).collect();
    Ok(match policy {
        "" => LogConfig::new::<Raft>(RaftConfig::for_voters(&voters), Texts::default),
        _ => LogConfig::with_policy(policy.parse()?, &voters, Texts::default),
    })
}

fn command(name: &str, number: u8) -> (u8, String) {
    (number % 7, format!("{name}:{number};"))
}

fn expected(name: &str, commands: u8) -> Texts {
    let mut texts = Texts::default();
    for (key, text) in (0..commands).map(|number| command(name, number)) {
        texts.0.entry(key).or_default().push_str(&text);
    }
    texts
}

/// Starts the hosts without repair, which would hide a directory that cannot be read.
async fn start(dir: &Path) -> Result<BTreeMap<u64, Host>> {
    let mut hosts = BTreeMap::<u64, Host>::new();
    for id in 1..=3 {
        let earlier = hosts.iter().map(|(id, host)| (NodeId(*id), host.address()));
        let config = HostConfig::new(ClusterId(7), NodeId(id), dir.join(id.to_string()));
        let host = Host::start(config.peers(earlier).repair(false)).await?;
        for other in hosts.values() {
            other.set_peer(NodeId(id), host.address());
        }
        hosts.insert(id, host);
    }
    Ok(hosts)
}

/// Repeats a call that may be repeated, for a minute.
async fn retry<T, E: Error + 'static>(
    call: impl AsyncFn() -> std::result::Result<T, E>,
) -> Result<T> {
    let until = Instant::now() + Duration::from_secs(60);
    loop {
        match call().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(Duration::from_millis(50)).await,
            outcome => return Ok(outcome?),
        }
    }
}

async fn read(node: &Node<Texts>) -> Result<Texts> {
    retry(async || {
        node.read(ReadLevel::Linearizable, |texts, _| texts.clone())
            .await
    })
    .await
}

async fn check_logs(hosts: &BTreeMap<u64, Host>) -> Result<()> {
    for (id, host) in hosts {
        println!("host {id} has {}", host.logs()?.join(" "));
    }
    let mut values = 0;
    for (name, policy, founders, holders) in LOGS {
        let mut nodes = Vec::new();
        for id in holders {
            nodes.push(hosts[id].open(name, config(policy, founders)?).await?);
        }
        for commands in [40, 41] {
            for node in &nodes {
                let texts = read(node).await?;
                assert_eq!(texts, expected(name, commands), "log {name}");
                let voters = node.status().borrow().configuration.voters();
                assert!(
                    voters.iter().map(|id| &id.0).eq(holders),
                    "log {name} has the voters {voters:?}"
                );
                values += texts.0.len();
            }
            if let Some(node) = nodes.first().filter(|_| commands == 40) {
                node.session().await?.execute(&command(name, 40)).await?;
            }
        }
    }
    println!("{values} values are right, before and after a further command");
    Ok(())
}

pub(super) async fn check(dir: &Path) -> Result<()> {
    let hosts = start(dir).await?;
    check_logs(&hosts).await?;
    for host in hosts.values() {
        host.stop().await;
    }
    Ok(())
}
