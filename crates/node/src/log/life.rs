//! Life of a log from its opening to its end: its runs, and the repairs between them.

use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use quorate_core::{RequestError, StateMachine};
use quorate_engine::{Failure, NoRepair, Repairs};
use quorate_handoff::{BatchReceiver, batch_queue, watermark};
use quorate_journal::{JournalError, Keep};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::Instrument;

use crate::error::{LogFailure, StartError, StopReason};
use crate::log::engine::Program;
use crate::log::halted::HaltedAt;
use crate::log::inputs::StopSignal;
use crate::log::node::{Handle, Node, RequestLimits, Run};
use crate::log::parts::{LogParts, Supervision};
use crate::log::request::Request;
use crate::log::start::{Log, NewRun};
use crate::log::status::StatusPublisher;
use crate::log::task::{Channels, Task};
use crate::runtime::{blocking, lane_limits};

/// Time that a failed member waits for its threads before it reports its end.
const FAILED_GRACE: Duration = Duration::from_millis(500);

/// Error of a start, or of the repair before it.
pub(crate) struct NotStarted {
    pub(crate) error: Box<StartError>,
    /// The failure that has begun it.
    pub(crate) failure: LogFailure,
}

/// Starts a log, after the repairs that it needs and may get. Every log starts here.
pub(crate) async fn open<S: StateMachine>(
    parts: LogParts,
    program: Program<S>,
) -> Result<Node<S>, NotStarted> {
    let mut supervisor = Supervisor {
        repairs: Repairs::new(parts.settings.repairs),
        log: Arc::new(Log {
            parts,
            program,
            halted: HaltedAt::default(),
            times: Arc::default(),
        }),
    };
    // Boxed, because the future is large and would enlarge every future around it.
    let first = Box::pin(supervisor.start(None)).await?;
    let (log, io) = (&supervisor.log, &first.started.outputs.io);
    let replica = &log.parts.config.replica;
    let publisher = StatusPublisher::new(first.started.engine.first_status(io));
    let (clients, requests) = batch_queue(lane_limits::bytes(replica.budget.door));
    let (stop, stopping) = watermark(0);
    let (run, ended) = (
        watch::Sender::new(Arc::new(first.run)),
        watch::Sender::new(None),
    );
    let node = Node::new(Handle {
        clients,
        stop: Mutex::new(stop),
        transport: io.connections.transport().clone(),
        run: run.subscribe(),
        memory: log.parts.share(),
        status: publisher.status.subscribe(),
        leadership: publisher.leadership.subscribe(),
        applied: publisher.applied.subscribe(),
        burst_bytes: Arc::clone(&publisher.burst_bytes),
        turns: publisher.turns.clone(),
        memory_room: publisher.memory_room.clone(),
        ended: ended.subscribe(),
        halted: log.halted.clone(),
        version: Arc::clone(&publisher.version),
        refusal: RequestLimits {
            retry_after: replica.retry_after,
            request_timeout: replica.request_timeout,
            limit: replica.command_bytes_max,
        },
        #[cfg(feature = "metrics")]
        stages: Arc::clone(&log.times),
    });
    let channels = Channels {
        clients: requests,
        stop: StopSignal::new(stopping),
        publisher,
    };
    let (task, halted) = (
        spawn(Task::new(first.started, channels)),
        log.halted.clone(),
    );
    let life = async move {
        // This drops the parts, so the directory and the memory are free before the end is told.
        let (end, failure) = supervisor.run(task, &run).await;
        log_end(&end, &failure, &run.borrow(), &halted);
        ended.send_replace(Some((end, failure)));
    };
    crate::tasks::spawn(life.in_current_span());
    Ok(node)
}

struct Supervisor<S: StateMachine> {
    log: Arc<Log<S>>,
    repairs: Repairs,
}

/// Step of a log after a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    End,
    /// The member has learned something from the others that only a start can use.
    Start,
    Repair(Keep),
}

impl<S: StateMachine> Supervisor<S> {
    /// Waits until the last run of the log has ended, and all its parts are closed.
    async fn run(
        mut self,
        mut task: Running<S>,
        run: &watch::Sender<Arc<Run>>,
    ) -> (StopReason, LogFailure) {
        let (supervision, halted) = (self.log.parts.supervision, self.log.halted.clone());
        let grace = self.log.parts.config.pace.stop_grace;
        let end = |reason: StopReason| (reason.clone(), failure_of(&reason, &halted));
        loop {
            let last = Arc::clone(&run.borrow());
            let (mut ended, stopped) = match task.await {
                Ok(ended) => ended,
                Err(error) => {
                    if error.is_panic() {
                        tracing::error!(%error, "the member panicked");
                    }
                    last.connections.close(Duration::ZERO).await;
                    return end(StopReason::Aborted);
                }
            };
            let mut failure = failure_of(&stopped, &halted);
            let next = if ended.queues.stop.is_raised() {
                Next::End
            } else {
                self.next(&stopped, &last, &mut failure)
            };
            last.is_restarting
                .store(next != Next::End, Ordering::Relaxed);
            let mut disk_timeout = Duration::MAX;
            if next == Next::End {
                refuse_all(&mut ended.queues.clients);
                // Somebody else may be about to use the files of a log of a host.
                if supervision != Supervision::Host {
                    disk_timeout = FAILED_GRACE;
                }
            }
            let was_asked = matches!(stopped, StopReason::Asked);
            let (stopped, mut channels) = ended.close(stopped, grace, disk_timeout).await;
            match next {
                // The last sync may have failed.
                Next::End if was_asked => return end(stopped),
                Next::End => return (stopped, failure),
                Next::Start | Next::Repair(_) => halted.set(None),
            }
            let again = tokio::select! {
                again = Box::pin(self.start_again(next, failure, &last)) => {
                    again.map_err(|failed| (stop_reason(*failed.error), failed.failure))
                }
                () = until_raised(&mut channels.stop), if supervision == Supervision::Process => {
                    // Nothing is lost: a start can be cut off anywhere, and a repair is repeated.
                    tracing::info!("stopping before the repair is complete");
                    Err(end(StopReason::Asked))
                }
            };
            match again {
                Ok(again) => {
                    run.send_replace(Arc::new(again.run));
                    task = spawn(Task::new(again.started, channels));
                }
                Err(end) => {
                    refuse_all(&mut channels.clients);
                    return end;
                }
            }
        }
    }

