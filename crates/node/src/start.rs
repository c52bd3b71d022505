//! Start and end of a member.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Life, Mark, Replica, ReplicatedLog, StateMachine};
use quorate_handoff::{BatchReceiver, BatchSender, batch_queue, watermark};
use quorate_host::{Settings, View};
use quorate_journal::{Disk, Journal, JournalError, SnapshotStore};
use quorate_transport::{Transport, TransportConfig};
use tokio::sync::watch;
use tokio::task::{self, JoinHandle};
use tokio::time::timeout;
use tracing::{Instrument, Span};

use crate::admission::{CloseOnDrop, Verifier};
use crate::any_disk::AnyDisk;
use crate::builder::NodeBuilder;
use crate::clock::Clocks;
use crate::comparison::StateComparison;
use crate::config::NodeConfig;
use crate::core::{Core, CoreState, Limits, Scratch};
use crate::effects::{Outputs, RunIdentity};
use crate::error::{StartError, StopReason};
use crate::file_check::FileChecker;
use crate::halted::HaltedAt;
use crate::heartbeats::Heartbeats;
use crate::inputs::{Durable, Inputs, Notice};
use crate::journal_queue::{self, JournalQueue};
use crate::journal_thread::Writer;
use crate::lane_limits;
use crate::members::Members;
use crate::node::{Handle, Node, RequestLimits};
use crate::peer_inbox::{PeerInboxReceiver, peer_inbox};
use crate::recovery::{LogConfig, Started, random, recover};
use crate::snapshot_loading::Loader;
use crate::snapshot_thread::SnapshotThread;
use crate::stages::Stages;
use crate::status::StatusPublisher;

/// Time that a failed member waits for its threads before it reports its end.
const FAILED_GRACE: Duration = Duration::from_millis(500);

