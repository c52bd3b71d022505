//! The state machines of a program, and the place in which they build states.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::NodeId;

use crate::ClusterConfig;
use crate::archive::{ArchiveError, Result};
use crate::cluster::factory::Factory;
use crate::cluster::kind::{Kind, Kinds};

/// All that a call needs to build states without a cluster.
#[derive(Clone)]
pub struct Offline {
    pub(in crate::cluster) kinds: Arc<Kinds>,
    pub(in crate::cluster) dir: PathBuf,
}

impl Offline {
    /// Takes the state machines that `configure` adds to a config. Temporary files go into `dir`,
    /// which needs room for twice the largest state.
    pub fn new(
        dir: impl Into<PathBuf>,
        configure: impl FnOnce(ClusterConfig) -> ClusterConfig,
    ) -> Self {
        let dir = dir.into();
        let config = ClusterConfig::new(NodeId(1), &dir, None::<(NodeId, String)>);
        Self {
            kinds: configure(config).kinds.into(),
            dir,
        }
    }

    pub(in crate::cluster) fn kind(&self, name: &str) -> Result<&Kind> {
        let why = || format!("the program knows no machine {name:?}: add it to the config");
        self.kinds
            .0
            .get(name)
            .ok_or_else(|| ArchiveError::Refused(why()))
    }

    pub(in crate::cluster) fn factory(&self, kind: &str, log: &str) -> Result<Factory> {
        Ok(self
            .kind(kind)?
            .constructors
            .factory(log.to_owned(), self.dir.clone(), &[]))
    }
}

impl fmt::Debug for Offline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Offline").field(&self.dir).finish()
    }
}