    /// Decides what follows a run that has ended by itself.
    fn next(&mut self, stopped: &StopReason, run: &Run, failure: &mut LogFailure) -> Next {
        if self.log.parts.supervision != Supervision::None && run.verifier.needs_restart() {
            return Next::Start;
        }
        let keep = match stopped {
            StopReason::Aborted if self.log.halted.get().is_some_and(|at| at.differs) => {
                Failure::WrongState.keep()
            }
            failed => failed.is_repairable().then_some(Keep::Undamaged),
        };
        let keep = keep.filter(|keep| self.permits(*keep, failure));
        keep.map_or(Next::End, Next::Repair)
    }

    async fn start_again(
        &mut self,
        next: Next,
        failure: LogFailure,
        earlier: &Run,
    ) -> Result<NewRun<S>, NotStarted> {
        if let Next::Repair(keep) = next {
            self.repair(keep, failure).await?;
        }
        self.start(Some(earlier)).await
    }

    /// Starts a run, after a repair if the start needs one.
    async fn start(&mut self, earlier: Option<&Run>) -> Result<NewRun<S>, NotStarted> {
        loop {
            let error = match self.log.start(earlier).await {
                Ok(run) => return Ok(run),
                Err(error) => error,
            };
            let mut failure = LogFailure::new(error.exit_code(), &error);
            // Only a member that was told to refuse an empty directory gets this error.
            let is_empty = matches!(error, StartError::Journal(JournalError::Missing));
            let keep = error.keep().filter(|_| !is_empty);
            match keep.filter(|keep| self.permits(*keep, &mut failure)) {
                Some(keep) => self.repair(keep, failure).await?,
                None => {
                    return Err(NotStarted {
                        error: error.into(),
                        failure,
                    });
                }
            }
        }
    }

    /// Returns `true` if the log is to be repaired after this failure.
    fn permits(&mut self, keep: Keep, failure: &mut LogFailure) -> bool {
        let parts = &self.log.parts;
        parts.supervision != Supervision::None
            && self.log.program.can_be_repaired
            && is_permitted(self.repairs.permit(parts.clocks.now(), keep), failure)
    }

    async fn repair(&self, keep: Keep, mut failure: LogFailure) -> Result<(), NotStarted> {
        #[cfg(feature = "simulation")]
        crate::runtime::simulated::note_repair(&failure);
        let log = Arc::clone(&self.log);
        let repaired = async {
            self.log.parts.records.settle().await?;
            blocking(move || log.parts.records.repair(&log.parts.settings, keep)).await
        };
        match repaired.await {
            Ok(moved) => {
                tracing::warn!(
                    files_set_aside = moved,
                    "starting again: the other members send what is missing. Files that end in .damaged can be removed once this member has caught up"
                );
                Ok(())
            }
            Err(error) => {
                failure.unrepaired = Some(format!("Cannot repair: {error}"));
                Err(NotStarted {
                    error: error.into(),
                    failure,
                })
            }
        }
    }
}

type Running<S> = JoinHandle<(Box<Task<S>>, StopReason)>;

/// Runs the event loop in a task of its own, so that its panic can be reported.
fn spawn<S: StateMachine>(mut task: Box<Task<S>>) -> Running<S> {
    let run = async move {
        let running = task.run();
        #[cfg(feature = "simulation")]
        let running = crate::runtime::simulated::allow_standstill(running);
        let stopped = running.await;
        (task, stopped)
    };
    #[cfg(all(feature = "simulation", tokio_unstable))]
    let run = crate::tasks::halt_at_panic(run);
    tokio::spawn(run.in_current_span())
}

async fn until_raised(stop: &mut StopSignal) {
    poll_fn(|context| {
        if stop.poll_news(context) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// Logs the decision on a repair.
fn is_permitted(decision: Result<(), NoRepair>, failure: &mut LogFailure) -> bool {
    match decision {
        Ok(()) => {
            let code = failure.exit_code();
            tracing::error!(code, why = %failure, "repairing this member");
        }
        Err(NoRepair::TooSoon) => {
            let why = "The member was repaired a moment ago, which did not help";
            tracing::error!("{why}");
            failure.unrepaired = Some(why.to_owned());
        }
        Err(_) => tracing::error!(
            "with `HostConfig::repair`, this log would get its data from the other hosts"
        ),
    }
    decision.is_ok()
}

fn failure_of(end: &StopReason, halted: &HaltedAt) -> LogFailure {
    match (end, halted.get()) {
        (StopReason::Aborted, Some(halted)) => LogFailure::new(halted.exit_code(), &halted),
        _ => LogFailure::new(end.exit_code(), end),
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

fn log_end(end: &StopReason, failure: &LogFailure, run: &Run, halted: &HaltedAt) {
    if !matches!(end, StopReason::Asked | StopReason::Aborted) {
        // The member went on after its state machine had panicked, and this is another reason.
        halted.set(None);
    }
    match end {
        StopReason::Asked => tracing::info!("stopped"),
        _ if run.verifier.needs_restart() => tracing::info!("stopped for a restart"),
        _ => tracing::error!(error = %failure, code = failure.exit_code(), "member ended"),
    }
}
