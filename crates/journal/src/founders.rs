//! Record of the cluster's founders: the members that this one was told of at its first start.
//!
//! It is written before the member sends anything. So a later start with another list of members is noticed even while the
//! log holds no configuration. Addresses may change, so only ids are recorded.

use std::io::ErrorKind;
use std::path::Path;

use quorate_core::{ClusterId, Founders, Incarnation, NodeId};

use crate::checksummed_file::{ChecksummedFile, Format};
use crate::error::At;
use crate::format::{Owner, Reader, Writer};
use crate::{Disk, JournalError};

/// Maximum number of founders.
const MEMBERS_MAX: usize = 4096;

pub(crate) static FOUNDERS: Format = Format {
    name: "founders",
    temp: "founders.tmp",
    magic: *b"QRTFOUND",
    version: Some(1),
    field_bytes: 12..=12 + MEMBERS_MAX * 8,
};

/// Durable record of the founders.
#[derive(Debug)]
pub struct FoundersFile<D: Disk> {
    file: ChecksummedFile<D>,
    record: Option<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    founders: Founders,
    settled: bool,
}

impl<D: Disk> FoundersFile<D> {
    /// Opens the record of the member that owns this directory. There may be none yet.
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
        let file = ChecksummedFile::new(disk, &FOUNDERS, &owner);
        let fields = file.read()?;
        let record = fields.map(|fields| decode(&fields)).transpose()?;
        Ok(Self { file, record })
    }

    /// Returns the recorded founders.
    pub fn founders(&self) -> Option<&Founders> {
        self.record.as_ref().map(|record| &record.founders)
    }

    /// Returns `true` if the member is settled: it has run for a while without meeting a member with other founders.
    pub fn is_settled(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.settled)
    }

    /// Records that the member is settled, if its founders are recorded. On a full disk, the next run does so.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The member has to stop.
    pub fn settle(&mut self) -> Result<(), JournalError> {
        let Some(founders) = self.founders().cloned() else {
            return Ok(());
        };
        self.record(&founders, true).map(drop)
    }

    /// Records the founders durably. Returns `false` if the disk is full.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The member has to stop.
    pub fn record(&mut self, founders: &Founders, settled: bool) -> Result<bool, JournalError> {
        let founders = founders.clone();
        let record = Record { founders, settled };
        if self.record.as_ref() == Some(&record) {
            return Ok(true);
        }
        if record.founders.members().len() > MEMBERS_MAX {
            let why = format!("more than {MEMBERS_MAX} founders");
            return Err(JournalError::Config(why));
        }
        let written = self.file.replace(&encode(&record))?;
        if written {
            self.record = Some(record);
        }
        Ok(written)
    }
}

/// Returns the founders recorded in a member's directory, without opening its journal. `None` if there is no record.
///
/// # Errors
/// [`JournalError`] if the file cannot be read or is damaged.
pub fn recorded_founders(dir: &Path) -> Result<Option<Founders>, JournalError> {
    match std::fs::read(dir.join(FOUNDERS.name)) {
        Ok(bytes) => {
            let (_, fields) = FOUNDERS.decode(&bytes)?;
            decode(fields).map(|record| Some(record.founders))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).at("read", FOUNDERS.name),
    }
}

/// Returns `true` if these fields of the record name more than one member.
pub(crate) fn names_several(fields: &[u8]) -> bool {
    decode(fields).is_ok_and(|record| record.founders.members().len() > 1)
}

fn encode(record: &Record) -> Writer {
    let Founders {
        voters, learners, ..
    } = &record.founders;
    let header = Writer::default()
        .u32(record.settled.into())
        .u32(voters.len() as u32)
        .u32(learners.len() as u32);
    let ids = voters.iter().chain(learners);
    ids.fold(header, |writer, id| writer.u64(id.0))
}

fn decode(fields: &[u8]) -> Result<Record, JournalError> {
    let mut reader = Reader(fields);
    let settled = reader.u32() != 0;
    let [voters, learners] = [reader.u32(), reader.u32()].map(|count| count as usize);
    if reader.0.len() != (voters + learners) * 8 {
        return Err(FOUNDERS.corrupt("the length does not match the number of members"));
    }
    let mut ids = |count| -> Vec<_> { (0..count).map(|_| NodeId(reader.u64())).collect() };
    let founders = Founders::new(&ids(voters), &ids(learners));
    Ok(Record { founders, settled })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    fn open(disk: &MemDisk) -> Result<FoundersFile<MemDisk>, JournalError> {
        FoundersFile::open(disk.clone(), ClusterId(1), NodeId(2), Incarnation(3))
    }

    fn founders(voters: &[u64], learners: &[u64]) -> Founders {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Founders::new(&ids(voters), &ids(learners))
    }

    #[test]
    fn founders_survive_a_loss_of_power() {
        let disk = MemDisk::new();
        let mut file = open(&disk).expect("none yet");
        assert_eq!((file.founders(), file.is_settled()), (None, false));
        let three = founders(&[3, 1, 2], &[7]);
        assert!(file.record(&three, false).expect("the disk works"));
        disk.power_loss(|| false);
        let mut file = open(&disk).expect("whole");
        assert_eq!((file.founders(), file.is_settled()), (Some(&three), false));
        assert!(file.record(&three, true).expect("the disk works"));
        disk.power_loss(|| false);
        assert!(open(&disk).expect("whole").is_settled());
    }

    #[test]
    fn a_crash_at_any_call_leaves_the_old_record_or_the_new_one() {
        let disk = MemDisk::new();
        let three = founders(&[1, 2, 3], &[]);
        let mut file = open(&disk).expect("none yet");
        file.record(&three, false).expect("works");
        for calls in 1.. {
            let spoilt = disk.fork();
            let mut file = open(&spoilt).expect("whole");
            spoilt.fail_call(calls, crate::DiskFault::Crash);
            let written = file.record(&three, true);
            spoilt.power_loss(|| calls % 2 == 0);
            let found = open(&spoilt).expect("old or new");
            assert_eq!(found.founders(), Some(&three));
            if written.is_ok() {
                assert!(found.is_settled());
                assert!(calls > 5, "create, write, sync, rename, sync were struck");
                return;
            }
        }
    }

    /// The bytes described in crates/journal/FORMAT.md. All later versions must read them.
    #[test]
    fn the_format_is_the_documented_one() {
        let disk = MemDisk::new();
        let mut file = open(&disk).expect("none yet");
        file.record(&founders(&[1, 2], &[3]), true).expect("works");
        let bytes = disk.contents(FOUNDERS.name).expect("written");
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let hex = hex.concat();
        assert_eq!(hex, GOLDEN);
    }

    const GOLDEN: &str = "515254464f554e4401000000b362e3fd504773d0010000000200000001000000\
        0100000000000000020000000000000003000000000000009449686a";

    #[test]
    fn damage_and_the_record_of_another_are_refused() {
        let disk = MemDisk::new();
        let mut file = open(&disk).expect("none yet");
        file.record(&founders(&[1, 2], &[]), false).expect("works");
        let other = FoundersFile::open(disk.clone(), ClusterId(1), NodeId(2), Incarnation(9));
        assert!(matches!(other, Err(JournalError::Corrupt { .. })));
        let bytes = disk.contents(FOUNDERS.name).expect("written").len() as u64;
        for bit in 0..bytes * 8 {
            let spoilt = disk.fork();
            spoilt.flip(FOUNDERS.name, bit);
            assert!(open(&spoilt).is_err(), "bit {bit}");
        }
    }
}
