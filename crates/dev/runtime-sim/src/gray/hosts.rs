//! The program of the hosts, and the writes that were acknowledged.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, ArchiveError, Offline};
use quorate::simulation::{Outcome, SimulatedHost, Simulation};
use quorate::{Cluster, ClusterConfig, LogSpec, Policy, Position};
use tokio::time::{sleep, timeout};

use super::SECOND;
use crate::list::List;
use crate::store::FaultyStore;

/// Each is also the name of a log. The first three lose nothing while a quorum is left.
pub(super) const POLICIES: [&str; 6] = [
    "raft",
    "paxos",
    "primary-backup/push/quorum",
    "primary-backup/push/all",
    "primary-backup/push/one/local",
    "primary-backup/push/none/local",
];
/// Time after which a write counts as failed.
const WRITE_WITHIN: Duration = Duration::from_secs(6);

/// Work of an operator on the directory of a stopped host.
#[derive(Clone, Copy)]
pub(super) enum Salvage {
    Log(&'static str),
    All,
}

/// State that all processes share.
pub(super) struct Shared {
    /// The first so many of the [`POLICIES`].
    pub(super) logs: &'static [&'static str],
    replace_after: Option<Duration>,
    /// `true` if the hosts write all the time. Otherwise their logs rest between the probes.
    is_busy: bool,
    last_id: Cell<u64>,
    /// Acknowledged writes to each log.
    acknowledged: RefCell<BTreeMap<&'static str, BTreeSet<u64>>>,
    /// The same, at a time when all copies had them.
    everywhere: RefCell<BTreeMap<&'static str, BTreeSet<u64>>>,
    /// Work to do before a host starts again. It is taken when it is done.
    pub(super) salvage: Cell<Option<(u64, Salvage)>>,
    pub(super) archive: Archive,
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine("list", List::default)
}

fn policy(name: &str) -> Policy {
    name.parse().expect("it is a policy")
}

pub(super) fn spec(name: &str) -> LogSpec {
    LogSpec::new(policy(name))
}

/// Returns the file to which the calling host saves a log.
pub(super) fn backup_file() -> PathBuf {
    quorate_node::runtime::simulated::root().join("rescued")
}

impl Shared {
    pub(super) fn new(
        logs: &'static [&'static str],
        replace_after: Option<Duration>,
        is_busy: bool,
    ) -> Rc<Self> {
        Rc::new(Self {
            logs,
            replace_after,
            is_busy,
            last_id: Cell::default(),
            acknowledged: RefCell::default(),
            everywhere: RefCell::default(),
            salvage: Cell::default(),
            archive: Archive::new(Arc::new(FaultyStore::new(0))),
        })
    }

    /// Adds so many hosts.
    pub(super) fn start(self: &Rc<Self>, world: &mut Simulation, hosts: u64) {
        let this = Rc::clone(self);
        world.start(hosts, async move |host| this.run(host).await);
    }

    async fn run(&self, host: SimulatedHost) -> Outcome {
        if let Some((_, work)) = self.salvage.get().filter(|(id, _)| *id == host.id()) {
            self.save(&host, work).await?;
            self.salvage.take();
            return Ok(());
        }
        let configure = |config| match self.replace_after {
            Some(time) => machines(config).replace_after(time),
            None => machines(config),
        };
        let cluster = host.start(configure).await?;
        if !self.is_busy {
            return Ok(());
        }
        loop {
            sleep(Duration::from_millis(host.random(600))).await;
            let name = self.logs[host.random(self.logs.len() as u64) as usize];
            self.write(&cluster, name).await;
        }
    }

    async fn save(&self, host: &SimulatedHost, work: Salvage) -> Outcome {
        match work {
            Salvage::Log(name) => {
                let dir = host.dir();
                if let Err(error) = Cluster::backup_stopped(dir, name, List::default, backup_file())
                {
                    let index = last_sound(&error.to_string()).ok_or(error)?;
                    Cluster::backup_damaged(dir, name, index, List::default, backup_file())?;
                }
            }
            Salvage::All => {
                let mut offline = Offline::new(host.dir().join("offline"), machines);
                let failed = match self.archive.save_stopped(&[host.dir()], &offline).await {
                    Err(ArchiveError::Incomplete { failed, .. }) => failed,
                    outcome => return Ok(outcome.map(drop)?),
                };
                for (name, error) in failed {
                    let index = last_sound(&error.to_string()).ok_or(error)?;
                    offline = offline.accept_damage(name, index);
                }
                self.archive.save_stopped(&[host.dir()], &offline).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn create(&self, cluster: &Cluster) -> Outcome {
        for &policy in self.logs {
            cluster.create::<List>(policy, spec(policy)).await?;
            assert!(self.write(cluster, policy).await, "a new log serves");
        }
        self.everywhere.replace(self.acknowledged.borrow().clone());
        // At the levels `one` and `none`, the backups get them later.
        sleep(SECOND * 2).await;
        Ok(())
    }

    /// Returns `true` if a log acknowledges a write through this host in time.
    pub(super) async fn write(&self, cluster: &Cluster, name: &'static str) -> bool {
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        let write = async {
            let log = cluster.log::<List>(name).await.ok()?;
            log.execute(&(id, String::new())).await.ok()
        };
        let is_done = matches!(timeout(WRITE_WITHIN, write).await, Ok(Some(_)));
        if is_done {
            let mut all = self.acknowledged.borrow_mut();
            all.entry(name).or_default().insert(id);
        }
        is_done
    }

    /// Checks that a log has each acknowledged write, or if it `may_lose` some, those that a
    /// remaining disk has.
    pub(super) async fn check(&self, cluster: &Cluster, name: &str, may_lose: bool) -> Outcome {
        let owed = if may_lose {
            &self.everywhere
        } else {
            &self.acknowledged
        };
        let owed = owed.borrow()[name].clone();
        let log = cluster.log::<List>(name).await?;
        let state = log.state(policy(name).read_level).await?.reply;
        let present = state.items.iter().map(|item| item.id).collect();
        let lost: Vec<_> = owed.difference(&present).collect();
        assert!(
            lost.is_empty(),
            "no step loses a write that a disk has: {name} lacks {lost:?}"
        );
        Ok(())
    }
}

/// Returns the index that the refusal of a damaged copy names. A Paxos copy may have a hole.
fn last_sound(refusal: &str) -> Option<Position> {
    let (_, rest) = refusal.split_once("behind index ")?;
    rest.split_once(':')?.0.parse().ok().map(Position)
}
