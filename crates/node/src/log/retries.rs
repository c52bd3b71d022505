//! Requests that are repeated through one member after another, until their outcome is known.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, NodeId, RequestError, SessionError, SessionId, SessionLimits};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::runtime::clock::deadline_after;
use crate::{Applied, SessionConfig};

/// Id of a session that is not open yet. Real ones begin at 1.
const UNOPENED: SessionId = SessionId(0);
/// [`Numbers::serial`] before the first session is open.
const NO_SERIAL: u64 = 0;
/// Error of a request that got no answer, and has had no effect that matters.
pub(crate) const NO_ANSWER: RequestError = RequestError::NotLeader {
    leader: None,
    epoch: Epoch {
        round: 0,
        node: NodeId::ZERO,
    },
};
/// Pause before the next member is asked, if one cannot serve at the moment.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// Kind of a request, for the choice of a member.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A member that takes the requests of a session, in this process or in another one.
pub(crate) trait Endpoint: Sync {
    type Reply;

    /// Returns `false` for a place in the list that no member takes at present.
    fn is_present(&self) -> bool {
        true
    }

    /// Returns the place in the list at which a request begins. Default: where the last has ended.
    fn first(&self, _: Access) -> Option<usize> {
        None
    }

    fn open(&self, ttl: Duration) -> impl Future<Output = Result<SessionId, RequestError>> + Send;

    fn close(&self, session: SessionId) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Proposes a command that needs `version` to be in force.
    fn apply(
        &self,
        place: (SessionId, u64, u64),
        version: u16,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Self::Reply>, RequestError>> + Send;
}

/// The members that a client asks, and its session.
pub(crate) struct Retrying<E> {
    members: Vec<E>,
    config: SessionConfig,
    /// Index of the member that has answered last, which is asked first.
    preferred: AtomicUsize,
    numbers: Mutex<Numbers>,
    /// Held while the session is opened.
    opening: tokio::sync::Mutex<()>,
}

/// Command numbers of a session.
#[derive(Debug)]
struct Numbers {
    session: SessionId,
    /// Counts the sessions that this client has opened. Their ids do not tell them apart, because a
    /// log that has lost entries can give out an id again.
    serial: u64,
    /// Number up to which all outcomes are known.
    settled: u64,
    /// For each later number that was taken, `true` while its outcome is unknown.
    open: VecDeque<bool>,
    /// One permit for each further number whose reply the members can keep beside the lowest open one.
    window: Arc<Semaphore>,
}

/// Number assigned to a command.
struct Number<'a> {
    numbers: &'a Mutex<Numbers>,
    session: SessionId,
    /// [`Numbers::serial`] of that session.
    serial: u64,
    sequence: u64,
    /// Number up to which the client needed no more replies when it took this one.
    received: u64,
}

/// Repeated attempts at one request, each through another member.
struct Attempts<'a, E> {
    of: &'a Retrying<E>,
    until: Instant,
    /// Time to wait for one member.
    timeout: Duration,
    /// Index of the member for the next attempt.
    next: usize,
    /// Number of members in a row that have stopped.
    stopped: usize,
    /// Set once the outcome of an attempt is unknown.
    maybe: bool,
}

impl<E: Endpoint> Retrying<E> {
    pub(crate) fn new(members: Vec<E>, config: SessionConfig) -> Self {
        Self {
            members,
            config,
            preferred: AtomicUsize::new(0),
            numbers: Mutex::new(Numbers::of(UNOPENED, NO_SERIAL)),
            opening: tokio::sync::Mutex::new(()),
        }
    }

    pub(crate) fn members(&self) -> &[E] {
        &self.members
    }

    pub(crate) const fn config(&self) -> &SessionConfig {
        &self.config
    }

    pub(crate) fn session(&self) -> SessionId {
        lock(&self.numbers).session
    }

    pub(crate) async fn open(&self) -> Result<(), RequestError> {
        self.renew(NO_SERIAL, &mut self.attempts(Access::Write)?)
            .await
    }

