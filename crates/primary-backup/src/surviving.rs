//! The way back of a member whose journal was damaged.
//!
//! A damaged record hides entries, a promise or a deletion. Later records show most of that again: the epoch is written after every few
//! records, and each append names the entry before it.

use quorate_core::parts::lost_entries;
use quorate_core::{Mark, SnapshotMeta, SurvivingLog};

use crate::member::{Out, PrimaryBackup};
use crate::restore::Journal;
use crate::role::Offer;
use crate::{Configured, Point, PrimaryBackupConfig, Record, Run, Standing};

/// Number of records with entries after which the epoch is written again.
///
/// If a record is damaged, a later one then shows that no promise was lost with it.
const EPOCH_EVERY: u64 = 64;

/// Reads the undamaged records. Returns `None` if the last promise may be among the others.
pub(crate) fn read(
    config: &PrimaryBackupConfig,
    records: &mut dyn Iterator<Item = (Mark, Record)>,
) -> Option<SurvivingLog> {
    let mut journal = Journal::new(config);
    let mut shows_epoch = false;
    for (mark, record) in records {
        shows_epoch &= !journal.replay.skip_to(mark);
        shows_epoch |= !matches!(record, Record::Append { .. });
        journal.take(mark, record).ok()?;
    }
    let Standing { epoch, appointed } = journal.standing;
    let log = journal
        .replay
        .into_surviving(epoch, appointed.then_some(epoch.node));
    log.filter(|_| shows_epoch)
}

impl PrimaryBackup {
    /// Writes the epoch again, if the last record `mark` holds entries and many others were written since.
    pub(crate) fn repeat_epoch(&mut self, mark: Mark, holds_epoch: bool, out: &mut Out) {
        if holds_epoch {
            self.shown = mark;
        }
        if mark.get() - self.shown.get() < EPOCH_EVERY {
            return;
        }
        self.persist(Record::Epoch(self.agreed.standing), out);
    }

    /// Records a snapshot that is about to be fetched without a primary.
    pub(crate) fn expect_offer(&mut self, meta: SnapshotMeta, configured: Option<Configured>) {
        if Point::from(meta).is_sane() {
            self.state.seek(&Offer {
                meta,
                configured,
                lost: false,
            });
        }
    }

    /// Takes back epoch and entries from before the damage. Returns `false` if the entries do not follow those of this log.
    pub(crate) fn take_back_log(&mut self, lost: SurvivingLog, out: &mut Out) -> bool {
        assert!(self.is_excluded(), "only what was set aside comes back");
        if self.state.unwritten {
            self.write_installed(out);
        }
        let standing = Standing {
            epoch: lost.epoch,
            appointed: lost.vote == Some(self.config.id),
        };
        let known = self.agreed.standing;
        let is_more = standing.appointed && !known.appointed;
        if standing.epoch > known.epoch || (standing.epoch == known.epoch && is_more) {
            self.agree(standing, out);
        }
        let Some(groups) = lost_entries(&self.log, lost, self.config.append_bytes_max) else {
            return false;
        };
        for group in groups {
            let runs = group.into_iter().map(|(epoch, batch)| Run { epoch, batch });
            self.extend(self.last(), runs.collect(), out);
        }
        true
    }
}
