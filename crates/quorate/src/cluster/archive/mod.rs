//! All logs of a [`Cluster`](crate::Cluster) in a directory or an object store, from which any
//! moment can be restored. `docs/library/archive.md` has the steps for each emergency.
//!
//! ```no_run
//! # use quorate::archive::{Archive, Moment, Restore};
//! # use quorate::{Cluster, ClusterConfig};
//! # async fn run(config: ClusterConfig) -> Result<(), Box<dyn std::error::Error>> {
//! let archive = Archive::directory("/mnt/archive")?;
//! let cluster = Cluster::start(config.archive(archive.clone())).await?;
//!
//! let moment: Moment = "2027-01-02T14:03:00Z".parse()?;
//! cluster.restore_from(&archive, Restore::log("acme").at(moment).replacing()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The leader of each log uploads a *base*, which is a complete snapshot, and then *pieces* with
//! the entries behind it. A restore loads a base, and applies the entries up to its moment. The
//! newest pieces of all logs on a host share a *pack*, so that many logs need few uploads.

mod batch;
mod directory;
mod empty;
mod error;
mod format;
mod founding;
mod linked;
mod moment;
mod read;
mod restore;
mod save;
mod upload;
mod waiting;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;

pub use self::batch::{LogReport, Progress};
use self::directory::Directory;
pub use self::error::ArchiveError;
use self::format::store::Store;
pub(super) use self::founding::watch_while_empty;
pub use self::moment::{Moment, Point, Span};
pub use self::read::{ArchivedLog, ArchivedState, Offline};
pub use self::restore::Restore;
pub(super) use self::upload::{Archiver, health_of, on_opening};

type Result<T, E = ArchiveError> = std::result::Result<T, E>;
type OnProgress = Arc<dyn Fn(&Progress) + Send + Sync>;

const DAY: Duration = Duration::from_hours(24);

/// A store with its settings. Clones are cheap.
#[derive(Clone)]
#[must_use]
pub struct Archive {
    store: Store,
    /// The same store, if it is a directory.
    directory: Option<Directory>,
    interval: Duration,
    window: Duration,
    cluster: Option<u64>,
    accepts_other_results: bool,
    on_progress: Option<OnProgress>,
}

impl Archive {
    /// Uses any store of the crate [`object_store`], such as a bucket of S3. For a part of a bucket,
    /// wrap it in a [`PrefixStore`](object_store::prefix::PrefixStore).
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store: Store(store),
            directory: None,
            interval: Duration::from_secs(10),
            window: 7 * DAY,
            cluster: None,
            accepts_other_results: false,
            on_progress: None,
        }
    }

    /// Uses a directory, and syncs each file. All hosts of a cluster have to see the same one, as
    /// the same user: only the owner can read its files.
    ///
    /// This call does not touch the directory, and a mount that hangs holds up only the archive. The
    /// first write creates a missing directory. A host does that only when it founds its cluster,
    /// because later it would hide a missing mount.
    ///
    /// # Errors
    /// [`ArchiveError::Io`] if the path is empty, or relative to a working directory that is gone.
    pub fn directory(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let root = std::path::absolute(path).map_err(ArchiveError::at(path))?;
        let directory = Directory::new(root);
        let mut this = Self::new(Arc::new(directory.clone()));
        this.directory = Some(directory);
        Ok(this)
    }

    /// Returns the archive as a host uses it for its uploads.
    fn for_host(mut self) -> Self {
        if let Some(directory) = &mut self.directory {
            *directory = directory.for_host();
            self.store = Store(Arc::new(directory.clone()));
        }
        self
    }

    /// Returns `true` if both are known to be in the same store.
    fn shares_store_with(&self, other: &Self) -> bool {
        match (&self.directory, &other.directory) {
            (Some(own), Some(other)) => own.root == other.root,
            _ => Arc::ptr_eq(&self.store.0, &other.store.0),
        }
    }

    /// Sets the longest time for which a write waits for its upload, from 10 ms to a day.
    /// Default: 10 s.
    pub const fn upload_every(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Sets how far back a log can at least be restored, from 1 s on. Default: 7 days.
    /// If the hosts differ in this, the longest time counts.
    pub fn keep(mut self, window: Duration) -> Self {
        // Clocks cannot add any duration.
        self.window = window.min(365_000 * DAY);
        self
    }

    /// Reads only the logs of the [cluster](ArchivedLog::cluster) with this id. A store with several
    /// clusters needs that. It has no effect on uploads.
    pub const fn of_cluster(mut self, id: u64) -> Self {
        self.cluster = Some(id);
        self
    }

    /// Lets a restore go on although the program gives old commands other results than they had, or
    /// may do so. Use it after you have corrected `apply`.
    pub const fn accept_other_results(mut self) -> Self {
        self.accepts_other_results = true;
        self
    }

    /// Lets calls that save, restore or verify report each object and each log. `report` must not
    /// block.
    pub fn on_progress(mut self, report: impl Fn(&Progress) + Send + Sync + 'static) -> Self {
        self.on_progress = Some(Arc::new(report));
        self
    }

    /// Returns its store.
    pub fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store.0)
    }

    /// Returns the id of the cluster that it [reads](Self::of_cluster), if one is chosen.
    pub const fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(Duration::from_millis(10)..=DAY).contains(&self.interval) {
            return Err("choose an `Archive::upload_every` from 10 ms to a day".to_owned());
        } else if self.window < Duration::from_secs(1) {
            return Err("choose an `Archive::keep` of at least 1 s".to_owned());
        }
        Ok(())
    }

    /// Returns the time from which on a write counts as late for the archive.
    fn patience(&self) -> Duration {
        2 * self.interval + Duration::from_secs(10)
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The `Debug` of a store may show its keys.
        f.debug_tuple("Archive")
            .field(&self.store.0.to_string())
            .finish()
    }
}
