//! The hosts, and what their logs must give.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use quorate::archive::{Archive, Moment};
use quorate::{Cluster, ClusterConfig, NodeId, Position, Timestamp};
use quorate_sqlite::{Database, Statement, params};
use serde::Deserialize;
use tokio::time::sleep;

use super::machines::{Command, Orders, Tape};
use super::{sql, state};
use crate::support::{Result, VOTERS, until};

/// The logs on disk that are left in the end.
pub(super) const LOGS: [&str; 5] = ["again", "bank", "orders", "replaced", "tape"];

/// The file `wanted`. Its states were read from the running cluster, and never from an archive.
#[derive(Deserialize)]
pub(super) struct Wanted {
    pub(super) sqlite: String,
    pub(super) goals: String,
    pub(super) latest: BTreeMap<String, String>,
    /// Log, moment and state.
    pub(super) moments: Vec<(String, String, String)>,
    /// Log index, time and command, for each that `orders` has acknowledged.
    pub(super) commands: Vec<String>,
}

impl Wanted {
    async fn mark(&mut self, host: &Cluster, name: &str, moment: String) -> Result<()> {
        self.moments
            .push((name.into(), moment, state(host, name).await?));
        sleep(Duration::from_millis(20)).await; // The next command has a later time.
        Ok(())
    }

    async fn execute(
        &mut self,
        host: &Cluster,
        name: &str,
        command: Command,
    ) -> Result<(Position, Moment)> {
        let applied = host.log::<Orders>(name).await?.execute(&command).await?;
        self.commands.extend(
            (name == "orders")
                .then(|| format!("{} {} {command:?}", applied.position, applied.reply.0)),
        );
        Ok((applied.position, Moment::Time(applied.reply)))
    }

    /// Adds a line, and marks that moment by its index and time.
    pub(super) async fn add(&mut self, host: &Cluster, name: &str, text: &str) -> Result<()> {
        let (index, time) = self.execute(host, name, Command::Add(text.into())).await?;
        self.mark(host, name, format!("{index}@{time}")).await
    }

    /// Writes to the database, and marks that moment by its time.
    pub(super) async fn pay(&mut self, host: &Cluster) -> Result<()> {
        let now = Statement::new(
            "SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER)",
            params![],
        );
        let applied = Database::new(host.log("bank").await?)
            .transaction([sql::pay(2, 1), now])
            .await?;
        let time = Timestamp(applied.reply[1].rows()?[0]);
        self.mark(host, "bank", Moment::Time(time).to_string())
            .await
    }

    pub(super) async fn append(&mut self, host: &Cluster, text: &'static str) -> Result<()> {
        let index = host
            .log::<Tape>("tape")
            .await?
            .propose(text)
            .await?
            .position;
        self.mark(host, "tape", index.to_string()).await
    }

    pub(super) async fn read_latest(&mut self, host: &Cluster) -> Result<()> {
        for name in LOGS {
            self.latest.insert(name.into(), state(host, name).await?);
        }
        Ok(())
    }
}

/// Starts three hosts. Nothing in their archive expires.
pub(super) async fn start(
    dir: &Path,
    program: impl Fn(ClusterConfig) -> ClusterConfig,
) -> Result<Vec<Cluster>> {
    let address = |host: NodeId| format!("127.0.0.1:{}", 25350 + host.0);
    let archive = Archive::directory(dir.join("archive"))?
        .upload_every(Duration::from_secs(2))
        .keep(Duration::MAX);
    let mut hosts = Vec::new();
    for (id, zone) in VOTERS.into_iter().zip(["a", "b", "c"]) {
        let config = ClusterConfig::new(
            id,
            dir.join(id.to_string()),
            VOTERS.map(|seed| (seed, address(seed))),
        );
        let config = config
            .client_address(format!("127.0.0.1:{}", 25300 + id.0))
            .zone(zone);
        let config = config
            .election_timeout(Duration::from_millis(1500))
            .archive(archive.clone());
        hosts.push(Cluster::start(program(config)).await?);
    }
    until("all hosts", async || {
        hosts[0].catalog().active().count() == 3
    })
    .await?;
    Ok(hosts)
}

pub(super) fn goals(host: &Cluster) -> String {
    let catalog = host.catalog();
    let logs = catalog.all_logs().map(|(_, log)| {
        format!(
            "{} {} {} copies={} default={} {:?}",
            log.name, log.kind, log.policy, log.copies, log.has_default_copies, log.leader_zone
        )
    });
    let mut lines: Vec<_> = logs.collect();
    lines.sort();
    lines.join("\n")
}

pub(super) async fn archived(host: &Cluster) -> Result<()> {
    for name in LOGS {
        host.until_archived(name).await?;
    }
    Ok(())
}
