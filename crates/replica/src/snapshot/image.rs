//! Format of a snapshot: the replica's own data, then the chunks of the state machine.
//!
//! ```text
//! stream = bookkeeping session … empty chunk …        each a frame: length (u32, little-endian) | bytes
//! ```
//! The first frame is the replica's [`Bookkeeping`], encoded by postcard, and the [`fields`](quorate_core::fields) behind it. Frames with one or more sessions follow, and an
//! empty frame after the last. Each further frame is one chunk of the state machine, with its original boundaries.
//!
//! The state of a machine that keeps it on disk ([`DiskState`](quorate_core::DiskState)) is in the snapshot only if another member needs
//! it. Without it, the stream begins with an empty frame and ends behind the sessions.
//!
//! A stream that begins with two empty frames holds only [entries](super::entries) behind another snapshot, and one with three
//! [several snapshots](super::joined).

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::{self, Vec};
use core::fmt::{self, Debug};

use bytes::{Buf, Bytes, BytesMut};
use quorate_core::snapshot_format::frame;
use quorate_core::{
    Configuration, EncodingError, Epoch, Generation, MalformedSnapshot, Position, SnapshotMeta,
    SnapshotSource, StateMachine, Timestamp, fields,
};

use super::bookkeeping::{Bookkeeping, CHANGED_BY_READING};
use super::entries::EntryStream;
use super::joined::Begun;
use super::recent::SnapshotSizes;
use crate::session::table::{Session, SessionLimits, Sessions};
use crate::write::switch::latest_version;

/// Content of a snapshot being taken.
// Its parts are boxed, because every effect would be as large as they are.
pub struct SnapshotStream<P> {
    head: Option<Bytes>,
    /// Remaining sessions. `None` after the empty frame.
    sessions: Option<Box<vec::IntoIter<Arc<Session>>>>,
    /// `None` if the state stays where the machine keeps it.
    machine: Option<Box<P>>,
    /// Entries behind another snapshot, which are the only content.
    entries: Option<Box<EntryStream>>,
    /// Entries since the last snapshot, which a complete one replaces.
    replaced: Option<Box<EntryStream>>,
}

/// First frame of a snapshot without the state.
const IN_PLACE: [u8; 4] = [0; 4];

/// Returns `true` if `stream` is the start of a snapshot without the whole state, which is of no use to other members.
pub(crate) fn is_in_place(stream: &[u8]) -> bool {
    stream.starts_with(&IN_PLACE)
}

impl<P: SnapshotSource> SnapshotStream<P> {
    /// Creates the stream of a complete snapshot, or of one without the state of the machine.
    pub(crate) fn new(bookkeeping: &Bookkeeping, machine: Option<P>) -> Self {
        Self {
            head: Some(bookkeeping.encode()),
            sessions: Some(Box::new(
                bookkeeping.sessions.all().collect::<Vec<_>>().into_iter(),
            )),
            machine: machine.map(Box::new),
            entries: None,
            replaced: None,
        }
    }

    /// Creates the stream of a snapshot that holds only entries.
    pub(super) fn of_entries(entries: EntryStream) -> Self {
        Self {
            head: None,
            sessions: None,
            machine: None,
            entries: Some(Box::new(entries)),
            replaced: None,
        }
    }

    /// Adds the entries since the last snapshot to a complete one.
    pub(super) fn replacing(self, replaced: Option<EntryStream>) -> Self {
        let replaced = replaced.map(Box::new);
        Self { replaced, ..self }
    }

    /// Removes the entries that this complete snapshot replaces, as a snapshot with the same last
    /// entry. A driver stores that one first, so that the entries on disk have no gap.
    #[doc(hidden)]
    pub fn take_replaced(&mut self) -> Option<Self> {
        self.replaced
            .take()
            .map(|entries| Self::of_entries(*entries))
    }

