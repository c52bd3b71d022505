//! Disk ids that this directory replaces after a repair.
//!
//! Other members know the member by one of them. They accept the present one because it names that.
//!
//! The file is only written after the [record of the run](crate::RunRecord), so it shows if that is lost.

use quorate_core::{ClusterId, Incarnation, NodeId};

use crate::checksummed_file::{ChecksummedFile, Format};
use crate::format::{Owner, Reader, Writer};
use crate::{Disk, JournalError};

/// Number of disk ids that are kept. Further ones replace the oldest.
const KEPT: usize = 64;

pub(crate) static FORMER: Format = Format {
    name: "former",
    temp: "former.tmp",
    magic: *b"QRTFORMR",
    version: Some(1),
    field_bytes: 0..=KEPT * 8,
};

/// Durable record of the disk ids that this directory replaces.
#[derive(Debug)]
pub struct FormerDisks<D: Disk> {
    file: ChecksummedFile<D>,
    ids: Vec<Incarnation>,
    exists: bool,
}

impl<D: Disk> FormerDisks<D> {
    /// Opens the record of the member that owns this directory. It is empty if there is no file.
    ///
    /// # Errors
    /// [`JournalError`] if the file cannot be read, is damaged, or belongs to another member.
    pub fn open(
        disk: D,
        cluster: ClusterId,
        member: NodeId,
        incarnation: Incarnation,
    ) -> Result<Self, JournalError> {
        let owner = Owner {
            cluster,
            member,
            incarnation,
        };
        let file = ChecksummedFile::new(disk, &FORMER, &owner);
        let ids = file.read()?.map(|fields| decode(&fields));
        let (exists, ids) = (ids.is_some(), ids.unwrap_or_default());
        Ok(Self { file, ids, exists })
    }

    /// Returns the disk ids, oldest first.
    pub fn ids(&self) -> &[Incarnation] {
        &self.ids
    }

    /// Adds disk ids durably. Creates the file even if there are none.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed or is full.
    pub fn add(&mut self, ids: &[Incarnation]) -> Result<(), JournalError> {
        let mut all = self.ids.clone();
        for id in ids {
            if !all.contains(id) {
                all.push(*id);
            }
        }
        all.drain(..all.len().saturating_sub(KEPT));
        if all == self.ids && self.exists {
            return Ok(());
        }
        let fields = all
            .iter()
            .fold(Writer::default(), |writer, id| writer.u64(id.0));
        self.file.store(&fields)?;
        (self.ids, self.exists) = (all, true);
        Ok(())
    }
}

pub(crate) fn decode(fields: &[u8]) -> Vec<Incarnation> {
    let ids = fields.as_chunks::<8>().0.iter();
    ids.map(|id| Incarnation(Reader(id).u64())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    fn open(disk: &MemDisk) -> FormerDisks<MemDisk> {
        let opened = FormerDisks::open(disk.clone(), ClusterId(1), NodeId(2), Incarnation(3));
        opened.expect("the disk works")
    }

    #[test]
    fn the_latest_ids_survive_a_loss_of_power() {
        let disk = MemDisk::new();
        let mut former = open(&disk);
        former
            .add(&[Incarnation(7), Incarnation(8)])
            .expect("works");
        former.add(&[Incarnation(7)]).expect("works");
        disk.power_loss(|| false);
        assert_eq!(open(&disk).ids(), [Incarnation(7), Incarnation(8)]);
        let many: Vec<_> = (100..200).map(Incarnation).collect();
        former.add(&many).expect("works");
        assert_eq!(open(&disk).ids(), &many[many.len() - KEPT..]);
    }

    /// The bytes described in crates/journal/FORMAT.md. All later versions must read them.
    #[test]
    fn the_format_is_the_documented_one() {
        let disk = MemDisk::new();
        open(&disk).add(&[Incarnation(7)]).expect("works");
        let bytes = disk.contents(FORMER.name).expect("written");
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), GOLDEN);
    }

    const GOLDEN: &str = "515254464f524d5201000000b362e3fd504773d0070000000000000040e277d7";
}
