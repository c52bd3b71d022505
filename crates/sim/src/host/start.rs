//! Start of a simulated process, with the production code for journal, snapshots, protocol and replica.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ByteBudget, ClusterId, Durability, Founders, HealthConfig, Incarnation, KnownMembers, Life,
    Mark, NodeId, PersistedState, Position, Replica, ReplicaConfig, ReplicatedLog, RestoreError,
    Restored, Retention, SessionLimits, StateMachine, SurvivingLog, decode,
};
use quorate_journal::{
    FoundersFile, Identity, Journal, JournalConfig, JournalError, Keep, Recovery, RunRecord,
    SnapshotError, SnapshotStore, SnapshotsFound, surviving_records,
};

use super::{Exit, Host, Process};
use crate::Moment;
use crate::checker::fingerprint;
use crate::disk::SimDisk;
use crate::plan::{Loss, Plan};
use crate::tap::{TappedLog, TappedMachine};

/// Cluster id of all members.
const CLUSTER: ClusterId = ClusterId(0x51);
/// Segment size. It is small, so that a run uses several segments.
const SEGMENT_BYTES: u64 = 64 << 10;

/// Cluster, member and disk id.
type Owner = (ClusterId, NodeId, Incarnation);

/// Log of a damaged journal, and its undamaged records.
type Surviving<L> = (SurvivingLog, Vec<<L as ReplicatedLog>::Record>);

fn limits() -> JournalConfig {
    JournalConfig {
        segment_bytes: SEGMENT_BYTES,
        record_bytes_max: SEGMENT_BYTES / 2,
        reserve_bytes: SEGMENT_BYTES / 8,
        ..JournalConfig::default()
    }
}

fn run_record(disk: &SimDisk, owner: Owner) -> Result<RunRecord<SimDisk>, JournalError> {
    RunRecord::begin(disk.clone(), owner, Durability::Fsync, Some(1))
}

/// Arguments of a start.
pub(crate) struct StartConfig<'a, C> {
    pub(crate) id: NodeId,
    /// Returns the config of the protocol for a start number.
    pub(crate) log: &'a dyn Fn(Life) -> C,
    pub(crate) plan: &'a Plan,
}

/// Result of a start.
pub(crate) struct Started<R> {
    /// Records on disk with their fingerprints.
    pub(crate) records: Vec<(Mark, u64, R)>,
    /// `true` if a torn tail was cut off.
    pub(crate) cut: bool,
    /// Last position of the loaded snapshot, or zero without one.
    pub(crate) snapshot: Position,
    /// `true` if that snapshot continues another one.
    pub(crate) is_continued: bool,
}

impl<L: ReplicatedLog, S: StateMachine> Host<L, S> {
    /// Returns the identity with which the journal is opened.
    fn identity(&self, now: Moment, id: NodeId) -> Identity {
        let clock = self.clock.wall(now).as_millis() * 1_000;
        Identity {
            cluster: CLUSTER,
            member: id,
            fresh: (!self.born).then_some(Incarnation(id.0 << 32 | self.run)),
            // A start without its former directory derives its number from the clock. If the clock went back meanwhile, the
            // member would stay excluded until the clock caught up (docs/operations.md). So the simulator prevents that.
            unix_micros: if self.born {
                clock
            } else {
                clock.max(self.life.get() + 1)
            },
        }
    }

    /// Repairs the directory of a stopped member like `quorate_node::repair`.
    pub(crate) fn repair(&mut self, now: Moment, id: NodeId, keep: Keep) -> Result<(), Exit> {
        self.kill();
        let identity = Identity {
            fresh: Some(Incarnation(id.0 << 32 | self.run)),
            ..self.identity(now, id)
        };
        quorate_journal::repair(&self.disk, identity, limits(), keep)?;
        // The record of the founders may be lost. Only other members could notice that a start names others.
        self.founded = None;
        self.returns.changed = Some(now);
        Ok(())
    }

