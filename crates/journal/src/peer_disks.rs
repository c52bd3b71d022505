//! Disk ids of the other members.
//!
//! A member that lost its disk has forgotten its votes and acknowledgements. Only members that knew it before can notice
//! that, so each member records the disk id of every other one. The file changes only when a new member appears, so it is
//! rewritten as a whole.

use std::collections::BTreeMap;

use quorate_core::{ClusterId, Incarnation, NodeId};

use crate::checksummed_file::{ChecksummedFile, Format};
use crate::format::{Owner, Reader, VERSION, Writer};
use crate::{Disk, JournalError};

/// Largest number of members that the file can hold.
const MEMBERS_MAX: usize = 4096;
/// Size of the entry of a member, in bytes.
const ENTRY: usize = 16;

pub(crate) static PEERS: Format = Format {
    name: "peers",
    temp: "peers.tmp",
    magic: *b"QRTPEERS",
    version: Some(VERSION),
    field_bytes: 4..=4 + MEMBERS_MAX * ENTRY,
};

/// Durable record of the disk id of every other member.
#[derive(Debug)]
pub struct PeerDisks<D: Disk> {
    file: ChecksummedFile<D>,
    known: BTreeMap<NodeId, Incarnation>,
}

impl<D: Disk> PeerDisks<D> {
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
        let file = ChecksummedFile::new(disk, &PEERS, &owner);
        let fields = file.read()?;
        let known = fields.map_or(Ok(BTreeMap::new()), |fields| decode(&fields))?;
        Ok(Self { file, known })
    }

    /// Returns the recorded disk id of `id`.
    pub fn known(&self, id: NodeId) -> Option<Incarnation> {
        self.known.get(&id).copied()
    }

    /// Returns all recorded members and their disk ids.
    pub fn all(&self) -> impl Iterator<Item = (NodeId, Incarnation)> {
        let known = self.known.iter();
        known.map(|(id, incarnation)| (*id, *incarnation))
    }

    /// Records the disk id of a member durably, whichever it had before. Returns `false` if the
    /// disk is full.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The member has to stop.
    pub fn replace(&mut self, id: NodeId, incarnation: Incarnation) -> Result<bool, JournalError> {
        let mut known = self.known.clone();
        known.insert(id, incarnation);
        if !self.file.replace(&encode(&known))? {
            return Ok(false);
        }
        self.known = known;
        Ok(true)
    }
}

fn encode(known: &BTreeMap<NodeId, Incarnation>) -> Writer {
    let count = Writer::default().u32(known.len() as u32);
    known.iter().fold(count, |writer, (id, incarnation)| {
        writer.u64(id.0).u64(incarnation.0)
    })
}

fn decode(fields: &[u8]) -> Result<BTreeMap<NodeId, Incarnation>, JournalError> {
    let mut reader = Reader(fields);
    let count = reader.u32() as usize;
    if reader.0.len() != count * ENTRY {
        return Err(PEERS.corrupt("the length does not match the number of entries"));
    }
    let entries = (0..count).map(|_| (NodeId(reader.u64()), Incarnation(reader.u64())));
    Ok(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    fn open(disk: &MemDisk) -> Result<PeerDisks<MemDisk>, JournalError> {
        PeerDisks::open(disk.clone(), ClusterId(1), NodeId(2), Incarnation(3))
    }

    #[test]
    fn the_last_disk_of_each_member_outlasts_a_loss_of_power() {
        let disk = MemDisk::new();
        let mut disks = open(&disk).expect("empty");
        assert_eq!(disks.known(NodeId(4)), None);
        for (id, incarnation) in [(4, 40), (5, 50), (4, 41)] {
            let recorded = disks.replace(NodeId(id), Incarnation(incarnation));
            assert!(recorded.expect("the disk works"));
        }
        disk.power_loss(|| false);
        let disks = open(&disk).expect("whole");
        assert_eq!(disks.known(NodeId(5)), Some(Incarnation(50)));
        assert_eq!(disks.known(NodeId(4)), Some(Incarnation(41)));
    }

    #[test]
    fn a_crash_at_any_call_leaves_the_old_book_or_the_new_one() {
        let disk = MemDisk::new();
        let mut disks = open(&disk).expect("empty");
        disks.replace(NodeId(4), Incarnation(40)).expect("works");
        for calls in 1.. {
            let spoilt = disk.fork();
            let mut disks = open(&spoilt).expect("whole");
            spoilt.fail_call(calls, crate::DiskFault::Crash);
            let met = disks.replace(NodeId(5), Incarnation(50));
            spoilt.power_loss(|| calls % 2 == 0);
            let found = open(&spoilt).expect("old or new");
            assert_eq!(found.known(NodeId(4)), Some(Incarnation(40)));
            if met.is_ok() {
                assert_eq!(found.known(NodeId(5)), Some(Incarnation(50)));
                assert!(calls > 5, "create, write, sync, rename, sync were struck");
                return;
            }
        }
    }

    #[test]
    fn damage_and_the_book_of_another_are_refused() {
        let disk = MemDisk::new();
        let mut disks = open(&disk).expect("empty");
        disks.replace(NodeId(4), Incarnation(40)).expect("works");
        let other = PeerDisks::open(disk.clone(), ClusterId(1), NodeId(2), Incarnation(9));
        assert!(matches!(other, Err(JournalError::Corrupt { .. })));
        let bytes = disk.contents(PEERS.name).expect("written").len() as u64;
        for bit in 0..bytes * 8 {
            let spoilt = disk.fork();
            spoilt.flip(PEERS.name, bit);
            assert!(open(&spoilt).is_err(), "bit {bit}");
        }
    }

    /// The bytes described in crates/journal/FORMAT.md. All later versions must read them.
    #[test]
    fn the_format_is_the_documented_one() {
        let disk = MemDisk::new();
        let mut disks = open(&disk).expect("empty");
        disks.replace(NodeId(4), Incarnation(40)).expect("works");
        disks.replace(NodeId(5), Incarnation(50)).expect("works");
        let bytes = disk.contents(PEERS.name).expect("written");
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), GOLDEN);
    }

    const GOLDEN: &str = "515254504545525301000000b362e3fd504773d002000000040000000000000028000000000000000500000000\
        0000003200000000000000d7025b2b";
}