    /// Returns the snapshot that this one continues, because it holds only entries. `None` if it is complete.
    ///
    /// That snapshot has to be kept as long as this one.
    pub fn follows(&self) -> Option<SnapshotMeta> {
        self.entries.as_deref().map(EntryStream::after)
    }

    /// Returns the next sessions, about `bytes_max` bytes, and an empty frame after the last.
    fn next_sessions(&mut self, bytes_max: usize) -> Option<Bytes> {
        let rest = self.sessions.as_mut()?;
        let mut frame = Vec::new();
        while frame.is_empty() || frame.len() < bytes_max {
            let Some(session) = rest.next() else { break };
            frame = postcard::serialize_with_flavor(&*session, frame)
                .expect("a vector takes all, and these types serialize without failing");
        }
        if frame.is_empty() {
            self.sessions = None;
        }
        Some(frame.into())
    }
}

impl<P: SnapshotSource> SnapshotSource for SnapshotStream<P> {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.machine.as_deref_mut().map_or(Ok(()), P::prepare)
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if let Some(entries) = &mut self.entries {
            return entries.next_chunk(bytes_max);
        }
        let mut head = self.head.take();
        if let Some(head) = &mut head
            && self
                .machine
                .as_deref()
                .is_some_and(P::is_changed_by_reading)
        {
            let mut marked = head.to_vec();
            fields::push(&mut marked, CHANGED_BY_READING, 1);
            *head = marked.into();
        }
        let place: &[u8] = match &self.machine {
            None if head.is_some() => &IN_PLACE,
            _ => &[],
        };
        let own = head.or_else(|| self.next_sessions(bytes_max));
        let chunk = own.or_else(|| self.machine.as_mut()?.next_chunk(bytes_max))?;
        Some(frame(place, &[&chunk]))
    }
}

impl<P> Debug for SnapshotStream<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Image")
    }
}

/// Last entry in a state on disk with its epoch, and the last configuration in the newest snapshot with its log index.
pub(crate) type Resumed = (Position, Epoch, Option<(Position, Configuration)>);

/// State loaded from a snapshot, or an empty one.
#[derive(Debug)]
pub struct Restored<S> {
    pub(crate) snapshot: Option<SnapshotMeta>,
    pub(crate) bookkeeping: Bookkeeping,
    pub(crate) machine: S,
    /// Last entry in a state on disk that continues, and the last configuration in `snapshot`.
    pub(crate) resumed: Option<Resumed>,
    /// `true` if `snapshot` does not contain the whole state.
    pub(crate) lacks_state: bool,
    pub(crate) sizes: SnapshotSizes,
}

impl<S: StateMachine> Restored<S> {
    /// Creates the state before the first command.
    pub fn empty(machine: S) -> Self {
        Self {
            snapshot: None,
            bookkeeping: Bookkeeping::default(),
            machine,
            resumed: None,
            lacks_state: false,
            sizes: SnapshotSizes::default(),
        }
    }

    /// Decodes the state of `snapshot` from `stream`, whose parts can have any size.
    ///
    /// # Errors
    /// [`MalformedSnapshot`] if the stream does not come from an [`SnapshotStream`] of this state machine.
    pub fn read(
        snapshot: SnapshotMeta,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Self, MalformedSnapshot> {
        Self::read_with(snapshot, stream, &S::restore)
    }

    /// Decodes the state as [`Self::read`] does, with another function for the state machine.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_with(
        snapshot: SnapshotMeta,
        stream: &mut dyn Iterator<Item = Bytes>,
        restore: &dyn Fn(&mut dyn Iterator<Item = Bytes>) -> Result<S, MalformedSnapshot>,
    ) -> Result<Self, MalformedSnapshot> {
        Self::read_within(SessionLimits::default(), snapshot, stream, restore)
    }

