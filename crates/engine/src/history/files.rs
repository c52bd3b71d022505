//! Small files of a directory.

use quorate_core::{Incarnation, Mark};
use quorate_journal::{
    Disk, FormerDisks, FoundersFile, HistoryFile, Identity, JournalError, PeerDisks, RunRecord,
};

use super::joining::first_list;
use super::record::{Record, Retirement, Standing};
use crate::logs::note_changed_members;
use crate::{Environment, Settings};

pub(crate) struct Files<D: Disk> {
    history: HistoryFile<D>,
    pub(crate) founders: FoundersFile<D>,
    pub(crate) run: RunRecord<D>,
    /// These two repeat parts of `history`, and stand in for that file where it is missing. A start
    /// believes them over `history`, so they must be kept up to date.
    pub(crate) peers: PeerDisks<D>,
    former: FormerDisks<D>,
    /// `true` for a log of a host. Such a log has always had `history`.
    pub(crate) is_of_host: bool,
    /// Directory of a log of a host, until it records that its members have changed.
    pub(crate) unchanged: Option<D>,
}

impl<D: Disk> Files<D> {
    pub(crate) fn open(
        disk: &D,
        history: HistoryFile<D>,
        identity: &Identity,
        own: Incarnation,
        settings: &Settings,
        environment: Environment,
    ) -> Result<Self, JournalError> {
        let (cluster, id) = (identity.cluster, identity.member);
        let (durability, boot) = (settings.journal.durability, environment.boot);
        let mut this = Self {
            history,
            is_of_host: false,
            unchanged: None,
            founders: FoundersFile::open(disk.clone(), cluster, id, own)?,
            peers: PeerDisks::open(disk.clone(), cluster, id, own)?,
            former: FormerDisks::open(disk.clone(), cluster, id, own)?,
            run: RunRecord::begin(disk.clone(), (cluster, id, own), durability, boot)?,
        };
        if this.run.is_repaired() {
            // Only this file would show a loss of `run`, and it may have been lost itself.
            unless_full(this.former.add(&[]))?;
        }
        Ok(this)
    }

    /// Takes the founders from the history if a repair has found their own file damaged.
    ///
    /// The list of this start would be recorded otherwise. It may only say whom to ask, and the log would begin with it.
    pub(crate) fn restore_founders(&mut self, record: &Record) -> Result<(), JournalError> {
        let is_lost = self.run.is_repaired() && self.founders.founders().is_none();
        let known = record.history.as_ref().and_then(|it| it.founders.as_ref());
        if let Some(known) = known.filter(|_| is_lost)
            && !self
                .founders
                .record(&first_list(known, record.member), false)?
        {
            return Err(JournalError::NoRoom { bytes: 4096 });
        }
        Ok(())
    }

    /// Returns the record `found`, with what a program without history ids has added to the
    /// directory.
    pub(crate) fn record(
        &self,
        found: Option<Record>,
        settings: &Settings,
        (disk, last): (Incarnation, Mark),
    ) -> Record {
        let former = self.former.ids();
        let is_own = |record: &Record| {
            record.disk == disk || former.contains(&record.disk) || self.run.is_repaired()
        };
        let has_peers = self.peers.all().next().is_some();
        let mut record = found.filter(is_own).unwrap_or_else(|| {
            let mut record = Record::new(settings);
            if last > Mark::ZERO || has_peers {
                record.standing = Standing::Admitted;
            }
            record
        });
        (record.disk, record.former) = (disk, former.to_vec());
        let is_used = last.get() > record.initial_records();
        if record.standing == Standing::Empty && has_peers && is_used {
            record.standing = Standing::Admitted;
        }
        // An empty directory has peers only if an earlier version was cut off in its admission.
        if record.standing != Standing::Empty {
            for (id, disk) in self.peers.all() {
                record.set_disk(id, disk);
            }
        }
        if let (Some(by), None) = (self.run.disproved_by(), record.retired) {
            let was_empty = record.standing == Standing::Empty;
            record.standing = Standing::Retired;
            record.retired = Some(Retirement { by, was_empty });
        }
        record
    }

    /// Makes `record` durable, in the place of one with the standing `before`.
    pub(super) fn store(&mut self, record: &Record, before: Standing) -> Result<(), JournalError> {
        // A start takes two things for the work of an older release, so a crash must leave neither:
        // peers beside an empty record, and another disk of a peer than the record has.
        if before == Standing::Empty {
            self.history.store(&record.to_bytes())?;
            // The same holds for peers alone, if `history` is lost later.
            if let Some(retired) = record.retired {
                self.run.disprove(retired.by)?;
            }
            self.store_peers(record)?;
        } else {
            self.store_peers(record)?;
            self.history.store(&record.to_bytes())?;
        }
        if let Some(retired) = record.retired {
            unless_full(self.run.disprove(retired.by))?;
        }
        Ok(())
    }

