//! Head of a log whose records are in a journal that it shares with others.
//!
//! The directory of such a log has the files of any member, but no segments and no watermark. In
//! their place, its head names the shared journal and a stream of records in it.

use quorate_core::{Incarnation, Life, Mark};

use crate::error::At;
use crate::format::Owner;
use crate::head::{HEAD, Head, HeadFile};
use crate::recover::refuse_orphans;
use crate::repair::{ASIDE, TEMPS, exists, is_own, knows_no_other, repair_with};
use crate::surviving::unless_damaged;
use crate::{Disk, Identity, JournalError, Keep, run_record};

/// Set in every [`StreamId`]. The head stores that in the place of the first segment, and no segment
/// has such a number.
const STREAM: u64 = 1 << 63;

/// Id of the records that one directory of a log writes to a shared journal. It is random, so a log
/// that is removed or repaired never reads the records that it had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(u64);

impl StreamId {
    /// Returns the id for a random number, or for the result of [`Self::get`].
    pub const fn new(number: u64) -> Self {
        Self(number | STREAM)
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Content of such a head.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct SharedHead {
    /// Disk id of the directory.
    pub incarnation: Incarnation,
    /// Start number of this run. It is higher than all before it, and durable.
    pub life: Life,
    /// Records of the directory.
    pub stream: StreamId,
}

impl SharedHead {
    /// Opens or creates the head as [`Journal::open`](crate::Journal::open) does. `journal` is the disk
    /// id of the shared journal.
    ///
    /// # Errors
    /// As there. [`JournalError::Corrupt`] if the records were in another journal.
    pub fn open<D: Disk>(
        disk: &D,
        identity: Identity,
        journal: Incarnation,
    ) -> Result<Self, JournalError> {
        let names = disk.list().at("list", "the directory")?;
        for temp in names.iter().filter(|name| TEMPS.contains(&name.as_str())) {
            disk.remove(temp).at("remove", temp)?;
        }
        // A process that was killed may have renamed the head without syncing the directory.
        disk.sync_dir().at("sync directory of", HEAD)?;
        let life = Life(identity.unix_micros.max(1));
        if !names.iter().any(|name| name == HEAD) {
            refuse_orphans(&names)?;
            let fresh = identity.fresh.ok_or(JournalError::Missing)?;
            let identity = (identity, fresh, life);
            return Self::create(disk, identity, journal, StreamId::new(fresh.0));
        }
        let mut file = HeadFile::open_durable(disk)?;
        let (mut head, owner) = (file.head, file.head.owner);
        if (owner.cluster, owner.member) != (identity.cluster, identity.member) {
            return Err(JournalError::WrongIdentity {
                cluster: identity.cluster,
                member: identity.member,
                found_cluster: owner.cluster,
                found_member: owner.member,
            });
        }
        if head.first_generation == 0 && run_record::is_marked(disk, &owner)? {
            // A repair has drawn the disk id.
            head = with_stream(head, journal, StreamId::new(owner.incarnation.0));
        }
        let Some(stream) = stream_in(&head, journal) else {
            let why =
                "the shared journal that held the records of this log is lost or was set aside";
            return Err(JournalError::corrupt(HEAD, 0, None, why));
        };
        head.life = life.max(head.life.next());
        file.store(head)?;
        let (incarnation, life) = (owner.incarnation, head.life);
        Ok(Self {
            incarnation,
            life,
            stream,
        })
    }

    /// Creates the head of a directory that has this disk id and start number.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed or is full.
    pub fn create<D: Disk>(
        disk: &D,
        (identity, incarnation, life): (Identity, Incarnation, Life),
        journal: Incarnation,
        stream: StreamId,
    ) -> Result<Self, JournalError> {
        let owner = Owner {
            cluster: identity.cluster,
            member: identity.member,
            incarnation,
        };
        HeadFile::create(disk, with_stream(Head::new(owner, life), journal, stream))?;
        Ok(Self {
            incarnation,
            life,
            stream,
        })
    }

    /// Returns the stream of the directory, if that is in `journal`. This changes nothing.
    ///
    /// # Errors
    /// [`JournalError`] if the head cannot be read.
    pub fn stream<D: Disk>(
        disk: &D,
        journal: Incarnation,
    ) -> Result<Option<StreamId>, JournalError> {
        Ok(stream_in(&HeadFile::open(disk)?.head, journal))
    }

    /// Records that the stream of the directory is in `journal` now. Its records must be durable there.
    ///
    /// # Errors
    /// [`JournalError`] if the head is damaged, or the disk failed or is full.
    pub fn move_to<D: Disk>(disk: &D, journal: Incarnation) -> Result<(), JournalError> {
        let mut file = HeadFile::open_durable(disk)?;
        let stream = StreamId(file.head.first_generation);
        file.store(with_stream(file.head, journal, stream))
    }

    /// Returns the stream that the directory had before its last repair, if that is in `journal`.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn former_stream<D: Disk>(
        disk: &D,
        journal: Incarnation,
    ) -> Result<Option<StreamId>, JournalError> {
        let name = format!("{HEAD}{ASIDE}");
        if !exists(disk, &name)? {
            return Ok(None);
        }
        let file = unless_damaged(HeadFile::open_as(disk, &name))?;
        Ok(file.and_then(|file| stream_in(&file.head, journal)))
    }

    /// Repairs the directory as [`repair`](crate::repair) does. The records stay in the shared journal.
    ///
    /// `check` fails with [`JournalError::Corrupt`] if records of a stream are damaged.
    ///
    /// # Errors
    /// As there.
    pub fn repair<D: Disk>(
        disk: &D,
        (identity, journal): (Identity, Incarnation),
        keep: Keep,
        check: &dyn Fn(StreamId) -> Result<(), JournalError>,
    ) -> Result<usize, JournalError> {
        let open = || {
            let head = Self::open(disk, identity, journal)?;
            check(head.stream).map(|()| head.incarnation)
        };
        repair_with(disk, identity, keep, &open)
    }

    /// Returns `true` if no file of the directory names another member. This works on a damaged
    /// directory, too.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn knows_no_other<D: Disk>(disk: &D) -> Result<bool, JournalError> {
        knows_no_other(disk)
    }

    /// Returns `true` if a file of this name is the same with a shared journal as with an own one.
    pub fn is_portable(name: &str) -> bool {
        let is_journal = name == HEAD
            || name == crate::watermark::WATERMARK
            || crate::format::segment_generation(name).is_some();
        (is_own(name) || name == crate::history_file::HISTORY) && !is_journal
    }
}

const fn with_stream(head: Head, journal: Incarnation, stream: StreamId) -> Head {
    Head {
        first_generation: stream.0,
        first_mark: Mark(journal.0),
        ..head
    }
}

fn stream_in(head: &Head, journal: Incarnation) -> Option<StreamId> {
    let is_there = head.first_generation & STREAM != 0 && head.first_mark.0 == journal.0;
    is_there.then_some(StreamId(head.first_generation))
}
