//! Detection of the protocol that has written a directory. No file names it.

use std::path::Path;

use quorate_core::{Protocol, ReplicatedLog, decode};
use quorate_journal::{FileDisk, SegmentItem, inspect_remains, read_payload};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;

/// Returns the protocol that can decode all records in `dir`, if there is exactly one.
pub(crate) fn written_with(dir: &Path) -> Option<Protocol> {
    let mut fitting = Protocol::ALL.into_iter().filter(|protocol| match protocol {
        Protocol::Raft => decodes::<Raft>(dir),
        Protocol::Paxos => decodes::<Paxos>(dir),
        Protocol::PrimaryBackup => decodes::<PrimaryBackup>(dir),
    });
    fitting.next().filter(|_| fitting.next().is_none())
}

fn decodes<L: ReplicatedLog>(dir: &Path) -> bool {
    let disk = FileDisk::read_only(dir);
    inspect_remains(disk.clone()).is_ok_and(|rows| {
        rows.filter(|row| matches!(row.what, SegmentItem::Record { .. }))
            .all(|row| read_payload(&disk, &row).is_ok_and(|it| decode::<L::Record>(it).is_ok()))
    })
}
