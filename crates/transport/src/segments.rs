//! Outgoing data as a list of slices. Headers and small parts are copied into one buffer, large bodies are referenced.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::codec::{HEADER_BYTES, beat, credentials_header, frame_header};
use crate::frame::{Frame, Lane};

/// Largest part that is copied, in bytes. Another slice would cost the kernel about as much.
pub(crate) const GATHER_BYTES: usize = 1024;

/// Approximate size of a slice of copied parts, in bytes.
const STAGING_BYTES: usize = 64 * 1024;

/// Encoded frames that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    staging: BytesMut,
    batch: Batch,
}

impl Segments {
    pub(crate) fn push(&mut self, version: u8, frame: &Frame) {
        self.gather(&frame_header(version, frame));
        for piece in std::iter::once(&frame.head).chain(&frame.bodies) {
            if piece.len() <= GATHER_BYTES {
                self.gather(piece);
            } else {
                self.seal();
                self.batch.slices.push_back(piece.clone());
            }
        }
        let bytes = HEADER_BYTES + frame.payload_len();
        self.batch.ends.push_back(End {
            bytes,
            counts: true,
        });
    }

    pub(crate) fn push_beat(&mut self, version: u8, lane: Lane) {
        self.gather(&beat(version, lane));
        self.batch.ends.push_back(End {
            bytes: HEADER_BYTES,
            counts: false,
        });
    }

    pub(crate) fn push_credentials(&mut self, version: u8, lane: Lane, credentials: &[u8]) {
        self.gather(&credentials_header(version, lane, credentials));
        self.gather(credentials);
        self.batch.ends.push_back(End {
            bytes: HEADER_BYTES + credentials.len(),
            counts: false,
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.staging.is_empty() && self.batch.is_empty()
    }

    /// Returns all waiting frames. `written` must be empty, and its memory is reused.
    pub(crate) fn take(&mut self, written: Batch) -> Batch {
        assert!(
            written.is_empty(),
            "a batch is replaced only once it is written"
        );
        self.seal();
        std::mem::replace(&mut self.batch, written)
    }

    fn gather(&mut self, piece: &[u8]) {
        if self.staging.len() + piece.len() > self.staging.capacity() {
            self.seal();
            self.staging.reserve(STAGING_BYTES);
        }
        self.staging.extend_from_slice(piece);
    }

    fn seal(&mut self) {
        if !self.staging.is_empty() {
            self.batch.slices.push_back(self.staging.split().freeze());
        }
    }
}

/// Unwritten rest of a frame.
#[derive(Clone, Copy, Debug)]
struct End {
    bytes: usize,
    counts: bool,
}

/// Slices that are being written.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    slices: VecDeque<Bytes>,
    ends: VecDeque<End>,
}

impl Batch {
    pub(crate) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Returns its slice if it has only one. Small frames share theirs.
    pub(crate) fn single(&self) -> Option<&Bytes> {
        self.slices.front().filter(|_| self.slices.len() == 1)
    }

    /// Fills `out` with the next slices and returns their number.
    pub(crate) fn fill<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        let filled = out.iter_mut().zip(&self.slices);
        filled
            .map(|(slot, slice)| *slot = IoSlice::new(slice))
            .count()
    }

    /// Removes `count` written bytes. Returns the number of payload frames that they complete.
    pub(crate) fn advance(&mut self, count: usize) -> usize {
        let mut left = count;
        while let Some(front) = self.slices.front_mut() {
            if front.len() > left {
                front.advance(left);
                break;
            }
            left -= front.len();
            self.slices.pop_front();
        }
        self.complete(count)
    }

    fn complete(&mut self, mut count: usize) -> usize {
        let mut frames = 0;
        while let Some(end) = self.ends.front_mut() {
            if end.bytes > count {
                end.bytes -= count;
                break;
            }
            count -= end.bytes;
            frames += usize::from(end.counts);
            self.ends.pop_front();
        }
        frames
    }
}

#[cfg(test)]
mod tests {
    use std::ptr;

    use super::*;

    fn written(segments: &mut Segments) -> Vec<u8> {
        let batch = segments.take(Batch::default());
        batch.slices.iter().flatten().copied().collect()
    }

    #[test]
    fn large_bodies_reach_the_writer_at_the_address_where_the_caller_has_them() {
        let bodies = [vec![1; 4096], vec![2; 64], vec![3; 100_000]].map(Bytes::from);
        let mut frame = Frame::new(Lane::Bulk, vec![9; 20]);
        frame.bodies.extend(bodies.iter().cloned());
        let mut segments = Segments::default();
        segments.push(1, &frame);
        let batch = segments.take(Batch::default());
        let mut slices = [IoSlice::new(&[]); 8];
        let count = batch.fill(&mut slices);
        assert_eq!(
            count, 4,
            "header and head, large body, small body, large body"
        );
        assert!(ptr::eq(slices[1].as_ptr(), bodies[0].as_ptr()));
        assert!(ptr::eq(slices[3].as_ptr(), bodies[2].as_ptr()));
        let sent: usize = slices.iter().map(|slice| slice.len()).sum();
        assert_eq!(sent, HEADER_BYTES + frame.payload_len());
    }

    #[test]
    fn small_frames_are_gathered_into_few_slices() {
        let mut segments = Segments::default();
        for _ in 0..1000 {
            segments.push(
                1,
                &Frame::new(Lane::Control, vec![7; 48]).with_body(vec![8; 64]),
            );
        }
        let batch = segments.take(Batch::default());
        assert!(batch.slices.len() <= 3, "{} slices", batch.slices.len());
    }

    #[test]
    fn writes_of_any_size_count_every_frame_once() {
        for step in [1, 7, 16, 100, 5000] {
            let mut segments = Segments::default();
            for size in [0, 10, 2000] {
                segments.push(1, &Frame::new(Lane::Control, vec![5; size]));
                segments.push_beat(1, Lane::Control);
            }
            let mut left = written(&mut segments_copy(&[0, 10, 2000])).len();
            let mut batch = segments.take(Batch::default());
            let mut frames = 0;
            while left > 0 {
                frames += batch.advance(step.min(left));
                left -= step.min(left);
            }
            assert!(batch.is_empty() && batch.ends.is_empty());
            assert_eq!(frames, 3, "written {step} bytes at a time");
        }
    }

    fn segments_copy(sizes: &[usize]) -> Segments {
        let mut segments = Segments::default();
        for size in sizes {
            segments.push(1, &Frame::new(Lane::Control, vec![5; *size]));
            segments.push_beat(1, Lane::Control);
        }
        segments
    }
}
