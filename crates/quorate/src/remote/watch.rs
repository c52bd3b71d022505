//! The answer to a query, again whenever it has changed.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures_core::Stream;
use quorate_core::Position;
use quorate_core::parts::without_hash;
use quorate_node::Applied;
use quorate_node::runtime::background::{Background, steady_runtime};
use quorate_node::runtime::lock;
use tokio::time::{Instant, sleep, sleep_until};

use super::ClientError;
use super::members::Members;
use super::shared_query::{Level, QUERY_GAP, Seen, SharedQuery};
use super::versions::{Form, Outcome};

/// Query in the form in which it is sent.
type Prepared = Result<(Form, Bytes), ClientError>;

/// Answers to one query: the present one, and then each that differs from the last.
///
/// An expiry is a change like a command. Answers come in the order of the log. A watch leaves out
/// those that pass while it is not asked, or within some 20 ms; a [`Feed`](crate::Feed) misses
/// nothing. The query runs again after the log has changed, so keep it short. Watches with equal
/// queries share these runs, if their clients share a session. A switch to a new version may
/// repeat the present answer.
///
/// As a [`Stream`], it ends after an error that is not [retryable](ClientError::is_retryable).
///
/// ```no_run
/// # use quorate::{Client, ClientError, Queryable};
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
    decode: Decode<A>,
}

/// Function that decodes the outcome of a query of this form.
type Decode<A> = fn(&Form, Outcome<Bytes>) -> Outcome<A>;

/// The part of a watch that does not depend on the state machine.
struct Answers {
    members: Arc<Members>,
    query: Result<(Form, Arc<SharedQuery>), ClientError>,
    /// Encodes the query again, once the log has another type of machine.
    prepare: Box<dyn Fn() -> Prepared + Send + Sync>,
    last: Option<Seen>,
    /// Runs from the first poll until the caller takes an answer, or until a final error.
    task: Background<ClientError>,
    offer: Arc<Mutex<Offer>>,
}

/// Result for the next poll of the caller. That may come much later, so the task keeps it current.
#[derive(Default)]
struct Offer {
    /// An answer has the time at which it was last known to be the present one.
    next: Option<Result<(Seen, Instant), ClientError>>,
    caller: Option<Waker>,
}

impl<A> Watch<A> {
    pub(super) fn new(
        members: Arc<Members>,
        query: Prepared,
        prepare: Box<dyn Fn() -> Prepared + Send + Sync>,
        decode: Decode<A>,
    ) -> Self {
        Self {
            answers: Answers {
                query: query.map(|(form, bytes)| (form, members.watched.get(bytes))),
                prepare,
                members,
                last: None,
                task: Background::default(),
                offer: Arc::default(),
            },
            has_ended: false,
            decode,
        }
    }

    /// Waits for the next answer.
    ///
    /// # Errors
    /// As [`Client::read`](crate::Client::read). The watch can be asked again after each.
    ///
    /// # Cancel safety
    /// Safe to cancel: the watch goes on following the log. The next call gets an answer that a
    /// member has given or confirmed within the [`patience`](crate::SessionConfig::patience).
    pub async fn next(&mut self) -> Result<Applied<A>, ClientError> {
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Outcome<A>> {
        let (form, outcome) = ready!(self.answers.poll(context))?;
        Poll::Ready((self.decode)(form, outcome))
    }
}

impl Answers {
    /// Returns the next outcome, with the form that the query had.
    fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(&Form, Outcome<Bytes>), ClientError>> {
        let outcome = loop {
            let outcome = ready!(self.poll_query(context));
            let (form, _) = self.query.as_ref().map_err(Clone::clone)?;
            if !self.members.versions.should_repeat(form, &outcome) {
                break outcome;
            }
            let watched = &self.members.watched;
            self.query = (self.prepare)().map(|(form, bytes)| (form, watched.get(bytes)));
            // Equal bytes may mean another answer now.
            self.last = None;
        };
        let (form, _) = self.query.as_ref().map_err(Clone::clone)?;
        Poll::Ready(Ok((form, outcome)))
    }

