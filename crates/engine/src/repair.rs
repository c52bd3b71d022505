//! Decision to repair a member, and the repair.

use std::time::Duration;

use quorate_core::{Incarnation, Instant, RestoreError, Rng};
use quorate_journal::{
    Disk, HistoryFile, Identity, JournalError, Keep, SegmentItem, SharedHead, SnapshotError,
    has_run_alone, inspect,
};

use crate::history::{Record, Standing};
use crate::{Environment, Settings};

/// Time after a repair in which another one is not tried, because the first did not help.
const PAUSE: Duration = Duration::from_secs(600);

/// Reason for which a member has ended or did not start.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Failure<'a> {
    /// The journal or a small file has failed.
    Journal(&'a JournalError),
    /// The snapshots have failed.
    Snapshots(&'a SnapshotError),
    /// The records form no log.
    Restore(&'a RestoreError),
    /// Another member knows a later disk or start of this one, or more entries than it holds.
    Retired,
    /// The state differs from that of the majority, also after it was rebuilt.
    WrongState,
}

impl Failure<'_> {
    /// Returns what a repair can keep, or `None` if it does not help.
    pub const fn keep(self) -> Option<Keep> {
        match self {
            Self::Journal(JournalError::Corrupt { .. } | JournalError::Missing) | Self::Retired => {
                Some(Keep::Undamaged)
            }
            Self::Snapshots(error) if error.exit_code() == 65 => Some(Keep::Undamaged),
            Self::Restore(RestoreError::MissingSnapshot { .. }) => Some(Keep::Snapshot),
            // The snapshots may contain the wrong state.
            Self::WrongState => Some(Keep::Nothing),
            _ => None,
        }
    }
}

/// Repairs of one process.
#[derive(Clone, Copy, Debug)]
pub struct Repairs {
    allowed: bool,
    last: Option<Instant>,
}

/// Reason for which a failed member is not repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NoRepair {
    /// The operator has not allowed repairs.
    NotAllowed,
    /// The member was repaired less than ten minutes ago.
    TooSoon,
}

impl Repairs {
    /// Creates the record of a process whose operator has `allowed` repairs, or not.
    pub const fn new(allowed: bool) -> Self {
        Self {
            allowed,
            last: None,
        }
    }

    /// Decides whether to call [`repair`] with `keep` now.
    pub fn permit(&mut self, now: Instant, keep: Keep) -> Result<(), NoRepair> {
        // The others outvote a wrong state, so nobody needs to allow its repair.
        if !self.allowed && keep != Keep::Nothing {
            return Err(NoRepair::NotAllowed);
        }
        if self.last.is_some_and(|last| now.since(last) < PAUSE) {
            return Err(NoRepair::TooSoon);
        }
        self.last = Some(now);
        Ok(())
    }
}

/// Prepares the directory of a stopped member that has lost confirmed data, so that its next start
/// gets it back from the others. Returns the number of files that were set aside.
///
/// # Errors
/// [`JournalError::Config`] if the member is the only voter or keeps no files: nothing is changed
/// then. Another [`JournalError`] if the disk failed or is full. The repair can be repeated.
pub fn repair<D: Disk>(
    disk: &D,
    settings: &Settings,
    environment: Environment,
    keep: Keep,
) -> Result<usize, JournalError> {
    let run = |identity, keep| quorate_journal::repair(disk, identity, settings.journal, keep);
    repair_with(disk, (settings, environment), keep, (Records::Own, &run))
}

/// Place of the records of a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Records {
    Own,
    Shared,
}

/// Function that sets the damaged files of a directory aside, and returns their number.
type SetAside<'a> = &'a dyn Fn(Identity, Keep) -> Result<usize, JournalError>;

