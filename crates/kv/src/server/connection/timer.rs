//! Time limit for the requests of one connection.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;

use tokio::time::{Instant, Sleep, sleep_until};

/// Timer that a connection keeps for all its requests.
///
/// Starting and cancelling a timer takes a lock that all threads share. Each deadline is later than the one before, so this
/// timer keeps running, and is moved only when it fires too early.
pub(crate) struct Timer(Pin<Box<Sleep>>);

impl Timer {
    pub(crate) fn new() -> Self {
        Self(Box::pin(sleep_until(Instant::now())))
    }

    /// Returns the output of `future`, or `None` at `deadline`. That must not be earlier than in the previous call.
    pub(crate) async fn limit<F: Future>(
        &mut self,
        deadline: Instant,
        future: F,
    ) -> Option<F::Output> {
        let mut future = pin!(future);
        poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            while self.0.as_mut().poll(context).is_ready() {
                if self.0.deadline() >= deadline {
                    return Poll::Ready(None);
                }
                self.0.as_mut().reset(deadline);
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_latest_deadline_ends_a_wait() {
        let (mut timer, begun, second) = (Timer::new(), Instant::now(), Duration::from_secs(1));
        assert_eq!(
            timer.limit(begun + 2 * second, sleep(second)).await,
            Some(())
        );
        assert_eq!(timer.limit(begun + 5 * second, pending::<()>()).await, None);
        assert_eq!(begun.elapsed().as_secs(), 5);
    }
}