impl<S: StateMachine> Node<S> {
    /// Starts the member that `config` describes, with the log `L`.
    ///
    /// This opens or creates the directory, recovers the state, and connects to the other members. `empty` creates the
    /// state before the first command, or opens the [one on disk](quorate_core::DiskState).
    ///
    /// Must be called within a tokio runtime of either flavour, with time and I/O enabled. Recovery runs on its
    /// blocking threads.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running then, and the member has not voted.
    pub async fn start<L>(
        config: NodeConfig,
        log: L::Config,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        L: ReplicatedLog + Send + 'static,
        L::Config: Send + 'static,
    {
        Self::start_with::<L>(config, move |_| log, empty).await
    }

    /// Starts a member as [`Node::start`] does, for a log whose config depends on the start number.
    ///
    /// `log` is called with that number once the journal is open.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_with<L>(
        config: NodeConfig,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        L: ReplicatedLog + Send + 'static,
    {
        NodeBuilder::new(config).start::<L, S>(log, empty).await
    }

    /// Starts a member as [`Node::start`] does, on any [`Disk`]. Tests use it to inject disk faults.
    ///
    /// Messages name `config.data_dir`, which is not used otherwise.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_on<D, L>(
        disk: D,
        config: NodeConfig,
        log: L::Config,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        D: Disk + Send + 'static,
        D::File: Send,
        L: ReplicatedLog + Send + 'static,
        L::Config: Send + 'static,
    {
        Self::start_with_on::<D, L>(disk, config, move |_| log, empty).await
    }

    /// Starts a member as [`Node::start_with`] does, on any [`Disk`].
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start_with_on<D, L>(
        disk: D,
        config: NodeConfig,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        D: Disk + Send + 'static,
        D::File: Send,
        L: ReplicatedLog + Send + 'static,
    {
        let builder = NodeBuilder::new(config).disk(disk);
        builder.start::<L, S>(log, empty).await
    }
}

/// Opens the disk, on a thread that may block.
pub(crate) type OpenDisk = Box<dyn FnOnce() -> Result<AnyDisk, JournalError> + Send>;

pub(crate) async fn launch<L, S, F>(
    open: OpenDisk,
    config: NodeConfig,
    settings: Settings,
    log: LogConfig<L>,
    empty: F,
) -> Result<Node<S>, StartError>
where
    L: ReplicatedLog + Send + 'static,
    S: StateMachine,
    F: FnOnce() -> S + Send + 'static,
{
    let (clocks, span) = (Clocks::new(), Span::current());
    let recovering = task::spawn_blocking(move || {
        let _entered = span.entered();
        let recovered = recover::<L, S>(open()?, &config, &settings, log, empty, clocks);
        let recovered = recovered.map_err(|error| StartError::of(error, &config))?;
        Ok::<_, StartError>((recovered, config))
    });
    let recovered = recovering.await;
    let (started, config) =
        recovered.map_err(|error| StartError::Panicked(error.to_string()))??;
    let budget = config.replica.budget;
    let (inbox, peers) = peer_inbox(&lane_limits::control(&budget), &lane_limits::bulk(&budget));
    let (notifier, notices) = batch_queue(lane_limits::bytes(budget.notices));
    let Started {
        identity,
        member,
        loader,
        disk,
    } = started;
    let decisions = notifier.clone();
    let notify = move |decision| {
        // If the queue is full, the next call reports an end again. Before a founding, it is empty.
        let _ = decisions.push(Notice::Decided(decision), 0);
    };
    let (view, is_persistent) = (View::of(&member.replica), config.is_persistent());
    let verifier = Verifier::new(member.admission, view, is_persistent, clocks, notify);
    let closing = CloseOnDrop(Arc::clone(&verifier));
    let mut bound = transport_config(&config, identity);
    bound.cluster = verifier.status.borrow().cluster;
    let bound = Transport::bind_with_verifier(bound, inbox, Arc::clone(&verifier) as _).await?;
    task::spawn(Arc::clone(&verifier).run(bound.clone()).in_current_span());
    let recovered = Parts {
        identity,
        replica: member.replica,
        store: (member.snapshots, loader),
        journal: member.journal,
        durable: member.durable,
        disk,
    };
    let ends = Ends {
        verifier: closing,
        peers,
        notifier,
        notices,
    };
    match assemble(recovered, &config, clocks, ends, bound.clone()) {
        Ok((core, node, ended)) => {
            let halted = core.halted.clone();
            let core = task::spawn(run_core(Box::new(core)).in_current_span());
            task::spawn(await_end(core, bound, verifier, (ended, halted)).in_current_span());
            Ok(node)
        }
        Err(error) => {
            bound.shutdown(Duration::ZERO).await;
            Err(error)
        }
    }
}

fn transport_config(config: &NodeConfig, identity: RunIdentity) -> TransportConfig {
    let mut transport = TransportConfig::new(config.cluster, config.id, config.listen.clone());
    transport.network = config.network.clone();
    transport.incarnation = identity.incarnation;
    transport.life = identity.life;
    transport.advertise.clone_from(&config.advertise);
    transport.strangers_max = config.links.strangers_max;
    transport.control = lane_limits::control(&config.replica.budget);
    transport.bulk = lane_limits::bulk(&config.replica.budget);
    transport.timing = config.links.timing;
    transport.seed = random();
    transport
}

/// Recovered parts of a member that the event loop and the threads take.
struct Parts<L: ReplicatedLog, S: StateMachine> {
    identity: RunIdentity,
    replica: Replica<L, S>,
    store: (SnapshotStore<AnyDisk>, Loader<S>),
    journal: Option<Journal<AnyDisk>>,
    durable: Mark,
    disk: Option<AnyDisk>,
}

/// Queue ends of the event loop. The transport uses the other ends before the event loop starts.
struct Ends<M, S> {
    verifier: CloseOnDrop,
    peers: PeerInboxReceiver<M>,
    notifier: BatchSender<Notice<M, S>>,
    notices: BatchReceiver<Notice<M, S>>,
}

type Assembled<L, S> = (Core<L, S>, Node<S>, watch::Sender<Option<StopReason>>);

/// Starts the threads and connects the parts of the member.
fn assemble<L, S>(
    recovered: Parts<L, S>,
    config: &NodeConfig,
    clocks: Clocks,
    ends: Ends<L::Message, S>,
    transport: Transport,
) -> Result<Assembled<L, S>, StartError>
where
    L: ReplicatedLog + Send + 'static,
    S: StateMachine,
{
    let verifier = Arc::clone(&ends.verifier.0);
    let (clients, requests) = batch_queue(lane_limits::bytes(config.replica.budget.door));
    let (stop, stopping) = watermark(0);
    let snapshots = SnapshotThread::start(recovered.store, ends.notifier.clone())
        .map_err(StartError::Thread)?;
    let (file_checker, file_check) =
        FileChecker::start(recovered.disk, ends.notifier.clone()).map_err(StartError::Thread)?;
    let (writer, durable) = writer(recovered.journal, ends.notifier)?;
    let heartbeats = Heartbeats::start(transport.clone(), clocks).map_err(StartError::Thread)?;
    let outputs = Outputs::new(
        recovered.identity,
        journal_queue(writer, recovered.durable, config),
        snapshots,
        (transport.clone(), heartbeats),
        Members::new(&recovered.replica, config, &transport),
        ends.verifier,
    );
    let now = (clocks.read().now, false);
    let publisher = StatusPublisher::new(outputs.status(&recovered.replica, &ends.peers, now));
    let (ended, end) = watch::channel(None);
    let halted = HaltedAt::default();
    let comparison = watch::Sender::new(StateComparison::of(&recovered.replica));
    let stages = Stages::new();
    let handle = Handle {
        clients,
        stop: Mutex::new(stop),
        transport,
        links: outputs.members.links(),
        status: publisher.status.subscribe(),
        leadership: publisher.leadership.subscribe(),
        storage: publisher.storage.subscribe(),
        ended: end,
        halted: halted.clone(),
        version: Arc::clone(&outputs.version),
        comparison: comparison.subscribe(),
        file_check,
        verifier,
        refusal: request_limits(config),
        #[cfg(feature = "metrics")]
        stages: Arc::clone(&stages.times),
    };
    let queues = (requests, ends.peers, ends.notices);
    let core = Core {
        replica: recovered.replica,
        inputs: Inputs::new(queues, durable, stopping, clocks),
        outputs,
        publisher,
        stages,
        clocks,
        limits: limits(config),
        state: CoreState::default(),
        scratch: Scratch::new(),
        halted,
        comparison,
        file_checker,
    };
    Ok((core, Node::new(handle), ended))
}

fn journal_queue(writer: Option<Writer>, durable: Mark, config: &NodeConfig) -> JournalQueue {
    let limits = journal_queue::Limits {
        bytes_max: config.replica.budget.journal,
        sync_here_max: config.pace.sync_here_max,
    };
    JournalQueue::new(writer, config.journal.durability, durable, limits)
}

fn limits(config: &NodeConfig) -> Limits {
    Limits {
        pace: config.pace,
        backlog_bytes_max: config.replica.budget.backlog,
        log_bytes_max: config.replica.budget.log,
    }
}

/// Starts the journal thread. Returns nothing for a member without a journal.
fn writer<D, M, S>(
    journal: Option<Journal<D>>,
    notifier: BatchSender<Notice<M, S>>,
) -> Result<(Option<Writer>, Option<Durable>), StartError>
where
    D: Disk + Send + 'static,
    D::File: Send,
    M: Send + 'static,
    S: StateMachine,
{
    let Some(journal) = journal else {
        return Ok((None, None));
    };
    let (writer, observer) = Writer::start(journal, notifier)?;
    Ok((Some(writer), Some(Durable::new(observer))))
}

/// Returns the limits that are checked before a request is queued.
const fn request_limits(config: &NodeConfig) -> RequestLimits {
    RequestLimits {
        retry_after: config.replica.retry_after,
        request_timeout: config.replica.request_timeout,
        limit: config.replica.command_bytes_max,
    }
}

/// Runs the event loop. The core is boxed, because tokio moves the result of a task.
async fn run_core<L: ReplicatedLog, S: StateMachine>(
    mut core: Box<Core<L, S>>,
) -> (Box<Core<L, S>>, StopReason) {
    let stopped = core.run().await;
    (core, stopped)
}

/// Waits for the event loop to end, closes the other parts, and then reports the end of the member.
async fn await_end<L: ReplicatedLog, S: StateMachine>(
    core: JoinHandle<(Box<Core<L, S>>, StopReason)>,
    transport: Transport,
    verifier: Arc<Verifier>,
    (ended, halted): (watch::Sender<Option<StopReason>>, HaltedAt),
) {
    let end = match core.await {
        Ok((core, stopped)) => close(core, stopped, &transport).await,
        Err(error) => {
            if error.is_panic() {
                tracing::error!(%error, "the member panicked");
            }
            transport.shutdown(Duration::ZERO).await;
            StopReason::Aborted
        }
    };
    if !matches!(end, StopReason::Asked | StopReason::Aborted) {
        // The member went on after its state machine had panicked, and this is another reason.
        halted.set(None);
    }
    match (&end, halted.get()) {
        (StopReason::Asked, _) => tracing::info!("stopped"),
        _ if verifier.needs_restart() => tracing::info!("stopped for a restart"),
        (_, Some(halted)) => {
            tracing::error!(error = %halted, code = halted.exit_code(), "member ended");
        }
        (failed, None) => {
            tracing::error!(error = %failed, code = failed.exit_code(), "member ended");
        }
    }
    ended.send_replace(Some(end));
}

/// Ends the pending requests, then the links, then the threads.
///
/// A member that failed does not wait for the disk, which may never respond.
async fn close<L: ReplicatedLog, S: StateMachine>(
    mut core: Box<Core<L, S>>,
    stopped: StopReason,
    transport: &Transport,
) -> StopReason {
    core.fail_pending();
    let grace = core.limits.pace.stop_grace;
    let Core {
        inputs,
        outputs,
        file_checker,
        ..
    } = *core;
    let close_checker = async {
        if let Some(checker) = file_checker {
            checker.close().await;
        }
    };
    let Outputs {
        mut journal,
        snapshots,
        verifier,
        ..
    } = outputs;
    drop(inputs);
    if !matches!(stopped, StopReason::Asked) {
        transport.shutdown(Duration::ZERO).await;
        let threads = async {
            close_checker.await;
            snapshots.close().await;
            // The reason for the end is known already.
            let _ = journal.close().await;
        };
        if timeout(FAILED_GRACE, threads).await.is_err() {
            tracing::warn!("the disk does not respond: its thread keeps running");
        }
        return stopped;
    }
    journal.submit();
    transport.shutdown(grace).await;
    close_checker.await;
    snapshots.close().await;
    match journal.close().await {
        Ok(()) => {
            // If the runtime is shutting down, this fails. The next start then assumes an unclean end.
            let stopped = Arc::clone(&verifier.0);
            let _ = task::spawn_blocking(move || stopped.on_stopped()).await;
            StopReason::Asked
        }
        Err(failed) => failed,
    }
}
