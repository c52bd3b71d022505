//! Places of the records of many logs in one journal.
//!
//! Each log numbers its records itself, because every protocol refuses a gap. The journal keeps a
//! segment while any log needs a record in it. So that a quiet log does not hold all later ones, its
//! records are copied to the end, as the cleaner of a log-structured file system does (Rosenblum and
//! Ousterhout, 1992). A copy has the stream and the number of the original, so a start may find either.
//!
//! A *purge* copies all needed records to a new segment. The older segments can then be removed, and
//! with them the data that was deleted.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_core::Mark;
use quorate_journal::{JournalError, JournalRecord, NeededRecords, RecordLocation, StreamId};

use super::LogName;
use super::envelope::Envelope;

/// Table of the records that logs need. It does no I/O.
///
/// The driver passes every record that it returns to the journal, in the order of their return.
#[derive(Debug)]
pub struct SharedJournal {
    streams: BTreeMap<StreamId, Stream>,
    /// The streams of each log that has any, so that opening a log does not look at all others.
    streams_of: BTreeMap<LogName, Vec<StreamId>>,
    /// Place of the last record.
    last: Place,
    /// Records that are not durable yet, in order.
    pending: VecDeque<Pending>,
    /// Size of the records that logs need, in bytes.
    live_bytes: u64,
    /// Last result of [`Self::take_reclaim`].
    reclaimed: Mark,
    /// Set if the oldest needed record may be another one than at the last look.
    has_moved: bool,
    /// Last record that has to be copied in any case.
    unsafe_upto: Mark,
    /// Last record that may belong to a log that was removed.
    removed_upto: Mark,
    segment_bytes: u64,
}

/// Records of one directory of a log.
#[derive(Debug)]
struct Stream {
    name: LogName,
    /// Own number of the first record in `places`.
    first: Mark,
    places: VecDeque<Place>,
    /// Least of `places`. Copies make it another one than the first.
    oldest: Place,
    /// Places at which the start has found the records, until the log changes them. Opening it then reads nothing else.
    locations: Vec<RecordLocation>,
}

/// Place of a record in the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    mark: Mark,
    /// Size of all records before it since the start, in bytes.
    offset: u64,
    bytes: u64,
}

#[derive(Debug)]
struct Pending {
    place: Place,
    stream: StreamId,
    mark: Mark,
    is_copy: bool,
}

/// Own numbers of the records of a stream, and where they may still be.
pub(super) struct Needed {
    pub(super) marks: RangeInclusive<Mark>,
    pub(super) locations: Vec<RecordLocation>,
}

impl Place {
    /// Size of the journal's own header of a record, in bytes.
    const HEADER: u64 = 48;

    const fn next(self, payload_bytes: u64) -> Self {
        Self {
            mark: self.mark.next(),
            offset: self.offset + self.bytes,
            bytes: Self::HEADER + payload_bytes,
        }
    }
}

impl Stream {
    fn place_mut(&mut self, mark: Mark) -> Option<&mut Place> {
        self.places
            .get_mut(mark.get().checked_sub(self.first.get())? as usize)
    }

    fn last(&self) -> Mark {
        self.first.plus(self.places.len() as u64).prev()
    }

    fn find_oldest(&mut self) {
        self.oldest = self.places.iter().copied().min().unwrap_or_default();
    }

    fn bytes(&self) -> u64 {
        self.places.iter().map(|place| place.bytes).sum()
    }
}

impl SharedJournal {
    /// Sorts the `records` of a journal, whose last is `end`, by their streams. Those of logs that no longer exist
    /// are left out. No payload is kept, because closed logs count against no budget.
    pub(super) fn load(
        records: impl Iterator<Item = Result<(Mark, RecordLocation, Bytes), JournalError>>,
        end: Mark,
        logs: &[LogName],
        segment_bytes: u64,
    ) -> Result<Self, JournalError> {
        let mut last = Place::default();
        let mut removed_upto = Mark::ZERO;
        let placed = records.map(|record| {
            let (mark, location, payload) = record?;
            last = Place {
                mark,
                ..last.next(payload.len() as u64)
            };
            if is_of_removed_log(&payload, logs) {
                removed_upto = mark;
            }
            Ok(((last, location), payload))
        });
        let found = sort_by_stream(placed, logs, |place, _, _| place)?.into_iter();
        last.mark = end;
        let streams = found.map(|(id, it)| (id, stream_of(it.name, it.records)));
        let streams: BTreeMap<_, _> = streams.collect();
        let mut streams_of = BTreeMap::<_, Vec<_>>::new();
        for (id, stream) in &streams {
            streams_of.entry(stream.name.clone()).or_default().push(*id);
        }
        Ok(Self {
            live_bytes: streams.values().map(Stream::bytes).sum(),
            streams,
            streams_of,
            last,
            pending: VecDeque::new(),
            reclaimed: Mark::ZERO,
            has_moved: true,
            unsafe_upto: Mark::ZERO,
            removed_upto,
            segment_bytes,
        })
    }