    /// Applies a command exactly once.
    pub(crate) async fn apply(
        &self,
        version: u16,
        command: Bytes,
    ) -> Result<Applied<E::Reply>, RequestError> {
        let mut attempts = self.attempts(Access::Write)?;
        let mut expired = NO_SERIAL;
        loop {
            let number = match Numbers::try_take(&self.numbers, expired) {
                Some(number) => number,
                // Rare waits are boxed, because the future of each command is moved and allocated.
                None => Box::pin(self.wait_for_number(expired, &mut attempts)).await?,
            };
            match attempts.apply(&number, version, &command).await {
                Err(RequestError::Session(SessionError::Expired)) => expired = number.serial,
                // The members dropped the replies up to this number to save memory, and will never apply it.
                Err(RequestError::Session(SessionError::Forgotten)) => {}
                outcome => return outcome,
            }
        }
    }

    /// Waits for a session with a later serial than `expired`, and for a free number in it.
    async fn wait_for_number(
        &self,
        expired: u64,
        attempts: &mut Attempts<'_, E>,
    ) -> Result<Number<'_>, RequestError> {
        self.renew(expired, attempts).await?;
        let number = timeout_at(attempts.until, Numbers::take(&self.numbers)).await;
        number.map_err(|_| NO_ANSWER)
    }

    /// Repeats a request that changes nothing, and waits `timeout` for each member.
    pub(crate) async fn read<'a, T, F>(
        &'a self,
        timeout: Duration,
        ask: impl Fn(&'a E) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut attempts = self.attempts(Access::Read)?;
        attempts.timeout = timeout;
        attempts.repeat(ask).await
    }

    pub(crate) async fn close(&self) -> Result<(), RequestError> {
        let session = self.session();
        if session == UNOPENED {
            return Ok(());
        }
        match self
            .attempts(Access::Write)?
            .repeat(|member| member.close(session))
            .await
        {
            Ok(()) | Err(RequestError::Session(_)) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Opens a new session in place of that with the serial `expired`, unless another task has done so.
    async fn renew(
        &self,
        expired: u64,
        attempts: &mut Attempts<'_, E>,
    ) -> Result<(), RequestError> {
        let is_due = || lock(&self.numbers).serial == expired;
        if !is_due() {
            return Ok(());
        }
        let _opening = self.opening.lock().await;
        if is_due() {
            // If an attempt opens a session without an answer, that one expires.
            let open = |member| E::open(member, self.config.ttl);
            let mut session = attempts.repeat(open).await?;
            // Commands with the former numbers may have reached a session that has the former id.
            if session == self.session() {
                session = attempts.repeat(open).await?;
            }
            let numbers = Numbers::of(session, expired + 1);
            let former = std::mem::replace(&mut *lock(&self.numbers), numbers);
            former.window.close();
        }
        Ok(())
    }

    fn attempts(&self, access: Access) -> Result<Attempts<'_, E>, RequestError> {
        let first = self
            .members
            .first()
            .ok_or(RequestError::Stopped)?
            .first(access);
        Ok(Attempts {
            of: self,
            until: deadline_after(self.config.deadline),
            timeout: self.config.patience,
            next: first.unwrap_or_else(|| self.preferred.load(Ordering::Relaxed)),
            stopped: 0,
            maybe: false,
        })
    }
}

