//! Buffers of a thread, which spare small commands and replies most of their allocations.

use std::cell::Cell;
use std::thread::LocalKey;

use bytes::{Bytes, BytesMut};
use quorate_core::EncodingError;

/// Largest value that is copied out of the scratch buffer, in bytes. A larger one keeps that buffer.
const SMALL_BYTES: usize = 1 << 10;
/// Size of an allocation that short-lived values share, in bytes.
const CHUNK_BYTES: usize = 16 << 10;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static CHUNK: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// Function that replaces the content of a vector by an encoded value.
type Write<'a> = &'a dyn Fn(&mut Vec<u8>) -> Result<(), EncodingError>;

/// Returns the written bytes in an allocation of their own.
pub fn owned(write: Write<'_>) -> Result<Bytes, EncodingError> {
    through_scratch(write, Bytes::copy_from_slice)
}

/// Returns the written bytes, which may share an allocation with others and keep all of it alive.
pub fn short_lived(write: Write<'_>) -> Result<Bytes, EncodingError> {
    through_scratch(write, |small| {
        let mut chunk = take(&CHUNK);
        if chunk.capacity() < small.len() {
            chunk.reserve(CHUNK_BYTES);
        }
        chunk.extend_from_slice(small);
        let bytes = chunk.split().freeze();
        put_back(&CHUNK, chunk);
        bytes
    })
}

fn through_scratch(write: Write<'_>, copy: fn(&[u8]) -> Bytes) -> Result<Bytes, EncodingError> {
    // Taken and not borrowed, because `write` runs code of the program, which may get here again.
    let mut scratch = take(&SCRATCH);
    write(&mut scratch)?;
    if scratch.len() > SMALL_BYTES {
        return Ok(scratch.into());
    }
    let bytes = copy(&scratch);
    put_back(&SCRATCH, scratch);
    Ok(bytes)
}

/// Takes a buffer of this thread. Once the thread has dropped it at its end, returns a new one.
fn take<T: Default>(buffer: &'static LocalKey<Cell<T>>) -> T {
    buffer.try_with(Cell::take).unwrap_or_default()
}

fn put_back<T>(buffer: &'static LocalKey<Cell<T>>, value: T) {
    let _ = buffer.try_with(|cell| cell.set(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(byte: u8, length: usize) -> Bytes {
        let write = |bytes: &mut Vec<u8>| {
            bytes.clear();
            bytes.resize(length, byte);
            Ok(())
        };
        short_lived(&write).expect("writing does not fail")
    }

    #[test]
    fn small_values_share_allocations_and_keep_their_bytes() {
        let values: Vec<_> = (0..200).map(|byte| filled(byte, 300)).collect();
        for (byte, value) in (0..).zip(&values) {
            assert_eq!(value[..], [byte; 300]);
        }
        let is_apart = |pair: &&[Bytes]| pair[0].as_ptr_range().end != pair[1].as_ptr();
        assert!(values.windows(2).filter(is_apart).count() <= 4);
    }

    #[test]
    fn a_value_can_be_written_while_its_thread_ends() {
        struct LastWords(std::sync::mpsc::Sender<Bytes>);

        impl Drop for LastWords {
            fn drop(&mut self) {
                self.0.send(filled(2, 3)).expect("the test waits");
            }
        }

        thread_local!(static LAST: Cell<Option<LastWords>> = const { Cell::new(None) });
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(|| {
            // Values that a thread has used first are dropped last.
            LAST.set(Some(LastWords(sender)));
            filled(1, 3);
        });
        assert_eq!(receiver.recv().as_deref(), Ok(&[2; 3][..]));
    }

    #[test]
    fn a_thread_keeps_no_memory_of_a_large_value() {
        assert_eq!(filled(1, 1 << 20).len(), 1 << 20);
        assert_eq!((SCRATCH.take().capacity(), CHUNK.take().capacity()), (0, 0));
    }
}
