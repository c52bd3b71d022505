//! The answer to a query, again whenever it has changed.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use quorate_core::ReadLevel;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::ClientError;
use super::client::decode;
use super::members::Members;
use crate::Applied;
use crate::runtime::Background;

/// Shortest pause between two queries. It is at least as long as the last query took, so that a
/// watch leaves a busy log its time.
const QUERY_GAP: Duration = Duration::from_millis(20);

/// Answer, and the time before which the query does not run again.
type Seen = (Applied<Bytes>, Instant);

/// Answers to one query: the present one, and then each that differs from the last.
///
/// An expiry is a change like a command. Answers come in the order of the log. A watch leaves out
/// those that pass while it is not asked, or within some 20 ms; a [`Feed`](crate::Feed) misses
/// nothing. The query runs again after the log has changed, so keep it short.
///
/// As a [`Stream`], it ends after an error that is not [retryable](ClientError::is_retryable).
///
/// ```no_run
/// # use quorate_node::{Client, ClientError, Queryable};
/// # async fn run<Locks: Queryable<Answer = bool>>(locks: Client<Locks>, is_held: Locks::Query) -> Result<(), ClientError> {
/// let mut held = locks.watch(&is_held);
/// while held.next().await?.reply {}
/// println!("the lock is free");
/// # Ok(())
/// # }
/// ```
pub struct Watch<A> {
    answers: Answers,
    has_ended: bool,
    answer: PhantomData<fn() -> A>,
}

/// The part of a watch that does not depend on the state machine.
struct Answers {
    members: Arc<Members>,
    query: Result<Bytes, ClientError>,
    last: Option<Seen>,
    next: Background<Result<Seen, ClientError>>,
}

impl<A: DeserializeOwned> Watch<A> {
    pub(super) fn new(members: Arc<Members>, query: Result<Bytes, ClientError>) -> Self {
        Self {
            answers: Answers {
                members,
                query,
                last: None,
                next: Background::default(),
            },
            has_ended: false,
            answer: PhantomData,
        }
    }

    /// Waits for the next answer. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// As [`Client::read`](crate::Client::read). The watch can be asked again after each.
    pub async fn next(&mut self) -> Result<Applied<A>, ClientError> {
        decode(&poll_fn(|context| self.answers.poll(context)).await?)
    }
}

impl Answers {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Applied<Bytes>, ClientError>> {
        let query = self.query.clone()?;
        let begin = || next_answer(Arc::clone(&self.members), query, self.last.clone());
        let (answer, _) = self.last.insert(ready!(self.next.poll(context, begin))??);
        Poll::Ready(Ok(answer.clone()))
    }
}

async fn next_answer(
    members: Arc<Members>,
    query: Bytes,
    last: Option<Seen>,
) -> Result<Seen, ClientError> {
    let read = async |options| {
        let (answer, took) = members.timed_read(options, &query).await?;
        Ok((answer, Instant::now() + QUERY_GAP.max(took)))
    };
    let Some((mut last, mut not_before)) = last else {
        return read(members.read_level().into()).await;
    };
    loop {
        sleep_until(not_before).await;
        let applied = members.until_changed(last.position).await?;
        let seen = read(ReadLevel::Local.after(applied)).await?;
        if seen.0.reply != last.reply {
            return Ok(seen);
        }
        (last, not_before) = seen;
    }
}

impl<A: DeserializeOwned> Stream for Watch<A> {
    type Item = Result<Applied<A>, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let answer = ready!(self.answers.poll(context)).and_then(|answer| decode(&answer));
        self.has_ended = answer.as_ref().is_err_and(|error| !error.is_retryable());
        Poll::Ready(Some(answer))
    }
}

impl<A> fmt::Debug for Watch<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