impl<'a, E: Endpoint> Attempts<'a, E> {
    fn member(&self) -> &'a E {
        &self.of.members[self.next]
    }

    /// Repeats a command under one number.
    async fn apply(
        &mut self,
        number: &Number<'_>,
        version: u16,
        command: &Bytes,
    ) -> Result<Applied<E::Reply>, RequestError> {
        let place = (number.session, number.sequence, number.received);
        loop {
            let apply = |member: &'a E| member.apply(place, version, command.clone());
            let outcome = self.wait_for(apply).await;
            match outcome {
                Ok(applied) => return Ok(applied),
                Err(failure) => {
                    self.maybe |= failure == RequestError::Unknown;
                    self.after(failure).await?;
                    // If a later session gets the same id, this number belongs to another command.
                    if lock(number.numbers).serial != number.serial {
                        return Err(self.final_error(RequestError::Session(SessionError::Expired)));
                    }
                }
            }
        }
    }

    /// Repeats a request that does no harm if it is carried out twice.
    async fn repeat<T, F>(&mut self, ask: impl Fn(&'a E) -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        loop {
            let failure = match self.wait_for(&ask).await {
                Ok(answer) => return Ok(answer),
                Err(RequestError::Unknown) => NO_ANSWER,
                Err(failure) => failure,
            };
            self.after(failure).await?;
        }
    }

    /// Waits for the answer of one member.
    async fn wait_for<T, F>(&self, ask: impl FnOnce(&'a E) -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let until = self.until.min(deadline_after(self.timeout));
        let answer = timeout_at(until, ask(self.member())).await;
        let answer = answer.unwrap_or(Err(RequestError::Unknown))?;
        // A needless store would take the cache line from all other processors.
        if self.of.preferred.load(Ordering::Relaxed) != self.next {
            self.of.preferred.store(self.next, Ordering::Relaxed);
        }
        Ok(answer)
    }

    /// Prepares the next attempt after `failure`, or returns the final error.
    async fn after(&mut self, failure: RequestError) -> Result<(), RequestError> {
        let members = &self.of.members;
        let count = members.iter().filter(|it| it.is_present()).count();
        self.stopped = match failure {
            RequestError::Stopped => self.stopped + 1,
            _ => 0,
        };
        let wait = match failure {
            RequestError::Overloaded { retry_after } => Some(retry_after),
            RequestError::NotLeader { .. }
            | RequestError::NoRoom
            | RequestError::TooStale { .. }
            | RequestError::NotApplied { .. }
            | RequestError::Unknown => Some(PAUSE),
            // Gives up only once all members have stopped.
            RequestError::Stopped if self.stopped < count => Some(Duration::ZERO),
            RequestError::Stopped | RequestError::TooLarge { .. } | RequestError::Session(_) => {
                None
            }
        };
        let Some(wait) = wait.filter(|wait| deadline_after(*wait) < self.until) else {
            return Err(self.final_error(failure));
        };
        let mut later = (self.next + 1..members.len()).chain(0..=self.next);
        self.next = later.find(|at| members[*at].is_present()).unwrap_or(0);
        sleep(wait).await;
        Ok(())
    }

    /// Returns the error of a request whose last attempt has ended with `failure`.
    const fn final_error(&self, failure: RequestError) -> RequestError {
        if self.maybe {
            RequestError::Unknown
        } else {
            failure
        }
    }
}

impl Numbers {
    fn of(session: SessionId, serial: u64) -> Self {
        Self {
            session,
            serial,
            settled: 0,
            open: VecDeque::new(),
            window: Arc::new(Semaphore::new(SessionLimits::default().replies)),
        }
    }

    /// Takes a number if one is free, unless the session has the serial `expired`.
    fn try_take(numbers: &Mutex<Self>, expired: u64) -> Option<Number<'_>> {
        let mut this = lock(numbers);
        if this.serial == expired {
            return None;
        }
        this.window.try_acquire().ok()?.forget();
        Some(this.assign(numbers))
    }

    /// Returns the next number. The caller has taken its permit.
    fn assign<'a>(&mut self, numbers: &'a Mutex<Self>) -> Number<'a> {
        self.open.push_back(true);
        Number {
            numbers,
            session: self.session,
            serial: self.serial,
            sequence: self.settled + self.open.len() as u64,
            received: self.settled,
        }
    }

    async fn take(numbers: &Mutex<Self>) -> Number<'_> {
        loop {
            let window = Arc::clone(&lock(numbers).window);
            let permit = window.acquire().await;
            let mut this = lock(numbers);
            // Otherwise, another session was opened meanwhile.
            if let Some(permit) = permit.ok().filter(|_| Arc::ptr_eq(&window, &this.window)) {
                permit.forget();
                return this.assign(numbers);
            }
        }
    }
}