/// Decides what a repair keeps, and has it carried out.
pub(crate) fn repair_with<D: Disk>(
    disk: &D,
    (settings, environment): (&Settings, Environment),
    mut keep: Keep,
    (records, set_aside): (Records, SetAside<'_>),
) -> Result<usize, JournalError> {
    let refuse = |why: &str| Err(JournalError::Config(why.to_owned()));
    if !settings.is_persistent() {
        return refuse("a member that keeps its data in memory has nothing to repair");
    }
    let (mut file, record, is_damaged) = match Record::open(disk) {
        Ok((file, record)) => (file, record, false),
        Err(JournalError::Corrupt { .. }) => (HistoryFile::new(disk.clone()), None, true),
        Err(error) => return Err(error),
    };
    if is_sole_voter(disk, record.as_ref(), records)? {
        return refuse(
            "this member is the only voter, so its files may be the only copy. They were left \
             alone: save what they hold with `read_stopped_member`, or restore a backup",
        );
    }
    let retired = record.as_ref().and_then(|record| record.retired);
    if let (Some(record), Some(retired)) = (&record, retired)
        && retired.was_empty
        && (records == Records::Shared || has_own_entries(disk, record)?)
    {
        // Entries that it wrote before it met the cluster could pass for those of the cluster.
        keep = Keep::Nothing;
    }
    let identity = Identity {
        cluster: Record::owner(record.as_ref(), settings),
        member: settings.id,
        fresh: Some(Incarnation(Rng::new(environment.seed).next())),
        unix_micros: environment.unix_micros,
    };
    let moved = set_aside(identity, keep)?;
    // Last, so that a repair that is cut off is repeated.
    if retired.is_some() || is_damaged {
        let mut record = record.unwrap_or_else(|| Record::new(settings));
        (record.standing, record.retired) = (Standing::Waiting, None);
        file.store(&record.to_bytes())?;
    }
    Ok(moved)
}

/// Returns `true` if nobody else has the data of the directory that has this record, or a damaged one.
pub(crate) fn is_sole_voter<D: Disk>(
    disk: &D,
    record: Option<&Record>,
    records: Records,
) -> Result<bool, JournalError> {
    match (record, records) {
        (Some(record), _) => Ok(record.is_sole_voter),
        (None, Records::Own) => has_run_alone(disk),
        (None, Records::Shared) => SharedHead::knows_no_other(disk),
    }
}

/// Returns `true` if the journal may hold more than a new or a restored directory does.
fn has_own_entries<D: Disk>(disk: &D, record: &Record) -> Result<bool, JournalError> {
    let rows = match inspect(disk.clone()) {
        Ok(rows) => rows,
        Err(JournalError::Corrupt { .. }) => return Ok(true),
        Err(JournalError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            return Ok(true);
        }
        Err(error) => return Err(error),
    };
    let mut records = 0;
    for row in rows {
        match row.what {
            SegmentItem::Record { .. } => records += 1,
            // A segment that cannot be read is a single row, however many records it holds.
            SegmentItem::Damaged { .. } => return Ok(true),
            SegmentItem::Blank => {}
        }
    }
    Ok(records > record.initial_records())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use quorate_core::{ClusterId, NodeId};
    use quorate_journal::{DiskFault, Journal, JournalConfig, JournalRecord, MemDisk};

    use super::*;
    use crate::StoredHistory;

    fn journal_with(records: u64, settings: &Settings) -> MemDisk {
        let disk = MemDisk::new();
        let identity = Identity {
            cluster: settings.cluster,
            member: settings.id,
            fresh: Some(Incarnation(1)),
            unix_micros: 1,
        };
        let (mut journal, _) = Journal::open(disk.clone(), identity, settings.journal).unwrap();
        for _ in 0..records {
            let record = JournalRecord {
                mark: journal.last().next(),
                head: "entry".into(),
                ..JournalRecord::default()
            };
            journal.append(&record).unwrap();
        }
        journal.sync().unwrap();
        disk
    }

    #[test]
    fn a_failed_read_does_not_hide_the_own_entries_of_a_new_or_restored_directory() {
        let journal = JournalConfig {
            segment_bytes: 64 << 10,
            record_bytes_max: 32 << 10,
            reserve_bytes: 4096,
            ..JournalConfig::default()
        };
        let settings = Settings::new(ClusterId(1), NodeId(1), journal);
        let (history, owner) = (MemDisk::new(), (ClusterId(1), NodeId(1), Incarnation(1)));
        StoredHistory::create_restored(history.clone(), owner, 7).unwrap();
        let restored = Record::open(&history).unwrap().1.unwrap();
        for (name, record) in [("new", Record::new(&settings)), ("restored", restored)] {
            let unused = journal_with(record.initial_records(), &settings);
            assert!(!has_own_entries(&unused, &record).unwrap());
            let used = journal_with(record.initial_records() + 1, &settings);
            for call in 1.. {
                let planned = used.calls() + call;
                used.fail_call(call, DiskFault::Io);
                let found = has_own_entries(&used, &record);
                assert!(!matches!(found, Ok(false)), "{name}, call {call}");
                if used.calls() < planned {
                    assert!(found.unwrap() && call > 5);
                    break;
                }
            }
        }
    }

    #[test]
    fn a_repair_needs_permission_unless_the_state_is_wrong_and_is_not_repeated_at_once() {
        let (start, later) = (Instant::ZERO, Instant::ZERO + PAUSE);
        let mut repairs = Repairs::new(false);
        let refused = repairs.permit(start, Keep::Undamaged);
        assert_eq!(refused, Err(NoRepair::NotAllowed));
        assert_eq!(repairs.permit(start, Keep::Nothing), Ok(()));
        assert_eq!(repairs.permit(start, Keep::Nothing), Err(NoRepair::TooSoon));
        assert_eq!(repairs.permit(later, Keep::Nothing), Ok(()));
        assert_eq!(Repairs::new(true).permit(start, Keep::Undamaged), Ok(()));
    }
}
