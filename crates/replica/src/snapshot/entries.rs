//! Writing of a snapshot that holds only the entries behind another one.

use alloc::vec::{self, Vec};

use bytes::Bytes;
use quorate_core::snapshot_format::{EntryPage, Runs};
use quorate_core::{Committed, SnapshotMeta};

/// Content of a snapshot with entries.
#[derive(Debug)]
pub(crate) struct EntryStream {
    after: SnapshotMeta,
    runs: vec::IntoIter<Committed>,
    begun: bool,
}

impl EntryStream {
    pub(super) fn new(after: SnapshotMeta, runs: Vec<Committed>) -> Self {
        Self {
            after,
            runs: runs.into_iter(),
            begun: false,
        }
    }

    /// Returns the snapshot that the entries follow.
    pub(super) const fn after(&self) -> SnapshotMeta {
        self.after
    }

    /// Returns the next frame, with about `bytes_max` bytes.
    pub(super) fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        let next = self.runs.next()?;
        let mut weight = next.batch.weight();
        let mut chunk = Runs {
            first: next.first,
            runs: [(next.epoch, next.batch)].into(),
        };
        while weight < bytes_max as u64
            && let Some(next) = self.runs.next()
        {
            weight += next.batch.weight();
            chunk.runs.push((next.epoch, next.batch));
        }
        let begin = if self.begun {
            &[]
        } else {
            EntryPage::STREAM_BEGIN
        };
        self.begun = true;
        Some(chunk.to_frame(begin))
    }
}
