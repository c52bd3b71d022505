//! Task of a running log: it turns the engine, and sleeps until the next input or deadline.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_core::StateMachine;
use quorate_core::parts::earlier;
use quorate_engine::{KeptNote, KeptState};
use quorate_handoff::BatchReceiver;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::error::StopReason;
use crate::log::engine::{AnyEngine, Wait};
use crate::log::inputs::{Queues, RunQueues, StopSignal};
use crate::log::machines::Machines;
use crate::log::outputs::Outputs;
use crate::log::request::Request;
use crate::log::status::StatusPublisher;
use crate::runtime::file_check::Checked;
use crate::runtime::gather::let_others_run;
use crate::runtime::heartbeats::has_other_threads;
use crate::runtime::tasks::spawn_blocking;
use crate::runtime::threads::before_turn;

/// One run of a log.
pub(crate) struct Task<S: StateMachine> {
    engine: Box<dyn AnyEngine<S>>,
    machines: Arc<dyn Machines<S>>,
    pub(crate) queues: Queues<S>,
    outputs: Outputs<S>,
    publisher: StatusPublisher,
    checked: Option<Checked>,
}

/// Run whose parts are connected, and that has no handle yet.
pub(crate) struct Started<S: StateMachine> {
    pub(crate) engine: Box<dyn AnyEngine<S>>,
    pub(crate) machines: Arc<dyn Machines<S>>,
    pub(crate) queues: RunQueues<S>,
    pub(crate) outputs: Outputs<S>,
    /// `None` if the member writes nothing to disk.
    pub(crate) checked: Option<Checked>,
}

/// Ends of the queues and channels of a [`Node`](crate::Node). They pass from one run to the next.
pub(crate) struct Channels<S: StateMachine> {
    pub(crate) clients: BatchReceiver<Request<S>>,
    pub(crate) stop: StopSignal,
    pub(crate) publisher: StatusPublisher,
}

impl<S: StateMachine> Task<S> {
    /// Boxed, because tokio moves the result of a task.
    pub(crate) fn new(started: Started<S>, channels: Channels<S>) -> Box<Self> {
        Box::new(Self {
            engine: started.engine,
            machines: started.machines,
            queues: Queues {
                clients: channels.clients,
                stop: channels.stop,
                run: started.queues,
            },
            outputs: started.outputs,
            publisher: channels.publisher,
            checked: started.checked,
        })
    }

    /// Runs until the member is asked to stop or fails.
    pub(crate) async fn run(&mut self) -> StopReason {
        // Number of pending requests when there last were any.
        let (mut is_stopping, mut last_open) = (false, 0);
        loop {
            before_turn().await;
            if !is_stopping && self.queues.stop.is_raised() {
                is_stopping = true;
                tracing::info!("stopping");
                // Requests in the queue were accepted; no more are.
                self.queues.clients.close();
                self.engine.stop(self.machines.can_keep());
            }
            #[cfg(feature = "simulation")]
            crate::runtime::simulated::Record::count(|record| &record.turns);
            self.publisher.turns.begin();
            let turned = self
                .engine
                .turn(&mut self.queues, &mut self.outputs, &mut self.publisher);
            let wait = match turned {
                Ok(wait) => wait,
                Err(stopped) => return stopped,
            };
            self.publisher.turns.end();
            if wait.is_busy {
                // Under load, no later turn may come to wait.
                self.queues.stop.look();
            }
            let ready_at_once = wait.is_busy || self.ready(wait).await;
            let is_alone = self.outputs.io.connections.is_alone();
            if wait.open > 0 {
                last_open = wait.open;
            }
            let has_several_clients = last_open > 1 || ready_at_once;
            if !is_alone
                && has_several_clients
                && wait.accepting.requests
                && !self.queues.clients.is_empty()
            {
                // The clients that were just answered have further requests, which would miss this
                // batch.
                let_others_run().await;
            } else if ready_at_once || (is_alone && gathers(wait.open)) {
                // Yield, so that a busy replica does not starve the socket tasks on this thread.
                yield_now().await;
            }
        }
    }

    /// Waits for an input or a deadline. Returns `true` if there was no need to wait.
    async fn ready(&mut self, mut wait: Wait) -> bool {
        wait.deadline = earlier(wait.deadline, self.outputs.io.members.deadline());
        let mut at_once = true;
        let (engine, queues, accepting) = (&mut self.engine, &mut self.queues, wait.accepting);
        poll_fn(|context| {
            if queues.poll(
                &wait,
                |context| engine.poll_messages(accepting, context),
                context,
            ) {
                return Poll::Ready(at_once);
            }
            at_once = false;
            Poll::Pending
        })
        .await
    }

    /// Ends the pending requests, then the links, then the threads.
    ///
    /// After a normal stop, the links have `grace` to send what is queued. A member that failed
    /// waits for the disk only for `disk_timeout`, because that may never respond.
    pub(crate) async fn close(
        mut self: Box<Self>,
        stopped: StopReason,
        grace: Duration,
        disk_timeout: Duration,
    ) -> (StopReason, Channels<S>) {
        self.engine.close(&mut self.outputs);
        let this = *self;
        // Nobody may wait for room in it.
        drop(this.queues.run);
        let channels = Channels {
            clients: this.queues.clients,
            stop: this.queues.stop,
            publisher: this.publisher,
        };
        let (snapshots, mut io) = (this.outputs.snapshots, this.outputs.io);
        let (checked, writer) = (this.checked, io.writer.take());
        let is_asked = matches!(stopped, StopReason::Asked);
        let grace = if is_asked { grace } else { Duration::ZERO };
        io.connections.close(grace).await;
        let threads = async {
            if let Some(checked) = checked {
                checked.close().await;
            }
            snapshots.close().await;
            match writer {
                Some(writer) => writer.close().await,
                None => Ok(()),
            }
        };
        if !is_asked {
            // The reason for the end is known already.
            if timeout(disk_timeout, threads).await.is_err() {
                tracing::warn!("the disk does not respond: its thread keeps running");
            }
            return (stopped, channels);
        }
        if let Err(failed) = threads.await {
            return (failed, channels);
        }
        io.verifier.0.on_stopped().await;
        let machines = this.machines;
        if machines.can_keep()
            && let Some((machine, state)) = this.engine.into_machine()
        {
            let history = io.verifier.0.status.borrow().id;
            let note = KeptNote::new(history, io.identity.incarnation, state);
            let span = tracing::Span::current();
            // After a panic, the next start restores the state.
            let _ = spawn_blocking(move || {
                span.in_scope(|| machines.keep(KeptState { machine, note }));
            })
            .await;
        }
        (StopReason::Asked, channels)
    }
}

/// Returns `true` if the tasks that are ready should add their requests to the `open` ones first.
///
/// With several threads, tokio runs a woken task next. So each request would get a record and
/// messages of its own.
fn gathers(open: usize) -> bool {
    open > 8 && has_other_threads()
}
