//! Cluster number of the named logs of a host whose first log learns that number from the others.
//!
//! Files keep the number with which they were made. Only the history of a log says to which cluster it belongs. Named logs
//! that were made before the first log had learned its number follow it at the next start.

use quorate_core::ClusterId;
use quorate_journal::{Disk, HistoryFile, JournalError};

use super::Record;
use crate::{Environment, LogDirectory, OpenedLogs, Settings};

/// Opens the named logs of a host as [`LogDirectory::open`] does, and returns the number of their cluster, too. `first` has the
/// files of the first log, which may run.
///
/// That number is `settings.cluster`, unless the first log has yet to learn it and the named logs know another one.
///
/// # Errors
/// [`JournalError`].
pub fn open_beside_first_log<D: Disk>(
    logs: D,
    first: &impl Disk,
    settings: &Settings,
    environment: Environment,
) -> Result<(OpenedLogs<D>, ClusterId), JournalError> {
    let opened = LogDirectory::open(logs.clone(), settings, environment);
    let Err(error @ JournalError::WrongIdentity { found_cluster, .. }) = &opened else {
        return Ok((opened?, settings.cluster));
    };
    let stored = HistoryFile::read(first.clone())?;
    let record = stored.as_deref().map(Record::from_bytes).transpose()?;
    let has_learned = (record.as_ref())
        .is_some_and(|it| (it.owner, it.cluster) == (*found_cluster, settings.cluster));
    // A repair may have cost the first log its history.
    let will_learn = settings.learns_cluster && record.is_none_or(|it| it.history.is_none());
    if !has_learned && !will_learn {
        return Err(error.clone());
    }
    let mut found = *settings;
    found.cluster = *found_cluster;
    let opened = LogDirectory::open(logs, &found, environment)?;
    if !has_learned {
        return Ok((opened, found.cluster));
    }
    for name in opened.directory.logs()? {
        renumber(
            &opened.directory.disk(&name),
            found.cluster,
            settings.cluster,
        )?;
    }
    Ok((opened, settings.cluster))
}

/// Lets a log that belongs to cluster `from` belong to `to`.
fn renumber(disk: &impl Disk, from: ClusterId, to: ClusterId) -> Result<(), JournalError> {
    match Record::open(disk) {
        Ok((mut file, Some(mut record))) if record.cluster == from => {
            record.cluster = to;
            file.store(&record.to_bytes())
        }
        // Damage is reported when that log is opened.
        Ok(_) | Err(JournalError::Corrupt { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use quorate_core::NodeId;
    use quorate_journal::{DiskFault, JournalConfig, MemDisk};

    use super::*;

    fn settings(cluster: u64) -> Settings {
        Settings::new(ClusterId(cluster), NodeId(1), JournalConfig::default())
    }

    fn store(disk: &impl Disk, owner: u64, cluster: u64) {
        let mut record = Record::new(&settings(owner));
        record.cluster = ClusterId(cluster);
        HistoryFile::new(disk.clone())
            .store(&record.to_bytes())
            .unwrap();
    }

    #[test]
    fn logs_keep_their_number_while_the_first_log_has_yet_to_learn_it() {
        let (first, logs, environment) =
            (MemDisk::new(), MemDisk::new(), Environment::new(1, None, 1));
        let open = |settings| {
            open_beside_first_log(logs.clone(), &first, &settings, environment).map(|it| it.1)
        };
        open(settings(7)).unwrap();
        let mut learning = settings(1);
        assert!(open(learning).is_err());
        learning.learns_cluster = true;
        assert_eq!(open(learning).unwrap(), ClusterId(7));
    }

    #[test]
    fn logs_that_were_made_before_the_number_was_learned_follow_it() {
        let (first, logs, name) = (MemDisk::new(), MemDisk::new(), "a".parse().unwrap());
        let environment = Environment::new(1, None, 1);
        let open = |cluster| {
            let settings = settings(cluster);
            let (opened, found) =
                open_beside_first_log(logs.clone(), &first, &settings, environment)?;
            assert_eq!(found, settings.cluster);
            let log = opened
                .directory
                .open_log(&name, &settings, environment, |disk| disk);
            assert!(log.is_ok());
            Ok::<_, JournalError>(opened.directory.disk(&name))
        };
        store(&open(1).unwrap(), 1, 1);
        store(&first, 1, 1);
        assert!(matches!(open(7), Err(JournalError::WrongIdentity { .. })));
        store(&first, 1, 7);
        for _ in 0..2 {
            let record = Record::open(&open(7).unwrap()).unwrap().1.unwrap();
            assert_eq!((record.owner, record.cluster), (ClusterId(1), ClusterId(7)));
        }
    }

    #[test]
    fn a_start_fails_if_the_disk_keeps_a_log_from_following_the_number() {
        let (first, logs, name) = (MemDisk::new(), MemDisk::new(), "a".parse().unwrap());
        let open = |logs: &MemDisk, cluster| {
            let (mut settings, environment) = (settings(cluster), Environment::new(1, None, 1));
            // Each round copies the disk.
            (
                settings.journal.segment_bytes,
                settings.journal.record_bytes_max,
            ) = (64 << 10, 32 << 10);
            settings.journal.reserve_bytes = 4096;
            let (opened, _) = open_beside_first_log(logs.clone(), &first, &settings, environment)?;
            Ok::<_, JournalError>(opened.directory.disk(&name))
        };
        store(&open(&logs, 1).unwrap(), 1, 1);
        store(&first, 1, 7);
        for fault in [DiskFault::Full, DiskFault::Io] {
            for call in 1.. {
                let logs = logs.fork();
                let planned = logs.calls() + call;
                logs.fail_call(call, fault);
                let opened = open(&logs, 7);
                if logs.calls() < planned {
                    assert!(call > 5, "it has only {call} calls");
                    break;
                }
                let log = opened.or_else(|_| open(&logs, 7)).unwrap();
                let record = Record::open(&log).unwrap().1.unwrap();
                assert_eq!(record.cluster, ClusterId(7), "{fault:?} in call {call}");
            }
        }
    }
}
