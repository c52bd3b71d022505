//! The server binary.
#![forbid(unsafe_code)]

mod access;
#[cfg_attr(not(feature = "tls"), path = "no_certificates.rs")]
mod certificates;
mod logging;
mod metrics;
mod protocol;
#[cfg_attr(not(feature = "tls"), path = "no_secret.rs")]
mod secret;
#[cfg(feature = "metrics")]
mod site;
mod start;
mod tools;

use std::io::{Write, stdout};
use std::process::ExitCode;
use std::time::Duration;

use mimalloc::MiMalloc;
use quorate_core::{Durability, Founders, Position};
use quorate_journal::JournalError;
use quorate_journal::SyncDelay;
use quorate_kv::KvStore;
use quorate_kv::config::{Options, ProcessOptions, Settings, with_flags};
use quorate_kv::server::{
    AnnouncedAddress, CLOSE_GRACE, ClusterOptions, Server, ServerMetrics, raise_descriptor_limit,
};
use quorate_kv::store::keep_spare_memory;
use quorate_node::tasks::spawn_blocking;
use quorate_node::{ClusterEnd, Host, LogFailure, Node, StartError, StopReason};
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use access::Logins;
use certificates::{ForClients, InUse};
use logging::Logging;

/// Snapshots are read and freed on another thread while commands are applied. With the C library's allocator, the two
/// wait for each other for ten milliseconds and more.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Time limit for remaining tasks at the end of the process.
const EXIT_GRACE: Duration = Duration::from_millis(200);
/// Time for which a start waits for the names that it needs in order to listen.
const NAMES_TIMEOUT: Duration = Duration::from_secs(60);
const REMOVED: &str = "this host was removed from the cluster: order QUORATE ADD, or give an empty \
                       one a new id or --reuse-id";

/// Time for sending an answer, beyond the time limit of its request.
const ANSWER_GRACE: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    let done = tools::run().unwrap_or_else(serve_until_stopped);
    done.map_or_else(End::tell, |()| ExitCode::SUCCESS)
}

/// Runs the member until it ends.
fn serve_until_stopped() -> Result<(), End> {
    // The settings say how many threads the server gets, but they may have to wait for names. The
    // first process of a container ignores each signal that it does not handle meanwhile.
    let early = runtime(1)?;
    let (mut signals, hangups) = {
        let _entered = early.enter();
        (take_signals()?, Signals::take(SignalKind::hangup())?)
    };
    let prepared = early.block_on(async {
        tokio::select! {
            prepared = spawn_blocking(prepare) => Some(prepared.expect("the settings cause no panic")),
            _ = signals.next() => None,
        }
    });
    // A look-up cannot be interrupted.
    early.shutdown_background();
    let Some((options, settings, surroundings, _logging)) = prepared.transpose()? else {
        return Ok(());
    };
    if let Err(error) = keep_spare_memory() {
        tracing::warn!(%error, "no thread prepares memory: new keys take longer");
    }
    let runtime = runtime(settings.threads)?;
    runtime.block_on(async {
        access::reload_on_hangup(hangups, surroundings.logins.clone());
    });
    let end = runtime.block_on(run(&options, &settings, surroundings, signals));
    // A start or a repair may have been cut off, or a disk may not respond.
    runtime.shutdown_timeout(EXIT_GRACE);
    end
}

/// Reason for which the process ends, if nobody asked it to.
#[derive(Debug)]
struct End {
    code: u8,
    why: String,
}

impl End {
    fn new(code: u8, why: impl std::fmt::Display) -> Self {
        let why = why.to_string();
        Self { code, why }
    }

    /// Converts the error of a start, and names the right protocol if the member has a wrong one.
    fn of_start(error: StartError, settings: &Settings) -> Self {
        let dir = &settings.node.data_dir;
        if matches!(error, StartError::Record { .. })
            && let Some(right) = protocol::written_with(dir)
            && right != settings.server.policy.protocol
        {
            let why = format!(
                "{} holds the log of another protocol: start this member with --protocol {right}",
                dir.display()
            );
            return Self::new(error.exit_code(), why);
        }
        error.into()
    }

    /// Prints the reason as the last line, where an operator looks first.
    fn tell(self) -> ExitCode {
        logging::print_last_line(format!("quorate-kv: {}", with_flags(&self.why)));
        ExitCode::from(self.code)
    }
}

impl From<StartError> for End {
    fn from(error: StartError) -> Self {
        Self::new(error.exit_code(), error)
    }
}

impl From<LogFailure> for End {
    fn from(failure: LogFailure) -> Self {
        Self::new(failure.exit_code(), failure)
    }
}

