//! State machines that keep their state in files.

use std::io;
use std::path::Path;

use bytes::Bytes;
use quorate_core::Position;

use super::LogContext;
use crate::ClusterMachine;

/// A state machine of a [`Cluster`](crate::Cluster) that keeps its state in files, such as those of
/// an embedded database. Add it with [`machine_on_disk`](crate::ClusterConfig::machine_on_disk).
///
/// Its files are only a cache. The machine takes the same snapshots as any other, and the cluster
/// restores it from them whenever its files are missing, older, or were not closed. So it never has
/// to sync, and never sees files from before a crash.
///
/// - Each machine gets a folder of its own, which the cluster creates and deletes. A log may have
///   two machines at once, while one replaces the other.
/// - Commit each command, without a sync. [`snapshot`](quorate_core::StateMachine::snapshot) can
///   follow any command, and should return a handle, such as a read transaction.
/// - A full disk or another I/O error is no reply, because the other copies do not have it. Return
///   it from [`halted`](quorate_core::StateMachine::halted). The copy then ends, and is restored.
///   That also works for damage that a [query](ClusterMachine::reports_damage) or a snapshot meets.
/// - A snapshot that cannot be read must not just end. Fail in
///   [`prepare`](quorate_core::SnapshotSource::prepare), or else panic.
/// - [`restore`](quorate_core::StateMachine::restore) is never called, and can return any error.
pub trait DiskMachine: ClusterMachine {
    /// `true` if the machine checks all that it reads from its files, and halts at damage. With the
    /// default, `false`, the cluster reads all files at a clean stop and at the next start, and
    /// compares their checksums.
    const CHECKS_ITS_FILES: bool = false;

    /// `true` if none of its calls ever waits for the disk or takes long. With the default, `false`,
    /// it counts as a machine that [may be slow](crate::Queryable::MAY_BE_SLOW).
    const IS_ALWAYS_QUICK: bool = false;

    /// `true` if the logs of this kind exchange messages with each other, or with those of other such
    /// kinds. All of them are then restored to one moment, and none may have a policy that can lose
    /// writes. A command must never have an earlier log time than its cause in another log.
    const IS_LINKED: bool = false;

    /// Returns the names of the [linked](Self::IS_LINKED) logs on which this state depends, each
    /// with the index of an entry that a restore of that log has to include.
    fn needed_entries(&self) -> Vec<(String, Position)> {
        Vec::new()
    }

    /// Returns a short name for the build of the code that runs the commands, if another build
    /// could give a stored command another result. The default is `None`.
    ///
    /// After a clean stop, a copy with a new build takes complete snapshots, so that it never runs
    /// the old commands again. After a crash it has to run them. It then serves only once a copy
    /// that did not has the same digest, or with [`accept_build`](crate::ClusterConfig::accept_build).
    fn build() -> Option<String> {
        None
    }

    /// Returns `true` if the `_former` [build](Self::build) gives the same results to all commands
    /// that this machine has applied since it was opened or loaded. Nothing else has to confirm its
    /// state then. The default is `false`.
    fn agrees_with_build(&self, _former: &str) -> bool {
        false
    }

    /// Returns a command without what [`accept_command`](ClusterMachine::accept_command) has added.
    /// By these bytes, a host knows a command that has stopped a log when it is sent again.
    #[doc(hidden)]
    fn as_sent(command: &[u8]) -> &[u8] {
        command
    }

    /// Opens the state that [`Self::close`] has left in `folder`. In an empty folder, it creates the
    /// state before the first command.
    ///
    /// # Errors
    /// The cluster then restores the state, or tries again later.
    fn open(log: &LogContext, folder: &Path) -> io::Result<Self>;

    /// Builds the state of a snapshot in an empty `folder`.
    ///
    /// # Errors
    /// The cluster then tries again later.
    fn load(
        log: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self>;

    /// Writes all that is still in memory to the files, at a clean stop. The cluster syncs them.
    ///
    /// # Errors
    /// The next start then restores the state.
    fn close(self) -> io::Result<()>;
}
