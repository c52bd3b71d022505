//! Start of a member: recovery, and the connection of its parts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Mark, ReplicatedLog, StateMachine};
use quorate_handoff::{BatchReceiver, BatchSender, Publisher, batch_queue, watermark};
use quorate_host::{LogName, RecoveryError, Settings, Store, View};
use quorate_journal::{Journal, JournalError, MemDisk, StreamId};
use quorate_transport::{Port, PortUser, Transport};
use tokio::sync::watch;
use tokio::task;
use tracing::{Instrument, Span};

use crate::config::NodeConfig;
use crate::error::{StartError, StopReason};
use crate::host::any_disk::AnyDisk;
use crate::host::clock::Clocks;
use crate::host::file_check::{Checked, FileChecker, LastCheck};
use crate::host::heartbeats::Repeater;
use crate::host::journal_thread::Writer;
use crate::host::lane_limits::{self, transport_config};
use crate::host::links::Links;
use crate::host::memory::Share;
use crate::host::shared::SharedParts;
use crate::log::admission::{CloseOnDrop, Verifier};
use crate::log::comparison::StateComparison;
use crate::log::connections::Connections;
use crate::log::core::{Core, CoreState, Limits, Scratch};
use crate::log::effects::{Outputs, RunIdentity};
use crate::log::halted::HaltedAt;
use crate::log::inputs::{Durable, Inputs, Notice};
use crate::log::journal_queue::{self, JournalQueue};
use crate::log::members::Members;
use crate::log::node::{Handle, RequestLimits, Run};
use crate::log::peer_inbox::{PeerInbox, PeerInboxReceiver, peer_inbox};
use crate::log::recovery::{MakeConfig, Started, environment, recover};
use crate::log::request::Request;
use crate::log::sharing::Sharing;
use crate::log::snapshot_thread::SnapshotThread;
use crate::log::stages::Stages;
use crate::log::status::StatusPublisher;

/// Opens the disk, on a thread that may block.
pub(crate) type OpenDisk = Box<dyn FnOnce() -> Result<AnyDisk, JournalError> + Send>;

/// Source of the files, the connections and the threads of a member.
pub(crate) enum Place {
    /// It has its own. The first log of a host has a `port` and a share of the `memory`.
    Own {
        open: OpenDisk,
        port: Option<Port>,
        memory: Option<Arc<Share>>,
    },
    Shared(Hosted),
}

/// Log that shares the parts of its host.
#[derive(Clone)]
pub(crate) struct Hosted {
    pub(crate) parts: Arc<SharedParts>,
    pub(crate) name: LogName,
    pub(crate) memory: Arc<Share>,
}

/// Member whose parts are connected, and whose event loop does not run yet.
pub(crate) struct Assembled<L: ReplicatedLog, S: StateMachine> {
    /// Boxed, because tokio moves the result of a task.
    pub(crate) core: Box<Core<L, S>>,
    pub(crate) handle: Handle<S>,
    pub(crate) run: watch::Sender<Arc<Run>>,
    pub(crate) ended: watch::Sender<Option<StopReason>>,
}

type Notifier<L, S> = BatchSender<Notice<<L as ReplicatedLog>::Message, S>>;

/// Everything around the replica that exists before its threads do.
struct Surroundings<L: ReplicatedLog, S> {
    clocks: Clocks,
    hosted: Option<Hosted>,
    memory: Option<Arc<Share>>,
    connections: Connections,
    verifier: CloseOnDrop,
    peers: PeerInboxReceiver<L::Message>,
    notifier: Notifier<L, S>,
    notices: BatchReceiver<Notice<L::Message, S>>,
}

