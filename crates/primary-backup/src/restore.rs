//! Restores a member from its journal, and writes the records that allow old ones to be deleted.

use alloc::boxed::Box;

use quorate_core::parts::{
    ChainedLog, ConfigurationHistory, DiskCursor, MemberList, Replay, RoundTrips,
};
use quorate_core::{
    Configuration, Epoch, Instant, Mark, NodeId, Participation, PersistedState, Position,
    RestoreError, SnapshotMeta,
};

use smallvec::SmallVec;

use crate::epoch::{NOBODY, RESTORED, is_sane, is_unappointed};
use crate::member::{Agreed, Out, PrimaryBackup};
use crate::role::{Backup, KeptOffer, Offer, Role};
use crate::{ConfigError, Configured, Point, PrimaryBackupConfig, Record, Run, Standing};

impl PrimaryBackup {
    /// Restores a member from its journal and its newest snapshot.
    pub(crate) fn restored(
        config: PrimaryBackupConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        let refused = |error: ConfigError| RestoreError::Config(error.reason());
        config.validate().map_err(refused)?;
        let mut journal = Journal::new(&config);
        for (mark, record) in memory.records {
            let taken = journal.take(mark, record);
            taken.map_err(|why| RestoreError::Contradiction { mark, why })?;
        }
        let mark = memory.durable;
        let finished = journal.finish(config.id, mark);
        finished.map_err(|why| RestoreError::Contradiction { mark, why })?;
        let Journal { standing, replay } = journal;
        let (mut log, mut history) = (replay.log, replay.history);
        let snapshot = (memory.snapshot, memory.configuration);
        let state = join(&mut log, &mut history, snapshot)?;
        log.on_durable(mark);
        let first = is_unappointed(standing.epoch) && config.primary == config.id;
        Ok(Self {
            members: MemberList::new(config.id, history, log.committed()),
            agreed: Agreed {
                standing,
                durable: standing.epoch,
                ..Agreed::default()
            },
            started_with: on_disk(&log),
            log,
            role: Role::Backup(Backup::new(now)),
            resume: ((first || standing.appointed) && state.lost_upto.is_none()).then_some(now),
            state,
            disk: DiskCursor::new(mark),
            shown: mark,
            heard_of: None,
            handover: None,
            trips: RoundTrips::default(),
            anomalies: 0,
            participation: Participation::Full,
            put_off: false,
            disproved_by: None,
            primary_disk: None,
            config,
        })
    }
}

/// Returns the last durable position. `None` while a snapshot replaces the log, because the disk still has the old log.
pub(crate) fn on_disk(log: &ChainedLog) -> Option<Position> {
    let durable = log.durable();
    (durable >= log.base().position).then_some(durable)
}

/// Returns the first record of a log that begins behind `base`. It is the same for all founders.
pub(crate) fn first_record(base: Position) -> (Epoch, Record) {
    let epoch = RESTORED;
    let standing = Standing {
        epoch,
        appointed: false,
    };
    let base = Point {
        position: base,
        epoch,
    };
    let record = Record::Installed {
        standing,
        base,
        configured: None,
    };
    (epoch, record)
}

/// Connects the log to the snapshot from which the state machine was restored.
///
/// The snapshot may be missing in the log because it is newer: it has a later epoch, or continues the log's last epoch.
/// Either it was fetched, or entries were committed before the journal had written them. Then the log begins after the
/// snapshot. Otherwise, the log has lost entries since. Then the state has diverged, and the configuration in the snapshot
/// does not count.
fn join(
    log: &mut ChainedLog,
    history: &mut ConfigurationHistory,
    (snapshot, configured): (Option<SnapshotMeta>, Option<(Position, Configuration)>),
) -> Result<State, RestoreError> {
    let point = snapshot.map_or(Point::START, Point::from);
    if point.position < log.base().position {
        return Err(RestoreError::MissingSnapshot {
            compacted: log.base().position,
            snapshot: point.position,
        });
    }
    let mut state = State::default();
    if log.holds(point) {
        log.skip_to(point.position);
        state.newest = snapshot;
    } else if point.is_ahead_of(log.last().into()) {
        *log = ChainedLog::new(point);
        history.install(configured);
        (state.newest, state.unwritten) = (snapshot, true);
    } else {
        state.lost_upto = Some(point.position);
    }
    Ok(state)
}