    /// Decodes the state as [`Self::read_with`] does, with other limits of the session table.
    #[doc(hidden)]
    pub fn read_within(
        limits: SessionLimits,
        snapshot: SnapshotMeta,
        stream: &mut dyn Iterator<Item = Bytes>,
        restore: &dyn Fn(&mut dyn Iterator<Item = Bytes>) -> Result<S, MalformedSnapshot>,
    ) -> Result<Self, MalformedSnapshot> {
        let mut stream = Begun::new(stream);
        let parts = stream.parts()?;
        if !parts.is_empty() {
            return Self::read_joined((snapshot, parts), stream, restore, limits);
        }
        let mut frames = Frames::new(&mut stream);
        let mut bookkeeping = frames.bookkeeping()?;
        bookkeeping.sessions.limits = limits;
        if frames.in_place {
            return Err(MalformedSnapshot(
                "the state is where the machine keeps it, but is missing there, or an older copy",
            ));
        }
        let machine = restore(&mut frames)?;
        if bookkeeping.switched > Some(latest_version(&machine)) {
            return Err(MalformedSnapshot::LATER_VERSION);
        }
        if frames.torn || frames.next().is_some() {
            return Err(MalformedSnapshot(
                "the stream does not end where the state does",
            ));
        }
        Ok(Self {
            snapshot: Some(snapshot),
            bookkeeping,
            machine,
            resumed: None,
            lacks_state: false,
            sizes: SnapshotSizes {
                complete: snapshot.bytes,
                entries: 0,
            },
        })
    }

    /// Decodes only the replica's own part. Returns `true` with it if the stream does not contain the state of the machine.
    pub(crate) fn read_bookkeeping(
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(Bookkeeping, bool), MalformedSnapshot> {
        let mut frames = Frames::new(stream);
        let bookkeeping = frames.bookkeeping()?;
        Ok((bookkeeping, frames.in_place))
    }

    /// Changes the limits of the session table.
    #[doc(hidden)]
    #[must_use]
    pub fn keeping(mut self, limits: SessionLimits) -> Self {
        self.bookkeeping.sessions.limits = limits;
        self
    }

    /// Lets a log that begins with this state remember the id that an archive has given it.
    #[doc(hidden)]
    #[must_use]
    pub fn with_origin(mut self, id: u64) -> Self {
        self.bookkeeping.restored_from = Some(id);
        self
    }

    /// Returns the state machine.
    pub const fn machine(&self) -> &S {
        &self.machine
    }

    /// Returns the generation of the state, unless that is the first.
    #[doc(hidden)]
    pub fn generation(&self) -> Option<&Generation> {
        self.bookkeeping.generation.as_deref()
    }

    /// Returns `true` if its last entry is a seal.
    #[doc(hidden)]
    pub const fn is_sealed(&self) -> bool {
        self.bookkeeping.is_sealed
    }

    /// Returns `true` if the `Deserialize` of the state has changed it.
    #[doc(hidden)]
    pub const fn is_changed_by_reading(&self) -> bool {
        self.bookkeeping.is_changed_by_reading
    }

    /// Returns the log time of the state.
    pub const fn time(&self) -> Timestamp {
        self.bookkeeping.time
    }

    /// Returns a fingerprint of the state, as [`Replica::digest`](crate::Replica::digest) does.
    pub fn digest(&self) -> u64 {
        self.bookkeeping.digest(&self.machine)
    }

    /// Returns the state with which a new cluster begins: log time and the state machine.
    ///
    /// Members, sessions and the list of applied commands belong to the old cluster and are left out.
    pub fn into_new_cluster(self) -> SnapshotStream<S::Snapshot> {
        let bookkeeping = Bookkeeping {
            time: self.bookkeeping.time,
            switched: self.bookkeeping.switched,
            restored_from: self.bookkeeping.restored_from,
            has_hashes: self.bookkeeping.has_hashes,
            ..Bookkeeping::default()
        };
        SnapshotStream::new(&bookkeeping, Some(bookkeeping.snapshot_of(&self.machine)))
    }

    /// Returns the description of the snapshot. `None` for an empty state.
    pub const fn snapshot(&self) -> Option<SnapshotMeta> {
        self.snapshot
    }

    /// Returns the last configuration in the snapshot and its log index, for [`Memory`](quorate_core::PersistedState).
    pub const fn configuration(&self) -> Option<&(Position, Configuration)> {
        match &self.resumed {
            Some((.., configured)) => configured.as_ref(),
            None => self.bookkeeping.configured.as_ref(),
        }
    }
}

/// Splits a stream into frames.
pub(super) struct Frames<'a> {
    stream: &'a mut dyn Iterator<Item = Bytes>,
    buffer: BytesMut,
    /// `true` if the stream ended within a frame.
    pub(super) torn: bool,
    /// `true` if the stream does not contain the state of the machine.
    in_place: bool,
}

