//! Opens `cluster-1d9b9bef`: directories and backups of a `Cluster`.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use quorate::{ApplyContext, Client, Cluster, ClusterClient, ClusterConfig, FeedCursor, LogSpec};
use quorate::{NodeId, Queryable, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

use crate::support::{Result, stop, until};

/// The logs on disk. Each has `LINES` lines.
const LOGS: [&str; 7] = [
    "raft",
    "paxos",
    "backed-up",
    "alone",
    "Any näme/1",
    "reused",
    "restored",
];
const LINES: usize = 20;

/// Lines of text, and a place in the feed of another log.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes {
    lines: Vec<String>,
    mark: Option<FeedCursor>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(String),
    Mark(FeedCursor),
}

impl TypedStateMachine for Notes {
    type Command = Command;
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, command: Command) -> usize {
        match command {
            Command::Add(line) => self.lines.push(line),
            Command::Mark(cursor) => self.mark = Some(cursor),
        }
        self.lines.len()
    }
}

impl Queryable for Notes {
    type Query = ();
    type Answer = Vec<String>;

    fn query(&self, (): ()) -> Vec<String> {
        self.lines.clone()
    }
}

fn address(host: NodeId) -> String {
    format!("127.0.0.1:{}", 24750 + host.0)
}

/// Returns the settings of a host. Hosts 1 to 3 are the seeds, and the zones are a, b, c, a.
fn config(dir: &Path, host: NodeId) -> ClusterConfig {
    let seeds = [1, 2, 3].map(NodeId).map(|seed| (seed, address(seed)));
    ClusterConfig::new(host, dir.join(host.to_string()), seeds)
        .address(address(host))
        .client_address(format!("127.0.0.1:{}", 24700 + host.0))
        .zone(["c", "a", "b"][host.0 as usize % 3])
        .cluster_name("office")
        .machine("notes", Notes::default)
}

fn spec(policy: &str) -> Result<LogSpec> {
    Ok(LogSpec::new(policy.parse()?))
}

fn ids(hosts: &[NodeId]) -> String {
    hosts
        .iter()
        .map(NodeId::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

async fn add(log: &Client<Notes>, line: &str) -> Result<usize> {
    Ok(log.execute(&Command::Add(line.to_owned())).await?.reply)
}

async fn lines(log: &Client<Notes>) -> Result<Vec<String>> {
    Ok(log.read(ReadLevel::Linearizable, &()).await?.reply)
}

/// Waits until `count` hosts are heard, and nothing moves.
async fn until_calm(host: &Cluster, count: usize) -> Result<()> {
    let calm = until("a calm cluster", async || {
        let health = host.health().await;
        health.hosts.len() == count
            && health.hosts.iter().all(|host| host.is_heard)
            && health.is_settled()
            && health.logs.iter().all(|log| !log.is_changing)
    });
    match calm.await {
        Ok(()) => Ok(()),
        Err(error) => Err(format!("{error}: {}", host.health().await).into()),
    }
}

fn text(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{name} {n}")).collect()
}

async fn start(dir: &Path) -> Result<Vec<Cluster>> {
    let mut hosts = Vec::new();
    for id in (1..=4).map(NodeId) {
        hosts.push(Cluster::start(config(dir, id)).await?);
    }
    for host in &hosts {
        until_calm(host, 4).await?;
    }
    Ok(hosts)
}

/// Returns what the orders have asked for, and the history of each log on disk. The choices of the
/// planner are left out.
fn goals(host: &Cluster) -> Result<String> {
    let catalog = host.catalog();
    let mut text = format!("voters={}\n", catalog.voters);
    for (id, host) in &catalog.hosts {
        writeln!(
            text,
            "host={id} zone={} state={}",
            host.record.zone, host.state
        )?;
    }
    for (id, log) in catalog.all_logs() {
        let mut named = if log.wanted_hosts.is_empty() && log.is_pinned {
            log.hosts.clone()
        } else {
            log.wanted_hosts.clone()
        };
        named.sort();
        writeln!(
            text,
            "log={id} name={} kind={} policy={} copies={} hosts={} leader_zone={:?} history={:?}",
            log.name,
            log.kind,
            log.policy,
            log.copies,
            ids(&named),
            log.leader_zone,
            log.history.filter(|_| !log.is_in_memory()),
        )?;
    }
    Ok(text)
}

/// Counts the copies that have all lines, without a start: a cluster would repair one that it
/// cannot read.
fn whole_copies(dir: &Path) -> [usize; 7] {
    LOGS.map(|name| {
        let read = |host: u8| {
            Cluster::backup_stopped(
                &dir.join(host.to_string()),
                name,
                Notes::default,
                dir.join("rescued"),
            )
            .ok()
        };
        (1..=4)
            .filter_map(read)
            .filter(|copy| copy.damage.is_none() && copy.state.machine().lines == text(name, LINES))
            .count()
    })
}

pub(super) async fn check(dir: &Path) -> Result<()> {
    println!("whole copies on disk: {:?}", whole_copies(dir));
    for count in [LINES, LINES + 1] {
        let hosts = start(dir).await?;
        for host in &hosts {
            assert_eq!(
                goals(host)?,
                fs::read_to_string(dir.join("goals"))?,
                "the catalog of host {}",
                host.id()
            );
            for name in LOGS {
                assert_eq!(
                    lines(&host.log(name).await?).await?,
                    text(name, count),
                    "through host {}",
                    host.id()
                );
            }
        }
        let remote = ClusterClient::connect(hosts[3].client_address()).await?;
        for name in LOGS {
            assert_eq!(
                add(&remote.log(name).await?, &format!("{name} {count}")).await?,
                count + 1
            );
        }
        assert_eq!(
            add(&remote.log("memory").await?, "it begins empty").await?,
            1
        );
        if count == LINES {
            let reader = remote.log::<Notes>("paxos").await?;
            let notes = reader.state(ReadLevel::Linearizable).await?.reply;
            let source = remote.log::<Notes>("Any näme/1").await?;
            let mut feed = source.resume_feed(notes.mark.ok_or("no cursor")?);
            println!("the feed goes on with {:?}", feed.next().await?.command);
            let catalog = hosts[0].catalog();
            let pinned = catalog
                .all_logs()
                .filter(|(_, log)| log.is_pinned)
                .map(|(_, log)| format!("{} on {}", log.name, ids(&log.hosts)));
            println!("{}", pinned.collect::<Vec<_>>().join("; "));
        }
        stop(hosts).await;
    }
    println!(
        "goals and lines are right through each host, also after a further command and a restart"
    );
    Ok(())
}

pub(super) async fn restore(files: &Path) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = ClusterConfig::new(NodeId(1), dir.path(), [(NodeId(1), address(NodeId(1)))]);
    let host = Cluster::start(config.machine("notes", Notes::default)).await?;
    for (name, policy) in [("raft", "primary-backup"), ("paxos", "raft")] {
        let log = host
            .restore::<Notes>(name, spec(policy)?, files.join(format!("{name}.backup")))
            .await?;
        assert_eq!(lines(&log).await?, text(name, LINES));
        let count = add(&log, "further").await?;
        println!("{name}.backup with {policy}: {count} lines with a further one");
    }
    host.shutdown().await;
    Ok(())
}
