//! Snapshots that are in the directory, and how they belong together.

use quorate_core::snapshot_format::joined_head;
use quorate_core::{Position, SnapshotMeta};

use super::entries::Readers;
use super::joined_checksum::joined_checksum;

/// Identity of a snapshot that another one continues: its last log index, and the checksum of its file's content.
pub(super) type Link = (Position, u32);

/// Snapshots in the directory, newest first.
#[derive(Default)]
pub(super) struct Index {
    pub(super) kept: Vec<Kept>,
    /// Snapshots with the latest entries, without a gap. Those that they continue may be deleted.
    pub(super) entries: Vec<Kept>,
    pub(super) readers: Readers,
    /// Older snapshots that must not be removed.
    pub(super) held: Vec<SnapshotMeta>,
    /// Snapshots that unfinished ones continue.
    pub(super) awaited: Vec<Link>,
    pub(super) temps: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Kept {
    pub(super) name: String,
    /// Description of this snapshot [with all that it continues](Index::whole).
    pub(super) meta: SnapshotMeta,
    /// Description of the file.
    pub(super) file: SnapshotMeta,
    /// Snapshot that this one continues.
    pub(super) after: Option<Link>,
}

impl Kept {
    pub(super) const fn link(&self) -> Link {
        (self.file.position, self.file.checksum)
    }
}

impl Index {
    pub(super) fn find(&self, meta: &SnapshotMeta) -> Option<&Kept> {
        self.kept.iter().find(|kept| kept.meta == *meta)
    }

    /// Returns a snapshot and all those that it continues, newest first.
    pub(super) fn chain<'a>(&'a self, newest: &'a Kept) -> impl Iterator<Item = &'a Kept> {
        let before = |kept: &&'a Kept| {
            let after = kept.after?;
            // A chain can have thousands of snapshots, so the search begins where the order says.
            let at = self
                .kept
                .partition_point(|other| other.file.position > after.0);
            let (newer, others) = self.kept.split_at(at);
            others
                .iter()
                .chain(newer)
                .find(|other| other.link() == after)
        };
        std::iter::successors(Some(newest), before)
    }

    /// Returns a snapshot and all those that it continues, oldest first. Nothing if it is not there.
    pub(super) fn parts(&self, newest: &SnapshotMeta) -> Vec<&Kept> {
        let newest = self.find(newest).into_iter();
        let mut parts: Vec<_> = newest.flat_map(|newest| self.chain(newest)).collect();
        parts.reverse();
        parts
    }

    /// Returns the files with the entries up to the last one of `end`, newest first and without a gap.
    pub(super) fn entry_files(&self, end: &SnapshotMeta) -> Vec<&Kept> {
        let is_last = |kept: &&Kept| kept.after.is_some() && kept.file.ends_like(end);
        let mut files: Vec<_> = match self.kept.iter().find(is_last) {
            Some(last) => self.chain(last).collect(),
            None => Vec::new(),
        };
        // A complete snapshot has replaced the earlier entries. Its epoch tells them from entries
        // at the same log indexes that were lost.
        let complete = files.pop_if(|oldest| oldest.after.is_none());
        let end = complete.map_or(*end, |complete| complete.file);
        if complete.is_some() || files.is_empty() {
            let earlier = self.entries.iter();
            files.extend(earlier.skip_while(|kept| !kept.file.ends_like(&end)));
        }
        let is_damaged = |kept: &&Kept| self.readers.is_damaged(kept);
        files.truncate(files.iter().position(is_damaged).unwrap_or(files.len()));
        files
    }

    /// Chooses the entries that stay on disk, also behind a complete snapshot.
    ///
    /// They weigh as much as the state, because a member that lacks more needs fewer bytes with a
    /// whole snapshot. While a member fetches, they may grow by the length of what it fetches: less
    /// than that is written meanwhile, if it is to catch up at all.
    pub(super) fn choose_entries(&mut self) {
        let Some(newest) = self.kept.first() else {
            return;
        };
        let state = self.chain(newest).last().map_or(0, |kept| kept.file.bytes);
        let fetched = self.held.iter().map(|held| held.bytes).max();
        let mut room = state.saturating_add(fetched.unwrap_or(0));
        let fits = |kept: &&Kept| {
            let left = room.checked_sub(kept.file.bytes);
            room = left.unwrap_or(0);
            left.is_some()
        };
        let files = self.entry_files(&newest.file).into_iter();
        self.entries = files.take_while(fits).cloned().collect();
    }

    /// Returns the entries that a complete snapshot has replaced, among all files of the directory.
    ///
    /// Call this only at a start. Later, [`Self::entries`] knows what the files no longer show.
    pub(super) fn replaced_entries<'a>(&'a self, newest: &'a Kept) -> Vec<Kept> {
        let has_entries = |kept: &&Kept| kept.after.is_some();
        let replaced_by = |complete: &Kept| {
            let mut files = self.kept.iter().filter(has_entries);
            files.find(|kept| kept.file.ends_like(&complete.file))
        };
        let before = |kept: &&'a Kept| match self.chain(kept).nth(1) {
            Some(before) if before.after.is_some() => Some(before),
            Some(complete) => replaced_by(complete),
            // That complete snapshot is deleted, so all before it is, except for such entries.
            None => {
                let mut files = self.kept.iter().filter(has_entries);
                let end = kept.after?.0;
                files.find(|kept| kept.file.position == end && !self.is_whole(kept))
            }
        };
        let last = self.chain(newest).last().and_then(replaced_by);
        std::iter::successors(last, before).cloned().collect()
    }

    /// Returns `true` if all snapshots that this one continues are there.
    pub(super) fn is_whole(&self, newest: &Kept) -> bool {
        let oldest = self.chain(newest).last();
        oldest.is_some_and(|oldest| oldest.after.is_none())
    }

    /// Returns all snapshots of which nothing is missing, with their descriptions.
    pub(super) fn usable(&self) -> Vec<Kept> {
        let whole = self.kept.iter().filter(|kept| self.is_whole(kept));
        let described = whole.map(|kept| Kept {
            meta: self.whole(kept),
            ..kept.clone()
        });
        described.collect()
    }

    /// Returns the description of a snapshot with all that it continues, as other members get it.
    pub(super) fn whole(&self, newest: &Kept) -> SnapshotMeta {
        if newest.after.is_none() {
            return newest.file;
        }
        let mut parts: Vec<_> = self.chain(newest).map(|kept| kept.file).collect();
        parts.reverse();
        let head = joined_head(&parts);
        let mut whole = SnapshotMeta {
            bytes: head.len() as u64,
            checksum: crc32c::crc32c(&head),
            ..newest.file
        };
        for part in parts {
            whole.checksum = joined_checksum(whole.checksum, part.checksum, part.bytes);
            whole.bytes += part.bytes;
        }
        whole
    }
}
