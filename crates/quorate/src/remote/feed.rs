//! The feed of changes, read on a member or through a client.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use quorate_core::parts::{cross, split_version};
use quorate_core::{Position, ReadLevel, RequestError, StateMachine, Timestamp, TypedStateMachine};
use quorate_engine::HistoryId;
use quorate_node::runtime::background::{Background, steady_runtime};
use quorate_node::{Applied, Node};
use quorate_replica::AppliedCommands;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::Client;
use crate::remote::ClientError;
use crate::remote::former::decode_logged;

/// Applied commands from a log index on: in order, and each once.
///
/// The feed reads the log when it is asked, so a slow reader costs the member nothing. Behind the log
/// it reads the entries on disk, which weigh about as much as the state. Log indexes
/// are the same on all members. To continue after a restart, or on another member, store
/// [`Feed::cursor`] together with the effects of the commands, and pass it to [`Feed::resume_at_node`]
/// or [`Client::resume_feed`](crate::Client::resume_feed). Indexes without an applied command
/// are left out, and a change by [`advance`](StateMachine::advance) has no command.
///
/// A log that loses acknowledged writes, in memory or in a promotion, gives their indexes to other
/// commands. A feed that has returned a lost one fails with [`FeedError::Lost`] once the log is
/// that long again, unless the member has dropped the entry just before the feed's position.
///
/// As a [`Stream`], it ends after an error that asking again does not mend, until
/// [`Feed::skip_to_state`] is called.
///
/// ```no_run
/// # use quorate::{Position, TypedStateMachine};
/// # use quorate::{Feed, FeedError, Node};
/// # async fn run<Jobs: TypedStateMachine>(node: Node<Jobs>) -> Result<(), FeedError> {
/// let mut feed = Feed::of_node(&node, Position(1));
/// loop {
///     match feed.next().await {
///         Ok(change) => println!("a command at {}", change.position),
///         Err(FeedError::Dropped(_) | FeedError::Lost(_)) => {
///             let state = feed.skip_to_state().await?;
///             println!("the state before {}", feed.position());
///         }
///         Err(error) => return Err(error),
///     }
/// }
/// # }
/// ```
pub struct Feed<S: StateMachine> {
    source: Source<S>,
    page: Page,
    /// History of the cursor that this feed continues.
    history: Option<HistoryId>,
    /// `true` if the last request has found no entry in time.
    is_idle: bool,
    /// Request for the next page. It outlives the call that has begun it.
    request: Background<Result<Option<Page>, FeedError>>,
    has_ended: bool,
}

/// Place in the feed of one [history](Node::history) of one log. Store it with serde.
///
/// A log index alone means other commands in another log, after a restore, and after a log in memory has begun anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    history: Option<HistoryId>,
    position: Position,
    /// Log time of the entry before `position`, or zero if it is not known.
    time_before: Timestamp,
}

impl FeedCursor {
    /// Returns a cursor that fits any history.
    pub(crate) const fn anywhere(position: Position) -> Self {
        Self {
            history: None,
            position,
            time_before: Timestamp::ZERO,
        }
    }

    /// Returns the log index of the next command.
    pub const fn position(&self) -> Position {
        self.position
    }
}

enum Source<S: StateMachine> {
    Member(Node<S>),
    Client(Client<S>),
}

impl<S: StateMachine> Source<S> {
    fn history(&self) -> Option<HistoryId> {
        match self {
            Self::Member(node) => node.history().id,
            Self::Client(client) => client.history(),
        }
    }

    /// Returns the runtime for its requests.
    fn runtime(&self) -> Handle {
        match (self, Handle::try_current()) {
            // Such a request has no deadline, and nobody else waits for it.
            (Self::Member(_), Ok(current)) => current,
            _ => steady_runtime(),
        }
    }

    /// Runs `request` between two checks of the history, because a client learns it only with its
    /// first answer.
    async fn checked<T>(
        &self,
        expected: Option<HistoryId>,
        request: impl Future<Output = Result<T, FeedError>>,
    ) -> Result<T, FeedError> {
        if let (Self::Member(node), Some(_)) = (self, expected) {
            // By then it has a history. Another one may never reach the index of the cursor.
            node.until_applied(Position(1)).await?;
        }
        let check = || match expected.zip(self.history()) {
            Some((expected, found)) if expected != found => {
                Err(FeedError::OtherHistory { expected, found })
            }
            _ => Ok(()),
        };
        check()?;
        let answer = request.await;
        check().and(answer)
    }

