//! Life of a member from the start of its event loop: its end, and the next start if a host makes one.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ReplicatedLog, RequestError, StateMachine};
use quorate_handoff::BatchReceiver;
use quorate_journal::{JournalError, Keep};
use tokio::sync::watch;
use tokio::task::{self, JoinHandle};
use tokio::time::timeout;
use tracing::Instrument;

use crate::error::{StartError, StopReason};
use crate::host::starter::Starter;
use crate::log::comparison::StateComparison;
use crate::log::core::Core;
use crate::log::effects::Outputs;
use crate::log::halted::HaltedAt;
use crate::log::inputs::{Inputs, StopSignal};
use crate::log::node::{Node, Run};
use crate::log::request::Request;
use crate::log::stages::StageTimes;
use crate::log::start::Assembled;
use crate::log::status::StatusPublisher;

/// Time that a failed member waits for its threads before it reports its end.
const FAILED_GRACE: Duration = Duration::from_millis(500);

/// Ends of the queues and channels of a [`Node`]. They pass from one run to the next.
struct Channels<S: StateMachine> {
    clients: BatchReceiver<Request<S>>,
    stop: StopSignal,
    publisher: StatusPublisher,
    comparison: watch::Sender<StateComparison>,
    version: Arc<std::sync::atomic::AtomicU16>,
    times: Arc<StageTimes>,
}

type Running<L, S> = JoinHandle<(Box<Core<L, S>>, StopReason)>;

impl<L: ReplicatedLog + Send + 'static, S: StateMachine> Assembled<L, S> {
    /// Runs the member. With a `starter`, it is repaired and started again as far as that allows.
    pub(crate) fn spawn(self, starter: Option<Starter<L, S>>) -> Node<S> {
        let (halted, ended) = (self.core.halted.clone(), self.ended);
        let (running, run) = (spawn_core(self.core), self.run);
        let life = async move {
            let end = supervise(running, starter, &run, &halted).await;
            log_end(&end, &run.borrow(), &halted);
            ended.send_replace(Some(end));
        };
        task::spawn(life.in_current_span());
        Node::new(self.handle)
    }
}

fn spawn_core<L: ReplicatedLog + Send + 'static, S: StateMachine>(
    mut core: Box<Core<L, S>>,
) -> Running<L, S> {
    let run = async move {
        let stopped = core.run().await;
        (core, stopped)
    };
    task::spawn(run.in_current_span())
}

/// Waits until the last run of a member has ended, and all its parts are closed.
async fn supervise<L: ReplicatedLog + Send + 'static, S: StateMachine>(
    mut running: Running<L, S>,
    mut starter: Option<Starter<L, S>>,
    run: &watch::Sender<Arc<Run>>,
    halted: &HaltedAt,
) -> StopReason {
    loop {
        let last = Arc::clone(&run.borrow());
        let (mut core, stopped) = match running.await {
            Ok(ended) => ended,
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "the member panicked");
                }
                last.connections.close(Duration::ZERO).await;
                return StopReason::Aborted;
            }
        };
        let next = next_start(&stopped, &last, halted).filter(|keep| {
            let starter = starter.as_mut().filter(|_| !core.inputs.stop.is_raised());
            starter.is_some_and(|starter| keep.is_none_or(|keep| starter.permits(keep, &stopped)))
        });
        if next.is_none() {
            refuse_all(&mut core.inputs.clients);
        }
        // Somebody else is about to use the files of a log of a host.
        let patience = starter.is_none().then_some(FAILED_GRACE);
        let (stopped, mut channels) = close(core, stopped, patience).await;
        let (Some(keep), Some(starter)) = (next, &mut starter) else {
            return stopped;
        };
        halted.set(None);
        match starter.start(keep).await {
            Ok(mut again) => {
                let present = Arc::clone(&again.run.borrow());
                present.links.inherit(&last.links);
                present.verifier.contacts.inherit(&last.verifier.contacts);
                run.send_replace(present);
                again.core.halted = halted.clone();
                channels.pass_to(&mut again.core);
                running = spawn_core(again.core);
            }
            Err(error) => {
                refuse_all(&mut channels.clients);
                return stop_reason(error);
            }
        }
    }
}

