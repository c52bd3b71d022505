//! Directory as it was before its last repair.

use std::io;

use crate::Disk;
use crate::head::HEAD;
use crate::history_file::HISTORY;
use crate::repair::ASIDE;
use crate::snapshot::is_snapshot;

/// Files that a [repair](crate::repair) has set aside, under their former names, and those that it
/// has kept. Use it only to read.
#[derive(Clone, Debug)]
pub struct SetAside<D> {
    disk: D,
    /// Former and present name of each file, sorted.
    names: Vec<(String, String)>,
}

impl<D: Disk> SetAside<D> {
    /// Looks at `disk`. Returns `None` if no journal was set aside there.
    pub fn open(disk: D) -> io::Result<Option<Self>> {
        let all = disk.list()?;
        let former = |name: &String| {
            let is_kept =
                (is_snapshot(name) || name == HISTORY) && !all.contains(&format!("{name}{ASIDE}"));
            let former = name.strip_suffix(ASIDE).or(is_kept.then_some(name))?;
            Some((former.to_owned(), name.clone()))
        };
        let mut names: Vec<_> = all.iter().filter_map(former).collect();
        names.sort_unstable();
        let has_journal = names.iter().any(|(former, _)| former == HEAD);
        Ok(has_journal.then_some(Self { disk, names }))
    }
}

impl<D: Disk> Disk for SetAside<D> {
    type File = D::File;

    fn create(&self, _: &str, _: u64) -> io::Result<D::File> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn open(&self, name: &str) -> io::Result<D::File> {
        let found = self.names.iter().find(|(former, _)| former == name);
        self.disk.open(&found.ok_or(io::ErrorKind::NotFound)?.1)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self
            .names
            .iter()
            .map(|(former, _)| former.clone())
            .collect())
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }
}
