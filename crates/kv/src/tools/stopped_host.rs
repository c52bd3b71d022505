//! Logs of the shards in the directory of a host that does not run.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_core::{ClusterId, NodeId, Position, ReplicatedLog};
use quorate_kv::KvStore;
use quorate_kv::catalog::{ClusterCatalog, Shard, ShardId};
use quorate_kv::config::LogConfig;
use quorate_node::{Host, HostConfig, create_from_state};
use quorate_placement::CopyId;
use quorate_raft::RaftConfig;
use quorate_replica::Restored;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use super::arguments::with_log;

type Failure = Box<dyn std::error::Error>;

/// Private temporary directory. It is removed when this is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn new() -> io::Result<Self> {
        let name = format!("quorate-{:x}", RandomState::new().hash_one(0));
        let dir = std::env::temp_dir().join(name);
        DirBuilder::new().mode(0o700).create(&dir)?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Host that runs no log, and neither listens nor connects.
pub(super) struct StoppedHost {
    id: NodeId,
    cluster: ClusterId,
    host: Host,
    runtime: Runtime,
}

impl StoppedHost {
    /// Locks and opens a directory. That writes to it.
    pub(super) fn open(dir: &Path, cluster: ClusterId, id: NodeId) -> Result<Self, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let dial = |_| async { Err::<TcpStream, _>(io::ErrorKind::Unsupported.into()) };
        let config = HostConfig::new(cluster, id, dir).dial_with(dial);
        Ok(Self {
            id,
            cluster,
            host: runtime.block_on(Host::start(config))?,
            runtime,
        })
    }

    /// Replaces the copy `former` of a shard by `new`, that of a founder which begins with this state.
    pub(super) fn replace(
        &self,
        [former, new]: [CopyId; 2],
        shard: &Shard,
        state: (Position, Restored<KvStore>),
    ) -> Result<(), Failure> {
        let dir = Scratch::new()?;
        with_log!(log(shard), Log, config => {
            let mut config = config;
            Log::member_id(&mut config, self.id);
            create_from_state::<Log, KvStore>(&dir.0, (self.cluster, self.id), &config, state)
        })?;
        for name in [former, new].map(name) {
            if self.host.logs()?.contains(&name) {
                self.runtime.block_on(self.host.remove(&name))?;
            }
        }
        Ok(self
            .runtime
            .block_on(self.host.import(&name(new), &dir.0))?)
    }
}

impl Drop for StoppedHost {
    fn drop(&mut self) {
        self.runtime.block_on(self.host.stop());
    }
}

/// Returns the present copies of a shard.
pub(super) fn copy_of(known: &ClusterCatalog, id: ShardId) -> CopyId {
    CopyId::new(id.into(), known.log(id).map_or(0, |it| it.birth))
}

pub(super) fn name(id: CopyId) -> String {
    format!("{}{id}", ClusterCatalog::LOG_PREFIX)
}

/// Returns the config of a shard's log. Its times do not matter, because it does not run.
fn log(shard: &Shard) -> LogConfig {
    LogConfig::Raft(RaftConfig::for_voters(&[])).for_shard(shard.policy, &shard.hosts)
}
