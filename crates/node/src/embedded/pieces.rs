//! A snapshot as one stream of bytes, in pieces of a limited size.

use bytes::{Buf, Bytes};
use quorate_core::{EncodingError, SnapshotSource};

use crate::runtime::knob::Knob;

/// Size of a piece, in bytes.
pub const PIECE_BYTES: Knob = Knob::new("piece of an export", 1 << 20, 128);

/// Snapshot as one stream of bytes, as it travels and as a backup holds it.
pub struct Pieces {
    snapshot: Box<dyn SnapshotSource>,
    /// `true` if each chunk follows its length, in eight little-endian bytes.
    has_lengths: bool,
    /// Rest of the present chunk. `None` behind the last.
    chunk: Option<Bytes>,
}

impl Pieces {
    /// Prepares the snapshot, which may take long.
    pub fn new(
        mut snapshot: Box<dyn SnapshotSource>,
        has_lengths: bool,
    ) -> Result<Self, EncodingError> {
        snapshot.prepare()?;
        Ok(Self {
            snapshot,
            has_lengths,
            chunk: Some(Bytes::new()),
        })
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES.get()
            && let Some(chunk) = &mut self.chunk
        {
            piece.extend_from_slice(
                &chunk.split_to(chunk.len().min(PIECE_BYTES.get() - piece.len())),
            );
            if chunk.is_empty() {
                self.chunk = self.snapshot.next_chunk(PIECE_BYTES.get() / 4);
                if let Some(next) = self.chunk.as_ref().filter(|_| self.has_lengths) {
                    piece.extend((next.len() as u64).to_le_bytes());
                }
            }
        }
        (!piece.is_empty()).then(|| piece.into())
    }
}

/// Returns the chunks of the snapshot whose [`Pieces`] these are, however they are cut.
pub fn chunks_of(
    mut pieces: impl Iterator<Item = Bytes>,
    has_lengths: bool,
) -> impl Iterator<Item = Bytes> {
    let mut piece = Bytes::new();
    std::iter::from_fn(move || {
        if !has_lengths {
            return pieces.next();
        }
        let mut take = |count: usize| {
            let mut taken = Vec::new();
            while taken.len() + piece.len() < count {
                taken.extend_from_slice(&std::mem::replace(&mut piece, pieces.next()?));
            }
            taken.extend_from_slice(&piece.split_to(count - taken.len()));
            // A machine may keep parts of the chunk, and with them all its capacity.
            Some(Bytes::from(taken.into_boxed_slice()))
        };
        let length = take(size_of::<u64>())?.get_u64_le();
        take(length.try_into().ok()?)
    })
}

#[test]
fn chunks_of_any_size_come_back_from_their_pieces() {
    struct Chunks(std::vec::IntoIter<Bytes>);

    impl SnapshotSource for Chunks {
        fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
            self.0.next()
        }
    }
    let sizes = [1, PIECE_BYTES.get() - 17, 2, 2 * PIECE_BYTES.get() + 5, 3];
    let chunks = Vec::from(sizes.map(|size| Bytes::from(vec![size as u8; size])));
    let read = |has_lengths| {
        let pieces = Pieces::new(Box::new(Chunks(chunks.clone().into_iter())), has_lengths);
        chunks_of(pieces.expect("bytes"), has_lengths).collect::<Vec<_>>()
    };
    assert!(read(true) == chunks);
    assert!(read(false).concat() == chunks.concat());
}
