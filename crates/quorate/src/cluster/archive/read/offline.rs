//! The state machines of a program, and the place in which they build states.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::{NodeId, Position};

use crate::ClusterConfig;
use crate::archive::{ArchiveError, Result};
use crate::cluster::factory::Factory;
use crate::cluster::kind::{Kind, Kinds};
use crate::cluster::stops::{Guard, LeftOut};

/// All that a call needs to build states without a cluster.
#[derive(Clone)]
pub struct Offline {
    pub(in crate::cluster) kinds: Arc<Kinds>,
    pub(in crate::cluster) dir: PathBuf,
    /// Commands to leave out, by the names of their logs.
    left_out: BTreeMap<String, LeftOut>,
    /// Log indexes behind which copies may be damaged, by the names of their logs.
    last_sound: BTreeMap<String, Position>,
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
        Self::of_kinds(configure(config).kinds.into(), dir)
    }

    pub(in crate::cluster) const fn of_kinds(kinds: Arc<Kinds>, dir: PathBuf) -> Self {
        Self {
            kinds,
            dir,
            left_out: BTreeMap::new(),
            last_sound: BTreeMap::new(),
        }
    }

    /// Leaves the command at this index out of each state of the log with this name that it builds.
    ///
    /// It is for [`Archive::save_stopped`](crate::archive::Archive::save_stopped), if a log has lost
    /// its quorum and that command stops it. Later commands may then get other results.
    #[must_use]
    pub fn skip_command(mut self, log: impl Into<String>, position: Position) -> Self {
        self.left_out
            .entry(log.into())
            .or_default()
            .insert(position, None);
        self
    }

    /// Lets [`Archive::save_stopped`](crate::archive::Archive::save_stopped) save a log whose best
    /// copy is damaged behind this index, which its error names. **That gives the later writes up.**
    #[must_use]
    pub fn accept_damage(mut self, log: impl Into<String>, last_sound: Position) -> Self {
        self.last_sound.insert(log.into(), last_sound);
        self
    }

    pub(in crate::cluster) fn last_sound(&self, log: &str) -> Position {
        self.last_sound.get(log).copied().unwrap_or_default()
    }

    pub(in crate::cluster) fn kind(&self, name: &str) -> Result<&Kind> {
        let why = || format!("the program knows no machine {name:?}: add it to the config");
        self.kinds
            .0
            .get(name)
            .ok_or_else(|| ArchiveError::Refused(why()))
    }

    pub(in crate::cluster) fn factory(&self, kind: &str, log: &str) -> Result<Factory> {
        let left_out = self.left_out.get(log).cloned().unwrap_or_default();
        let constructors = &self.kind(kind)?.constructors;
        let factory = constructors.factory(log.to_owned(), self.dir.clone(), &[]);
        Ok(factory.guarded_by(Guard::leaving_out(left_out).into()))
    }
}

impl fmt::Debug for Offline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Offline").field(&self.dir).finish()
    }
}