    /// Reads the journal that the last repair has set aside, if it shows everything that the member had confirmed.
    fn surviving_log(
        &self,
        owner: Owner,
        config: &L::Config,
    ) -> Result<Option<Surviving<L>>, Exit> {
        if !self.returns.repaired || !run_record(&self.disk, owner)?.has_surviving_records() {
            return Ok(None);
        }
        let records = surviving_records(&self.disk)?.unwrap_or_default();
        let records = records.into_iter().map(|(mark, payload)| {
            let record = decode(payload);
            (mark, record.expect("an undamaged record is decoded"))
        });
        let records: Vec<(_, L::Record)> = records.collect();
        let log = L::surviving(config, &mut records.iter().cloned());
        let records = records.into_iter().map(|(_, record)| record);
        Ok(log.map(|log| (log, records.collect())))
    }

    /// Records that the member takes part again.
    pub(crate) fn on_readmitted(&self, id: NodeId) -> Result<(), Exit> {
        let head = quorate_journal::inspect(self.disk.clone())?;
        Ok(run_record(&self.disk, (CLUSTER, id, head.incarnation))?.readmit()?)
    }

    /// Starts the process like the tokio node.
    pub(crate) fn start(
        &mut self,
        now: Moment,
        config: &StartConfig<'_, L::Config>,
        empty: S,
    ) -> Result<Started<L::Record>, Exit> {
        let StartConfig { id, log, plan } = *config;
        self.run += 1;
        let identity = self.identity(now, id);
        let (journal, recovery) = Journal::open(self.disk.clone(), identity, limits())?;
        (self.born, self.life) = (true, recovery.life);
        let chunk = plan.around.chunk_bytes;
        let (snapshots, found) = SnapshotStore::open(self.disk.clone(), CLUSTER, chunk)?;
        let session_limits = plan.session_limits();
        let restored = restore(&snapshots, empty, session_limits)?;
        let snapshot = restored
            .snapshot()
            .map_or(Position::ZERO, |meta| meta.position);
        let is_continued = found
            .newest
            .is_some_and(|newest| snapshots.parts(&newest).len() > 1);
        let records = read::<L::Record>(&recovery)?;
        let memory = PersistedState {
            records: &mut records
                .iter()
                .map(|(mark, _, record)| (*mark, record.clone())),
            durable: recovery.last,
            snapshot: restored.snapshot(),
            configuration: restored.configuration().cloned(),
        };
        let local = self.clock.monotonic(now);
        let mut config = log(recovery.life);
        let owner = (CLUSTER, id, recovery.incarnation);
        let mut file = FoundersFile::open(self.disk.clone(), owner.0, owner.1, owner.2)?;
        let named = L::founders(&mut config, file.founders());
        let surviving = self.surviving_log(owner, &config)?;
        let log: TappedLog<L> = ReplicatedLog::restore(config, local, memory)
            .map_err(|error: RestoreError| refusal(&error, &found))?;
        if let Some((_, given)) = named {
            confirm(id, &mut file, &given, &log)?;
            self.founded.get_or_insert(self.run);
        }
        let mut replica = Replica::new(replica_config(id, &recovery, plan), log, restored);
        replica.retain(local, self.retention(recovery.is_new));
        if let Some((log, records)) = surviving {
            for record in &records {
                replica.salvage(record);
            }
            replica.take_back(log);
        }
        if let Some(percent) = plan.entries_percent(id) {
            replica.store_entries(percent);
        }
        // A new process is not excluded before others tell it that its disk is new. That does not mean it was readmitted.
        self.returns.excluded = false;
        let files = (journal, snapshots, session_limits);
        self.process = Some(Process::new(replica, files, recovery.last));
        Ok(Started {
            records,
            cut: !recovery.cut.is_empty(),
            snapshot,
            is_continued,
        })
    }
}

