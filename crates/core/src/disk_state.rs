//! State that a machine keeps on disk.

use alloc::string::String;
use alloc::sync::Arc;

use bytes::Bytes;

use crate::machine::MalformedSnapshot;

/// State that a machine keeps on disk, for example in an embedded database. [`StateMachine::disk_state`] returns it.
///
/// This is for a `Node` or a `Host`, where that state is the member's only one. In a `Cluster`,
/// implement `DiskMachine` instead, which is simpler, and whose files may get lost.
///
/// The member saves the state before each snapshot and when it stops. After a start, it continues at the last save instead of
/// applying everything again. To save is to make two things durable together, in one transaction: all changes so far, and a
/// *note* of the replica. The note holds the log index, log time, the client sessions, and which commands were applied. They must
/// never differ from the state, or a command would be applied twice.
///
/// - Changes since the last save must be gone after a restart, also after a clean one. One open
///   transaction serves only if no command can end it, or make its commit fail. That holds for
///   redb, but not for SQL, even with savepoints: one `INSERT OR ROLLBACK` erases all commands since
///   the save, and a deferred foreign key fails only at the save.
/// - [`StateMachine::snapshot`] is only called directly after a save, and may return a handle to the saved state, for example a
///   read transaction. Another thread reads the snapshot from it.
/// - It is called only if an operator or another member needs a copy of the state. The snapshots with which a member shortens its
///   own log do not contain the state, so their cost does not grow with it. Without the saved state, they are of no use.
/// - An error while applying belongs into [`StateMachine::halted`]. The member then ends with it, and continues at that command
///   after its next start.
///
/// A member whose saved state is lost, or does not fit its journal, does not start. Replace it by a new one, which gets the state
/// from the others.
///
/// [`StateMachine::disk_state`]: crate::StateMachine::disk_state
/// [`StateMachine::snapshot`]: crate::StateMachine::snapshot
/// [`StateMachine::halted`]: crate::StateMachine::halted
pub trait DiskState<S> {
    /// Returns the note of the last [`save`](Self::save). `None` if the state was never saved.
    fn note(&self) -> Option<Bytes>;

    /// Makes all changes so far and `note` durable, both or neither.
    ///
    /// # Errors
    /// A reason for the operator. The member ends with it.
    fn save(&mut self, note: &[u8]) -> Result<(), String>;

    /// Returns a function that builds the state from the chunks of a snapshot, in place of [`StateMachine::restore`].
    ///
    /// It runs on another thread while this machine still exists. So it needs a file of its own, which takes the place of the
    /// present one when it is complete. There is no note in it until the next save.
    ///
    /// [`StateMachine::restore`]: crate::StateMachine::restore
    fn restorer(&self) -> Restorer<S>;
}

/// Function that builds a state from the chunks of a snapshot.
pub type Restorer<S> =
    Arc<dyn Fn(&mut dyn Iterator<Item = Bytes>) -> Result<S, MalformedSnapshot> + Send + Sync>;
