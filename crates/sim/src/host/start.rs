//! Start and repair of a simulated process, with the code that the node runs.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ByteBudget, ClusterId, HealthConfig, Life, Mark, NodeId, Participation, Position,
    ReplicaConfig, ReplicatedLog, Retention, StateMachine, decode,
};
use quorate_host::{Environment, Settings, Store, View};
use quorate_journal::{JournalConfig, Keep, Recovery};

use super::{Exit, Host, Process, store};
use crate::Moment;
use crate::checker::fingerprint;
use crate::disk::SimDisk;
use crate::plan::{Loss, Plan};
use crate::tap::{TappedLog, TappedMachine};

/// Cluster id of all members.
const CLUSTER: ClusterId = ClusterId(0x51);
/// Segment size. It is small, so that a run uses several segments.
const SEGMENT_BYTES: u64 = 64 << 10;

pub(crate) fn settings(id: NodeId) -> Settings {
    let journal = JournalConfig {
        segment_bytes: SEGMENT_BYTES,
        record_bytes_max: SEGMENT_BYTES / 2,
        reserve_bytes: SEGMENT_BYTES / 8,
        ..JournalConfig::default()
    };
    Settings::new(CLUSTER, id, journal)
}

/// Arguments of a start.
pub(crate) struct StartConfig<'a, C> {
    pub(crate) id: NodeId,
    /// Returns the config of the protocol for a start number.
    pub(crate) log: &'a dyn Fn(Life) -> C,
    pub(crate) plan: &'a Plan,
    /// Random number for a new disk id.
    pub(crate) seed: u64,
    /// The server's `--require-data`.
    pub(crate) requires_data: bool,
    /// The server's `--repair`.
    pub(crate) repairs: bool,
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
    fn environment(&self, now: Moment, seed: u64) -> Environment {
        let clock = self.clock.wall(now).as_millis() * 1_000;
        // A member that keeps no files derives its start number from the clock alone. If that went
        // back, it would be refused until the clock caught up (docs/lost-data.md).
        let floor = if self.born { 0 } else { self.life.get() + 1 };
        Environment::new(clock.max(floor), Some(1), seed)
    }

    /// Repairs the directory of a stopped member. Returns the number of files that were set aside.
    pub(crate) fn repair(
        &mut self,
        now: Moment,
        id: NodeId,
        seed: u64,
        keep: Keep,
    ) -> Result<usize, Exit> {
        self.kill();
        let environment = self.environment(now, seed);
        let moved = quorate_host::repair(&self.disk, &settings(id), environment, keep)?;
        // The record of the founders may be lost. Only other members could notice that a start names others.
        self.founded = None;
        self.returns.changed = Some(now);
        Ok(moved)
    }

    /// Records that the member takes part again.
    pub(crate) fn on_readmitted(&mut self, now: Moment) -> Result<(), Exit> {
        if let Some(process) = &mut self.process {
            process.admission.set_view(View::of(&process.replica));
            process.admission.tick(self.clock.monotonic(now))?;
        }
        Ok(())
    }

    /// Starts the process.
    pub(crate) fn start(
        &mut self,
        now: Moment,
        config: &StartConfig<'_, L::Config>,
        empty: S,
    ) -> Result<Started<L::Record>, Exit> {
        let StartConfig { id, log, plan, .. } = *config;
        self.run += 1;
        let mut settings = settings(id);
        settings.chunk_bytes = plan.around.chunk_bytes;
        (settings.may_create, settings.repairs) = (!config.requires_data, config.repairs);
        // Hosts let their logs rest after two seconds. Here it has to happen between the requests of the clients.
        settings.rests_after = (plan.seed % 8 == 5).then_some(Duration::from_millis(100));
        let environment = self.environment(now, config.seed);
        let store = Store::open(self.disk.clone(), &settings, environment)?;
        (self.born, self.life) = (true, store.life());
        let recovery = store.recovery().expect("every member has a journal");
        let (records, is_new, cut) = (read(recovery)?, recovery.is_new, !recovery.cut.is_empty());
        let limits = plan.session_limits();
        let mut state = store
            .load_state(TappedMachine::new(empty), &|snapshots, snapshot, _| {
                store::load(snapshots, snapshot, limits)
            })?;
        state.restored = state.restored.keeping(limits);
        let (local, replica) = (self.clock.monotonic(now), replica_config(id, plan));
        let mut log = log(self.life);
        // A learner that only pulls is another kind of log, and records no founders.
        let has_founders = L::founders(&mut log, None).is_some();
        let mut member = store.recover::<TappedLog<L>, _>(log, replica, state, local)?;
        if has_founders {
            self.founded.get_or_insert(self.run);
        }
        if let Some(retention) = self.retention(is_new)
            && member.replica.participation() == Participation::Full
        {
            member.replica.retain(local, retention);
        }
        if let Some(percent) = plan.entries_percent(id) {
            member.replica.store_entries(percent);
        }
        // A new process is not excluded before others tell it that its disk is new. That does not mean it was readmitted.
        self.returns.excluded = false;
        let newest = member.snapshots.newest();
        let started = Started {
            records,
            cut,
            snapshot: newest.map_or(Position::ZERO, |meta| meta.position),
            is_continued: newest.is_some_and(|newest| member.snapshots.parts(&newest).len() > 1),
        };
        self.process = Some(Process::new(member, limits));
        Ok(started)
    }

    /// Returns how much the disk has kept, if it stands for a durability that the simulated journal
    /// does not have, or was put back without a repair.
    fn retention(&self, is_new: bool) -> Option<Retention> {
        Some(match self.returns.loss? {
            _ if self.returns.repaired => Retention::Repaired,
            Loss::Everything if is_new => Retention::Nothing,
            _ => Retention::Partial,
        })
    }
}

/// Decodes all records with the production codec.
fn read<R: quorate_core::Record>(
    recovery: &Recovery<SimDisk>,
) -> Result<Vec<(Mark, u64, R)>, Exit> {
    let decoded = |(mark, payload): (Mark, Bytes)| {
        let print = fingerprint(mark.0, &payload);
        let record = decode(payload).map_err(|error| Exit::Refused(error.to_string(), None))?;
        Ok((mark, print, record))
    };
    recovery.records().map(|record| decoded(record?)).collect()
}

pub(crate) fn replica_config(id: NodeId, plan: &Plan) -> ReplicaConfig {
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
        ..ReplicaConfig::new(id, Life::ZERO)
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
