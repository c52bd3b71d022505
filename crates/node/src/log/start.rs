//! Start of one run of a log: recovery, and the connection of its parts.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Restorer, StateMachine};
use quorate_engine::RecoveryError;
use quorate_handoff::batch_queue;
use quorate_journal::{JournalError, StreamId};
use tracing::Instrument;

use crate::error::StartError;
use crate::log::admission::{CloseOnDrop, Verifier};
use crate::log::engine::{Program, Recovered};
use crate::log::halted::HaltedAt;
use crate::log::inputs::{Durable, News, RunQueues};
use crate::log::io::{LogIo, Notes};
use crate::log::members::Members;
use crate::log::node::Run;
use crate::log::orders::Orders;
use crate::log::outputs::Outputs;
use crate::log::parts::{Alerts, Connected, LastReserve, LogParts, Opened, RunIdentity};
use crate::log::snapshot_loading;
use crate::log::snapshot_thread::SnapshotThread;
use crate::log::stages::{StageTimes, Stages};
use crate::log::task::Started;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::clock::Alarm;
use crate::runtime::file_check::LastCheck;
use crate::runtime::headroom::FreeSpace;
use crate::runtime::heartbeats::Applying;
use crate::runtime::tasks::{leave_worker, spawn};
use crate::runtime::{blocking, lane_limits};

/// Everything of a log that is the same in all its runs.
pub(crate) struct Log<S: StateMachine> {
    pub(crate) parts: LogParts,
    pub(crate) program: Program<S>,
    pub(crate) halted: HaltedAt,
    pub(crate) times: Arc<StageTimes>,
}

/// Run that is ready for its task, and what its handles need.
pub(crate) struct NewRun<S: StateMachine> {
    pub(crate) started: Started<S>,
    pub(crate) run: Run,
}

/// Result of reading the files of a log.
struct Found<S: StateMachine> {
    identity: RunIdentity,
    member: Recovered<S>,
    restore: Restorer<S>,
    disk: AnyDisk,
    stream: Option<StreamId>,
}

impl<S: StateMachine> Log<S> {
    /// Recovers the member and connects it to the others. It keeps the addresses and the contact
    /// that were set for an `earlier` run.
    pub(crate) async fn start(
        self: &Arc<Self>,
        earlier: Option<&Run>,
    ) -> Result<NewRun<S>, StartError> {
        let (parts, config, this) = (&self.parts, &self.parts.config, Arc::clone(self));
        // A record of the last run could otherwise appear among those of the next.
        parts.records.settle().await?;
        let failed = |error, this: &Self| StartError::of(error, &this.parts.config);
        let found = blocking(move || this.recover().map_err(|error| failed(error, &this))).await?;
        let (identity, member) = (found.identity, found.member);
        let (sender, news) = batch_queue(lane_limits::bytes(config.replica.budget.notices));
        let bandwidth = parts.bandwidth.clone();
        let store = member.snapshots.clone();
        let snapshots =
            SnapshotThread::start(member.snapshots, found.restore, sender.clone(), bandwidth);
        let alerts: Alerts = Arc::new(move |alert| {
            let news = News::Alert(alert);
            let weight = news.weight();
            let _ = sender.push(news, weight);
        });
        let verifier = Verifier::new(member.admission, member.view, parts, Arc::clone(&alerts));
        let verifier = CloseOnDrop(verifier);
        earlier.inspect(|run| verifier.0.contacts.inherit(&run.verifier.contacts));
        let connecting = (parts.peers).connect(parts, identity, member.inbox, &verifier.0);
        let connected = connecting.await?;
        let opened = Opened {
            disk: found.disk.clone(),
            journal: member.journal,
            stream: found.stream,
            durable: member.durable,
        };
        let files = match parts.records.start(opened, alerts) {
            Ok(files) => files,
            Err(error) => {
                connected.connections.close(Duration::ZERO).await;
                return Err(error);
            }
        };
        let mut run = connected.begin(&verifier.0, member.is_configured, earlier);
        let members = Members::new(member.configuration, &run);
        let mut started = Started {
            engine: member.engine,
            machines: Arc::clone(&self.program.machines),
            queues: RunQueues {
                news,
                taken: Vec::new(),
                durable: None,
                alarm: Alarm::new(parts.clocks),
            },
            outputs: Outputs::new(
                self.io(identity, &connected, members, verifier, found.disk),
                snapshots,
                store,
            ),
            checked: None,
        };
        run.applying = started.outputs.io.heartbeats.applying(parts.clocks);
        if let Some(files) = files {
            started.outputs.io.writer = Some(files.writer);
            started.queues.durable = Some(Durable::new(files.durable));
            (started.checked, run.file_check) = (Some(files.checked), files.last_check);
        }
        Ok(NewRun { started, run })
    }

