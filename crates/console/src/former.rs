//! Former versions of typed machines, whose commands and states the console shows, too.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use quorate::{Cluster, Encoding, LogContext, Queryable, TypedStateMachine};

use crate::machines::{Format, Typed, show_backup};
use crate::{Console, Result};

/// Former version of a kind, without its type.
#[derive(Clone, Copy)]
pub(crate) struct Former {
    version: u16,
    describe: fn(&[u8]) -> Option<String>,
    pub(crate) show: fn(&Path, &str, &mut dyn Write, bool) -> Result,
}

impl Former {
    fn of<F: Queryable<Command: Send + Sync>>() -> Self {
        Self {
            version: F::VERSION,
            describe: <Typed as Format<F>>::describe,
            show: show_backup::<F, Typed>,
        }
    }

    /// Returns a stored command as JSON, if it is one of this version.
    pub(crate) fn describe(&self, command: &[u8]) -> Option<String> {
        let named = Encoding::version_named_by(command);
        let may_be_own = named.is_none_or(|named| named == self.version);
        may_be_own.then(|| (self.describe)(command)).flatten()
    }

    /// Returns `true` if this version has written the state in a backup. Blocks.
    pub(crate) fn has_written(&self, backup: &Path, kind: &str) -> bool {
        let version = Cluster::read_backup(backup, kind, |chunks| {
            let first = chunks.next().unwrap_or_default();
            Ok(first.first_chunk().copied().map(u16::from_le_bytes))
        });
        matches!(version, Ok(Some(version)) if version <= self.version)
    }
}

impl Console {
    /// Names the former version of the machine that was added last, as
    /// [`ClusterConfig::after`](quorate::ClusterConfig::after) does. All commands then also work
    /// for logs, backups and archived moments from before the switch.
    pub fn after<F: Queryable<Command: Send + Sync> + Default>(self) -> Self {
        self.after_with(|_| F::default())
    }

    /// Does the same as [`ClusterConfig::after_with`](quorate::ClusterConfig::after_with) does.
    pub fn after_with<F: Queryable<Command: Send + Sync>>(
        mut self,
        empty: impl Fn(&LogContext) -> F + Send + Sync + 'static,
    ) -> Self {
        self.machines.set_former(&self.last_kind, Former::of::<F>());
        let empty = Arc::new(empty);
        self.configure(move |config| {
            let empty = Arc::clone(&empty);
            config.after_with(move |log| empty(log))
        })
    }

    /// Sets the function that converts the state of that version, as
    /// [`ClusterConfig::converted_by`](quorate::ClusterConfig::converted_by) does.
    pub fn converted_by<F: Queryable, S: TypedStateMachine>(self, convert: fn(F) -> S) -> Self {
        self.configure(move |config| config.converted_by(convert))
    }
}
