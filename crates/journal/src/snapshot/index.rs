//! Snapshots that are in the directory, and how they belong together.

use quorate_core::{Position, SnapshotMeta, joined_head};

use super::joined_checksum::joined_checksum;

/// Identity of a snapshot that another one continues: its last log index, and the checksum of its file's content.
pub(super) type Link = (Position, u32);

/// Snapshots in the directory, newest first.
#[derive(Default)]
pub(super) struct Index {
    pub(super) kept: Vec<Kept>,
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
