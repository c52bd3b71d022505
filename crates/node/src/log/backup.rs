//! Consistent copies of a running member's state.

use std::fmt;

use bytes::Bytes;
use quorate_core::{Position, SnapshotSource};
use quorate_replica::SnapshotStream;

/// Copy of a member's state at one log index. Later writes do not change it.
///
/// [`Restored::read`](quorate_replica::Restored::read) reads the chunks, in order.
pub struct Backup<P> {
    pub(crate) position: Position,
    pub(crate) digest: u64,
    pub(crate) stream: SnapshotStream<P>,
}

impl<P: SnapshotSource> Backup<P> {
    /// Returns the last log index that the copy includes.
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Returns the digest of the state. [`Restored::digest`](quorate_replica::Restored::digest) returns the same after a correct
    /// copy.
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the next chunk, of about `bytes_max` bytes, or `None` at the end.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.stream.next_chunk(bytes_max)
    }
}

impl<P> fmt::Debug for Backup<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}