impl Drop for Number<'_> {
    /// Releases the number: its outcome is known, or the client no longer waits for it.
    fn drop(&mut self) {
        let mut numbers = lock(self.numbers);
        if numbers.serial == self.serial {
            let index = self.sequence - (numbers.settled + 1);
            numbers.open[index as usize] = false;
            let freed = numbers.open.iter().take_while(|is_open| !**is_open).count();
            numbers.open.drain(..freed);
            numbers.settled += freed as u64;
            numbers.window.add_permits(freed);
        }
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use quorate_core::Position;

    use super::*;

    #[test]
    fn a_number_waits_until_the_members_could_keep_its_reply() {
        let numbers = Mutex::new(Numbers::of(SessionId(1), 1));
        let take =
            || match pin!(Numbers::take(&numbers)).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(number) => Some(number),
                Poll::Pending => None,
            };
        let first = take();
        assert_eq!(std::iter::from_fn(take).take(5000).count(), 1023);
        drop(first);
        let next: Vec<_> = std::iter::from_fn(take).take(5000).collect();
        assert_eq!((next.len(), next[0].sequence), (1024, 1025));
    }

    /// A log that loses its sessions. A command names how its first attempt ends.
    struct Forgetful {
        /// Ids that it gives out, in this order.
        ids: Mutex<VecDeque<u64>>,
        /// Each command that has arrived, with its session and its number.
        calls: Mutex<Vec<(Bytes, u64, u64)>>,
    }

    fn client_with_ids(ids: &[u64]) -> Retrying<Forgetful> {
        let log = Forgetful {
            ids: Mutex::new(ids.iter().copied().collect()),
            calls: Mutex::default(),
        };
        Retrying::new(vec![log], SessionConfig::default())
    }

    impl Endpoint for Forgetful {
        type Reply = ();

        async fn open(&self, _: Duration) -> Result<SessionId, RequestError> {
            Ok(SessionId(lock(&self.ids).pop_front().expect("an id")))
        }

        async fn close(&self, _: SessionId) -> Result<(), RequestError> {
            Ok(())
        }

        async fn apply(
            &self,
            (session, sequence, _): (SessionId, u64, u64),
            _: u16,
            command: Bytes,
        ) -> Result<Applied<()>, RequestError> {
            let is_first = !lock(&self.calls).iter().any(|call| call.0 == command);
            lock(&self.calls).push((command.clone(), session.0, sequence));
            match (&command[..], is_first) {
                (b"unknown", true) => Err(RequestError::Unknown),
                (b"refused", true) => Err(NO_ANSWER),
                (b"expires" | b"expires again", true) => {
                    Err(RequestError::Session(SessionError::Expired))
                }
                _ => Ok(Applied {
                    position: Position::ZERO,
                    reply: (),
                }),
            }
        }
    }

    #[tokio::test]
    async fn a_session_with_the_id_of_the_expired_one_is_not_used() {
        let client = client_with_ids(&[1, 1, 2]);
        assert!(client.apply(0, "expires".into()).await.is_ok());
        let calls = [("expires".into(), 1, 1), ("expires".into(), 2, 1)];
        assert_eq!(*lock(&client.members[0].calls), calls);
    }

    #[tokio::test(start_paused = true)]
    async fn a_number_is_not_repeated_in_a_later_session_with_the_same_id() {
        let client = client_with_ids(&[1, 2, 1]);
        let apply = |command: &'static str| client.apply(0, command.into());
        // Both sessions expire while the other two commands pause before their second attempts.
        let expire = async { apply("expires").await.and(apply("expires again").await) };
        let (unknown, refused, expired) =
            tokio::join!(biased; apply("unknown"), apply("refused"), expire);
        assert_eq!(unknown.err(), Some(RequestError::Unknown));
        assert!(refused.is_ok() && expired.is_ok());
        let again = [("expires again".into(), 1, 1), ("refused".into(), 1, 2)];
        assert_eq!(lock(&client.members[0].calls)[5..], again);
    }

    #[test]
    fn a_number_frees_none_of_a_later_session_with_the_same_id() {
        let numbers = Mutex::new(Numbers::of(SessionId(1), 1));
        let take = || Numbers::try_take(&numbers, NO_SERIAL).expect("a free number");
        let former = take();
        *lock(&numbers) = Numbers::of(SessionId(1), 2);
        let _open = take();
        drop(former);
        assert_eq!(take().received, 0);
    }
}