/// Recovers a member and connects it to the others.
pub(crate) async fn launch<L: ReplicatedLog + Send + 'static, S: StateMachine>(
    place: Place,
    config: NodeConfig,
    settings: Settings,
    log: MakeConfig<L>,
    empty: Box<dyn FnOnce() -> S + Send>,
) -> Result<Assembled<L, S>, StartError> {
    let (port, hosted, memory) = match &place {
        Place::Own { port, memory, .. } => (port.clone(), None, memory.clone()),
        Place::Shared(hosted) => (None, Some(hosted.clone()), Some(Arc::clone(&hosted.memory))),
    };
    let clocks = hosted
        .as_ref()
        .map_or_else(Clocks::new, |hosted| hosted.parts.clocks);
    let span = Span::current();
    let recovering = task::spawn_blocking(move || {
        let _entered = span.entered();
        let opened = open(place, &settings, config.is_persistent());
        let recovered =
            opened.and_then(|opened| recover::<L, S>(opened, &config, log, empty, clocks));
        let recovered = recovered.map_err(|error| StartError::of(error, &config))?;
        Ok::<_, StartError>((recovered, config))
    });
    let recovered = recovering.await;
    let ((admission, started), config) =
        recovered.map_err(|error| StartError::Panicked(error.to_string()))??;
    let budget = config.replica.budget;
    let (inbox, peers) = peer_inbox(&lane_limits::control(&budget), &lane_limits::bulk(&budget));
    let (notifier, notices) = batch_queue(lane_limits::bytes(budget.notices));
    let decisions = notifier.clone();
    let notify = move |decision| {
        // If the queue is full, the next call reports an end again. Before a founding, it is empty.
        let _ = decisions.push(Notice::Decided(decision), 0);
    };
    let view = View::of(&started.replica);
    let verifier = CloseOnDrop(Verifier::new(
        admission,
        view,
        config.is_persistent(),
        clocks,
        notify,
    ));
    let connections = match &hosted {
        Some(hosted) => hosted
            .parts
            .connect(hosted, started.identity.life, inbox, &verifier.0),
        None => bind(&config, (started.identity, port), inbox, &verifier.0).await?,
    };
    task::spawn(
        Arc::clone(&verifier.0)
            .run(connections.clone())
            .in_current_span(),
    );
    let around = Surroundings {
        clocks,
        hosted,
        memory,
        connections: connections.clone(),
        verifier,
        peers,
        notifier,
        notices,
    };
    let assembled = assemble(started, &config, around);
    if assembled.is_err() {
        connections.close(Duration::ZERO).await;
    }
    assembled
}

fn open(
    place: Place,
    settings: &Settings,
    is_persistent: bool,
) -> Result<(Store<AnyDisk>, AnyDisk), RecoveryError> {
    let disk = match place {
        Place::Own { open, .. } => open()?,
        Place::Shared(Hosted { parts, name, .. }) if is_persistent => {
            let directory = &parts.journal.directory;
            let store = directory.open_log(&name, settings, environment(), AnyDisk::new)?;
            return Ok((store, AnyDisk::new(directory.disk(&name))));
        }
        Place::Shared(_) => AnyDisk::new(MemDisk::new()),
    };
    Ok((Store::open(disk.clone(), settings, environment())?, disk))
}

/// Starts a transport for this member alone.
async fn bind<M: quorate_core::Message>(
    config: &NodeConfig,
    (identity, port): (RunIdentity, Option<Port>),
    inbox: Arc<PeerInbox<M>>,
    verifier: &Arc<Verifier>,
) -> Result<Connections, StartError> {
    let mut bound = transport_config(config);
    (bound.incarnation, bound.life) = (identity.incarnation, identity.life);
    bound.cluster = verifier.status.borrow().cluster;
    let verifier = Arc::clone(verifier);
    let transport = match port {
        Some(port) => port.bind(PortUser::Node, bound, inbox, verifier).await?,
        None => Transport::bind_with_verifier(bound, inbox, verifier).await?,
    };
    Ok(Connections {
        transport,
        route: None,
    })
}

/// Starts the threads and connects the parts of the member.
fn assemble<L: ReplicatedLog + Send + 'static, S: StateMachine>(
    started: Started<L, S>,
    config: &NodeConfig,
    around: Surroundings<L, S>,
) -> Result<Assembled<L, S>, StartError> {
    let Surroundings {
        clocks,
        connections,
        notifier,
        ..
    } = around;
    let (hosted, replica) = (around.hosted.as_ref(), started.replica);
    let (repeater, links) = transport_parts(hosted, &connections.transport, config, clocks)?;
    let (checked, file_check) = check_files::<L, S>(hosted, started.disk, notifier.clone())?;
    let snapshots = SnapshotThread::start((started.snapshots, started.loader), notifier.clone());
    let records = (started.journal, hosted.zip(started.stream), started.durable);
    let (journal, durable) = journal_queue::<L, S>(records, notifier, config)?;
    let members = Members::new(&replica, Arc::clone(&links), connections.route.clone());
    let run = Run {
        connections: connections.clone(),
        links,
        verifier: Arc::clone(&around.verifier.0),
        file_check,
    };
    let sending = (connections, repeater.add());
    let outputs = Outputs::new(
        started.identity,
        journal,
        snapshots,
        sending,
        members,
        around.verifier,
    );
    let status = outputs.status(&replica, &around.peers, false);
    let (clients, requests) = batch_queue(lane_limits::bytes(config.replica.budget.door));
    let (stop, stopping) = watermark(0);
    let core = Box::new(Core {
        inputs: Inputs::new(
            (requests, around.peers, around.notices),
            durable,
            stopping,
            clocks,
        ),
        outputs,
        publisher: StatusPublisher::new(status),
        stages: Stages::new(),
        clocks,
        limits: limits(config),
        state: CoreState::default(),
        scratch: Scratch::new(),
        halted: HaltedAt::default(),
        comparison: watch::Sender::new(StateComparison::of(&replica)),
        checked,
        sharing: around.memory.clone().map(Sharing::new),
        replica,
    });
    Ok(with_handle(
        core,
        (clients, stop),
        run,
        around.memory,
        config,
    ))
}

