//! Record of a member's last run, which tells if unsynced writes were lost.
//!
//! With [`Durability::Buffered`], writes survive the death of the process but not that of the host. So each run records the
//! boot of the host on which it started and, at a clean end, that everything was synced.

use quorate_core::{ClusterId, Incarnation, NodeId};

use crate::checksummed_file::{ChecksummedFile, Format};
use crate::format::{Owner, Reader, Writer};
use crate::former_disks::FORMER;
use crate::{Disk, Durability, JournalError};

pub(crate) static RUN: Format = Format {
    name: "run",
    temp: "run.tmp",
    magic: *b"QRTRUN\0\0",
    version: None,
    field_bytes: RUN_BYTES..=RUN_BYTES,
};

/// Size of the fields, in bytes.
const RUN_BYTES: usize = 24;
const OPEN: u64 = 1;
const RETURNING: u64 = 2;
const REPAIRED: u64 = 4;
const SURVIVES: u64 = 8;

/// Durable record of the last run of a member.
///
/// A directory without the file has lost nothing, unless it has [`FormerDisks`](crate::FormerDisks).
/// Earlier versions left it so.
#[derive(Debug)]
pub struct RunRecord<D: Disk> {
    file: ChecksummedFile<D>,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    /// Boot id of the host during the last run, or 0 if unknown.
    boot: u64,
    /// Set while a run without syncs has not ended cleanly.
    open: bool,
    returning: bool,
    repair: Repair,
    /// Member that knows that this directory held more data, or zero.
    disproved_by: NodeId,
}

/// State of the directory with respect to repairs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Repair {
    /// There was none since the member was last readmitted.
    #[default]
    None,
    /// It lacks more than a repair can know.
    Lost,
    /// The journal that was set aside has everything that the member had confirmed, but for the damage.
    Damaged,
}

