//! Members in one process, with directories on the real disk.

use std::path::Path;

pub(crate) use quorate_fixtures::members::*;
use tempfile::TempDir;

pub(crate) type Cluster = Members<RealDirectory>;

pub(crate) struct RealDirectory(TempDir);

impl Directory for RealDirectory {
    fn create() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}
