//! Work for a stream, in a task of its own.
//!
//! A future that its stream no longer polls would keep its place in locks and queues, and hold up
//! the other users of a connection.

use std::panic::resume_unwind;
use std::task::{Context, Poll, ready};

use quorate_core::RequestError;
use tokio::task::{JoinError, JoinSet};

/// At most one task, which ends when this is dropped.
pub(crate) struct Background<T>(JoinSet<T>);

impl<T> Default for Background<T> {
    fn default() -> Self {
        Self(JoinSet::new())
    }
}

impl<T: Send + 'static> Background<T> {
    /// Polls the task, and begins it if there is none. Fails if its runtime has ended.
    pub(crate) fn poll<F: Future<Output = T> + Send + 'static>(
        &mut self,
        context: &mut Context<'_>,
        begin: impl FnOnce() -> F,
    ) -> Poll<Result<T, RequestError>> {
        if self.0.is_empty() {
            self.0.spawn(begin());
        }
        let done = ready!(self.0.poll_join_next(context)).expect("there is a task");
        Poll::Ready(match done.map_err(JoinError::try_into_panic) {
            Ok(result) => Ok(result),
            Err(Ok(panic)) => resume_unwind(panic),
            Err(Err(_)) => Err(RequestError::Stopped),
        })
    }
}