/// Adds the handle, with its ends of the queues, to an event loop.
fn with_handle<L: ReplicatedLog, S: StateMachine>(
    core: Box<Core<L, S>>,
    (clients, stop): (BatchSender<Request<S>>, Publisher),
    run: Run,
    memory: Option<Arc<Share>>,
    config: &NodeConfig,
) -> Assembled<L, S> {
    let (run, ended) = (watch::Sender::new(Arc::new(run)), watch::Sender::new(None));
    let handle = Handle {
        clients,
        stop: Mutex::new(stop),
        transport: core.outputs.connections.transport.clone(),
        run: run.subscribe(),
        memory,
        status: core.publisher.status.subscribe(),
        leadership: core.publisher.leadership.subscribe(),
        storage: core.publisher.storage.subscribe(),
        memory_room: core.publisher.memory_room.clone(),
        ended: ended.subscribe(),
        halted: core.halted.clone(),
        version: Arc::clone(&core.outputs.version),
        comparison: core.comparison.subscribe(),
        refusal: request_limits(config),
        #[cfg(feature = "metrics")]
        stages: Arc::clone(&core.stages.times),
    };
    Assembled {
        core,
        handle,
        run,
        ended,
    }
}

/// Returns the parts that exist once for each transport.
fn transport_parts(
    hosted: Option<&Hosted>,
    transport: &Transport,
    config: &NodeConfig,
    clocks: Clocks,
) -> Result<(Arc<Repeater>, Arc<Links>), StartError> {
    if let Some(Hosted { parts, .. }) = hosted {
        return Ok((Arc::clone(&parts.repeater), Arc::clone(&parts.links)));
    }
    let repeater = Repeater::start(transport.clone(), clocks).map_err(StartError::Thread)?;
    let links = Links::new(transport.clone(), config.id, config.peers.clone(), false);
    Ok((repeater, Arc::new(links)))
}

/// Has the files checked, unless the member writes nothing to disk.
fn check_files<L: ReplicatedLog, S: StateMachine>(
    hosted: Option<&Hosted>,
    disk: Option<AnyDisk>,
    notifier: Notifier<L, S>,
) -> Result<(Option<Checked>, LastCheck), StartError> {
    let Some(disk) = disk else {
        return Ok((None, LastCheck::default()));
    };
    // If the queue is full, the next check repeats it.
    let on_damage = move || drop(notifier.push(Notice::Damaged, 256));
    let (thread, journal) = match hosted {
        Some(Hosted { parts, .. }) => (Arc::clone(&parts.checker), parts.journal_check.last()),
        None => (
            FileChecker::start().map_err(StartError::Thread)?,
            LastCheck::default(),
        ),
    };
    let checked = thread.add(disk, on_damage);
    let last = checked.last().and(journal);
    Ok((Some(checked), last))
}

/// The own journal or the stream in a shared one, if there is either, and its last record.
type Records<'a> = (
    Option<Journal<AnyDisk>>,
    Option<(&'a Hosted, StreamId)>,
    Mark,
);

fn journal_queue<L: ReplicatedLog, S: StateMachine>(
    (own, shared, durable): Records<'_>,
    notifier: Notifier<L, S>,
    config: &NodeConfig,
) -> Result<(JournalQueue, Option<Durable>), StartError> {
    let (writer, observer) = match (own, shared) {
        (Some(journal), _) => Some(Writer::start(journal, notifier)?),
        (None, Some((Hosted { parts, name, .. }, stream))) => {
            let on_damage = move || drop(notifier.push(Notice::RecordsDamaged, 256));
            let (writer, observer) =
                parts
                    .journal
                    .add((name.clone(), stream), durable, on_damage)?;
            Some((Writer::Shared(writer), observer))
        }
        (None, None) => None,
    }
    .unzip();
    let limits = journal_queue::Limits {
        bytes_max: config.replica.budget.journal,
        sync_here_max: config.pace.sync_here_max,
    };
    let queue = JournalQueue::new(writer, config.journal.durability, durable, limits);
    Ok((queue, observer.map(Durable::new)))
}

const fn limits(config: &NodeConfig) -> Limits {
    Limits {
        pace: config.pace,
        backlog_bytes_max: config.replica.budget.backlog,
        log_bytes_max: config.replica.budget.log,
    }
}

/// Returns the limits that are checked before a request is queued.
const fn request_limits(config: &NodeConfig) -> RequestLimits {
    RequestLimits {
        retry_after: config.replica.retry_after,
        request_timeout: config.replica.request_timeout,
        limit: config.replica.command_bytes_max,
    }
}
