//! Reading the records of a journal while it is being written.

use std::io::ErrorKind;

use bytes::Bytes;
use quorate_core::Mark;

use crate::disk::read_full;
use crate::error::At;
use crate::format::{Owner, RECORD_HEADER, RecordHeader, segment_generation, segment_name};
use crate::head::HeadFile;
use crate::scan::Image;
use crate::surviving::{undamaged, unless_damaged};
use crate::{Disk, JournalError, RecordLocation};

/// Iterator over the segments of an open journal, oldest first. Each item has the undamaged records
/// of one.
///
/// It skips segments that are reclaimed meanwhile, and includes those that are begun meanwhile. Only
/// records that are known to be durable count.
pub struct Rereading<D> {
    disk: D,
    owner: Owner,
    next: u64,
}

impl<D: Disk> Rereading<D> {
    /// Begins at the oldest segment.
    ///
    /// # Errors
    /// [`JournalError`] if the head cannot be read.
    pub fn new(disk: D) -> Result<Self, JournalError> {
        let head = HeadFile::open(&disk)?.head;
        let (owner, next) = (head.owner, head.first_generation);
        Ok(Self { disk, owner, next })
    }

    /// Reads single records, without the rest of their segments, and passes their payloads to `take`.
    ///
    /// It leaves out those that are damaged or no longer there. After a [compaction](crate::Journal::compact), a
    /// location may hold another record.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn read_at(
        &self,
        locations: &[RecordLocation],
        mut take: impl FnMut(Bytes),
    ) -> Result<(), JournalError> {
        for run in locations.chunk_by(|one, next| one.generation == next.generation) {
            let generation = run[0].generation;
            let (name, tag) = (segment_name(generation), self.owner.tag(generation));
            let file = match self.disk.open(&name) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                file => file.at("open", &name)?,
            };
            for location in run {
                let mut bytes = vec![0; RECORD_HEADER + location.length as usize];
                read_full(&file, location.offset.into(), &mut bytes).at("read", &name)?;
                let is_valid = RecordHeader::decode(&bytes, tag).is_some_and(|(header, _)| {
                    header.length == location.length
                        && header.payload == crc32c::crc32c(&bytes[RECORD_HEADER..])
                });
                if is_valid {
                    take(Bytes::from(bytes).slice(RECORD_HEADER..));
                }
            }
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<Vec<(Mark, Bytes)>>, JournalError> {
        let names = self.disk.list().at("list", "the directory")?;
        let generations = names.iter().filter_map(|name| segment_generation(name));
        let Some(generation) = generations.filter(|one| *one >= self.next).min() else {
            return Ok(None);
        };
        self.next = generation + 1;
        let name = segment_name(generation);
        let file = match self.disk.open(&name) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(Vec::new())),
            file => file.at("open", &name)?,
        };
        let image = Image::read::<D>(&file, &self.owner, generation, Vec::new());
        let found = unless_damaged(image)?.map(|image| undamaged(image, Mark::ZERO).0);
        let found = found
            .into_iter()
            .flatten()
            .filter(|one| !one.header.is_gap());
        Ok(Some(
            found.map(|one| (one.header.mark, one.payload)).collect(),
        ))
    }
}

impl<D: Disk> Iterator for Rereading<D> {
    type Item = Result<Vec<(Mark, Bytes)>, JournalError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
