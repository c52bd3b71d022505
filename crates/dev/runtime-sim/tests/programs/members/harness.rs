//! Members in one process, with directories on its simulated disk.

use std::path::Path;

pub(super) use quorate_fixtures::members::*;

use crate::files::{TempDir, temp_dir};

pub(super) type Cluster = Members<TempDir>;

impl Directory for TempDir {
    fn create() -> Self {
        temp_dir()
    }

    fn path(&self) -> &Path {
        TempDir::path(self)
    }
}
