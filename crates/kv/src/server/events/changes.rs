//! Changes to keys, from the store that applies them to the task that tells subscribers.
//!
//! The store only appends key and kind to a buffer, and only while somebody subscribes.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::server::support::lock;
use crate::store::{KeyChange, View};

/// Size of the changes that may wait, in bytes. Beyond it, subscribers are disconnected.
const BYTES_MAX: usize = 64 << 20;
/// Size from which on a buffer takes no further changes, in bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// Bytes that count for a change besides its key.
const CHANGE_BYTES: usize = 16;

/// Changes that are applied and not yet told.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    wanted: AtomicBool,
    queue: Mutex<Queue>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the bytes that count for it.
    pieces: VecDeque<(Piece, usize)>,
    /// Number of the first piece.
    first: u64,
    bytes: usize,
    /// `true` if the last piece takes no further changes.
    sealed: bool,
}

/// Consecutive changes.
#[derive(Debug)]
pub(super) enum Piece {
    /// All keys in a row, and the length and the change of each.
    Keys(Vec<u8>, Vec<(usize, KeyChange)>),
    /// These keys were removed at once.
    Cleared(View),
    /// Changes are lost.
    Gap,
}

impl Piece {
    pub(super) fn into_changes(self) -> Box<dyn Iterator<Item = (Bytes, KeyChange)> + Send> {
        match self {
            Self::Keys(keys, changes) => {
                let mut keys = Bytes::from(keys);
                Box::new(
                    changes
                        .into_iter()
                        .map(move |(len, change)| (keys.split_to(len), change)),
                )
            }
            Self::Cleared(view) => Box::new(view.into_keys().map(|(key, has_expired)| {
                (
                    key,
                    if has_expired {
                        KeyChange::Expired
                    } else {
                        KeyChange::Deleted
                    },
                )
            })),
            Self::Gap => Box::new(std::iter::empty()),
        }
    }
}

impl Changes {
    /// Sets whether anybody subscribes to keys.
    pub(crate) fn want(&self, wanted: bool) {
        self.wanted.store(wanted, Ordering::SeqCst);
    }

    fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::SeqCst)
    }

    pub(crate) fn on_change(&self, key: &[u8], change: KeyChange) {
        if !self.is_wanted() {
            return;
        }
        let (queue, more) = (&mut *lock(&self.queue), key.len() + CHANGE_BYTES);
        match queue.pieces.back_mut() {
            Some((Piece::Keys(keys, changes), bytes)) if !queue.sealed && *bytes < BUFFER_BYTES => {
                keys.extend_from_slice(key);
                changes.push((key.len(), change));
                (*bytes, queue.bytes) = (*bytes + more, queue.bytes + more);
            }
            _ => self.push(
                queue,
                Piece::Keys(key.to_vec(), vec![(key.len(), change)]),
                more,
            ),
        }
    }

    pub(crate) fn on_clear(&self, former: View) {
        if self.is_wanted() && former.len() > 0 {
            // It shares the memory that the state had, so even the largest one has to fit.
            let bytes = (1024 + former.len() * 64).min(BYTES_MAX / 8);
            self.push(&mut lock(&self.queue), Piece::Cleared(former), bytes);
        }
    }

    pub(crate) fn on_gap(&self) {
        if self.is_wanted() {
            self.push(&mut lock(&self.queue), Piece::Gap, CHANGE_BYTES);
        }
    }

    fn push(&self, queue: &mut Queue, piece: Piece, bytes: usize) {
        if queue.bytes + bytes <= BYTES_MAX {
            queue.bytes += bytes;
            queue.pieces.push_back((piece, bytes));
        } else if queue.sealed || !matches!(queue.pieces.back(), Some((Piece::Gap, _))) {
            queue.pieces.push_back((Piece::Gap, 0));
        }
        queue.sealed = false;
        self.arrived.notify_one();
    }

    /// Returns the number of the first piece with changes from now on.
    pub(crate) fn seal(&self) -> u64 {
        let mut queue = lock(&self.queue);
        queue.sealed = true;
        queue.first + queue.pieces.len() as u64
    }

    /// Returns `true` if so many changes wait that no subscriber may hold them up.
    pub(super) fn is_crowded(&self) -> bool {
        lock(&self.queue).bytes > BYTES_MAX / 2
    }

    /// Waits for the next piece, and returns it with its number.
    pub(super) async fn next(&self) -> (u64, Piece) {
        loop {
            {
                let mut queue = lock(&self.queue);
                if let Some((piece, bytes)) = queue.pieces.pop_front() {
                    (queue.first, queue.bytes) = (queue.first + 1, queue.bytes - bytes);
                    return (queue.first - 1, piece);
                }
            }
            self.arrived.notified().await;
            // More changes gather meanwhile, so that not each of them wakes another thread.
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    }
}
