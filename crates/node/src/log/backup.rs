//! Consistent copies of a running member's state.

use std::fmt;

use bytes::Bytes;
use quorate_core::{Position, SnapshotSource, SnapshotStream};

/// Copy of a member's state at one log index. Later writes do not change it.
///
/// [`Restored::read`](quorate_core::Restored::read) reads the chunks, in order.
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

    /// Returns the digest of the state. [`Restored::digest`](quorate_core::Restored::digest) returns the same after a correct
    /// copy.
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the next chunk, of about `bytes_max` bytes, or `None` at the end.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.stream.next_chunk(bytes_max)
    }
}

/// Returns all chunks of a prepared snapshot. A chunk may end early, whatever size is allowed.
pub(crate) fn whole_snapshot(mut snapshot: impl SnapshotSource) -> Bytes {
    let chunks: Vec<_> = std::iter::from_fn(|| snapshot.next_chunk(usize::MAX)).collect();
    match &chunks[..] {
        [only] => only.clone(),
        all => all.concat().into(),
    }
}

impl<P> fmt::Debug for Backup<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Chunks(Vec<&'static str>);

    impl SnapshotSource for Chunks {
        fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
            self.0.pop().map(Bytes::from)
        }
    }

    #[test]
    fn snapshot_in_several_chunks_is_not_cut() {
        assert_eq!(whole_snapshot(Chunks(vec!["c", "b", "a"])), "abc");
    }
}
