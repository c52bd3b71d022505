//! Corruption of stored data.

use quorate_core::Rng;

use super::Rot;
use super::medium::{HEADER, Medium, SECTOR};

/// A file that can be corrupted, and the range of bytes for it.
struct Candidate {
    name: String,
    inode: usize,
    from: usize,
    to: usize,
}

impl Medium {
    /// Implements [`SimDisk::rot`](super::SimDisk::rot).
    pub(super) fn rot(&mut self, prefix: &str, rot: Rot, rng: &mut Rng) -> Option<String> {
        let segments = rot == Rot::Old || rng.one_in(2);
        let mut candidates = self.candidates(prefix, segments);
        if candidates.is_empty() && rot != Rot::Old {
            candidates = self.candidates(prefix, !segments);
        }
        if rot == Rot::Old {
            // No other file on this disk shows what the newest segment held last, so its loss could not be noticed.
            candidates.pop();
            candidates.retain(|one| self.inodes[one.inode].begun.is_some());
        }
        let count = candidates.len() as u64;
        let Candidate {
            name,
            inode,
            from,
            to,
        } = candidates.into_iter().nth(rng.below(count) as usize)?;
        let at = from + rng.below((to - from) as u64) as usize;
        let sector = at / SECTOR * SECTOR;
        let file = &mut self.inodes[inode];
        let bytes = &mut file.durable;
        let end = bytes.len().min(sector + SECTOR);
        match rot {
            Rot::Flip => bytes[at] ^= 1 << rng.below(8),
            Rot::Zeros => bytes[sector..end].fill(0),
            Rot::Stray if sector >= SECTOR => {
                bytes.copy_within(sector - SECTOR..end - SECTOR, sector);
            }
            Rot::Stray => bytes[sector..end].reverse(),
            Rot::Empty => bytes.clear(),
            Rot::Lost => {
                self.durable_names.remove(&name);
                self.names.remove(&name);
            }
            Rot::Old => bytes.clone_from(file.begun.as_ref()?),
        }
        // By the time of the next read, the cached pages have been evicted.
        file.cached.clone_from(&file.durable);
        file.changes.clear();
        Some(format!("{rot:?} of {name} at {at}"))
    }

    /// Implements [`SimDisk::rot_watched`](super::SimDisk::rot_watched).
    pub(super) fn rot_watched(&mut self, rng: &mut Rng) -> Option<String> {
        let count = 1 + rng.below(3) as usize;
        // The last write stays intact, because its damage could not be told from a torn write.
        let (name, inode) = self.durable_names.iter().find(|(name, inode)| {
            let file = &self.inodes[**inode];
            name.ends_with(".segment") && file.writes.len() > file.unwatched + count
        })?;
        let file = &mut self.inodes[*inode];
        let offsets = &file.writes[file.unwatched..][..count];
        for at in offsets {
            file.durable[*at] ^= 1 << rng.below(8);
        }
        file.cached.clone_from(&file.durable);
        Some(format!("Flip of {name} at {offsets:?}"))
    }

    /// Implements [`SimDisk::flip`](super::SimDisk::flip).
    pub(super) fn flip(&mut self, name: &str, offset: Option<u64>) {
        let file = &mut self.inodes[self.names[name]];
        let at = offset.map_or(file.durable.len() / 2, |offset| offset as usize);
        file.durable[at] ^= 1;
        file.cached[at] ^= 1;
    }

    /// Returns all segments, or all other complete files, whose names begin with `prefix`.
    fn candidates(&self, prefix: &str, segments: bool) -> Vec<Candidate> {
        let candidate = |(name, inode): (&String, &usize)| {
            let file = &self.inodes[*inode];
            let end = file.durable.iter().rposition(|byte| *byte != 0)? + 1;
            let (from, to) = if segments {
                // The last write stays intact, however long it is.
                let newest = file.writes.iter().rfind(|write| **write < end);
                (HEADER, newest.map_or(end, |newest| *newest).min(end / 2))
            } else {
                (0, end)
            };
            let fits = to > from + if segments { 2 * SECTOR } else { 0 };
            let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
            let kind = (ending == "segment") == segments && ending != "tmp";
            (kind && fits && name.starts_with(prefix)).then(|| Candidate {
                name: name.clone(),
                inode: *inode,
                from,
                to,
            })
        };
        self.durable_names.iter().filter_map(candidate).collect()
    }
}
