//! The programs that are compared, and their clusters.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_load::raw::calm;

use super::contender::Contender;
use super::plan::{Args, Peer, Plan};
use crate::cluster::Cluster;
use crate::cluster::foreign::Foreign;
use crate::cluster::layout::Layout;
use crate::workspace::{self, Profile};

/// The contenders that can be compared on this host, and their programs.
pub(crate) struct Servers {
    pub(crate) contenders: Vec<Contender>,
    /// The reasons why others cannot be compared.
    pub(crate) skipped: Vec<String>,
    /// Directory for the data of all clusters.
    pub(crate) dir: PathBuf,
    pub(crate) redis: PathBuf,
    quorate: PathBuf,
    etcd: PathBuf,
    /// The load on etcd, if there is etcd.
    etcd_load: Option<PathBuf>,
}

impl Servers {
    /// Looks for the programs, and builds the load on etcd if that is there.
    pub(crate) async fn find(plan: &Plan, args: &Args, dir: &Path) -> Result<Self> {
        let mut servers = Self {
            contenders: plan
                .policies
                .iter()
                .copied()
                .map(Contender::Quorate)
                .collect(),
            skipped: Vec::new(),
            dir: dir.to_owned(),
            redis: args.redis.clone(),
            quorate: workspace::server(args.server.as_deref(), Profile::Release)?,
            etcd: args.etcd.clone(),
            etcd_load: None,
        };
        for peer in &plan.peers {
            let found = match peer {
                Peer::Etcd => version(&args.etcd).map(Contender::Etcd),
                Peer::Redis => version(&args.redis).map(Contender::Redis),
                Peer::None => continue,
            };
            if let Ok(Contender::Etcd(_)) = found {
                servers.etcd_load = Some(workspace::build_etcd_load().await?);
            }
            match found {
                Ok(contender) => servers.contenders.push(contender),
                Err(why) => servers.skipped.push(why),
            }
        }
        Ok(servers)
    }

    /// Returns a cluster of `contender` in which no member runs yet, with free ports for `most`.
    pub(crate) fn cluster(
        &self,
        contender: &Contender,
        members: u16,
        most: u16,
    ) -> Result<Cluster> {
        let (name, program, foreign) = match contender {
            Contender::Quorate(_) => ("quorate", &self.quorate, None),
            Contender::Etcd(_) => {
                let load = self
                    .etcd_load
                    .clone()
                    .context("the load on etcd was not built")?;
                ("etcd", &self.etcd, Some(Foreign::Etcd { load }))
            }
            Contender::Redis(_) => ("redis", &self.redis, Some(Foreign::Redis)),
        };
        let (dir, policy) = (self.dir.join(name), contender.policy().unwrap_or_default());
        let mut cluster = Cluster::bound(Layout::new(program, &dir, members, most, policy)?);
        cluster.foreign = foreign;
        Ok(cluster)
    }

    /// Starts a cluster, and waits until its members serve and have written what they write ahead.
    pub(crate) async fn start(&self, contender: &Contender, members: u16) -> Result<Cluster> {
        let mut cluster = self.cluster(contender, members, members)?;
        let started = cluster.start_all().await;
        started.with_context(|| format!("{} does not come up", contender.name()))?;
        calm(&self.dir).await;
        Ok(cluster)
    }
}

/// Returns name and version of a peer's program, or the reason why it cannot be compared.
pub(crate) fn version(program: &Path) -> Result<String, String> {
    let shown = program.display();
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| format!("{shown}: skipped, {error}"))?;
    let printed = String::from_utf8_lossy(&output.stdout).to_lowercase();
    let mut words = printed.split(['=', ' ', '\n']);
    let name = words.next().unwrap_or_default();
    let version = words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    let version = version.ok_or_else(|| format!("{shown}: skipped, it prints no version"))?;
    Ok(format!("{name} {version}"))
}