impl<'a> Frames<'a> {
    pub(super) fn new(stream: &'a mut dyn Iterator<Item = Bytes>) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
            torn: false,
            in_place: false,
        }
    }

    /// Decodes the replica's own part.
    fn bookkeeping(&mut self) -> Result<Bookkeeping, MalformedSnapshot> {
        let missing = MalformedSnapshot("no bookkeeping");
        let mut head = self.next().ok_or(missing.clone())?;
        if head.is_empty() {
            self.in_place = true;
            head = self.next().ok_or(missing)?;
            if head.is_empty() {
                return Err(MalformedSnapshot(
                    "it holds only the entries behind another snapshot, which is needed as well",
                ));
            }
        }
        let mut bookkeeping = Bookkeeping::decode(&head).ok_or(MalformedSnapshot(
            "malformed bookkeeping, or that of a later version",
        ))?;
        self.sessions(&mut bookkeeping.sessions)?;
        Ok(bookkeeping)
    }

    /// Decodes all sessions up to the empty frame.
    fn sessions(&mut self, into: &mut Sessions) -> Result<(), MalformedSnapshot> {
        let malformed = MalformedSnapshot("sessions");
        loop {
            let frame = self.next().ok_or(malformed.clone())?;
            let mut rest = &frame[..];
            if rest.is_empty() {
                return Ok(());
            }
            while !rest.is_empty() {
                let (session, behind) =
                    postcard::take_from_bytes(rest).map_err(|_| malformed.clone())?;
                rest = behind;
                if !into.restore(session) {
                    return Err(malformed);
                }
            }
        }
    }
}

impl Iterator for Frames<'_> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(length) = self.buffer.first_chunk::<4>() {
                let length = u32::from_le_bytes(*length) as usize;
                if self.buffer.len() >= 4 + length {
                    self.buffer.advance(4);
                    return Some(self.buffer.split_to(length).freeze());
                }
            }
            let Some(piece) = self.stream.next() else {
                self.torn |= !self.buffer.is_empty();
                return None;
            };
            self.buffer.extend_from_slice(&piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoState;

    impl SnapshotSource for NoState {
        fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
            None
        }
    }

    /// Empty frame, bookkeeping, end of the sessions. All later versions must read this.
    #[test]
    fn a_snapshot_without_the_state_has_the_documented_format() {
        let book = Bookkeeping {
            time: Timestamp(300),
            ..Bookkeeping::default()
        };
        let stream = |machine: Option<NoState>| -> Vec<u8> {
            let mut stream = SnapshotStream::new(&book, machine);
            let chunks = core::iter::from_fn(|| stream.next_chunk(100));
            chunks.flatten().collect()
        };
        let in_place = stream(None);
        let golden = [0, 0, 0, 0, 4, 0, 0, 0, 172, 2, 0, 0, 0, 0, 0, 0];
        assert_eq!(in_place, golden);
        assert!(is_in_place(&in_place));
        assert!(!is_in_place(&stream(Some(NoState))));
    }
}
