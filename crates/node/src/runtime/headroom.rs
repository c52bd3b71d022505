//! Free space that a host keeps for its machines on disk.
//!
//! Such a machine halts if it cannot write, whereas a new segment or a snapshot can wait. So these
//! leave the headroom free, and the machines refuse further data once they have begun to use it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_core::Instant;
use quorate_journal::Disk;

use crate::runtime::any_disk::{AnyDisk, AnyFile};
use crate::runtime::lock;

/// Folder of the machines on disk, in the directory of their host.
pub const STATE: &str = "state";
/// Enough for the commands under way, and for a database to empty a write-ahead log of 4 MiB.
const HEADROOM_BYTES: u64 = 8 << 20;

/// State on disk that is deleted and built again after a crash. Nothing else may take its space.
pub trait Rebuilt: Send + Sync {
    /// Returns the size of the deleted files in bytes, or 0 once the state is back.
    fn former_bytes(&self) -> u64;

    /// Returns the part of that size which new files do not take yet. Blocks on the disk.
    fn missing_bytes(&self) -> u64;
}

/// The states on the disk of a host.
pub(crate) type States = Arc<Mutex<Vec<Weak<dyn Rebuilt>>>>;

/// Directory of the logs of a host, whose files leave the headroom free.
#[derive(Clone)]
pub(crate) struct WithHeadroom {
    disk: AnyDisk,
    folder: Arc<PathBuf>,
    states: States,
}

impl WithHeadroom {
    pub(crate) fn wrap(disk: AnyDisk, host: &Path, states: States) -> AnyDisk {
        let folder = Arc::new(host.join(STATE));
        AnyDisk::new(Self {
            disk,
            folder,
            states,
        })
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "machines get real folders, also in a simulation"
    )]
    fn is_enough(&self, free: u64) -> bool {
        let Some(spare) = free.checked_sub(HEADROOM_BYTES) else {
            // The journal starts before any machine, so only the folder tells if there are some.
            return !self.folder.is_dir();
        };
        let states: Vec<_> = lock(&self.states)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        // The first sum needs no look at the files.
        spare >= states.iter().map(|state| state.former_bytes()).sum()
            || spare >= states.iter().map(|state| state.missing_bytes()).sum()
    }
}

impl Disk for WithHeadroom {
    type File = AnyFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<AnyFile> {
        self.disk.create(name, bytes)
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        self.disk.open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }

    fn check_headroom(&self, bytes: u64) -> io::Result<()> {
        match self.free_bytes() {
            Some(free) if !self.is_enough(free.saturating_sub(bytes)) => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }
}

/// Last measurement of the free space on the disk of a host, and the end of its validity.
#[derive(Clone, Default)]
pub(crate) struct Measurement(Arc<Mutex<(Option<u64>, Instant)>>);

/// Free space on the disk of a log. The less there is, the more often it is measured.
pub(crate) struct FreeSpace {
    disk: AnyDisk,
    of_host: Measurement,
    /// That measurement, as of the last look.
    bytes: Option<u64>,
    valid_until: Instant,
}

impl FreeSpace {
    pub(crate) const fn new(disk: AnyDisk, of_host: Measurement) -> Self {
        Self {
            disk,
            of_host,
            bytes: None,
            valid_until: Instant::ZERO,
        }
    }

    /// Returns the free bytes, or `None` if the disk does not tell them.
    pub(crate) fn measure(&mut self, now: Instant) -> Option<u64> {
        if now >= self.valid_until {
            (self.bytes, self.valid_until) = *lock(&self.of_host.0);
        }
        if now >= self.valid_until {
            // Outside the lock, because a disk may hang.
            self.bytes = self.disk.free_bytes();
            // Writes of 1 GB/s take a quarter of the space in this time.
            let valid = Duration::from_nanos(self.bytes.unwrap_or(u64::MAX) / 4);
            self.valid_until = now + valid.min(Duration::from_secs(1));
            *lock(&self.of_host.0) = (self.bytes, self.valid_until);
        }
        self.bytes
    }

    /// Returns `true` if less than the headroom was free at the last measurement.
    pub(crate) fn lacks_headroom(&self) -> bool {
        self.bytes.is_some_and(|bytes| bytes < HEADROOM_BYTES)
    }
}
