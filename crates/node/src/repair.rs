//! Repair of a member whose data is damaged or lost.

use quorate_engine::Failure;
use quorate_journal::{JournalError, Keep, MemDisk};

use crate::config::NodeConfig;
use crate::error::{StartError, StopReason};
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::files;
use crate::runtime::system::environment;

/// Prepares the directory of a stopped member that has lost confirmed data, so that its next start gets it back from the other members.
/// Blocks until all data is checked.
///
/// Call it after an error for which [`StartError::is_repairable`] or [`StopReason::is_repairable`] returns `true`. The member
/// keeps its id. It takes no part in elections and quorums until it holds again what it had confirmed, or a quorum of the others has
/// readmitted it. So nothing that was acknowledged can be undone.
///
/// A state machine that [keeps its state on disk](quorate_core::DiskState) has to begin anew, too: remove that state if files were set
/// aside.
///
/// Returns the number of files that were set aside. They have the ending `.damaged` and can be removed.
///
/// # Errors
/// [`JournalError`] if the disk failed or is full, or if the directory belongs to another member. Also if this member is the
/// only voter: nobody could send it anything, so its files stay as they are.
pub fn repair(config: &NodeConfig, keep: Keep) -> Result<usize, JournalError> {
    let (settings, environment) = (config.settings(), environment());
    let disk = if config.is_persistent() {
        files::open_directory(&config.data_dir)?
    } else {
        AnyDisk::new(MemDisk::new())
    };
    quorate_engine::repair(&disk, &settings, environment, keep)
}

impl StartError {
    /// Returns `true` if data on disk is damaged or missing, and [`repair`] helps.
    pub const fn is_repairable(&self) -> bool {
        self.keep().is_some()
    }

    /// Returns what a [`repair`] can keep, or `None` if it does not help.
    pub const fn keep(&self) -> Option<Keep> {
        match self {
            Self::Journal(error) => Failure::Journal(error).keep(),
            Self::Snapshots(error) => Failure::Snapshots(error).keep(),
            Self::Restore { source, .. } => Failure::Restore(source).keep(),
            _ => None,
        }
    }
}

impl StopReason {
    /// Returns `true` if the member has lost data or found damage, and [`repair`] helps.
    pub const fn is_repairable(&self) -> bool {
        let failure = match self {
            Self::Wiped { .. } => Failure::Retired,
            Self::Journal(error) => Failure::Journal(error),
            Self::Snapshots(error) => Failure::Snapshots(error),
            _ => return false,
        };
        failure.keep().is_some()
    }
}