/// Checks the founders in the config against those on disk, like the tokio node.
fn confirm<L: ReplicatedLog>(
    id: NodeId,
    file: &mut FoundersFile<SimDisk>,
    given: &Founders,
    log: &L,
) -> Result<(), Exit> {
    let configured = log.status().configured > Position::ZERO;
    let known = KnownMembers {
        id,
        recorded: file.founders(),
        in_force: configured.then(|| log.configuration()),
        met: &[],
    };
    let founders = known.confirm(given);
    let founders = founders.map_err(|error| Exit::Refused(error.to_string(), Keep::Undamaged))?;
    if file.founders().is_none() && !configured && !file.record(&founders, false)? {
        return Err(Exit::Disk("the founders do not fit on the disk".to_owned()));
    }
    Ok(())
}

impl<L: ReplicatedLog, S: StateMachine> Host<L, S> {
    /// Returns how much of its former data the disk has kept.
    ///
    /// The node cannot know that an unused disk replaces another one.
    fn retention(&self, is_new: bool) -> Retention {
        match self.returns.loss {
            _ if self.returns.repaired => Retention::Repaired,
            Some(Loss::Everything) if is_new => Retention::Nothing,
            Some(_) => Retention::Partial,
            None => Retention::Complete,
        }
    }
}

/// Loads the newest valid snapshot, or returns the empty state.
fn restore<S: StateMachine>(
    snapshots: &SnapshotStore<SimDisk>,
    empty: S,
    limits: SessionLimits,
) -> Result<Restored<TappedMachine<S>>, Exit> {
    let Some(newest) = snapshots.newest() else {
        return Ok(Restored::empty(TappedMachine::new(empty)).keeping(limits));
    };
    super::store::load(snapshots, newest, limits)
}

/// Converts an error of `restore`.
///
/// If a snapshot could not be read, an older one was loaded, and the log does not continue from that. The next start may be
/// able to read the newer one, so this is a disk error.
fn refusal(error: &RestoreError, found: &SnapshotsFound) -> Exit {
    let unread = |error: &SnapshotError| matches!(error, SnapshotError::Io { .. });
    match error {
        RestoreError::MissingSnapshot { .. } if found.corrupt.iter().any(unread) => {
            Exit::Disk(error.to_string())
        }
        RestoreError::MissingSnapshot { .. } => Exit::Refused(error.to_string(), Keep::Snapshot),
        _ => Exit::Refused(error.to_string(), Keep::Undamaged),
    }
}

/// Decodes all records with the production codec.
fn read<R: quorate_core::Record>(
    recovery: &Recovery<SimDisk>,
) -> Result<Vec<(Mark, u64, R)>, Exit> {
    let decoded = |(mark, payload): (Mark, Bytes)| {
        let print = fingerprint(mark.0, &payload);
        let record =
            decode(payload).map_err(|error| Exit::Refused(error.to_string(), Keep::Undamaged))?;
        Ok((mark, print, record))
    };
    recovery.records().map(|record| decoded(record?)).collect()
}

fn replica_config(id: NodeId, recovery: &Recovery<SimDisk>, plan: &Plan) -> ReplicaConfig {
    let around = &plan.around;
    ReplicaConfig {
        request_timeout: around.request_timeout,
        retry_interval: around.retry_interval,
        pending_max: around.pending_max,
        budget: budget(plan),
        batch_bytes_max: around.batch_bytes,
        snapshot_every_bytes: around.snapshot_every,
        chunk_bytes: around.chunk_bytes,
        health: health(plan.limits.election_timeout),
        ..ReplicaConfig::new(id, recovery.life)
    }
}

/// Returns the byte limits drawn for the run.
fn budget(plan: &Plan) -> ByteBudget {
    ByteBudget {
        commands: plan.around.pending_bytes,
        backlog: 2 * plan.around.backlog_bytes,
        log: plan.limits.log_bytes,
        uncommitted: plan.limits.uncommitted_bytes,
        ..ByteBudget::DEFAULT
    }
}

/// Returns health thresholds of seconds instead of minutes, because runs are short.
fn health(election_timeout: Duration) -> HealthConfig {
    HealthConfig {
        every: election_timeout / 2,
        sustained: election_timeout * 3,
        hold_off: election_timeout * 5,
        hold_off_max: election_timeout * 100,
        ..HealthConfig::DEFAULT
    }
}
