//! Corruption of stored data, and the history of writes that says where it can be noticed.

use std::collections::BTreeMap;
use std::io::IoSlice;

use quorate_core::Rng;
use quorate_journal::{MemDisk, MemFile};

use super::{Rot, SimDisk};

/// Size of an atomic write in bytes.
const SECTOR: usize = 512;
/// Offset at which corruption of a segment may begin. Independent of the real format.
const HEADER: usize = 4096;

/// Writes of records behind the header, by the numbers of their files.
#[derive(Clone, Default)]
pub(super) struct WriteHistory(BTreeMap<usize, Records>);

#[derive(Clone, Default)]
struct Records {
    /// Offsets of the writes, ascending.
    offsets: Vec<usize>,
    /// Number of these writes before the last [`SimDisk::watch_writes`].
    unwatched: usize,
    /// `true` if the next sync makes a record durable.
    is_unsynced: bool,
    /// Content after the first sync of a record.
    first_synced: Option<Vec<u8>>,
}

/// A file that can be corrupted, and the range of bytes for it.
struct Candidate {
    name: String,
    file: MemFile,
    from: usize,
    to: usize,
}

/// Returns the number of bytes at the start of `parts` that `file` has from `offset` on already.
pub(super) fn repeated(file: &MemFile, offset: usize, parts: &[IoSlice<'_>]) -> usize {
    file.with_cached(|cached| {
        let mut at = offset;
        for part in parts {
            let old = cached.get(at..).unwrap_or_default();
            let mut same = part.iter().zip(old).take_while(|(a, b)| a == b).count();
            // A file reads as zeros where it has grown.
            if same == old.len() {
                same += part[same..].iter().take_while(|byte| **byte == 0).count();
            }
            at += same;
            if same < part.len() {
                break;
            }
        }
        at - offset
    })
}

impl WriteHistory {
    /// Notes a write at `from`, whose first new byte is at `first_new`.
    pub(super) fn on_write(&mut self, file: &MemFile, from: usize, first_new: usize) {
        let [is_record, is_new_record] = file.with_cached(|cached| {
            [from, first_new]
                .map(|at| at >= HEADER && cached.get(at).is_some_and(|byte| *byte != 0))
        });
        if is_record || is_new_record {
            let records = self.0.entry(file.number()).or_default();
            records.is_unsynced |= is_record;
            if is_new_record {
                let earlier = records.offsets.partition_point(|at| *at < first_new);
                records.offsets.truncate(earlier);
                records.offsets.push(first_new);
            }
        }
    }

    pub(super) fn on_sync(&mut self, file: &MemFile) {
        if let Some(records) = self.0.get_mut(&file.number())
            && std::mem::take(&mut records.is_unsynced)
            && records.first_synced.is_none()
        {
            records.first_synced = Some(file.with_durable(<[u8]>::to_vec));
        }
    }

    /// Notes that no sync will make the writes so far durable.
    pub(super) fn on_writes_lost(&mut self, file: &MemFile) {
        if let Some(records) = self.0.get_mut(&file.number()) {
            records.is_unsynced = false;
        }
    }

    pub(super) fn on_power_loss(&mut self) {
        for records in self.0.values_mut() {
            records.is_unsynced = false;
        }
    }

    /// Drops the history of files without a name. All names must be durable.
    pub(super) fn forget_removed(&mut self, disk: &MemDisk) {
        let files = disk.durable_files();
        self.0
            .retain(|number, _| files.iter().any(|(_, file)| file.number() == *number));
    }

    fn first_synced(&self, file: &MemFile) -> Option<&Vec<u8>> {
        self.0.get(&file.number())?.first_synced.as_ref()
    }

    /// Returns all segments, or all other complete files, whose names begin with `prefix`.
    fn candidates(&self, disk: &MemDisk, prefix: &str, segments: bool) -> Vec<Candidate> {
        let candidate = |(name, file): (String, MemFile)| {
            let end = file.with_durable(|bytes| bytes.iter().rposition(|byte| *byte != 0))? + 1;
            let (from, to) = if segments {
                // The last write stays intact, however long it is.
                let records = self.0.get(&file.number());
                let newest = records.and_then(|one| one.offsets.iter().rfind(|at| **at < end));
                (HEADER, newest.map_or(end, |newest| *newest).min(end / 2))
            } else {
                (0, end)
            };
            let fits = to > from + if segments { 2 * SECTOR } else { 0 };
            let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
            let kind = (ending == "segment") == segments && ending != "tmp";
            (kind && fits && name.starts_with(prefix)).then_some(Candidate {
                name,
                file,
                from,
                to,
            })
        };
        let files = disk.durable_files().into_iter();
        files.filter_map(candidate).collect()
    }
}

impl SimDisk {
    /// Corrupts any file and returns a description. `None` if no file is old enough.
    ///
    /// The second half of a segment and its last write stay intact.
    pub(crate) fn rot(&self, rot: Rot, rng: &mut Rng) -> Option<String> {
        self.rot_in("", rot, rng)
    }

    /// Corrupts a file whose name begins with `prefix`, as [`Self::rot`] does.
    pub(crate) fn rot_in(&self, prefix: &str, rot: Rot, rng: &mut Rng) -> Option<String> {
        let content = &mut self.state.borrow_mut().content;
        let (disk, history) = (&content.files, &mut content.history);
        let segments = rot == Rot::Old || rng.one_in(2);
        let mut candidates = history.candidates(disk, prefix, segments);
        if candidates.is_empty() && rot != Rot::Old {
            candidates = history.candidates(disk, prefix, !segments);
        }
        if rot == Rot::Old {
            // No other file on this disk shows what the newest segment held last, so its loss could
            // not be noticed.
            candidates.pop();
            candidates.retain(|one| history.first_synced(&one.file).is_some());
        }
        let chosen = candidates.get(rng.below(candidates.len() as u64) as usize)?;
        let at = chosen.from + rng.below((chosen.to - chosen.from) as u64) as usize;
        let sector = at / SECTOR * SECTOR;
        // By the time of the next read, the cached pages have been evicted.
        chosen.file.corrupt(|bytes| {
            let end = bytes.len().min(sector + SECTOR);
            match rot {
                Rot::Flip => bytes[at] ^= 1 << rng.below(8),
                Rot::Zeros => bytes[sector..end].fill(0),
                Rot::Stray if sector >= SECTOR => {
                    bytes.copy_within(sector - SECTOR..end - SECTOR, sector);
                }
                Rot::Stray => bytes[sector..end].reverse(),
                Rot::Empty => bytes.clear(),
                Rot::Lost => {}
                Rot::Old => bytes.clone_from(history.first_synced(&chosen.file).expect("retained")),
            }
        });
        if rot == Rot::Lost {
            disk.lose(&chosen.name);
        }
        history.on_writes_lost(&chosen.file);
        Some(format!("{rot:?} of {} at {at}", chosen.name))
    }

    /// Notes where the next records are written, for [`Self::rot_watched`].
    pub(crate) fn watch_writes(&self) {
        for records in self.state.borrow_mut().content.history.0.values_mut() {
            records.unwatched = records.offsets.len();
        }
    }

    /// Corrupts the first one to three writes to a segment since [`Self::watch_writes`], and returns
    /// a description. `None` if there were too few.
    pub(crate) fn rot_watched(&self, rng: &mut Rng) -> Option<String> {
        let content = &self.state.borrow().content;
        let count = 1 + rng.below(3) as usize;
        let mut files = content.files.durable_files().into_iter();
        let (name, file, offsets) = files.find_map(|(name, file)| {
            let records = content.history.0.get(&file.number())?;
            let watched = records.offsets.get(records.unwatched..)?;
            // The last write stays intact, because its damage could not be told from a torn write.
            let fits = name.ends_with(".segment") && watched.len() > count;
            fits.then(|| (name, file, &watched[..count]))
        })?;
        file.corrupt(|bytes| {
            for at in offsets {
                bytes[*at] ^= 1 << rng.below(8);
            }
        });
        Some(format!("Flip of {name} at {offsets:?}"))
    }

    /// Flips a bit of a file at this offset, or else in its middle.
    pub(crate) fn flip(&self, name: &str, offset: Option<u64>) {
        let disk = &self.state.borrow().content.files;
        let at = offset.unwrap_or_else(|| disk.used_by(|file| file == name) / 2);
        disk.flip(name, 8 * at);
    }
}
