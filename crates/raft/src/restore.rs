//! Restores a member from its journal, and writes the records that allow the journal to delete others.

use quorate_core::parts::{
    ChainedLog, ConfigurationHistory, DiskCursor, MemberList, Replay, RoundTrips, VoteHold,
};
use quorate_core::{
    Configuration, Epoch, Instant, Mark, NodeId, Participation, PersistedState, Position,
    RestoreError, Rng, SnapshotMeta,
};

use crate::raft::{HardState, Out, Raft};
use crate::role::{Follower, Role, Timer};
use crate::snapshots::Snapshots;
use crate::sync_time::SyncTime;
use crate::{ConfigError, Configured, Point, RaftConfig, Record, Run, Term};

impl Raft {
    /// Restores a member from its journal and its newest snapshot.
    pub(crate) fn restored(
        config: RaftConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        let refused = |error: ConfigError| RestoreError::Config(error.reason());
        config.validate().map_err(refused)?;
        let mut journal = Journal::new(Configuration::founding(&config.voters, &config.learners));
        for (mark, record) in memory.records {
            let taken = journal.take(mark, record);
            taken.map_err(|why| RestoreError::Contradiction { mark, why })?;
        }
        let mark = memory.durable;
        let finished = journal.finish(mark);
        finished.map_err(|why| RestoreError::Contradiction { mark, why })?;
        let Journal { hard, replay } = journal;
        let (mut log, mut history) = (replay.log, replay.history);
        let snapshot = (memory.snapshot, memory.configuration);
        let unwritten = join(&mut log, &mut history, snapshot)?;
        log.on_durable(mark);
        let seed = config.seed ^ config.id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let verified = log.committed();
        let mut raft = Self {
            members: MemberList::new(config.id, history, log.committed()),
            counted: false,
            hard,
            log,
            role: Role::Follower(Follower {
                leader: None,
                verified,
                acknowledged: Position::ZERO,
                leader_stored: Position::ZERO,
            }),
            timer: Timer::new(now, Rng::new(seed)),
            trips: RoundTrips::default(),
            bids: 0,
            too_far: None,
            disk: DiskCursor::new(mark),
            shown: mark,
            snapshots: Snapshots::new(memory.snapshot, unwritten),
            transfer: None,
            sync_time: SyncTime::default(),
            vote_hold: config
                .lease
                .map(|_| VoteHold::after_start(None, now, config.election_timeout)),
            told: None,
            anomalies: 0,
            participation: Participation::Full,
            disproved_by: None,
            compared: false,
            config,
        };
        raft.await_leader(now);
        Ok(raft)
    }
}

/// Returns the first record of a log that begins behind `base`, in term 1.
pub(crate) fn first_record(base: Position) -> (Epoch, Record) {
    let term = Term(1);
    let base = Point {
        position: base,
        term,
    };
    let record = Record::Installed {
        term,
        voted_for: None,
        base,
        configured: None,
    };
    (term.epoch(), record)
}

/// Term, vote and log according to the records so far. Errors are reasons for an operator.
pub(crate) struct Journal {
    pub(crate) hard: HardState,
    pub(crate) replay: Replay,
}

impl Journal {
    pub(crate) fn new(founding: Configuration) -> Self {
        Self {
            hard: HardState {
                term: Term::ZERO,
                vote: None,
                mark: Mark::ZERO,
                entered: Mark::ZERO,
                spoken: Term::ZERO,
            },
            replay: Replay::new(founding),
        }
    }

