//! Requests that are repeated through one member after another, until their outcome is known.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, NodeId, RequestError, Rng, SessionError, SessionId};
use tokio::runtime::{Handle, Id};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::log::numbers::{Number, Sessions};
use crate::runtime::clock::deadline_after;
use crate::runtime::lock;
use crate::runtime::system::random;
use crate::runtime::tasks::boxed;
use crate::{Applied, SessionConfig};

/// Number of requests in a row that are dropped at one member, after which the next is asked first.
const ABANDONED_MAX: usize = 3;
const EXPIRED: RequestError = RequestError::Session(SessionError::Expired);
/// Error of a request that got no answer, and has had no effect that matters.
pub const NO_ANSWER: RequestError = RequestError::NotLeader {
    leader: None,
    epoch: Epoch {
        round: 0,
        node: NodeId::ZERO,
    },
};
/// First pause before the next member is asked, if one cannot serve at the moment.
pub const PAUSE: Duration = Duration::from_millis(20);
/// Longest such pause. It is short, because it delays the first request after an election.
const PAUSE_MAX: Duration = Duration::from_millis(160);
/// Longest pause that grows from refusals for overload, without its jitter.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Kind of a request, for the choice of a member.
#[derive(Clone, Copy)]
pub enum Access {
    /// A request that changes nothing.
    Read,
    /// A request that may change the state.
    Write,
}

/// A member that takes the requests of a session, in this process or in another one.
pub trait Endpoint: Send + Sync + 'static {
    /// Reply to a command.
    type Reply;

    /// Returns `false` for a place in the list that no member takes at present.
    fn is_present(&self) -> bool {
        true
    }

    /// Returns `false` if requests should begin at another member, because this one is not heard.
    fn is_reachable(&self) -> bool {
        true
    }

    /// Returns the place in the list at which a request begins. Default: where the last has ended.
    fn first(&self, _: Access) -> Option<usize> {
        None
    }

    /// Opens a session that ends after `ttl` without a command.
    fn open(&self, ttl: Duration) -> impl Future<Output = Result<SessionId, RequestError>> + Send;

    /// Ends a session.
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
pub struct Retrying<E> {
    shared: Arc<Shared<E>>,
    /// At most one for each runtime, because the runtime of another caller may stand still.
    openings: Mutex<Vec<Opening>>,
}

/// The part of a client that its tasks use, too.
struct Shared<E> {
    members: Vec<E>,
    config: SessionConfig,
    /// Index of the member that has answered last, which is asked first.
    preferred: AtomicUsize,
    /// Number of requests that have ended without an answer since.
    abandoned: AtomicUsize,
    sessions: Sessions,
}

/// Task that opens a session. It goes on if the command that has begun it is paused or dropped.
struct Opening {
    runtime: Id,
    /// Closes at the end of the task, with its error if it has failed.
    failure: watch::Receiver<Option<RequestError>>,
    _task: JoinSet<()>,
}

/// Repeated attempts at one request, each through another member.
struct Attempts<'a, E> {
    of: &'a Shared<E>,
    until: Instant,
    /// Time to wait for one member. It doubles after each round in which one was too slow.
    timeout: Duration,
    /// `true` if an attempt ends by itself once its member is too slow.
    is_self_timed: bool,
    /// `true` if a member was too slow in this round.
    was_slow: bool,
    /// Number of the attempts that have failed in this round.
    failed: u16,
    /// Number of the rounds through all members.
    rounds: u8,
    /// Number of the refusals for overload.
    refusals: u8,
    /// Index of the member for the next attempt.
    next: usize,
    /// Number of members in a row that have stopped.
    stopped: usize,
    /// Set once the outcome of an attempt is unknown.
    maybe: bool,
    /// Index of the first member that was asked, until any has given a final answer.
    unanswered: Option<u16>,
}

impl<E: Endpoint> Retrying<E> {
    /// Creates a session that opens with its first command.
    pub fn new(members: Vec<E>, config: SessionConfig) -> Self {
        Self {
            shared: Arc::new(Shared {
                members,
                config,
                preferred: AtomicUsize::new(0),
                abandoned: AtomicUsize::new(0),
                sessions: Sessions::new(config.ttl),
            }),
            openings: Mutex::default(),
        }
    }

    /// Returns the members through which it sends.
    pub fn members(&self) -> &[E] {
        &self.shared.members
    }