    /// Opens the files, and recovers the member. Blocks until everything is read.
    fn recover(&self) -> Result<Found<S>, RecoveryError> {
        let (store, disk) = self.parts.records.open(&self.parts.settings)?;
        let machines = &self.program.machines;
        let kept = machines.take_kept();
        let empty = machines.empty().map_err(|error| {
            JournalError::Config(format!("cannot create the state machine: {error}"))
        })?;
        let has_loaded = Cell::new(false);
        let state = store.load_kept_state(empty, kept, &|files, snapshot, restore| {
            has_loaded.set(true);
            snapshot_loading::load(files, snapshot, restore)
        })?;
        let replays = has_loaded.get() || state.restored.snapshot().is_none();
        let needs_confirmation = machines.needs_confirmation(replays).map_err(|error| {
            JournalError::Config(format!(
                "cannot read which build has run its commands: {error}"
            ))
        })?;
        let mut found = Found {
            identity: RunIdentity {
                id: self.parts.config.id,
                incarnation: store.incarnation(),
                life: store.life(),
            },
            restore: state.restore.clone(),
            disk,
            stream: store.stream(),
            member: (self.program.recover)(store, state, &self.parts)?,
        };
        if needs_confirmation {
            found.member.engine.await_confirmation();
        }
        if machines.accepts_other_results() {
            found.member.engine.accept_other_results();
        }
        Ok(found)
    }

    /// Returns the I/O of a run, without its journal.
    fn io(
        &self,
        identity: RunIdentity,
        connected: &Connected,
        members: Members,
        verifier: CloseOnDrop,
        disk: AnyDisk,
    ) -> LogIo {
        let machines = Arc::clone(&self.program.machines);
        LogIo {
            identity,
            clocks: self.parts.clocks,
            writer: None,
            reserve: self.parts.reserve,
            free_space: (self.parts.reserve == LastReserve::Leaves)
                .then(|| FreeSpace::new(disk, self.parts.free_space.clone())),
            is_on_disk: machines.can_keep(),
            connections: Arc::clone(&connected.connections),
            heartbeats: connected.repeater.add(),
            members,
            verifier,
            memory: self.parts.share(),
            halted: self.halted.clone(),
            record_doubt: Box::new(move || leave_worker(|| machines.record_doubt())),
            stages: Stages::new(Arc::clone(&self.times)),
            orders: Orders::default(),
            frames: Vec::new(),
            counters: quorate_engine::Counters::ZERO,
            notes: Notes::default(),
        }
    }
}

impl Connected {
    /// Starts the task of the admission, and returns the run for the handles.
    fn begin(&self, verifier: &Arc<Verifier>, is_configured: bool, earlier: Option<&Run>) -> Run {
        let admitting = Arc::clone(verifier).run(Arc::clone(&self.connections));
        spawn(admitting.in_current_span());
        if !is_configured {
            self.links.dial_all();
        }
        earlier.inspect(|run| self.links.inherit(&run.links));
        Run {
            connections: Arc::clone(&self.connections),
            links: Arc::clone(&self.links),
            verifier: Arc::clone(verifier),
            file_check: LastCheck::default(),
            applying: Applying::default(),
            is_restarting: false.into(),
            mode: None.into(),
        }
    }
}