impl<D: Disk> RunRecord<D> {
    /// Records the start of a run, and determines if the last one lost writes.
    ///
    /// `boot` identifies the boot of the host. If it is `None`, every run without a clean end counts as a loss.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn begin(
        disk: D,
        (cluster, member, incarnation): (ClusterId, NodeId, Incarnation),
        durability: Durability,
        boot: Option<u64>,
    ) -> Result<Self, JournalError> {
        let owner = Owner {
            cluster,
            member,
            incarnation,
        };
        let file = ChecksummedFile::new(disk, &RUN, &owner);
        let found = match durability {
            Durability::Fsync => read_expected(&file),
            // An operator deletes the file to let such a member go on with what it has.
            _ => file.read(),
        };
        let found = match found {
            Ok(fields) => fields.map(|fields| decode(&fields)),
            // Writes may have been lost with the content of the file.
            Err(JournalError::Corrupt { .. }) => Some(State {
                returning: true,
                // With syncs, only a repair or a readmission makes this file. If that was not complete,
                // the member must not go on with what it has, even if the others are no quorum.
                repair: match durability {
                    Durability::Fsync => Repair::Lost,
                    _ => Repair::None,
                },
                ..State::default()
            }),
            Err(error) => return Err(error),
        };
        let before = found.unwrap_or_default();
        let same_boot = boot == Some(before.boot);
        let state = State {
            boot: boot.unwrap_or(0),
            open: durability == Durability::Buffered,
            returning: before.returning || (before.open && !same_boot),
            ..before
        };
        let this = Self { file, state };
        if state.open || found.is_some_and(|found| found != state) {
            this.store()?;
        }
        Ok(this)
    }

    /// Returns `true` if the directory of a stopped member may lack writes that it had confirmed.
    /// Changes nothing.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn was_returning(
        disk: &D,
        (cluster, member, incarnation): (ClusterId, NodeId, Incarnation),
    ) -> Result<bool, JournalError> {
        let owner = Owner {
            cluster,
            member,
            incarnation,
        };
        match read_expected(&ChecksummedFile::new(disk.clone(), &RUN, &owner)) {
            Ok(fields) => Ok(fields.is_some_and(|fields| !survives(&fields, true))),
            Err(JournalError::Corrupt { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Returns `true` if the member may have lost confirmed writes and was not readmitted since.
    pub const fn is_returning(&self) -> bool {
        self.state.returning
    }

    /// Returns `true` if the directory was [repaired](crate::repair) and the member was not readmitted since.
    pub const fn is_repaired(&self) -> bool {
        !matches!(self.state.repair, Repair::None)
    }

    /// Returns `true` if [`surviving_records`](crate::surviving_records) shows what the member had confirmed before the repair.
    pub const fn has_surviving_records(&self) -> bool {
        matches!(self.state.repair, Repair::Damaged)
    }

    /// Returns the member that knows that this directory held more data.
    pub fn disproved_by(&self) -> Option<NodeId> {
        Some(self.state.disproved_by).filter(|by| *by != NodeId::ZERO)
    }

    /// Records that the member has to be readmitted by a quorum, as a [repair](crate::repair) does.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed or is full.
    pub fn exclude(&mut self) -> Result<(), JournalError> {
        self.change(|state| (state.returning, state.repair) = (true, Repair::Lost))
    }

    /// Records that the member has caught up.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. At the next start, the member still has to catch up.
    pub fn readmit(&mut self) -> Result<(), JournalError> {
        self.change(|state| {
            (state.returning, state.repair) = (false, Repair::None);
        })
    }

    /// Records that the run has ended and everything was synced.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed. The next start then assumes an unclean end.
    pub fn end(&mut self) -> Result<(), JournalError> {
        self.change(|state| state.open = false)
    }

    /// Records that `by` knows that this directory held more data. The directory must not be used again.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn disprove(&mut self, by: NodeId) -> Result<(), JournalError> {
        self.change(|state| state.disproved_by = by)
    }

    fn change(&mut self, change: impl FnOnce(&mut State)) -> Result<(), JournalError> {
        let before = self.state;
        change(&mut self.state);
        if self.state == before {
            return Ok(());
        }
        // Otherwise the same change would count as stored at the next call.
        self.store().inspect_err(|_| self.state = before)
    }

    fn store(&self) -> Result<(), JournalError> {
        let fields = encode(&self.state);
        if self.file.replace(&fields)? {
            return Ok(());
        }
        if !self.file.exists()? {
            return Err(JournalError::NoRoom {
                bytes: RUN_BYTES as u64,
            });
        }
        // A full disk must not prevent a start.
        self.file.overwrite(&fields)
    }
}

/// Reads the record. One that is missing counts as damaged if the directory must have had it.
fn read_expected<D: Disk>(file: &ChecksummedFile<D>) -> Result<Option<Vec<u8>>, JournalError> {
    let names = file.list_directory()?;
    let has = |format: &Format| names.iter().any(|name| name == format.name);
    match (has(&RUN), has(&FORMER)) {
        (true, _) => file.read(),
        (false, true) => Err(RUN.corrupt("it is missing")),
        (false, false) => Ok(None),
    }
}

/// Records that the member has to be readmitted, because its disk lost data that it should have kept.
///
/// `survives` is `true` if the journal that is set aside lacks only what is damaged.
pub(crate) fn mark_repaired<D: Disk>(
    disk: &D,
    owner: &Owner,
    survives: bool,
) -> Result<(), JournalError> {
    let file = ChecksummedFile::new(disk.clone(), &RUN, owner);
    let state = State {
        returning: true,
        repair: if survives {
            Repair::Damaged
        } else {
            Repair::Lost
        },
        ..State::default()
    };
    RunRecord { file, state }.store()
}

/// Returns `true` if the directory of this owner was repaired and its member was not readmitted since.
pub(crate) fn is_marked<D: Disk>(disk: &D, owner: &Owner) -> Result<bool, JournalError> {
    let fields = match ChecksummedFile::new(disk.clone(), &RUN, owner).read() {
        Err(JournalError::Corrupt { .. }) => None,
        read => read?,
    };
    Ok(fields.is_some_and(|fields| is_repaired(&fields)))
}

/// Returns `true` if these fields of the record say that the directory was repaired.
pub(crate) fn is_repaired(fields: &[u8]) -> bool {
    decode(fields).repair != Repair::None
}

/// Returns `true` if the data of a member whose record has these fields is complete, but for the damage found now.
///
/// `begun` is `true` if the journal has records. After an interrupted repair, the data that it has set aside counts, unless the member
/// has run since.
pub(crate) fn survives(fields: &[u8], begun: bool) -> bool {
    let state = decode(fields);
    if state.repair != Repair::None {
        return state.repair == Repair::Damaged && !begun;
    }
    !state.open && !state.returning && state.disproved_by == NodeId::ZERO
}

fn encode(state: &State) -> Writer {
    let flags = u64::from(state.open) * OPEN
        + u64::from(state.returning) * RETURNING
        + u64::from(state.repair != Repair::None) * REPAIRED
        + u64::from(state.repair == Repair::Damaged) * SURVIVES;
    Writer::default()
        .u64(state.boot)
        .u64(flags)
        .u64(state.disproved_by.0)
}

fn decode(fields: &[u8]) -> State {
    let mut reader = Reader(fields);
    let (boot, flags) = (reader.u64(), reader.u64());
    State {
        boot,
        open: flags & OPEN != 0,
        returning: flags & RETURNING != 0,
        repair: match (flags & REPAIRED, flags & SURVIVES) {
            (0, _) => Repair::None,
            (_, 0) => Repair::Lost,
            _ => Repair::Damaged,
        },
        disproved_by: NodeId(reader.u64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FormerDisks, MemDisk};

    const OWNER: (ClusterId, NodeId, Incarnation) = (ClusterId(1), NodeId(2), Incarnation(3));

    fn begin(disk: &MemDisk, boot: Option<u64>) -> RunRecord<MemDisk> {
        RunRecord::begin(disk.clone(), OWNER, Durability::Buffered, boot).expect("the disk works")
    }

    #[test]
    fn only_a_run_cut_short_by_another_boot_has_lost_writes() {
        let disk = MemDisk::new();
        assert!(!begin(&disk, Some(7)).is_returning(), "the first run");
        let mut killed = begin(&disk, Some(7));
        assert!(!killed.is_returning(), "the process died, no more");
        killed.end().expect("the disk works");
        assert!(!begin(&disk, Some(8)).is_returning(), "it ended in order");
        disk.power_loss(|| false);
        assert!(begin(&disk, Some(9)).is_returning());
    }

    #[test]
    fn a_member_returns_until_it_is_readmitted_however_often_it_starts() {
        let disk = MemDisk::new();
        drop(begin(&disk, None));
        let mut returned = begin(&disk, None);
        assert!(returned.is_returning(), "the boot cannot be told");
        returned.end().expect("the disk works");
        let mut again = begin(&disk, Some(1));
        assert!(again.is_returning());
        again.readmit().expect("the disk works");
        assert!(!begin(&disk, Some(1)).is_returning());
    }

    #[test]
    fn a_disproved_directory_stays_so_and_a_damaged_record_counts_as_a_loss() {
        let disk = MemDisk::new();
        let synced = |disk: &MemDisk| {
            RunRecord::begin(disk.clone(), OWNER, Durability::Fsync, Some(1)).expect("it works")
        };
        let mut run = synced(&disk);
        assert_eq!((run.is_returning(), run.disproved_by()), (false, None));
        assert_eq!(disk.list().expect("it works"), [""; 0], "nothing to say");
        run.disprove(NodeId(4)).expect("the disk works");
        disk.power_loss(|| false);
        assert_eq!(synced(&disk).disproved_by(), Some(NodeId(4)));
        disk.flip(RUN.name, 200);
        assert!(synced(&disk).is_returning());
    }

    #[test]
    fn a_repaired_directory_stays_so_if_its_record_is_damaged() {
        let disk = MemDisk::new();
        let synced =
            || RunRecord::begin(disk.clone(), OWNER, Durability::Fsync, Some(1)).expect("it works");
        synced().exclude().expect("the disk works");
        disk.flip(RUN.name, 200);
        assert!(synced().is_repaired() && !synced().has_surviving_records());
    }

    #[test]
    fn a_repaired_directory_stays_so_if_its_record_is_lost() {
        let disk = MemDisk::new();
        let synced =
            || RunRecord::begin(disk.clone(), OWNER, Durability::Fsync, Some(1)).expect("it works");
        synced().exclude().expect("the disk works");
        let former = FormerDisks::open(disk.clone(), OWNER.0, OWNER.1, OWNER.2);
        former.and_then(|mut it| it.add(&[])).expect("it works");
        disk.lose(RUN.name);
        assert!(RunRecord::was_returning(&disk, OWNER).expect("it works"));
        assert!(
            !begin(&disk.fork(), Some(1)).is_returning(),
            "without syncs"
        );
        assert!(synced().is_repaired() && !synced().has_surviving_records());
        synced().readmit().expect("the disk works");
        assert!(!synced().is_returning());
    }

    /// The bytes described in crates/journal/FORMAT.md. All later versions must read them.
    #[test]
    fn the_format_is_the_documented_one() {
        let disk = MemDisk::new();
        drop(begin(&disk, Some(7)));
        let mut run = begin(&disk, Some(8));
        run.disprove(NodeId(4)).expect("the disk works");
        let bytes = disk.contents(RUN.name).expect("written");
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), GOLDEN);
    }

    const GOLDEN: &str = "51525452554e0000b362e3fd504773d00800000000000000030000000000000004000000\
        000000000f8ed750";
}
