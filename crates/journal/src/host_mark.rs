//! Marks in the directory of a host.

use quorate_core::Life;

use crate::error::{At, is_exhausted};
use crate::format::Owner;
use crate::head::{HEAD, Head, HeadFile};
use crate::recover::refuse_orphans;
use crate::surviving::unless_damaged;
use crate::{Disk, Identity, JournalError};

/// Makes programs that know only one log for each directory refuse this one, with [`JournalError::Version`].
///
/// Its journal must not be open. It need not exist, and stays as it is otherwise. A damaged one is
/// not marked, because they refuse it anyway.
///
/// # Errors
/// [`JournalError`] if the disk failed or is full.
pub fn mark_beside_logs<D: Disk>(disk: &D, identity: Identity) -> Result<(), JournalError> {
    let names = disk.list().at("list", "the directory")?;
    let file = if names.iter().any(|name| name == HEAD) {
        HeadFile::open_durable(disk)
    } else {
        // A start completes this as it does an interrupted first start.
        let owner = Owner {
            cluster: identity.cluster,
            member: identity.member,
            incarnation: identity.fresh.unwrap_or_default(),
        };
        refuse_orphans(&names).and_then(|()| HeadFile::create(disk, Head::new(owner, Life::ZERO)))
    };
    unless_damaged(file)?.map_or(Ok(()), |mut file| file.mark_beside_logs())
}

/// Creates an empty file durably.
///
/// # Errors
/// [`JournalError::NoRoom`] if the disk is full or no file can be opened, or another error if the disk failed.
pub fn create_marker<D: Disk>(disk: &D, name: &str) -> Result<(), JournalError> {
    match disk.create(name, 0) {
        Err(error) if is_exhausted(&error) => return Err(JournalError::NoRoom { bytes: 0 }),
        created => created.at("create", name)?,
    };
    disk.sync_dir().at("sync directory of", name)
}