    /// Returns what the journal has to store for the next record of a stream.
    pub fn append(
        &mut self,
        (name, id): (&LogName, StreamId),
        mut record: JournalRecord,
    ) -> JournalRecord {
        let mark = record.mark;
        let stream = self.streams.entry(id).or_insert_with(|| {
            self.streams_of.entry(name.clone()).or_default().push(id);
            Stream {
                first: mark,
                ..stream_of(name, BTreeMap::new())
            }
        });
        assert_eq!(
            mark,
            stream.first.plus(stream.places.len() as u64),
            "a gap in log {name}"
        );
        let first = stream.first;
        record.head = Envelope {
            stream: id,
            mark,
            first,
            is_newest: true,
        }
        .wrap(name, &record.head);
        let place = self.last.next(record.bytes());
        if stream.places.is_empty() {
            stream.oldest = place;
        }
        stream.places.push_back(place);
        stream.locations = Vec::new();
        (self.last, record.mark) = (place, place.mark);
        self.live_bytes += place.bytes;
        self.pending.push_back(Pending {
            place,
            stream: id,
            mark,
            is_copy: false,
        });
        record
    }

    /// Notes that the journal is durable up to `upto`. Calls `tell` for each record of a log that has
    /// become durable, with its own number.
    pub fn on_durable(&mut self, upto: Mark, mut tell: impl FnMut(StreamId, Mark)) {
        let mut copied = Vec::new();
        while let Some(one) = self.pending.front().filter(|one| one.place.mark <= upto) {
            if !one.is_copy {
                tell(one.stream, one.mark);
            } else if let Some(stream) = self.streams.get_mut(&one.stream)
                && let Some(place) = stream.place_mut(one.mark)
            {
                // Only now may the original go.
                *place = one.place;
                copied.push(one.stream);
            }
            self.pending.pop_front();
        }
        copied.sort_unstable();
        copied.dedup();
        for id in copied {
            self.streams.get_mut(&id).map(Stream::find_oldest);
            self.has_moved = true;
        }
    }

    /// Notes that a log no longer needs its records below `below`. Its last one stays in any case, so
    /// that its numbers go on after a start.
    pub fn reclaim(&mut self, id: StreamId, below: Mark) {
        let Some(stream) = self.streams.get_mut(&id) else {
            return;
        };
        let unwritten = self
            .pending
            .iter()
            .filter(|one| one.stream == id && !one.is_copy);
        let most = stream.places.len().saturating_sub(1 + unwritten.count());
        let count = (below.get().saturating_sub(stream.first.get()) as usize).min(most);
        self.live_bytes -= stream
            .places
            .drain(..count)
            .map(|place| place.bytes)
            .sum::<u64>();
        stream.places.shrink_to(2 * stream.places.len());
        stream.first = stream.first.plus(count as u64);
        stream.find_oldest();
        self.has_moved = true;
    }

    /// Gives up the records of a log, except for one stream.
    ///
    /// Call it when a log is open and [not repaired](crate::Admission::is_repaired).
    pub fn forget(&mut self, name: &LogName, except: Option<StreamId>) {
        for id in self.streams_of.remove(name).unwrap_or_default() {
            if except == Some(id) {
                self.streams_of.insert(name.clone(), vec![id]);
            } else if let Some(stream) = self.streams.remove(&id) {
                self.live_bytes -= stream.bytes();
                self.has_moved = true;
                self.removed_upto = self.last.mark;
            }
        }
    }

    /// Returns `true` if a journal that begins with the record `first` may have data of a log that
    /// was removed.
    pub fn needs_purge(&self, first: Mark) -> bool {
        self.removed_upto >= first
    }

    /// Lets all present records become [due](Self::copy_due). Returns an empty record, with which
    /// the journal has to begin a new segment.
    pub fn begin_purge(&mut self) -> JournalRecord {
        self.unsafe_upto = self.last.mark;
        self.has_moved = true;
        let envelope = Envelope {
            stream: StreamId::new(0),
            mark: Mark::ZERO,
            first: Mark::ZERO,
            is_newest: false,
        };
        let head = envelope.wrap(&LogName::of_nobody(), &[]);
        self.last = self.last.next(head.len() as u64);
        // As with a copy, no log waits for it.
        self.pending.push_back(Pending {
            place: self.last,
            stream: envelope.stream,
            mark: envelope.mark,
            is_copy: true,
        });
        JournalRecord {
            mark: self.last.mark,
            head,
            ..JournalRecord::default()
        }
    }

