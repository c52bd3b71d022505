//! The command `run`: a host, its page, its socket and the program's service, from start to stop.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::FusedFuture;
use quorate::{Cluster, ClusterEnd};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::advice::Advice;
use crate::arguments::{Call, Command, Global};
use crate::failure::{FAILED, Failure, UNAVAILABLE};
use crate::settings::Settings;
use crate::signals::Signals;
use crate::socket::{self, Listener};
use crate::{Console, Outcome, Result, api, host, log_output};

/// Time that the service gets to end, once the host has stopped.
const SERVICE_GRACE: Duration = Duration::from_secs(2);
/// Time that a stop gets while a state machine hangs. A thread that loops never ends.
const HANGING_GRACE: Duration = Duration::from_secs(30);
/// Exit code if the operating system refuses a signal handler.
const SYSTEM: u8 = 71;

pub(crate) async fn run<A>(
    console: &Console,
    call: Call<A>,
    service: impl AsyncFnOnce(Cluster, A) -> Outcome,
) -> Result {
    let (Command::Run(settings), Some(own)) = (call.line.command, call.settings) else {
        unreachable!("the command is `run`");
    };
    log_output::begin(&settings.log)?;
    let port = api::bind(&settings).await?;
    let mut signals = Signals::take().map_err(|error| Failure::new(SYSTEM, error))?;
    let cluster = tokio::select! {
        cluster = start(console, &settings, &call.line.global) => cluster?,
        // A start is as safe to cut off as a crash, and may wait for a name server.
        () = signals.next_stop() => std::process::exit(0),
    };
    let api = console.api.start(port, &cluster);
    system::tell_ready();
    tracing::info!(
        id = settings.id,
        address = cluster.address(),
        "the host is running"
    );

    let mut service = pin!(service(cluster.clone(), own).fuse());
    let mut outcome = Ok(());
    while outcome.is_ok() {
        tokio::select! {
            ended = &mut service => outcome = ended,
            _ = cluster.stopped() => break,
            () = signals.next_stop() => break,
        }
    }
    system::tell_stopping();
    let stop = async {
        let mut stopped = pin!(async {
            cluster.shutdown().await;
            cluster.stopped().await
        });
        // The service goes on meanwhile, and its calls may fail now.
        let end = tokio::select! {
            end = &mut stopped => end,
            _ = &mut service => stopped.await,
        };
        if !service.is_terminated() {
            let _ = timeout(SERVICE_GRACE, &mut service).await;
        }
        api.await;
        end
    };
    let end = tokio::select! {
        // First, because it asks the host that still runs.
        biased;
        () = until_stop_is_stuck(&cluster) => {
            tracing::warn!("a state machine still runs a command: ending the process without it");
            std::process::exit(0)
        }
        end = stop => end,
        // A return would wait for each thread that blocks.
        () = signals.next_stop() => std::process::exit(0),
    };
    match (end, outcome) {
        (ClusterEnd::Asked, Ok(())) => Ok(()),
        (ClusterEnd::Asked, Err(error)) => Err(Failure::new(
            FAILED,
            format_args!("the service has failed: {error}"),
        )),
        (end, _) => Err(Failure::new(end.exit_code(), end)),
    }
}

/// Returns only if a state machine hangs, once the other logs have had their time to stop.
async fn until_stop_is_stuck(cluster: &Cluster) {
    let findings = cluster.health().await.findings;
    let is_here = |host| host == cluster.id();
    let mut hangs = findings.iter().filter(|finding| finding.name() == "hangs");
    if !hangs.any(|finding| finding.host().is_none_or(is_here)) {
        std::future::pending::<()>().await;
    }
    sleep(HANGING_GRACE).await;
}

async fn start(console: &Console, settings: &Settings, global: &Global) -> Result<Cluster> {
    let dir = global.dir_of_host()?;
    let config = settings.config(console, &dir)?;
    let mut page = None;
    if let Some(address) = &settings.page {
        let unheard = |error| Failure::new(UNAVAILABLE, format_args!("--page {address}: {error}"));
        page = Some(TcpListener::bind(address).await.map_err(unheard)?);
    }
    let cluster = Cluster::start(config).await?;
    let mut flags = vec![("--dir", dir.as_path())];
    flags.extend(
        global
            .socket_dir
            .as_deref()
            .map(|dir| ("--socket-dir", dir)),
    );
    cluster.advise_console(Advice {
        console: console.line(&flags),
    });
    if let Some(page) = page {
        tokio::spawn(cluster.serve_http(page));
    }
    // Only now, because the lock on the directory keeps a second process from taking the socket.
    let socket_dir = global.socket_dir();
    match Listener::bind(&socket_dir).await {
        Ok(listener) => {
            let machines = console.machines.clone();
            let cluster = cluster.clone();
            tokio::spawn(async move { host::serve(&machines, &cluster, listener).await });
        }
        Err(error) => socket::warn(&socket_dir, &error),
    }
    Ok(cluster)
}

#[cfg(unix)]
mod system {
    use sd_notify::NotifyState;

    /// Tells systemd that the ports and the socket are open. To wait for a quorum would let the
    /// start of the first host time out.
    pub(super) fn tell_ready() {
        tell(NotifyState::Ready);
    }

    pub(super) fn tell_stopping() {
        tell(NotifyState::Stopping);
    }

    fn tell(state: NotifyState<'_>) {
        if let Err(error) = sd_notify::notify(&[state]) {
            tracing::warn!(%error, "cannot notify systemd");
        }
    }
}

#[cfg(not(unix))]
mod system {
    pub(super) const fn tell_ready() {}

    pub(super) const fn tell_stopping() {}
}