    /// Returns the request for the page that begins at `from`.
    fn page(
        &self,
        history: Option<HistoryId>,
        from: Position,
        is_idle: bool,
    ) -> impl Future<Output = Result<Option<Page>, FeedError>> + use<S> {
        let source = match self {
            Self::Member(node) => Self::Member(node.clone()),
            Self::Client(client) => Self::Client(client.clone()),
        };
        async move {
            let page = async {
                Ok(match &source {
                    Self::Client(client) => {
                        Arc::clone(&client.members).next_page(from, is_idle).await?
                    }
                    Self::Member(node) => node.applied_commands(from).await?.as_ref().map(Page::of),
                })
            };
            source.checked(history, page).await
        }
    }
}

/// Commands that a feed has not returned yet.
pub(crate) struct Page {
    commands: VecDeque<(Position, Bytes)>,
    /// Log index at which the next page begins.
    next: Position,
    /// As [`AppliedCommands::times`] returns them.
    times: Vec<(Position, Timestamp)>,
    /// Number of the `times` that the feed has passed.
    passed: usize,
    /// Latest time that it has passed, also on earlier pages.
    latest: Timestamp,
}

impl Page {
    pub(crate) fn new(
        commands: Vec<(Position, Bytes)>,
        next: Position,
        times: Vec<(Position, Timestamp)>,
    ) -> Self {
        Self {
            commands: commands.into(),
            next: next.max(Position(1)),
            times,
            passed: 0,
            latest: Timestamp::ZERO,
        }
    }

    /// Returns a page without commands, behind which a feed continues at `next`.
    fn before(next: Position, time_before: Timestamp) -> Self {
        Self::new(Vec::new(), next, vec![(Position::ZERO, time_before)])
    }

    fn of(found: &AppliedCommands) -> Self {
        let (commands, times) = (found.commands().collect(), found.times().collect());
        Self::new(commands, found.next(), times)
    }

    /// Returns the log time of the entry before `position`, or zero if it is not known.
    fn time_before(&self, position: Position) -> Timestamp {
        let earlier = self.times.partition_point(|(first, _)| *first < position);
        let last = self.times[..earlier].last();
        last.map_or(Timestamp::ZERO, |(_, time)| *time)
    }

    /// Moves on to `position`, and returns the log time with which the entry before it was applied.
    ///
    /// Multi-Paxos may recover an entry behind one with a later time, and log time never goes back.
    fn advance_to(&mut self, position: Position) -> Timestamp {
        let ahead = self.times[self.passed..].iter();
        for (_, time) in ahead.take_while(|(first, _)| *first < position) {
            self.latest = self.latest.max(*time);
            self.passed += 1;
        }
        self.latest
    }

    /// Replaces this page with the one that follows it.
    fn turn_to(&mut self, mut next: Self) {
        // The time of an earlier page says nothing about one without times.
        if !next.times.is_empty() {
            next.latest = self.advance_to(self.next);
        }
        *self = next;
    }
}

/// An applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedEntry<C> {
    /// Log index of the command.
    pub position: Position,
    /// The command.
    pub command: C,
    /// Log time with which it was applied. To apply it to a backup, first call
    /// [`advance`](StateMachine::advance) with this time. `None` from a member that tells no times.
    ///
    /// A feed that begins among entries which a new leader of Multi-Paxos has recovered may give
    /// those the earlier times at which they were proposed.
    pub time: Option<Timestamp>,
}