    /// Returns the record of the journal below which it may remove segments, if that has risen.
    pub fn take_reclaim(&mut self) -> Option<Mark> {
        if !std::mem::take(&mut self.has_moved) {
            return None;
        }
        // Not behind a record that a crash could still take: the numbers of the journal go on from it.
        let unwritten = self.pending.front().map_or(self.last, |one| one.place).mark;
        let below = self
            .oldest()
            .map_or(unwritten, |(_, place)| place.mark.min(unwritten));
        (below > self.reclaimed).then(|| {
            self.reclaimed = below;
            below
        })
    }

    /// Returns `true` if the records of a log are all durable.
    pub fn is_durable(&self, name: &LogName) -> bool {
        let is_own = |one: &Pending| {
            self.streams
                .get(&one.stream)
                .is_some_and(|it| it.name == *name)
        };
        !self.pending.iter().any(|one| !one.is_copy && is_own(one))
    }

    /// Returns the size of the records that logs need, and that of all records from the oldest of them on, in bytes.
    pub fn bytes(&self) -> (u64, u64) {
        let held = self.oldest().map_or(0, |(_, place)| self.bytes_from(place));
        (self.live_bytes, held)
    }

    const fn bytes_from(&self, place: Place) -> u64 {
        self.last.offset + self.last.bytes - place.offset
    }

    /// Returns the oldest needed record and its log if it is time to [copy](Self::copy) it: when the
    /// journal holds more than twice of what is needed, and a segment. So on average, a record is
    /// copied at most once for each byte that is written.
    pub fn copy_due(&self, is_disk_full: bool) -> Option<(LogName, Mark)> {
        let (name, oldest) = self.oldest()?;
        let (live, held) = (self.live_bytes, self.bytes_from(oldest));
        let slack = self.segment_bytes / if is_disk_full { 16 } else { 1 };
        let is_due = held > 2 * live + slack || oldest.mark <= self.unsafe_upto;
        let is_busy = self
            .pending
            .iter()
            .any(|one| one.is_copy || one.place == oldest);
        (is_due && !is_busy).then(|| (name.clone(), oldest.mark))
    }

    /// Notes that a segment is damaged. All present records become due, so that it can be removed.
    pub const fn on_damage(&mut self) {
        self.unsafe_upto = self.last.mark;
    }

    /// Returns copies of the needed ones among these `records` of the journal. On a full disk, they take
    /// a small part of the last segment at a time.
    pub fn copy(&mut self, records: &[(Mark, Bytes)], is_disk_full: bool) -> Vec<JournalRecord> {
        let bytes_max = if is_disk_full {
            self.segment_bytes / 64
        } else {
            u64::MAX
        };
        let (mut copies, end) = (Vec::new(), self.last.offset.saturating_add(bytes_max));
        let durable = self
            .pending
            .front()
            .map_or(self.last.mark, |one| one.place.mark.prev());
        for (at, payload) in records.iter().filter(|(at, _)| *at <= durable) {
            if let Some((_, envelope, payload)) = Envelope::open(payload)
                && let Some(stream) = self.streams.get_mut(&envelope.stream)
                && stream
                    .place_mut(envelope.mark)
                    .is_some_and(|place| place.mark == *at)
                && self.last.offset < end
            {
                let head = Envelope {
                    first: stream.first,
                    is_newest: envelope.mark == stream.last(),
                    ..envelope
                }
                .wrap(&stream.name, &[]);
                let place = self.last.next((head.len() + payload.len()) as u64);
                let Envelope { stream, mark, .. } = envelope;
                self.pending.push_back(Pending {
                    place,
                    stream,
                    mark,
                    is_copy: true,
                });
                self.last = place;
                let bodies = [payload].into_iter().collect();
                copies.push(JournalRecord {
                    mark: place.mark,
                    head,
                    bodies,
                });
            }
        }
        copies
    }

    /// Returns the records that a [compaction](quorate_journal::Journal::compact) has to keep.
    pub fn needed_records(&self) -> NeededRecords {
        let places = self.streams.values().flat_map(|stream| &stream.places);
        // A copy takes the place of its original only once the table hears that it is durable.
        let copies = self.pending.iter().filter(|one| one.is_copy);
        let all = places.chain(copies.map(|one| &one.place));
        let all = all.map(|place| (place.mark, place.bytes - Place::HEADER));
        NeededRecords::new(all.collect(), self.last.mark)
    }

