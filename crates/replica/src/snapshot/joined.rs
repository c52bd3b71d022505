//! Reading of a snapshot that has arrived together with those that it continues.

use alloc::vec::Vec;

use bytes::{Buf, Bytes};
use quorate_core::snapshot_format::{JOINED_BEGIN, is_joined};
use quorate_core::{MalformedSnapshot, SnapshotMeta, StateMachine};

use super::image::Restored;
use crate::SessionLimits;

/// Stream of which some bytes were read ahead.
pub(super) struct Begun<'a> {
    start: Bytes,
    rest: &'a mut dyn Iterator<Item = Bytes>,
}

impl<'a> Begun<'a> {
    pub(super) fn new(stream: &'a mut dyn Iterator<Item = Bytes>) -> Self {
        Self {
            start: Bytes::new(),
            rest: stream,
        }
    }

    /// Reads on until `start` has `length` bytes, or the stream ends.
    fn fill(&mut self, length: usize) {
        while self.start.len() < length {
            let Some(more) = self.rest.next() else { return };
            self.start = if self.start.is_empty() {
                more
            } else {
                [&self.start[..], &more].concat().into()
            };
        }
    }

    /// Returns the metadata of the parts, which follow. Nothing if the snapshot has none.
    ///
    /// A first part that has parts itself is replaced by them.
    pub(super) fn parts(&mut self) -> Result<Vec<SnapshotMeta>, MalformedSnapshot> {
        let mut last_first = Vec::new();
        loop {
            self.fill(JOINED_BEGIN.len());
            if !is_joined(&self.start) {
                last_first.reverse();
                return Ok(last_first);
            }
            last_first.pop();
            last_first.extend(self.list()?.into_iter().rev());
        }
    }

    fn list(&mut self) -> Result<Vec<SnapshotMeta>, MalformedSnapshot> {
        let malformed = MalformedSnapshot("the list of its parts");
        self.start.advance(JOINED_BEGIN.len());
        self.fill(4);
        let length = self.start.try_get_u32_le().map_err(|_| malformed.clone())? as usize;
        self.fill(length);
        let list = self.start.split_to(length.min(self.start.len()));
        postcard::from_bytes(&list).map_err(|_| malformed)
    }
}

impl Iterator for Begun<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.start.is_empty() {
            return self.rest.next();
        }
        Some(core::mem::take(&mut self.start))
    }
}

/// One part of a stream.
struct Part<'a, 'b> {
    stream: &'a mut Begun<'b>,
    left: u64,
}

impl Iterator for Part<'_, '_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.left == 0 {
            return None;
        }
        let mut bytes = self.stream.next()?;
        if bytes.len() as u64 > self.left {
            self.stream.start = bytes.split_off(self.left as usize);
        }
        self.left -= bytes.len() as u64;
        Some(bytes)
    }
}

impl<S: StateMachine> Restored<S> {
    /// Decodes the state of `snapshot` from its parts.
    pub(super) fn read_joined(
        (snapshot, parts): (SnapshotMeta, Vec<SnapshotMeta>),
        mut stream: Begun<'_>,
        restore: &dyn Fn(&mut dyn Iterator<Item = Bytes>) -> Result<S, MalformedSnapshot>,
        limits: SessionLimits,
    ) -> Result<Self, MalformedSnapshot> {
        let mut state = None::<Self>;
        for meta in parts {
            let mut part = Part {
                stream: &mut stream,
                left: meta.bytes,
            };
            let read = match state.take() {
                None => Self::read_within(limits, meta, &mut part, restore),
                Some(state) => state.extend(meta, &mut part),
            };
            if part.left > 0 {
                return Err(MalformedSnapshot("it ends within a part"));
            }
            state = Some(read?);
        }
        let ends = stream.all(|bytes| bytes.is_empty());
        let state = state.filter(|state| ends && state.is_at(snapshot));
        let state = state.ok_or(MalformedSnapshot("its parts are not those of its list"))?;
        Ok(Self {
            snapshot: Some(snapshot),
            lacks_state: true,
            ..state
        })
    }

    fn is_at(&self, snapshot: SnapshotMeta) -> bool {
        let at = |snapshot: SnapshotMeta| (snapshot.position, snapshot.epoch);
        self.snapshot.map(at) == Some(at(snapshot))
    }
}