/// Error of a [`Feed`]. It can be asked again after each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The member has dropped this index, also on disk. [`Feed::skip_to_state`] returns the state to start from.
    #[error("the log has dropped index {0}: start from the state that `skip_to_state` returns")]
    Dropped(Position),
    /// The log has lost the entry before this index, which the feed has read, and holds another one
    /// in its place. [`Feed::skip_to_state`] returns the state to start from.
    #[error(
        "the log has lost commands before index {0} that this feed has returned: start from the \
         state that `skip_to_state` returns"
    )]
    Lost(Position),
    /// This program cannot decode the command at this index, or has another type for it. The feed
    /// continues behind it.
    #[error("the command at index {0} is of another version: install the one that the members run")]
    Undecodable(Position),
    /// The cursor is of another log, or of this one before a restore or a new beginning.
    #[error(
        "the cursor belongs to history {expected}, but the log to history {found}: it is another log, or was restored or \
         has begun anew. Drop what was built from the old feed, and start a new one"
    )]
    OtherHistory {
        /// History of the cursor.
        expected: HistoryId,
        /// History of the log.
        found: HistoryId,
    },
    /// The member has ended or halted, or cannot show its state.
    #[error(transparent)]
    Member(#[from] RequestError),
    /// No member has answered the client.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl<S: StateMachine> Feed<S> {
    /// Returns the commands that `node` applies at `from` or later. The first log index is 1.
    ///
    /// To begin with the present state, [`read`](Node::read) it, and pass the index after
    /// [`ReadStamp::applied`](quorate_core::ReadStamp::applied).
    pub fn of_node(node: &Node<S>, from: Position) -> Self {
        Self::resume_at_node(node, FeedCursor::anywhere(from))
    }

    /// Continues at `node` the feed that has returned `cursor`. The feed fails if the cursor is of
    /// another log or history.
    pub fn resume_at_node(node: &Node<S>, cursor: FeedCursor) -> Self {
        Self::new(Source::Member(node.clone()), cursor)
    }

    fn new(source: Source<S>, cursor: FeedCursor) -> Self {
        Self {
            source,
            page: Page::before(cursor.position, cursor.time_before),
            history: cursor.history,
            is_idle: false,
            request: Background::default(),
            has_ended: false,
        }
    }

    pub(crate) fn of_client(client: Client<S>, cursor: FeedCursor) -> Self {
        Self::new(Source::Client(client), cursor)
    }

    /// Returns the place from which a new feed would continue this one.
    pub fn cursor(&self) -> FeedCursor {
        FeedCursor {
            history: self.history.or_else(|| self.source.history()),
            position: self.position(),
            time_before: self.page.time_before(self.position()),
        }
    }

    /// Returns the log index of the next command. [`Feed::cursor`] also says to which history it belongs.
    pub fn position(&self) -> Position {
        let first = self.page.commands.front();
        first.map_or(self.page.next, |(position, _)| *position)
    }

    /// Waits for the next command, and returns it as it is stored.
    /// [`Encoding::decode`](crate::Encoding::decode) reads that of a typed machine.
    ///
    /// # Errors
    /// [`FeedError`].
    ///
    /// # Cancel safety
    /// Safe to cancel: no command is lost, and the next call continues the same request.
    pub async fn next_bytes(&mut self) -> Result<FeedEntry<Bytes>, FeedError> {
        poll_fn(|context| self.poll_bytes(context)).await
    }

    fn poll_bytes(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<FeedEntry<Bytes>, FeedError>> {
        loop {
            if let Some((position, command)) = self.page.commands.pop_front() {
                let time = Some(self.page.advance_to(position.next()))
                    .filter(|time| *time != Timestamp::ZERO);
                return Poll::Ready(Ok(FeedEntry {
                    position,
                    command,
                    time,
                }));
            }
            let begin = || self.source.page(self.history, self.page.next, self.is_idle);
            let page = ready!(self.request.poll(context, &self.source.runtime(), begin))??;
            self.continue_with(page)?;
        }
    }

    /// Takes the next page, unless it follows another entry than the one that this feed has read.
    fn continue_with(&mut self, page: Option<Page>) -> Result<(), FeedError> {
        let from = self.page.next;
        let mut page = page.ok_or(FeedError::Dropped(from))?;
        self.is_idle = page.next == from;
        let (read, found) = (self.page.time_before(from), page.time_before(from));
        if found == Timestamp::ZERO {
            // A page without entries must not make the feed forget what it has read.
            if let Some((_, before)) = page.times.first_mut() {
                *before = read;
            } else if page.next == from {
                return Ok(());
            }
        } else if read != Timestamp::ZERO && read != found {
            return Err(FeedError::Lost(from));
        }
        self.page.turn_to(page);
        Ok(())
    }

    /// Returns the log time of the entry before `next` without waiting, or zero if the source does
    /// not tell it.
    async fn time_before(&self, next: Position) -> Timestamp {
        let page = match &self.source {
            Source::Client(client) => client.members.page_at_once(next).await,
            Source::Member(node) => node
                .ask_for_page(next)
                .await
                .ok()
                .flatten()
                .as_ref()
                .map(Page::of),
        };
        page.map_or(Timestamp::ZERO, |page| page.time_before(next))
    }
}

impl<S: TypedStateMachine> Feed<S> {
    /// Waits for the next command.
    ///
    /// # Errors
    /// [`FeedError`].
    ///
    /// # Cancel safety
    /// Safe to cancel: no command is lost, and the next call continues the same request.
    pub async fn next(&mut self) -> Result<FeedEntry<S::Command>, FeedError> {
        self.next_bytes().await.and_then(|entry| self.decode(entry))
    }

    fn decode(
        &self,
        FeedEntry {
            position,
            command,
            time,
        }: FeedEntry<Bytes>,
    ) -> Result<FeedEntry<S::Command>, FeedError> {
        let former = match &self.source {
            Source::Client(client) => client.former.as_deref(),
            Source::Member(_) => None,
        };
        // Since the switch, commands name their version, unless both types read the same bytes.
        let is_own = split_version(&command).0 == Some(S::VERSION);
        let former = former.filter(|_| !is_own);
        let command = match former.and_then(|former| (former.logged)(&command)) {
            Some(command) => cross(&*command),
            None => decode_logged::<S>(&command),
        };
        let command = command.map_err(|error| {
            tracing::error!(%position, %error, "cannot read a command of a feed");
            FeedError::Undecodable(position)
        })?;
        Ok(FeedEntry {
            position,
            command,
            time,
        })
    }

    /// Returns a copy of the state, and continues behind the last command in it. The state includes
    /// all commands that the feed has returned, unless the log has lost them.
    ///
    /// # Errors
    /// [`FeedError`]; the feed then stays where it was.
    ///
    /// # Cancel safety
    /// Safe to cancel: the feed stays where it was.
    pub async fn skip_to_state(&mut self) -> Result<S, FeedError> {
        let options = ReadLevel::Local.after(Position(self.position().get() - 1));
        let copy = self.source.checked(self.history, async {
            Ok(match &self.source {
                Source::Client(client) => client.state(options).await?,
                Source::Member(node) => {
                    let copy = node.read(options, |state, stamp| Applied {
                        position: stamp.applied,
                        reply: state.clone(),
                    });
                    copy.await?
                }
            })
        });
        let Applied { position, reply } = copy.await?;
        let next = position.next();
        self.page = Page::before(next, self.time_before(next).await);
        self.request = Background::default();
        self.has_ended = false;
        Ok(reply)
    }
}

impl<S: TypedStateMachine> Stream for Feed<S> {
    type Item = Result<FeedEntry<S::Command>, FeedError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let entry = ready!(self.poll_bytes(context));
        self.has_ended = match &entry {
            Ok(_) => false,
            Err(FeedError::Member(error)) => !error.is_retryable(),
            Err(FeedError::Client(error)) => !error.is_retryable(),
            Err(_) => true,
        };
        Poll::Ready(Some(entry.and_then(|entry| self.decode(entry))))
    }
}

impl<S: StateMachine> fmt::Debug for Feed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = self.position();
        f.debug_struct("Feed").field("position", &position).finish()
    }
}

#[test]
fn the_time_of_a_feed_does_not_go_back_for_a_recovered_entry() {
    let page = |next, times: &[(u64, u64)]| {
        let times = times.iter().map(|it| (Position(it.0), Timestamp(it.1)));
        Page::new(Vec::new(), Position(next), times.collect())
    };
    let mut feed = page(4, &[(0, 0), (1, 10), (2, 50), (3, 20)]);
    let times = [2, 3, 4].map(|next| feed.advance_to(Position(next)).0);
    assert_eq!(times, [10, 50, 50]);
    // The check for lost entries still compares the entry's own time.
    assert_eq!(feed.time_before(Position(4)), Timestamp(20));

    feed.turn_to(page(6, &[(0, 20), (4, 30), (5, 60)]));
    let times = [5, 6].map(|next| feed.advance_to(Position(next)).0);
    assert_eq!(times, [50, 60]);

    feed.turn_to(page(7, &[]));
    assert_eq!(feed.advance_to(Position(7)), Timestamp::ZERO);
}