    pub(crate) fn take(&mut self, mark: Mark, record: Record) -> Result<(), &'static str> {
        self.replay.next(mark)?;
        match record {
            Record::Vote { term, voted_for } => self.vote(term, voted_for),
            Record::Append { prev, runs } => self.append(mark, prev, &runs),
            Record::Compacted {
                term,
                voted_for,
                base,
                configured,
            } => {
                self.vote(term, voted_for)?;
                self.compact(mark, base, configured)
            }
            Record::Installed {
                term,
                voted_for,
                base,
                configured,
            } => {
                self.vote(term, voted_for)?;
                check_configured(base, configured.as_ref())?;
                if !base.is_sane() {
                    return Err("a snapshot that no member can have");
                }
                self.replay.install(base, configured.map(Into::into))
            }
        }
    }

    fn vote(&mut self, term: Term, voted_for: Option<NodeId>) -> Result<(), &'static str> {
        let hard = &mut self.hard;
        if term < hard.term || term > Term::MAX {
            return Err("the term goes back");
        }
        if term == hard.term && hard.vote.is_some() && hard.vote != voted_for {
            return Err("a second vote in one term");
        }
        (hard.term, hard.vote) = (term, voted_for);
        Ok(())
    }

    fn append(&mut self, mark: Mark, prev: Point, runs: &[Run]) -> Result<(), &'static str> {
        if !prev.is_sane() || runs.is_empty() || !runs.iter().all(Run::is_sane) {
            return Err("an append that no member writes");
        }
        let runs = runs.iter().map(|run| (run.term.epoch(), &run.batch));
        self.replay.append(mark, prev, runs, self.hard.term.epoch())
    }

    fn compact(
        &mut self,
        mark: Mark,
        base: Point,
        configured: Option<Configured>,
    ) -> Result<(), &'static str> {
        check_configured(base, configured.as_ref())?;
        if !base.is_sane() {
            return Err("what is forgotten was never there");
        }
        let (replay, configured) = (&mut self.replay, configured.map(Into::into));
        let is_known = replay.is_whole() && replay.log.ends_run(base);
        if is_known && replay.history.at(base.position) != configured.as_ref() {
            return Err("what is forgotten named other members");
        }
        replay.compact(mark, base, configured)
    }

    fn finish(&mut self, durable: Mark) -> Result<(), &'static str> {
        self.replay.finish(durable, self.hard.term.epoch())?;
        self.hard.spoken = self.hard.term;
        Ok(())
    }
}

/// Connects the log to the snapshot from which the state machine was restored.
///
/// Returns `true` if the log did not reach the snapshot and was dropped. The journal does not know that yet, because a crash
/// happened between a fetched snapshot and its record.
fn join(
    log: &mut ChainedLog,
    history: &mut ConfigurationHistory,
    (snapshot, configured): (Option<SnapshotMeta>, Option<(Position, Configuration)>),
) -> Result<bool, RestoreError> {
    let last = snapshot.map_or(Point::START, Point::from);
    let (at, base) = (last.position, log.base().position);
    let wrong = |why| {
        let mark = Mark::ZERO;
        Err(RestoreError::Contradiction { mark, why })
    };
    if at < base {
        return Err(RestoreError::MissingSnapshot {
            compacted: base,
            snapshot: at,
        });
    }
    if log.holds(last) {
        if history.at(at) != configured.as_ref() {
            return wrong("the snapshot names other members than the log");
        }
        log.skip_to(at);
        return Ok(false);
    }
    if at == base {
        return wrong("the snapshot ends in another term than the log's base");
    }
    let named = configured.clone().map(Configured::from);
    if check_configured(last, named.as_ref()).is_err() {
        return wrong("the snapshot names members that cannot be");
    }
    *log = ChainedLog::new(last);
    history.install(configured);
    Ok(true)
}

fn check_configured(base: Point, configured: Option<&Configured>) -> Result<(), &'static str> {
    if configured.is_none_or(|one| one.is_before(base)) {
        Ok(())
    } else {
        Err("members that cannot be")
    }
}

impl Raft {
    /// Records that the log was dropped and begins after a snapshot. No older record is needed.
    pub(crate) fn write_installed(&mut self, out: &mut Out) {
        let base = Point::from(self.log.base());
        if base.term > self.hard.term {
            // A repair has kept the snapshot, but not the journal.
            self.promise(base.term, None, out);
        }
        let record = Record::Installed {
            term: self.hard.term,
            voted_for: self.hard.vote,
            base,
            configured: self.configured_at(base),
        };
        let mark = self.persist(record, out);
        self.disk.reclaim(mark, mark);
        self.snapshots.unwritten = false;
    }

    fn configured_at(&self, point: Point) -> Option<Configured> {
        let configured = self.members.history().at(point.position);
        configured.cloned().map(Into::into)
    }

    /// Compacts the log up to `upto`. If it would stay more than half full, everything in the snapshot is compacted, because
    /// a full log accepts no entries.
    pub(crate) fn on_compact(&mut self, upto: Position, snapshot: SnapshotMeta, out: &mut Out) {
        self.snapshots.learn(snapshot);
        self.forget(upto.min(snapshot.position), out);
        if self.log.bytes() > self.config.log_bytes_max / 2 {
            self.forget(snapshot.position, out);
        }
    }

    /// Compacts the log up to `upto`, but only whole runs.
    fn forget(&mut self, upto: Position, out: &mut Out) {
        let base = self.log.compactable(upto);
        if base == self.log.base() {
            return;
        }
        let record = Record::Compacted {
            term: self.hard.term,
            voted_for: self.hard.vote,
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