    fn poll_query(&mut self, context: &mut Context<'_>) -> Poll<Outcome<Bytes>> {
        let query = Arc::clone(&self.query.as_ref().map_err(Clone::clone)?.1);
        let begin = || {
            self.offer = Arc::default();
            follow(
                Arc::clone(&self.members),
                query,
                self.last.clone(),
                Arc::clone(&self.offer),
            )
        };
        if let Poll::Ready(error) = self.task.poll(context, &steady_runtime(), begin) {
            return Poll::Ready(Err(error?));
        }
        let age_max = self.members.retrying.config().patience;
        let mut offer = lock(&self.offer);
        let next = match offer.next.take() {
            Some(Ok((seen, confirmed_at))) if confirmed_at.elapsed() <= age_max => Ok(seen),
            Some(Err(error)) => Err(error),
            _ => {
                offer.caller = Some(context.waker().clone());
                return Poll::Pending;
            }
        };
        drop(offer);
        self.task = Background::default();
        Poll::Ready(Ok(self.last.insert(next?).0.clone()))
    }
}

/// Offers the present answer whenever it differs from the one that the caller has `taken`. Returns
/// an error that asking again does not mend.
async fn follow(
    members: Arc<Members>,
    query: Arc<SharedQuery>,
    taken: Option<Seen>,
    offer: Arc<Mutex<Offer>>,
) -> ClientError {
    // During an update, only some members send a hash.
    let is_new = |seen: &Seen| {
        taken
            .as_ref()
            .is_none_or(|taken| without_hash(&taken.0.reply) != without_hash(&seen.0.reply))
    };
    let mut last = taken.clone();
    let mut is_offering = false;
    loop {
        let next = match next_answer(&members, &query, last.as_ref(), is_offering).await {
            Ok(seen) => {
                last = Some(seen.clone());
                is_new(&seen).then(|| Ok((seen, Instant::now())))
            }
            Err(error) if error.is_retryable() => Some(Err(error)),
            Err(error) => return error,
        };
        is_offering = next.is_some();
        lock(&offer).next = next;
        if is_offering {
            let caller = lock(&offer).caller.take();
            caller.into_iter().for_each(Waker::wake);
            // A caller who waits ends this task meanwhile.
            sleep(QUERY_GAP).await;
        }
    }
}

/// Returns the answer after a change of the log. If `confirms` is set, it returns the `last`
/// one again when the log has not changed for a while.
async fn next_answer(
    members: &Arc<Members>,
    query: &Arc<SharedQuery>,
    last: Option<&Seen>,
    confirms: bool,
) -> Result<Seen, ClientError> {
    let Some((last, not_before)) = last else {
        return query
            .read_alone(members, Level::OfPolicy, Position::ZERO)
            .await;
    };
    let was_away = not_before.elapsed() > members.retrying.config().patience;
    sleep_until(*not_before).await;
    let mut applied = if confirms {
        members.ask_for_change(last.position).await?
    } else {
        members.until_changed(last.position).await?
    };
    let may_wait = !confirms && !was_away && applied > last.position;
    if may_wait && members.watched.are_compared(query) {
        applied = members.until_different(query, last, applied).await?;
    }
    if applied == last.position {
        Ok((last.clone(), Instant::now()))
    } else if was_away {
        // The member may have applied that change long ago, and be cut off since.
        query.read(members, Level::OfPolicy, applied).await
    } else {
        query.read(members, Level::Local, applied).await
    }
}

impl<A> Stream for Watch<A> {
    type Item = Result<Applied<A>, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let answer = ready!(self.poll(context));
        self.has_ended = answer.as_ref().is_err_and(|error| !error.is_retryable());
        Poll::Ready(Some(answer))
    }
}

impl<A> fmt::Debug for Watch<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