/// Settings of the process that do not concern the member.
struct Surroundings {
    metrics: Option<metrics::Endpoint>,
    logins: Option<Logins>,
    is_insecure: bool,
    tls: Option<ForClients>,
    max_memory: Option<u64>,
    announced: Option<AnnouncedAddress>,
    cluster: ClusterOptions,
}

/// Reads the settings, the secret, the users and the certificates, and starts the log output.
fn prepare() -> Result<(Options, Settings, Surroundings, Logging), End> {
    let mut all = ProcessOptions::gather().map_err(|error| End::new(78, error))?;
    all.await_names(NAMES_TIMEOUT)
        .map_err(|why| End::new(69, why))?;
    let options = &all.member;
    let mut settings = Settings::new(options).map_err(|error| End::new(78, error))?;
    settings.node.network = access::network(&all, &settings)?;
    let cluster = all
        .cluster(&settings)
        .map_err(|error| End::new(78, error))?;
    let tls = ForClients::open(options)?;
    let logging = Logging::start(options.log.as_deref().unwrap_or("info"))?;
    let logins = access::logins(&all, &settings, tls.as_ref())?;
    start::check_loopback(&settings)?;
    let announced = all.announce_addr.as_ref().map(|text| {
        let invalid = |error| End::new(78, format_args!("--announce-addr {text}: {error}"));
        text.parse().map_err(invalid)
    });
    let surroundings = Surroundings {
        announced: announced.transpose()?,
        cluster,
        metrics: metrics::Endpoint::of(options, InUse::new(tls.as_ref(), &settings.node.network)),
        logins,
        is_insecure: all.insecure.unwrap_or(false),
        tls,
        max_memory: all.max_memory,
    };
    Ok((all.member, settings, surroundings, logging))
}

fn runtime(threads: usize) -> Result<Runtime, End> {
    let mut builder = match threads {
        1 => Builder::new_current_thread(),
        threads => {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(threads);
            builder
        }
    };
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| End::new(71, format_args!("cannot start: {error}")))
}

async fn run(
    options: &Options,
    settings: &Settings,
    surroundings: Surroundings,
    mut signals: Signals,
) -> Result<(), End> {
    raise_descriptor_limit();
    let disk = SyncDelay::default();
    let (host, node) = tokio::select! {
        started = start::start(options, settings, &disk, &surroundings.cluster) => started?,
        // Nothing is lost: a start can be cut off anywhere, and a repair is repeated.
        name = signals.next() => {
            tracing::info!("{name}: stopping before the data is read");
            return Ok(());
        }
    };
    // Without a directory, there are no shards.
    let has_directory = settings.node.journal.durability != Durability::Memory;
    let shards = has_directory.then_some(&host);
    let (counters, (close, closing)) = (ServerMetrics::default(), watch::channel(false));
    let serving = async {
        check_addresses(settings, &node)?;
        if let Some(metrics) = &surroundings.metrics {
            metrics.serve(&node, &host, &counters).await?;
        }
        // Clients are accepted last: they are better refused than kept waiting.
        serve(
            settings,
            (&node, shards.cloned()),
            (disk, surroundings),
            counters.clone(),
            closing,
        )
        .await
    };
    let (mut serving, mut is_removed) = (serving.await, false);
    let mut is_asked = false;
    if let Ok(serving) = &mut serving {
        tokio::select! {
            Ok(()) = serving => is_removed = true,
            _ = node.stopped() => {}
            // Only a new start can tell what the journal of the shards holds then, and clients would
            // stay with a host that goes on without its shards.
            _ = host.failed() => {}
            signal = signals.next() => {
                tracing::info!(signal, "stopping");
                is_asked = true;
            }
        }
    }
    if is_asked {
        leave(&counters, &close, &mut signals).await;
    }
    let failure = host.failure();
    host.stop().await;
    if is_removed {
        return Err(End::new(ClusterEnd::REMOVED, REMOVED));
    }
    let (mut serving, stopped) = (serving?, node.stopped().await);
    // Clients that wait hear that the member has stopped before the process ends.
    close.send_replace(true);
    if let (StopReason::Asked, None) = (&stopped, &failure) {
        let _ = (&mut serving).await;
        tracing::info!("stopped");
        return Ok(());
    }
    let _ = tokio::time::timeout(EXIT_GRACE, &mut serving).await;
    Err(end_after_failure(&node, &stopped, failure))
}

