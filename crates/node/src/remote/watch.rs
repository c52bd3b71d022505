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

/// Shortest time between two queries that find no change, so that watches leave a busy log its time.
const QUERY_GAP: Duration = Duration::from_millis(20);

type Outcome = Result<Applied<Bytes>, ClientError>;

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
    last: Option<Applied<Bytes>>,
    next: Background<Outcome>,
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
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        let query = self.query.clone()?;
        let begin = || next_answer(Arc::clone(&self.members), query, self.last.clone());
        let answer = ready!(self.next.poll(context, begin))??;
        self.last = Some(answer.clone());
        Poll::Ready(Ok(answer))
    }
}

async fn next_answer(members: Arc<Members>, query: Bytes, last: Option<Applied<Bytes>>) -> Outcome {
    let Some(mut last) = last else {
        return members.read(members.read_level.into(), query).await;
    };
    loop {
        let applied = members.until_changed(last.position).await?;
        let began = Instant::now();
        let answer = members
            .read(ReadLevel::Local.after(applied), query.clone())
            .await?;
        if answer.reply != last.reply {
            return Ok(answer);
        }
        last = answer;
        sleep_until(began + QUERY_GAP).await;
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