    fn store_peers(&mut self, record: &Record) -> Result<(), JournalError> {
        for (id, known) in &record.peers {
            let stored = self.peers.known(*id);
            let lacks_room = stored != Some(known.disk) && !self.peers.replace(*id, known.disk)?;
            // A full disk has to accept the host that takes its copy over, and `history` is written in
            // place. But a former disk id must not stay here, because a start would believe it.
            if lacks_room && (stored.is_some() || !self.is_of_host) {
                return Err(JournalError::NoRoom { bytes: 4096 });
            }
        }
        Ok(())
    }

    /// Records that the members have changed, if this is a log of a host.
    pub(super) fn on_changed_members(&mut self) -> Result<(), JournalError> {
        self.unchanged.iter().try_for_each(note_changed_members)?;
        self.unchanged = None;
        Ok(())
    }

    /// Records that the member has to be readmitted, and which disk ids it replaces.
    pub(super) fn exclude(&mut self, record: &Record) -> Result<(), JournalError> {
        self.run.exclude()?;
        self.former.add(&record.former)
    }
}

/// Ignores a full disk, for a write that only spares the member a readmission or is repeated.
pub(super) fn unless_full(stored: Result<(), JournalError>) -> Result<(), JournalError> {
    match stored {
        Err(JournalError::NoRoom { .. }) => Ok(()),
        stored => stored,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use quorate_core::{ClusterId, NodeId};
    use quorate_journal::{DiskFault, JournalConfig, MemDisk};

    use super::super::HistoryId;
    use super::super::record::History;
    use super::*;

    /// Opens a directory whose journal ends at `last`.
    fn open(disk: &MemDisk, last: Mark) -> (Files<MemDisk>, Record) {
        let settings = Settings::new(ClusterId(1), NodeId(1), JournalConfig::default());
        let identity = Identity {
            cluster: settings.cluster,
            member: settings.id,
            fresh: None,
            unix_micros: 1,
        };
        let (own, environment) = (Incarnation(10), Environment::new(1, None, 1));
        let (file, found) = Record::open(disk).unwrap();
        let files = Files::open(disk, file, &identity, own, &settings, environment).unwrap();
        let record = files.record(found, &settings, (own, last));
        (files, record)
    }

    #[test]
    fn a_log_of_a_full_host_records_a_new_peer_but_no_other_disk_of_a_known_one() {
        let disk = MemDisk::new();
        let (mut files, mut record) = open(&disk, Mark(1));
        files.is_of_host = true;
        record.set_disk(NodeId(2), Incarnation(20));
        files.store(&record, Standing::Admitted).unwrap();
        disk.set_capacity(Some(disk.used_by(|_| true)));
        record.set_disk(NodeId(3), Incarnation(30));
        files.store(&record, Standing::Admitted).unwrap();

        let mut replaced = record.clone();
        replaced.set_disk(NodeId(2), Incarnation(21));
        assert!(files.store(&replaced, Standing::Admitted).is_err());
        disk.set_capacity(None);
        assert_eq!(open(&disk, Mark(1)).1, record);
    }

    #[test]
    fn a_founding_that_is_cut_off_does_not_pass_for_a_cluster_of_an_older_release() {
        for call in 1.. {
            let disk = MemDisk::new();
            let (mut files, mut record) = open(&disk, Mark::ZERO);
            files.store(&record, Standing::Empty).unwrap();
            let (id, founders) = (HistoryId(9), None);
            (record.standing, record.history) =
                (Standing::Admitted, Some(History { id, founders }));
            record.set_disk(NodeId(2), Incarnation(20));
            disk.fail_call(call, DiskFault::Crash);
            if files.store(&record, Standing::Empty).is_ok() {
                return assert!(call > 5, "{call}");
            }
            disk.power_loss(|| true);
            // A first primary records its epoch before it is admitted.
            let found = open(&disk, Mark(1)).1;
            assert!(
                found == record || found.is_blank(),
                "call {call}: {found:?}"
            );
        }
    }

    #[test]
    fn a_retirement_that_is_cut_off_admits_nobody_although_the_history_is_lost() {
        for call in 1.. {
            let disk = MemDisk::new();
            let (mut files, mut record) = open(&disk, Mark::ZERO);
            files.store(&record, Standing::Empty).unwrap();
            let (by, was_empty) = (NodeId(2), true);
            (record.standing, record.retired) =
                (Standing::Retired, Some(Retirement { by, was_empty }));
            record.set_disk(by, Incarnation(20));
            disk.fail_call(call, DiskFault::Crash);
            if files.store(&record, Standing::Empty).is_ok() {
                return assert!(call > 5, "{call}");
            }
            disk.power_loss(|| true);
            disk.remove("history").unwrap();
            let found = open(&disk, Mark::ZERO).1;
            assert_ne!(found.standing, Standing::Admitted, "call {call}");
        }
    }
}