    /// Returns its settings.
    pub fn config(&self) -> &SessionConfig {
        &self.shared.config
    }

    /// Returns the id of the present session.
    pub fn session(&self) -> SessionId {
        self.shared.sessions.last_id()
    }

    pub(crate) async fn open(&self) -> Result<(), RequestError> {
        self.shared
            .open(deadline_after(self.config().deadline))
            .await
    }

    /// Applies a command exactly once.
    pub async fn apply(
        &self,
        version: u16,
        command: Bytes,
    ) -> Result<Applied<E::Reply>, RequestError> {
        let mut attempts = self.shared.attempts(Access::Write)?;
        loop {
            // Rare waits are boxed, because the future of each command is moved and allocated.
            let mut number = match self.shared.sessions.try_take() {
                Some(number) => number,
                None => Box::pin(self.wait_for_number(&mut attempts)).await?,
            };
            match attempts.apply(&mut number, version, &command).await {
                // The members will never apply this number.
                Err(RequestError::Session(SessionError::Expired | SessionError::Forgotten)) => {
                    attempts.check_deadline(NO_ANSWER)?;
                }
                outcome => return outcome,
            }
        }
    }

    /// Waits for a session, and for a free number in it.
    async fn wait_for_number(
        &self,
        attempts: &mut Attempts<'_, E>,
    ) -> Result<Number<'_>, RequestError> {
        let until = attempts.until;
        let mut last_failure = NO_ANSWER;
        let mut opened = 0;
        loop {
            // If the `ttl` is shorter than two round trips, even a new session looks idle.
            let number = timeout_at(until, self.shared.sessions.take(opened >= 2)).await;
            attempts.check_deadline(last_failure)?;
            if let Ok(Some(number)) = number {
                attempts.next = self.shared.first(Access::Write)?;
                return Ok(number);
            }
            let (mut failure, is_own) = self.opening(until);
            let ended = timeout_at(until, failure.changed()).await;
            ended.map(drop).map_err(|_| last_failure)?;
            let failure = *failure.borrow();
            match failure {
                Some(failure) if is_own || !failure.is_retryable() => return Err(failure),
                // That task had the deadline of another command.
                Some(failure) => last_failure = failure,
                None => opened += 1,
            }
        }
    }

    /// Returns [`Opening::failure`] for this runtime, and `true` if this call has begun the task.
    fn opening(&self, until: Instant) -> (watch::Receiver<Option<RequestError>>, bool) {
        let runtime = Handle::current().id();
        let mut openings = lock(&self.openings);
        openings.retain(|opening| matches!(opening.failure.has_changed(), Ok(false)));
        if let Some(opening) = openings.iter().find(|opening| opening.runtime == runtime) {
            return (opening.failure.clone(), false);
        }
        let (sender, failure) = watch::channel(None);
        let shared = Arc::clone(&self.shared);
        let mut task = JoinSet::new();
        task.spawn(boxed(async move {
            if !shared.sessions.has_current() {
                sender.send_replace(shared.open(until).await.err());
            }
        }));
        openings.push(Opening {
            runtime,
            failure: failure.clone(),
            _task: task,
        });
        (failure, true)
    }

    /// Repeats a request that changes nothing, and waits `timeout` for each member.
    pub async fn read<'a, T, F>(
        &'a self,
        timeout: Duration,
        ask: impl Fn(&'a E) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut attempts = self.shared.attempts(Access::Read)?;
        attempts.timeout = timeout;
        attempts.repeat(|member, _| ask(member)).await
    }

    /// Does the same for a request that may run for long. `ask` gets the time after which it has to
    /// give up on a member that shows no sign of work.
    pub async fn read_slowly<'a, T, F>(
        &'a self,
        ask: impl Fn(&'a E, Duration) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut attempts = self.shared.attempts(Access::Read)?;
        attempts.is_self_timed = true;
        attempts.repeat(ask).await
    }

    /// Closes the sessions that no command uses.
    pub async fn close(&self) -> Result<(), RequestError> {
        for session in self.shared.sessions.take_unused() {
            let mut attempts = self.shared.attempts(Access::Write)?;
            match attempts.repeat(|member, _| member.close(session)).await {
                Ok(()) | Err(RequestError::Session(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}

impl<E: Endpoint> Shared<E> {
    /// Opens a session for new commands.
    async fn open(&self, until: Instant) -> Result<(), RequestError> {
        let mut attempts = self.attempts(Access::Write)?;
        attempts.until = until;
        // If an attempt opens a session without an answer, that one expires.
        let open = |member, _| async move {
            let asked_at = Instant::now();
            Ok((E::open(member, self.config.ttl).await?, asked_at))
        };
        loop {
            let (session, asked_at) = attempts.repeat(open).await?;
            // Commands with former numbers may have reached a session that has a former id.
            if !self.sessions.forget_namesake(session) {
                self.sessions.add(session, asked_at);
                return Ok(());
            }
        }
    }

    /// Returns the index of the member at which a request begins.
    fn first(&self, access: Access) -> Result<usize, RequestError> {
        let any = self.members.first().ok_or(RequestError::Stopped)?;
        Ok(any.first(access).unwrap_or_else(|| {
            let preferred = self.preferred.load(Ordering::Relaxed);
            let mut all = (preferred..self.members.len()).chain(0..preferred);
            all.find(|at| self.members[*at].is_reachable())
                .unwrap_or(preferred)
        }))
    }

    fn attempts(&self, access: Access) -> Result<Attempts<'_, E>, RequestError> {
        Ok(Attempts {
            of: self,
            until: deadline_after(self.config.deadline),
            timeout: self.config.patience,
            is_self_timed: false,
            was_slow: false,
            failed: 0,
            rounds: 0,
            refusals: 0,
            next: self.first(access)?,
            stopped: 0,
            maybe: false,
            unanswered: None,
        })
    }
}

impl<E> Drop for Attempts<'_, E> {
    /// Turns to the next member for callers who give up before an attempt can time out.
    fn drop(&mut self) {
        let of = self.of;
        if let Some(member) = self.unanswered
            && of.abandoned.fetch_add(1, Ordering::Relaxed) + 1 >= ABANDONED_MAX
        {
            of.prefer((usize::from(member) + 1) % of.members.len());
        }
    }
}

impl<E> Shared<E> {
    fn prefer(&self, member: usize) {
        // A needless store would take the cache line from all other processors.
        if self.preferred.load(Ordering::Relaxed) != member {
            self.preferred.store(member, Ordering::Relaxed);
        }
        if self.abandoned.load(Ordering::Relaxed) != 0 {
            self.abandoned.store(0, Ordering::Relaxed);
        }
    }
}

impl<'a, E: Endpoint> Attempts<'a, E> {
    fn member(&self) -> &'a E {
        &self.of.members[self.next]
    }

    /// Repeats a command under one number.
    async fn apply(
        &mut self,
        number: &mut Number<'_>,
        version: u16,
        command: &Bytes,
    ) -> Result<Applied<E::Reply>, RequestError> {
        loop {
            let apply = |member: &'a E, _| member.apply(number.place, version, command.clone());
            let failure = match self.wait_for(apply).await {
                Ok(applied) => {
                    number.is_applied = true;
                    return Ok(applied);
                }
                Err(failure) => failure,
            };
            self.maybe |= failure == RequestError::Unknown;
            self.maybe &= failure != RequestError::SUPERSEDED;
            if failure == EXPIRED {
                number.on_expired();
            }
            self.after(failure).await?;
            if !number.may_repeat(self.maybe) {
                return Err(self.final_error(EXPIRED));
            }
        }
    }

    /// Repeats a request that does no harm if it is carried out twice.
    async fn repeat<T, F>(&mut self, ask: impl Fn(&'a E, Duration) -> F) -> Result<T, RequestError>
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
    async fn wait_for<T, F>(
        &mut self,
        ask: impl FnOnce(&'a E, Duration) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        self.unanswered.get_or_insert(self.next as u16);
        let timeout_ends = deadline_after(self.timeout);
        let until = if self.is_self_timed {
            self.until
        } else {
            self.until.min(timeout_ends)
        };
        let answer = timeout_at(until, ask(self.member(), self.timeout)).await;
        let answer = answer.unwrap_or(Err(RequestError::Unknown));
        self.was_slow |= answer.is_err() && timeout_ends <= Instant::now();
        let answer = answer?;
        self.unanswered = None;
        self.of.prefer(self.next);
        Ok(answer)
    }

    /// Prepares the next attempt after `failure`, or returns the final error.
    async fn after(&mut self, failure: RequestError) -> Result<(), RequestError> {
        let members = &self.of.members;
        let count = || members.iter().filter(|it| it.is_present()).count();
        self.stopped = match failure {
            RequestError::Stopped => self.stopped + 1,
            _ => 0,
        };
        // A caller gives up for good after `Stopped`, so all members must have said that.
        let others_may_run = (1..count()).contains(&self.stopped);
        let failure = if others_may_run { NO_ANSWER } else { failure };
        let wait = match failure {
            _ if others_may_run => Some(Duration::ZERO),
            RequestError::Overloaded { retry_after } => Some(self.back_off(retry_after)),
            RequestError::NotLeader { .. }
            | RequestError::NoRoom
            | RequestError::TooStale { .. }
            | RequestError::NotApplied { .. }
            | RequestError::Unknown => Some(doubled(PAUSE, self.rounds).min(PAUSE_MAX)),
            RequestError::Stopped | RequestError::TooLarge { .. } | RequestError::Session(_) => {
                self.unanswered = None;
                None
            }
        };
        let is_in_time = |wait: &Duration| {
            // An overloaded member is slow, too. Cut short, the attempt would end as unknown.
            let is_overloaded = matches!(failure, RequestError::Overloaded { .. });
            let needed = if is_overloaded {
                BACKOFF_MAX / 2
            } else {
                Duration::ZERO
            };
            deadline_after(wait.saturating_add(needed.min(*wait))) < self.until
        };
        let Some(wait) = wait.filter(is_in_time) else {
            return Err(self.final_error(failure));
        };
        self.failed += 1;
        if usize::from(self.failed) >= count() {
            self.end_round();
        }
        let mut later = (self.next + 1..members.len()).chain(0..=self.next);
        self.next = later.find(|at| members[*at].is_present()).unwrap_or(0);
        sleep(wait).await;
        self.check_deadline(failure)
    }

    /// Returns the pause after a refusal for overload. Callers that were refused together must not
    /// come back together, and each further refusal costs the members time that they lack.
    fn back_off(&mut self, retry_after: Duration) -> Duration {
        let pause = doubled(retry_after, self.refusals).min(BACKOFF_MAX);
        self.refusals = self.refusals.saturating_add(1);
        let jitter = Rng::new(random()).duration(Duration::ZERO, pause / 2);
        retry_after.max(pause).saturating_add(jitter)
    }

    fn end_round(&mut self) {
        self.failed = 0;
        self.rounds = self.rounds.saturating_add(1);
        if std::mem::take(&mut self.was_slow) {
            self.timeout = self.timeout.saturating_mul(2);
        }
    }

    /// Fails if the deadline has passed, as it may while the future is not polled. A command that
    /// was sent now would only end as unknown.
    fn check_deadline(&self, failure: RequestError) -> Result<(), RequestError> {
        if Instant::now() < self.until {
            Ok(())
        } else {
            Err(self.final_error(failure))
        }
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

fn doubled(time: Duration, times: u8) -> Duration {
    time.saturating_mul(2_u32.saturating_pow(times.into()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::VecDeque;

    use futures_util::FutureExt;
    use quorate_core::Position;

    use super::*;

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
            let id = lock(&self.ids).pop_front().expect("an id");
            sleep(PAUSE / 10).await;
            Ok(SessionId(id))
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
        assert_eq!(*lock(&client.members()[0].calls), calls);
    }

    #[tokio::test(start_paused = true)]
    async fn a_number_is_not_repeated_in_a_later_session_with_the_same_id() {
        let client = client_with_ids(&[1, 2, 1]);
        client.open().await.unwrap();
        let apply = |command: &'static str| client.apply(0, command.into());
        // Both sessions expire while the other two commands pause before their second attempts.
        let expire = async { apply("expires").await.and(apply("expires again").await) };
        let (unknown, refused, expired) =
            tokio::join!(biased; apply("unknown"), apply("refused"), expire);
        assert_eq!(unknown.err(), Some(RequestError::Unknown));
        assert!(refused.is_ok() && expired.is_ok());
        let again = [("expires again".into(), 1, 1), ("refused".into(), 1, 2)];
        assert_eq!(lock(&client.members()[0].calls)[5..], again);
    }

    /// Applies a command, and returns its session and its number.
    async fn place_of(client: &Retrying<Forgetful>, command: &'static str) -> (u64, u64) {
        client.apply(0, command.into()).await.unwrap();
        let (_, session, sequence) = *lock(&client.members()[0].calls).last().unwrap();
        (session, sequence)
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_sent_in_a_session_that_may_expire_or_is_closed() {
        let client = client_with_ids(&[1, 2, 3, 4]);
        for sequence in 1..5 {
            assert_eq!(place_of(&client, "busy").await, (1, sequence));
            sleep(Duration::from_secs(20)).await;
        }
        let mut refused = Box::pin(place_of(&client, "refused"));
        assert!((&mut refused).now_or_never().is_none());
        sleep(Duration::from_secs(20)).await;
        assert_eq!(refused.await, (2, 1));
        sleep(Duration::from_secs(59)).await;
        assert_eq!(place_of(&client, "quiet").await, (3, 1));
        client.close().await.unwrap();
        assert_eq!(place_of(&client, "closed").await, (4, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn paused_commands_keep_their_numbers_and_need_only_one_more_session() {
        let client = client_with_ids(&[1, 2]);
        client.open().await.unwrap();
        for _ in 0..4 {
            lock(&client.members()[0].calls).clear();
            let mut paused = Box::pin(place_of(&client, "unknown"));
            assert!((&mut paused).now_or_never().is_none());
            let (_, session, sequence) = lock(&client.members()[0].calls)[0];
            for _ in 0..2000 {
                place_of(&client, "other").await;
            }
            assert_eq!(paused.await, (session, sequence));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn paused_and_dropped_commands_share_the_opening_of_a_session() {
        let client = client_with_ids(&[1]);
        assert!(place_of(&client, "dropped").now_or_never().is_none());
        let mut paused = Box::pin(client.apply(0, "paused".into()));
        assert!((&mut paused).now_or_never().is_none());
        assert_eq!(place_of(&client, "other").await, (1, 1));
        sleep(client.config().deadline).await;
        assert_eq!(paused.await.err(), Some(NO_ANSWER));
    }

    #[tokio::test(start_paused = true)]
    async fn the_patience_grows_until_a_slow_member_can_answer() {
        let client = client_with_ids(&[]);
        let patience = client.config().patience;
        let began = Instant::now();
        let read = client.read(patience, |_| sleep(patience * 3).map(Ok));
        assert_eq!(read.await, Ok(()));
        assert_eq!(began.elapsed(), patience * (1 + 2 + 3) + PAUSE * (1 + 2));
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_with_each_refusal_and_the_call_ends_as_refused() {
        let client = client_with_ids(&[]);
        let refusal = RequestError::Overloaded { retry_after: PAUSE };
        let times = Mutex::new(Vec::new());
        let read = client.read(Duration::MAX, |_| async {
            lock(&times).push(Instant::now());
            Err::<(), _>(refusal)
        });
        assert_eq!(read.await, Err(refusal));
        let times = lock(&times);
        assert!(times.len() > 8);
        for (pair, count) in times.windows(2).zip(0..) {
            let least = doubled(PAUSE, count).min(BACKOFF_MAX);
            let pause = pair[1] - pair[0];
            assert!(least <= pause && pause < least * 2, "{count}: {pause:?}");
        }
    }

    fn client_of_two_members() -> Retrying<Forgetful> {
        let member = |id| Forgetful {
            ids: Mutex::new([id].into()),
            calls: Mutex::default(),
        };
        Retrying::new(vec![member(1), member(2)], SessionConfig::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_as_stopped_only_if_all_members_have_said_so() {
        let client = client_of_two_members();
        let deadline = client.config().deadline;
        for (time, expected) in [
            (Duration::ZERO, RequestError::Stopped),
            (deadline, NO_ANSWER),
        ] {
            let read = client.read(Duration::MAX, |_| async move {
                sleep(time).await;
                Err::<(), _>(RequestError::Stopped)
            });
            assert_eq!(read.await, Err(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn short_timeouts_leave_a_member_that_never_answers() {
        let client = client_of_two_members();
        let read = || {
            client.read(Duration::MAX, |member| async {
                if lock(&member.ids)[0] == 1 {
                    std::future::pending::<()>().await;
                }
                Ok(())
            })
        };
        let answered = (0..10).filter_map(|_| read().now_or_never()).count();
        assert_eq!(answered, 10 - ABANDONED_MAX);
    }
}