    /// Returns `true` while copies are not durable.
    pub fn is_copying(&self) -> bool {
        self.pending.iter().any(|one| one.is_copy)
    }

    /// Returns `true` if the record that was due is still needed, and [`Self::copy`] has not found it: it is damaged.
    pub fn is_stuck_at(&self, due: Mark) -> bool {
        let is_there = |one: &Pending| {
            let stream = self.streams.get(&one.stream).filter(|_| one.is_copy);
            let at = stream.and_then(|it| {
                it.places
                    .get(one.mark.get().checked_sub(it.first.get())? as usize)
            });
            at.is_some_and(|place| place.mark == due)
        };
        self.oldest().is_some_and(|(_, oldest)| oldest.mark == due)
            && !self.pending.iter().any(is_there)
    }

    /// Returns `None` if the stream has no record.
    pub(super) fn needed(&self, id: StreamId) -> Option<Needed> {
        self.streams.get(&id).map(|stream| Needed {
            marks: stream.first..=stream.last(),
            locations: stream.locations.clone(),
        })
    }

    /// Does the same, and leaves out the records that are not durable yet.
    pub(super) fn durable(&self, id: StreamId) -> Option<Needed> {
        let mut needed = self.needed(id)?;
        let mut pending = self.pending.iter();
        if let Some(unwritten) = pending.find(|one| one.stream == id && !one.is_copy) {
            needed.marks = *needed.marks.start()..=unwritten.mark.prev();
        }
        Some(needed)
    }

    pub(super) fn has_records(&self, name: &LogName) -> bool {
        self.streams_of.contains_key(name)
    }

    fn oldest(&self) -> Option<(&LogName, Place)> {
        let all = self
            .streams
            .values()
            .map(|stream| (&stream.name, stream.oldest));
        all.min_by_key(|(_, place)| *place)
    }
}

/// Returns `true` if a record has data that belongs to none of the sorted `logs`.
fn is_of_removed_log(record: &Bytes, logs: &[LogName]) -> bool {
    Envelope::open(record).is_some_and(|(name, _, data)| {
        !data.is_empty() && logs.binary_search_by_key(&name, LogName::as_str).is_err()
    })
}

/// Records that a stream may need.
pub(super) struct Sorted<'a, T> {
    pub(super) name: &'a LogName,
    /// First record that the log needed, as far as the envelopes tell.
    pub(super) first: Mark,
    /// The last copy of each record from `first` on, by its own number.
    pub(super) records: BTreeMap<Mark, T>,
}

/// Returns the records of each stream of the sorted `logs`. `keep` gets each one without its envelope, and returns
/// what is kept of it.
pub(super) fn sort_by_stream<P, T>(
    records: impl Iterator<Item = Result<(P, Bytes), JournalError>>,
    logs: &[LogName],
    keep: impl Fn(P, Envelope, Bytes) -> T,
) -> Result<BTreeMap<StreamId, Sorted<'_, T>>, JournalError> {
    let mut found = BTreeMap::new();
    for record in records {
        let (place, payload) = record?;
        let (name, envelope, payload) = Envelope::open(&payload).ok_or_else(|| {
            let why = "the shared journal has a record of a later version: start that version";
            JournalError::Config(why.to_owned())
        })?;
        let Ok(at) = logs.binary_search_by_key(&name, LogName::as_str) else {
            continue;
        };
        let Sorted { first, records, .. } = found.entry(envelope.stream).or_insert(Sorted {
            name: &logs[at],
            first: Mark::ZERO,
            records: BTreeMap::new(),
        });
        records.insert(envelope.mark, keep(place, envelope, payload));
        *first = envelope.first.max(*first);
        while records
            .first_key_value()
            .is_some_and(|(mark, _)| mark < first)
        {
            records.pop_first();
        }
    }
    Ok(found)
}

/// Returns the stream of the last records that follow each other.
///
/// Any before a gap are no longer needed: the journal has lost none that is.
fn stream_of(name: &LogName, mut records: BTreeMap<Mark, (Place, RecordLocation)>) -> Stream {
    let mut first = records.keys().next_back().copied().unwrap_or_default();
    while first > Mark::ZERO && records.contains_key(&first.prev()) {
        first = first.prev();
    }
    let (places, locations) = records.split_off(&first).into_values().unzip();
    let mut stream = Stream {
        name: name.clone(),
        first,
        places,
        oldest: Place::default(),
        locations,
    };
    stream.find_oldest();
    stream
}
