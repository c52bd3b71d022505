//! Thread that runs only while it has work, so that idle logs have none.

use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use crate::runtime::threads::Thread;
use crate::runtime::{BoxFuture, lock};

/// State of such a thread. It has a queue of its own.
pub(crate) trait Work: Send + 'static {
    /// Works until no task has come for a while. Returns `false` if none will come any more.
    fn run(&mut self) -> BoxFuture<'_, bool>;

    fn has_tasks(&self) -> bool;
}

pub(crate) struct OnDemand {
    name: &'static str,
    slot: Arc<Mutex<Slot>>,
    thread: Option<Thread>,
    is_wanted: bool,
    span: Span,
}

struct Slot {
    /// The work, while no thread has taken it.
    idle: Option<Box<dyn Work>>,
    is_running: bool,
    is_closed: bool,
}

impl OnDemand {
    pub(crate) fn new(name: &'static str, work: impl Work) -> Self {
        let slot = Slot {
            idle: Some(Box::new(work)),
            is_running: false,
            is_closed: false,
        };
        Self {
            name,
            slot: Arc::new(Mutex::new(slot)),
            thread: None,
            is_wanted: false,
            span: Span::current(),
        }
    }

    /// Notes that a task was queued, and starts a thread unless one runs.
    pub(crate) fn demand(&mut self) {
        self.is_wanted = true;
        self.resume();
    }

    /// Starts a thread if one is needed. If the system refuses, the next call tries again.
    pub(crate) fn resume(&mut self) {
        if !std::mem::take(&mut self.is_wanted) {
            return;
        }
        let mut slot = lock(&self.slot);
        if slot.is_running {
            return;
        }
        let work = run(Arc::clone(&self.slot)).instrument(self.span.clone());
        self.thread = Thread::spawn(self.name, Box::pin(work)).ok();
        (slot.is_running, self.is_wanted) = (self.thread.is_some(), self.thread.is_none());
    }

    /// Waits for the end of work that was told to end. It drops the sender of `ended` last.
    pub(crate) async fn close(self, ended: oneshot::Receiver<()>) {
        let idle = {
            let mut slot = lock(&self.slot);
            slot.is_closed = true;
            slot.idle.take()
        };
        drop(idle);
        let _ = ended.await;
        if self.thread.is_some_and(|thread| !thread.join()) {
            tracing::error!(thread = self.name, "a thread panicked");
        }
    }
}

async fn run(slot: Arc<Mutex<Slot>>) {
    let Some(mut work) = lock(&slot).idle.take() else {
        return;
    };
    while work.run().await {
        // Whoever queues a task after this look finds that no thread runs.
        let mut slot = lock(&slot);
        if !work.has_tasks() && !slot.is_closed {
            (slot.idle, slot.is_running) = (Some(work), false);
            return;
        }
    }
}
