//! The files of one log in a directory of many. Their names are `<log>.<file>`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_journal::Disk;

/// Directory of one log, or of the shared journal.
#[derive(Clone, Debug)]
pub struct LogDisk<D> {
    all: Listing<D>,
    owner: Arc<str>,
}

/// Directory of all logs, and the names of their files.
///
/// A start lists the files of each log a dozen times. Listing all files for that would take time that
/// grows with the square of the logs.
#[derive(Clone, Debug)]
pub(super) struct Listing<D> {
    disk: D,
    /// Files of each owner. `None` if the disk has to be asked.
    files: Arc<Mutex<BTreeMap<String, Option<BTreeSet<String>>>>>,
}

/// Returns `true` if a repair has given a file this name.
pub(super) fn is_set_aside(name: &str) -> bool {
    name.ends_with(".damaged")
}

impl<D: Disk> Listing<D> {
    pub(super) fn new(disk: D) -> io::Result<Self> {
        let mut files = BTreeMap::<_, Option<BTreeSet<_>>>::new();
        for name in disk.list()? {
            if let Some((owner, file)) = name.split_once('.') {
                let known = files.entry(owner.to_owned()).or_default();
                known.get_or_insert_default().insert(file.to_owned());
            }
        }
        let files = Arc::new(Mutex::new(files));
        Ok(Self { disk, files })
    }

    /// Returns the owners that may have files.
    pub(super) fn owners(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    pub(super) fn of(&self, owner: &str) -> LogDisk<D> {
        let (all, owner) = (self.clone(), owner.into());
        LogDisk { all, owner }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Option<BTreeSet<String>>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D: Disk> LogDisk<D> {
    /// Lets the next listing ask the disk.
    pub(super) fn forget(&self) {
        self.all.lock().insert(self.owner.to_string(), None);
    }

    fn path(&self, name: &str) -> String {
        format!("{}.{name}", self.owner)
    }

    /// Follows a call that has removed one name and added another. A call that has failed may have done either.
    fn follow<T>(
        &self,
        result: io::Result<T>,
        (removed, added): (Option<&str>, Option<&str>),
    ) -> io::Result<T> {
        let result = result.inspect_err(|_| self.forget())?;
        let mut all = self.all.lock();
        let files = all.entry(self.owner.to_string());
        if let Some(files) = files.or_insert_with(|| Some(BTreeSet::new())) {
            removed.map(|name| files.remove(name));
            files.extend(added.map(str::to_owned));
            if files.is_empty() {
                all.remove(&*self.owner);
            }
        }
        Ok(result)
    }
}

impl<D: Disk> Disk for LogDisk<D> {
    type File = D::File;

    fn create(&self, name: &str, bytes: u64) -> io::Result<D::File> {
        let created = self.all.disk.create(&self.path(name), bytes);
        self.follow(created, (None, Some(name)))
    }

    fn open(&self, name: &str) -> io::Result<D::File> {
        self.all.disk.open(&self.path(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut all = self.all.lock();
        let Some(known) = all.get_mut(&*self.owner) else {
            return Ok(Vec::new());
        };
        // An operator may delete the files that a repair has set aside.
        let is_sure = |files: &&BTreeSet<String>| !files.iter().any(|name| is_set_aside(name));
        if let Some(files) = known.as_ref().filter(is_sure) {
            return Ok(files.iter().cloned().collect());
        }
        let (names, prefix) = (self.all.disk.list()?, self.path(""));
        let own = names.iter().filter_map(|name| name.strip_prefix(&prefix));
        let own: Vec<_> = own.map(str::to_owned).collect();
        *known = Some(own.iter().cloned().collect());
        Ok(own)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let renamed = self.all.disk.rename(&self.path(from), &self.path(to));
        self.follow(renamed, (Some(from), Some(to)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let removed = self.all.disk.remove(&self.path(name));
        self.follow(removed, (Some(name), None))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.all.disk.sync_dir()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.all.disk.free_bytes()
    }

    fn check_headroom(&self, bytes: u64) -> io::Result<()> {
        self.all.disk.check_headroom(bytes)
    }
}