/// Takes the signals that would end the process.
fn take_signals() -> Result<Signals, End> {
    let signals = Signals::listen()?;
    // Without a handler, a write beyond the limit for file sizes would end the process without a
    // message. With one, it is an error that the journal reports.
    drop(Signals::take(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
    Ok(signals)
}

/// Passes on the leads and ends the connections while the logs still run, so that the requests
/// under way get their outcomes.
/// A further signal ends the wait.
async fn leave(server: &ServerMetrics, close: &watch::Sender<bool>, signals: &mut Signals) {
    let orderly = async {
        server.leave().await;
        close.send_replace(true);
        // The rest of the time is for telling the clients of a log without a quorum that it has
        // stopped.
        let limit = CLOSE_GRACE.saturating_sub(ANSWER_GRACE);
        let _ = tokio::time::timeout(limit, close.closed()).await;
    };
    tokio::select! {
        () = orderly => {}
        signal = signals.next() => tracing::info!(signal, "stopping at once"),
    }
}

/// Returns the end of a member that has stopped by itself, or whose shards have lost their journal.
fn end_after_failure(
    node: &Node<KvStore>,
    stopped: &StopReason,
    failure: Option<JournalError>,
) -> End {
    if let Some(error) = failure {
        let why = format!("the journal of the shards has failed: {error}");
        return End::new(error.exit_code(), why);
    }
    let unknown = || End::new(stopped.exit_code(), stopped);
    node.failure().map_or_else(unknown, End::from)
}

/// Signals that ask the process to stop.
struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    /// Takes the signals from now on. They do not end the process any more.
    fn listen() -> Result<Self, End> {
        Ok(Self {
            terminate: Self::take(SignalKind::terminate())?,
            interrupt: Self::take(SignalKind::interrupt())?,
        })
    }

    fn take(kind: SignalKind) -> Result<tokio::signal::unix::Signal, End> {
        signal(kind)
            .map_err(|error| End::new(71, format_args!("cannot listen for signals: {error}")))
    }

    /// Waits for the next signal and returns its name.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Returns an error if nothing says how to reach the other members. Without `--peers`, the ids of the founders come
/// from the record of the first start, but their addresses only from a configuration in the log.
fn check_addresses(settings: &Settings, node: &Node<KvStore>) -> Result<(), End> {
    let founding = &settings.founding;
    let alone = founding.members() == [settings.node.id];
    let configured = node.look(|copy| copy.log.configured) > Position::ZERO;
    if alone || configured || !settings.node.peers.is_empty() {
        return Ok(());
    }
    let founders = Founders::new(&founding.voters, &[]);
    let why = format!(
        "this data belongs to a cluster founded by {founders}, and nothing says where they are: name them with --peers"
    );
    Err(End::new(78, why))
}

/// Listens for clients and prints the address. Programs that start a member wait for that line.
async fn serve(
    settings: &Settings,
    (node, host): (&Node<KvStore>, Option<Host>),
    (disk, surroundings): (SyncDelay, Surroundings),
    counters: ServerMetrics,
    closing: watch::Receiver<bool>,
) -> Result<JoinHandle<()>, End> {
    let address = &settings.client_addr;
    let unheard = |error| End::new(69, format_args!("--client-addr {address}: {error}"));
    let server = Server::bind(address, settings.server.clone())
        .await
        .map_err(unheard)?
        .with_disk(disk)
        .with_metrics(counters)
        .with_cluster(surroundings.cluster)
        .with_insecure(surroundings.is_insecure)
        .with_answer_time(settings.node.replica.request_timeout + ANSWER_GRACE);
    let server = match host {
        Some(host) => server.with_switchable_host(host, start::shard_logs(settings)),
        None => server,
    };
    let server = match surroundings.max_memory {
        Some(limit) => {
            // Logs, queues and the writes under way can still grow, and so can the allocator's gaps.
            let reserve = settings.node.replica.budget.total.max(limit / 8);
            server
                .with_max_memory(limit - reserve)
                .with_split_memory(reserve / 2)
        }
        None => server,
    };
    let server = match surroundings.announced {
        Some(address) => server.with_announced_address(address),
        None => server,
    };
    let server = match surroundings.logins {
        Some(logins) => server.with_users(logins.users),
        None => server,
    };
    let server = InUse::new(surroundings.tls.as_ref(), &settings.node.network).report_to(server);
    let server = match surroundings.tls {
        Some(tls) => tls.protect(server),
        None => server,
    };
    let client = server.local_addr().map_err(unheard)?;
    let serving = tokio::spawn(server.serve(node.clone(), closing));
    let (id, peer) = (settings.node.id, node.address());
    let durability = settings.node.journal.durability;
    let line = format!("ready id={id} client={client} peer={peer} durability={durability}\n");
    // The output may be closed, or full.
    spawn_blocking(move || stdout().write_all(line.as_bytes()));
    Ok(serving)
}