/// Epoch and log after the records so far. Errors are reasons for the operator.
pub(crate) struct Journal {
    pub(crate) standing: Standing,
    pub(crate) replay: Replay,
}

impl Journal {
    pub(crate) fn new(config: &PrimaryBackupConfig) -> Self {
        Self {
            standing: Standing::default(),
            replay: Replay::new(config.founding()),
        }
    }

    pub(crate) fn take(&mut self, mark: Mark, record: Record) -> Result<(), &'static str> {
        self.replay.next(mark)?;
        match record {
            Record::Epoch(standing) => self.agree(standing),
            Record::Append { prev, runs } => self.append(mark, prev, &runs),
            Record::Compacted {
                standing,
                base,
                configured,
            } => {
                self.agree(standing)?;
                check_configured(base, configured.as_ref())?;
                if !base.is_sane() {
                    return Err("what is forgotten was never there");
                }
                self.replay.compact(mark, base, configured.map(Into::into))
            }
            Record::Installed {
                standing,
                base,
                configured,
            } => {
                self.agree(standing)?;
                check_configured(base, configured.as_ref())?;
                if !base.is_sane() {
                    return Err("a snapshot that no member can have");
                }
                self.replay.install(base, configured.map(Into::into))
            }
        }
    }

    fn agree(&mut self, standing: Standing) -> Result<(), &'static str> {
        let before = self.standing;
        if standing.epoch < before.epoch || !is_sane(standing.epoch) {
            return Err("the epoch goes back");
        }
        if standing.epoch == before.epoch && before.appointed && !standing.appointed {
            return Err("an appointment is taken back");
        }
        self.standing = standing;
        Ok(())
    }

    fn append(&mut self, mark: Mark, prev: Point, runs: &[Run]) -> Result<(), &'static str> {
        if !prev.is_sane() || runs.is_empty() || runs.iter().any(|run| run.epoch == NOBODY) {
            return Err("an append that no member writes");
        }
        if !runs.iter().all(Run::is_sane) {
            return Err("members that no log can have");
        }
        let runs = runs.iter().map(|run| (run.epoch, &run.batch));
        self.replay.append(mark, prev, runs, self.standing.epoch)
    }

    fn finish(&self, id: NodeId, durable: Mark) -> Result<(), &'static str> {
        self.replay.finish(durable, self.standing.epoch)?;
        if self.standing.appointed && self.standing.epoch.node != id {
            return Err("an appointment of another member");
        }
        Ok(())
    }
}

fn check_configured(base: Point, configured: Option<&Configured>) -> Result<(), &'static str> {
    if configured.is_none_or(|one| one.is_within(base)) {
        Ok(())
    } else {
        Err("members that no log can have")
    }
}

impl PrimaryBackup {
    /// Records that the log was dropped and begins after a snapshot. No older record is needed.
    pub(crate) fn write_installed(&mut self, out: &mut Out) {
        let base = Point::from(self.log.base());
        if base.epoch > self.agreed.standing.epoch {
            // A repair has kept the snapshot, but not the journal.
            self.agree(
                Standing {
                    epoch: base.epoch,
                    appointed: false,
                },
                out,
            );
        }
        let record = Record::Installed {
            standing: self.agreed.standing,
            base,
            configured: self.configured_at(base),
        };
        let mark = self.persist(record, out);
        self.disk.reclaim(mark, mark);
        self.state.unwritten = false;
    }

    /// Returns the number of entries by which the log ends before the spare snapshot.
    ///
    /// No snapshot can be stored until the log has these entries, so it cannot be compacted. Its limit does not apply to them.
    pub(crate) fn before_spare(&self) -> u64 {
        let spare = self.state.spare.as_ref();
        let end = spare.map_or(Position::ZERO, |spare| spare.meta.position);
        end.get().saturating_sub(self.log.last().position.get())
    }

    fn configured_at(&self, point: Point) -> Option<Configured> {
        let configured = self.members.history().at(point.position);
        configured.cloned().map(Into::into)
    }