/// Returns `Some` if another start helps, with what a repair has to keep before it.
#[expect(clippy::option_option, reason = "a start, and a repair or none")]
fn next_start(stopped: &StopReason, run: &Run, halted: &HaltedAt) -> Option<Option<Keep>> {
    match stopped {
        StopReason::Asked => None,
        _ if run.verifier.needs_restart() => Some(None),
        // The snapshots may contain the wrong state.
        StopReason::Aborted => halted
            .get()
            .filter(|at| at.differs)
            .map(|_| Some(Keep::Nothing)),
        failed => failed.is_repairable().then_some(Some(Keep::Undamaged)),
    }
}

fn stop_reason(error: StartError) -> StopReason {
    match error {
        StartError::Journal(error) => StopReason::Journal(error),
        StartError::Snapshots(error) => StopReason::Snapshots(error),
        StartError::MalformedSnapshot { snapshot, why } => {
            StopReason::MalformedSnapshot { snapshot, why }
        }
        error => StopReason::Journal(JournalError::Config(format!("cannot start again: {error}"))),
    }
}

fn refuse_all<S: StateMachine>(clients: &mut BatchReceiver<Request<S>>) {
    let mut requests = Vec::new();
    clients.close();
    clients.take(&mut requests);
    for request in requests {
        request.refuse(RequestError::Stopped);
    }
}

fn log_end(end: &StopReason, run: &Run, halted: &HaltedAt) {
    if !matches!(end, StopReason::Asked | StopReason::Aborted) {
        // The member went on after its state machine had panicked, and this is another reason.
        halted.set(None);
    }
    match (end, halted.get()) {
        (StopReason::Asked, _) => tracing::info!("stopped"),
        _ if run.verifier.needs_restart() => tracing::info!("stopped for a restart"),
        (_, Some(halted)) => {
            tracing::error!(error = %halted, code = halted.exit_code(), "member ended");
        }
        (failed, None) => {
            tracing::error!(error = %failed, code = failed.exit_code(), "member ended");
        }
    }
}

impl<S: StateMachine> Channels<S> {
    fn pass_to<L: ReplicatedLog>(self, core: &mut Core<L, S>) {
        (core.inputs.clients, core.inputs.stop) = (self.clients, self.stop);
        (core.publisher, core.comparison) = (self.publisher, self.comparison);
        (core.outputs.version, core.stages.times) = (self.version, self.times);
    }
}

/// Ends the pending requests, then the links, then the threads.
///
/// A member that failed waits for the disk only with `patience`, because that may never respond.
async fn close<L: ReplicatedLog, S: StateMachine>(
    mut core: Box<Core<L, S>>,
    stopped: StopReason,
    patience: Option<Duration>,
) -> (StopReason, Channels<S>) {
    core.fail_pending();
    let (grace, core) = (core.limits.pace.stop_grace, *core);
    let Outputs {
        mut journal,
        snapshots,
        verifier,
        connections,
        version,
        ..
    } = core.outputs;
    let Inputs {
        clients,
        stop,
        peers,
        notices,
        ..
    } = core.inputs;
    // Nobody may wait for room in these.
    drop((peers, notices));
    let channels = Channels {
        clients,
        stop,
        publisher: core.publisher,
        comparison: core.comparison,
        version,
        times: core.stages.times,
    };
    let is_asked = matches!(stopped, StopReason::Asked);
    if is_asked {
        journal.submit();
    }
    connections
        .close(if is_asked { grace } else { Duration::ZERO })
        .await;
    let threads = async {
        if let Some(checked) = core.checked {
            checked.close().await;
        }
        snapshots.close().await;
        journal.close().await
    };
    if !is_asked {
        // The reason for the end is known already.
        if timeout(patience.unwrap_or(Duration::MAX), threads)
            .await
            .is_err()
        {
            tracing::warn!("the disk does not respond: its thread keeps running");
        }
        return (stopped, channels);
    }
    if let Err(failed) = threads.await {
        return (failed, channels);
    }
    // If the runtime is shutting down, this fails. The next start then assumes an unclean end.
    let ended = Arc::clone(&verifier.0);
    let _ = task::spawn_blocking(move || ended.on_stopped()).await;
    (StopReason::Asked, channels)
}
