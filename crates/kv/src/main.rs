//! The server binary.
#![forbid(unsafe_code)]

mod access;
#[cfg_attr(not(feature = "tls"), path = "no_certificates.rs")]
mod certificates;
mod metrics;
mod protocol;
mod repairs;
#[cfg(feature = "metrics")]
mod shard_metrics;
mod start;
mod tools;

use std::io::{IsTerminal, Write, stderr, stdout};
use std::process::ExitCode;
use std::time::Duration;

use mimalloc::MiMalloc;
use quorate_core::{Founders, Position};
use quorate_journal::SyncDelay;
use quorate_kv::KvStore;
use quorate_kv::config::{Options, ProcessOptions, Settings, with_flags};
use quorate_kv::server::{Server, ServerMetrics, Users, raise_descriptor_limit};
use quorate_kv::store::keep_spare_memory;
use quorate_node::{Halted, Host, Keep, Node, StartError, StopReason};
use rustix::process::Signal;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing_subscriber::EnvFilter;

use certificates::ForClients;
use repairs::Repairs;

/// Snapshots are read and freed on another thread while commands are applied. With the C library's allocator, the two
/// wait for each other for ten milliseconds and more.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Time limit for remaining tasks at the end of the process.
const EXIT_GRACE: Duration = Duration::from_millis(200);

/// Time for sending an answer, beyond the time limit of its request.
const ANSWER_GRACE: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    if let Some(done) = tools::run() {
        return done.map_or_else(End::tell, |()| ExitCode::SUCCESS);
    }
    prepare().map_or_else(End::tell, |(options, settings, users)| {
        if let Err(error) = keep_spare_memory() {
            tracing::warn!(%error, "no thread prepares memory: new keys take longer");
        }
        let mut repairs = Repairs::new(&options.member);
        loop {
            match serve_once(&options, &settings, users.clone()) {
                Ok(Next::Exit) => return ExitCode::SUCCESS,
                Ok(Next::Restart) => {}
                Err(end) => match repairs.attempt_until_signalled(&settings.node, end) {
                    Ok(true) => {}
                    Ok(false) => return ExitCode::SUCCESS,
                    Err(end) => return end.tell(),
                },
            }
        }
    })
}

/// Step of the process after a member has ended without a failure.
enum Next {
    Exit,
    /// The member has learned something from the others that only a start can use.
    Restart,
}

/// Runs the member until it ends.
fn serve_once(
    options: &ProcessOptions,
    settings: &Settings,
    users: Option<Users>,
) -> Result<Next, End> {
    let surroundings = Surroundings::open(options, users)?;
    let options = &options.member;
    let runtime = runtime(settings.threads)?;
    runtime.block_on(async { access::reload_on_hangup(options, surroundings.users.clone()) })?;
    let end = runtime.block_on(run(options, settings, surroundings));
    // Frees all addresses.
    runtime.shutdown_timeout(EXIT_GRACE);
    end
}

/// Reason for which the process ends, if nobody asked it to.
#[derive(Debug)]
struct End {
    code: u8,
    why: String,
    /// Part of the data that a repair can keep. `None` if a repair does not help.
    keep: Option<Keep>,
}

impl End {
    fn new(code: u8, why: impl std::fmt::Display) -> Self {
        let (why, keep) = (why.to_string(), None);
        Self { code, why, keep }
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
        let _ = writeln!(stderr(), "quorate-kv: {}", with_flags(&self.why));
        ExitCode::from(self.code)
    }
}

impl From<StartError> for End {
    fn from(error: StartError) -> Self {
        let keep = error.keep();
        let end = Self::new(error.exit_code(), error);
        Self { keep, ..end }
    }
}

impl From<StopReason> for End {
    fn from(reason: StopReason) -> Self {
        let keep = reason.is_repairable().then_some(Keep::Undamaged);
        let end = Self::new(reason.exit_code(), reason);
        Self { keep, ..end }
    }
}

impl From<Halted> for End {
    fn from(halted: Halted) -> Self {
        // The snapshots may contain the wrong state.
        let keep = halted.differs.then_some(Keep::Nothing);
        let end = Self::new(halted.exit_code(), halted);
        Self { keep, ..end }
    }
}

/// Settings of the process that do not concern the member.
struct Surroundings {
    metrics: Option<metrics::Endpoint>,
    users: Option<Users>,
    tls: Option<ForClients>,
    max_memory: Option<u64>,
}

impl Surroundings {
    fn open(options: &ProcessOptions, users: Option<Users>) -> Result<Self, End> {
        Ok(Self {
            metrics: metrics::Endpoint::of(&options.member),
            users,
            tls: ForClients::open(&options.member)?,
            max_memory: options.max_memory,
        })
    }
}

