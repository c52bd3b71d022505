//! Work of the journal thread, step by step on the thread of a simulation.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_core::Mark;

use super::Shared;
use super::worker::Step;
use crate::JournalError;

/// Stands in for the thread of a [`JournalThread`](super::JournalThread).
#[derive(Clone)]
pub struct JournalSteps {
    shared: Arc<Shared>,
    state: Arc<Mutex<State>>,
}

enum State {
    Running(Box<dyn Step + Send>),
    Ended(Result<Mark, JournalError>),
}

impl JournalSteps {
    pub(super) fn new(shared: Arc<Shared>, worker: Box<dyn Step + Send>) -> Self {
        let state = Arc::new(Mutex::new(State::Running(worker)));
        Self { shared, state }
    }

    /// Returns the time until the next step, unless it is [woken](Self::poll_woken) before. `None`
    /// once the journal has ended.
    pub fn begin_pause(&self) -> Option<Duration> {
        match &*self.state() {
            State::Running(worker) => Some(worker.begin_pause()),
            State::Ended(_) => None,
        }
    }

    /// Waits for work during a pause.
    pub fn poll_woken(&self, context: &Context<'_>) -> Poll<()> {
        let mut queue = self.shared.lock();
        if !queue.waiting {
            return Poll::Ready(());
        }
        queue.task = Some(context.waker().clone());
        Poll::Pending
    }

    /// Lets records that are queued from now on miss the next step, as they do during a real sync.
    pub fn begin_step(&self) {
        if let State::Running(worker) = &mut *self.state() {
            worker.begin_step();
        }
    }

    /// Lets the last sync count as having taken this long, which decides on inline commits.
    pub fn set_sync_time(&self, sync_time: Duration) {
        let micros = sync_time.as_micros() as u64;
        self.shared.sync_us.store(micros, Ordering::Relaxed);
    }

    /// Commits the queued records. Its sync counts as having taken `sync_time`.
    pub fn step(&self, sync_time: Duration) {
        self.set_sync_time(sync_time);
        let mut state = self.state();
        if let State::Running(worker) = &mut *state
            && let Some(outcome) = worker.step()
        {
            *state = State::Ended(outcome);
        }
    }

    /// Takes the last steps of a journal that was told to stop.
    pub(super) fn finish(&self) -> Result<Mark, JournalError> {
        loop {
            self.step(Duration::ZERO);
            if let State::Ended(outcome) = &*self.state() {
                return outcome.clone();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
