//! Building batches.

use alloc::vec::Vec;

use bytes::BytesMut;

use super::{Batch, BatchKind, CommandId, Whole};

/// Collects commands into one [`Batch`]. Each body is copied once, into one allocation.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    body: BytesMut,
    ends: Vec<u32>,
    /// Size of the last batch with several commands, in bytes. Zero after a single command.
    last_bytes: usize,
}

impl BatchBuilder {
    /// Size of the allocations for small commands. Several batches of a builder share one, so a batch of one small command
    /// needs none of its own.
    const SHARED: usize = 4096;
    /// Size up to which a command counts as small: at most an eighth of a shared allocation stays unused.
    const SMALL: usize = Self::SHARED / 8;
    /// Largest allocation that is made for several batches.
    const SHARED_MAX: usize = 512 << 10;

    /// Creates an empty builder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends one command.
    ///
    /// # Panics
    /// If the bodies together pass [`Batch::BYTES_MAX`].
    pub fn push(&mut self, command: &[u8]) {
        self.push_parts(&[], command);
    }

    /// Appends one command that is given in two parts.
    #[doc(hidden)]
    #[inline]
    pub fn push_parts(&mut self, head: &[u8], rest: &[u8]) {
        let room = self.body.capacity() - self.body.len();
        let bytes = head.len() + rest.len();
        if room < bytes {
            self.grow(bytes);
        }
        if !head.is_empty() {
            self.body.extend_from_slice(head);
        }
        self.body.extend_from_slice(rest);
        assert!(
            self.body.len() <= Batch::BYTES_MAX,
            "a batch body is limited to 4 GiB"
        );
        self.ends.push(self.body.len() as u32);
    }

    /// Makes room for a command of `bytes`.
    ///
    /// The unfinished batch is copied, and its former place stays unused as long as the log holds the batches before it. With room
    /// for eight batches like the last, this happens to few of them.
    #[cold]
    fn grow(&mut self, bytes: usize) {
        let least = if bytes <= Self::SMALL {
            Self::SHARED
        } else {
            bytes
        };
        let ahead = (8 * self.last_bytes).min(Self::SHARED_MAX);
        self.body.reserve(least.max(ahead));
    }

    /// Returns the number of commands.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns `true` if there is no command.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the bytes of all commands.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    /// Returns the batch, or `None` if there is no command, and empties the builder.
    pub fn finish(&mut self, label: CommandId) -> Option<Batch> {
        let body = self.body.split().freeze();
        if !self.is_empty() {
            self.last_bytes = if self.len() > 1 { body.len() } else { 0 };
        }
        let batch = match self.ends.len() {
            0 => return None,
            1 => Batch::one(label, body),
            count => Batch::whole(
                Whole {
                    label,
                    body,
                    ends: Some(self.ends.as_slice().into()),
                    kind: BatchKind::Commands,
                    hollow: false,
                },
                count as u32,
            ),
        };
        self.ends.clear();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_batches_of_a_busy_builder_begin_a_new_allocation() {
        let mut builder = BatchBuilder::new();
        let built = |number| {
            (0..100).for_each(|_| builder.push(&[number; 130]));
            let batch = builder.finish(CommandId::default()).expect("commands");
            assert_eq!(batch.body(), [number; 13_000][..]);
            batch.body()
        };
        let bodies: Vec<_> = (0..80).map(built).collect();
        let pairs = bodies.windows(2);
        let apart = pairs.filter(|pair| pair[0].as_ptr_range().end != pair[1].as_ptr());
        assert!(apart.count() <= 10);
    }

    #[test]
    fn small_batches_of_one_builder_share_an_allocation_and_large_ones_do_not() {
        let mut builder = BatchBuilder::new();
        let mut built = |command: &[u8]| {
            builder.push(command);
            builder
                .finish(CommandId::default())
                .expect("a command")
                .body()
        };
        let small = [built(&[1; 16]), built(&[2; 16]), built(&[3; 500])];
        for pair in small.windows(2) {
            assert_eq!(pair[0].as_ptr_range().end, pair[1].as_ptr());
        }
        assert_eq!(&small[1][..], [2; 16]);
        let mut large = BatchBuilder::new();
        large.push(&[4; 513]);
        assert!(large.body.capacity() < BatchBuilder::SHARED);
    }
}