/// Reads the settings, and the users, which a repair keeps: their file may be invalid by then.
fn prepare() -> Result<(ProcessOptions, Settings, Option<Users>), End> {
    let all = ProcessOptions::gather().map_err(|error| End::new(78, error))?;
    let options = &all.member;
    let mut settings = Settings::new(options).map_err(|error| End::new(78, error))?;
    settings.node.network = certificates::network(options, &settings.node.advertise)?;
    let (users, tls) = (access::users(options)?, ForClients::open(options)?);
    let filter = options.log.as_deref().unwrap_or("info");
    let filter = EnvFilter::try_new(filter)
        .map_err(|error| End::new(78, format_args!("--log {filter}: {error}")))?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogWriter)
        .with_ansi(stderr().is_terminal())
        .init();
    let verifies_clients = tls.as_ref().is_some_and(ForClients::verifies_clients);
    access::warn_of_open_ports(&settings, users.is_some() || verifies_clients);
    if users.as_ref().is_some_and(Users::is_empty) {
        tracing::warn!("--users names no user, so nobody can log in");
    }
    Ok((all, settings, users))
}

/// Writes the log to standard error, with the server's flags. Each call gets one whole event.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> std::io::Result<usize> {
        // The subscriber would print an error to the same stream, and panic if that is closed.
        let _ = stderr().write_all(with_flags(&String::from_utf8_lossy(event)).as_bytes());
        Ok(event.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        stderr().flush()
    }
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
) -> Result<Next, End> {
    let mut signals = Signals::listen()?;
    // Without a handler, a write beyond the limit for file sizes would end the process without a message. With one, it
    // is an error that the journal reports.
    drop(Signals::take(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
    raise_descriptor_limit();
    let disk = SyncDelay::default();
    let (node, host) = tokio::select! {
        started = start::start(options, settings, &disk) => started?,
        // Nothing is lost: a start can be cut off anywhere.
        name = signals.next() => {
            tracing::info!("{name}: stopping before the data is read");
            return Ok(Next::Exit);
        }
    };
    let (counters, (close, closing)) = (ServerMetrics::default(), watch::channel(false));
    let serving = async {
        check_addresses(settings, &node)?;
        if let Some(metrics) = &surroundings.metrics {
            metrics.serve(&node, host.as_ref(), &counters).await?;
        }
        // Clients are accepted last: they are better refused than kept waiting.
        serve(
            settings,
            (&node, host.clone()),
            (disk, surroundings),
            counters,
            closing,
        )
        .await
    };
    let serving = serving.await;
    if serving.is_ok() {
        tokio::select! {
            _ = node.stopped() => {}
            () = journal_failed(host.as_ref()) => {}
            signal = signals.next() => tracing::info!(signal, "stopping"),
        }
    }
    let failure = host.as_ref().and_then(Host::failure);
    match &host {
        Some(host) => host.stop().await,
        None => node.stop().await,
    }
    let (mut serving, stopped) = (serving?, node.stopped().await);
    // Clients that wait hear that the member has stopped before the process ends.
    close.send_replace(true);
    if let (StopReason::Asked, None) = (&stopped, &failure) {
        let _ = (&mut serving).await;
        tracing::info!("stopped");
        return Ok(Next::Exit);
    }
    let _ = tokio::time::timeout(EXIT_GRACE, &mut serving).await;
    if let Some(error) = failure {
        let why = format!("the journal of the shards has failed: {error}");
        return Err(End::new(error.exit_code(), why));
    } else if node.needs_restart() {
        return Ok(Next::Restart);
    }
    Err(node.halted().map_or_else(|| stopped.into(), End::from))
}

/// Waits until the journal of the shards fails. Only a new start can tell what it holds then, and
/// clients would stay with a host that goes on without its shards.
async fn journal_failed(host: Option<&Host>) {
    match host {
        Some(host) => drop(host.failed().await),
        None => std::future::pending().await,
    }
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
    let configured = node.status().borrow().log.configured > Position::ZERO;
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
        .with_answer_time(settings.node.replica.request_timeout + ANSWER_GRACE);
    let server = match host {
        Some(host) => server.with_host(host, start::shard_logs(settings)),
        None => server,
    };
    let server = match surroundings.max_memory {
        Some(limit) => {
            // Logs, queues and the writes under way can still grow, and so can the allocator's gaps.
            let reserve = settings.node.replica.budget.total.max(limit / 8);
            server.with_max_memory(limit - reserve)
        }
        None => server,
    };
    let server = match surroundings.users {
        Some(users) => server.with_users(users),
        None => server,
    };
    let server = match surroundings.tls {
        Some(tls) => tls.protect(server),
        None => server,
    };
    let client = server.local_addr().map_err(unheard)?;
    let serving = tokio::spawn(server.serve(node.clone(), closing));
    let (id, peer) = (settings.node.id, node.address());
    let durability = settings.node.journal.durability;
    // The output may be closed.
    let _ = writeln!(
        stdout(),
        "ready id={id} client={client} peer={peer} durability={durability}"
    );
    Ok(serving)
}
