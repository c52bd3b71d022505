//! Entries of a leader that wait for their upload.
//!
//! They share the memory of the log, and outlast its compaction and its drop. All tails of a host
//! have one limit. Entries beyond it are left out, and read from the log if that still has them.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::Position;
use quorate_node::runtime::knob::Knob;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::archive::format::piece::Piece;

/// Weight from which on a page takes no further entries. Pages are freed as a whole.
const PAGE_BYTES: Knob = Knob::new("page of a tail", 64 << 10, 256);

struct Page {
    piece: Piece,
    memory: OwnedSemaphorePermit,
}

pub(super) struct Tail {
    pages: VecDeque<Page>,
    pub(super) bytes: u64,
    memory: Arc<Semaphore>,
}

impl Tail {
    pub(super) const fn new(memory: Arc<Semaphore>) -> Self {
        Self {
            pages: VecDeque::new(),
            bytes: 0,
            memory,
        }
    }

    /// Adds later entries. Returns `false` if there is no room for them.
    pub(super) fn push(&mut self, piece: Piece) -> bool {
        let weight = piece.entries.weight().try_into().unwrap_or(u32::MAX);
        let Ok(memory) = Arc::clone(&self.memory).try_acquire_many_owned(weight) else {
            return false;
        };
        self.bytes += u64::from(weight);
        match self.pages.back_mut() {
            Some(last)
                if last.memory.num_permits() < PAGE_BYTES.get()
                    && last.piece.entries.last().next() == piece.first() =>
            {
                last.piece.append(piece);
                last.memory.merge(memory);
            }
            _ => self.pages.push_back(Page { piece, memory }),
        }
        true
    }

    /// Returns some entries from `first` on, if it has that one.
    pub(super) fn page(&self, first: Position) -> Option<Piece> {
        let earlier = self
            .pages
            .partition_point(|page| page.piece.entries.last() < first);
        let piece = &self.pages.get(earlier)?.piece;
        (piece.first() <= first).then(|| piece.clone().starting_at(first))
    }

    /// Frees the pages that end at `last` or before it.
    pub(super) fn release(&mut self, last: Position) {
        let count = self
            .pages
            .partition_point(|page| page.piece.entries.last() <= last);
        for page in self.pages.drain(..count) {
            self.bytes -= page.memory.num_permits() as u64;
        }
    }
}