    /// Compacts the log up to `upto`, as far as whole runs allow. Only a snapshot of this very log allows that.
    pub(crate) fn on_compact(
        &mut self,
        now: Instant,
        upto: Position,
        snapshot: SnapshotMeta,
        out: &mut Out,
    ) {
        if self.state.lost_upto.is_some() || !self.log.holds(Point::from(snapshot)) {
            return;
        }
        self.state.learn(snapshot);
        self.forget(upto.min(snapshot.position), out);
        if self.log.bytes() > self.config.log_bytes_max / 2 {
            // The log could fill up, so everything that the snapshot covers is deleted.
            self.forget(snapshot.position, out);
        }
        self.on_snapshot_taken(now, snapshot, out);
    }

    /// Compacts the log up to `upto`, but only whole runs.
    fn forget(&mut self, upto: Position, out: &mut Out) {
        let base = self.log.compactable(upto);
        if base == self.log.base() {
            return;
        }
        let record = Record::Compacted {
            standing: self.agreed.standing,
            base: base.into(),
            configured: self.configured_at(base.into()),
        };
        let mark = self.persist(record, out);
        self.log.compact(base, mark);
        self.members.compact(base.position);
        let below = self.log.oldest_mark().unwrap_or(mark);
        self.disk.reclaim(mark, below);
    }
}

/// The state machine and its snapshots, as far as the log knows them.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Set if the state machine has entries that the log has lost, the last of them at this position or before. Nothing is
    /// committed to it until a snapshot from beyond has replaced it.
    pub(crate) lost_upto: Option<Position>,
    /// The newest snapshot that is durable on this member and belongs to the log.
    pub(crate) newest: Option<SnapshotMeta>,
    /// `true` if the journal does not know yet that the log begins after the newest snapshot.
    pub(crate) unwritten: bool,
    /// The last few snapshots that this member began to fetch, under any primary.
    pub(crate) sought: SmallVec<Offer, 1>,
    pub(crate) kept: Option<Box<KeptOffer>>,
    /// A snapshot that arrived when its primary was none any more. No snapshot that ends before it can be stored beside it.
    /// It may be used once the present primary shows that its log goes through there.
    pub(crate) spare: Option<Offer>,
    /// Number of appends that a full log still answers with the end of that snapshot.
    pub(crate) hints_left: u8,
}

impl State {
    /// Records a durable snapshot of this log.
    pub(crate) fn learn(&mut self, snapshot: SnapshotMeta) {
        let newest = self.newest.map_or(Position::ZERO, |newest| newest.position);
        if newest <= snapshot.position {
            self.newest = Some(snapshot);
        }
    }

    /// Records a snapshot that is about to be fetched.
    pub(crate) fn seek(&mut self, offer: &Offer) {
        self.sought.retain(|sought| sought.meta != offer.meta);
        if self.sought.len() >= Self::SOUGHT_MAX {
            self.sought.remove(0);
        }
        self.sought.push(offer.clone());
    }

    /// Keeps a durable snapshot that the present primary has not offered.
    pub(crate) fn keep(&mut self, snapshot: SnapshotMeta) {
        let kept = self.kept.as_deref().map(|kept| &kept.offer);
        let mut offers = self.sought.iter().chain(kept);
        let Some(sought) = offers.find_map(|offer| offer.fulfilled_by(snapshot)) else {
            return;
        };
        self.sought.retain(|offer| offer.meta != snapshot);
        let kept = self.spare.as_ref().map(|spare| spare.meta.position);
        // On disk, a snapshot replaces an earlier one that ends at the same log index.
        if kept.is_none_or(|kept| kept <= snapshot.position) {
            (self.spare, self.hints_left) = (Some(sought), Self::HINTS);
        }
    }

    /// One is fetched at a time, but those before it may still arrive.
    const SOUGHT_MAX: usize = 4;
    /// Enough for appends that were in flight or arrive twice, and for answers that are lost.
    const HINTS: u8 = 8;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_two_spare_snapshots_with_one_end_is_kept() {
        let mut state = State::default();
        for checksum in [1, 2] {
            let meta = SnapshotMeta {
                position: Position(5),
                epoch: Epoch::default(),
                bytes: 9,
                checksum,
            };
            state.seek(&Offer {
                meta,
                lost: false,
                configured: None,
            });
            state.keep(meta);
            assert_eq!(state.spare.as_ref().map(|spare| spare.meta), Some(meta));
        }
    }
}
