//! Reading the records of a journal while it is being written.

use std::io::ErrorKind;

use bytes::Bytes;
use quorate_core::Mark;

use crate::error::At;
use crate::format::{Owner, segment_generation, segment_name};
use crate::head::HeadFile;
use crate::scan::Image;
use crate::surviving::{undamaged, unless_damaged};
use crate::{Disk, JournalError};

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
        let found = unless_damaged(image)?.map(|image| undamaged(image, Mark::ZERO));
        let found = found.into_iter().flatten();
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
