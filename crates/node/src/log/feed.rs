//! The feed of changes, read on a member or through a client.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{
    AppliedCommands, Position, ReadLevel, RequestError, StateMachine, TypedStateMachine,
    decode_command,
};
use quorate_host::HistoryId;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::log::request::Request;
use crate::remote::{ClientError, Members};
use crate::{Applied, Node};

/// Bytes of the log that a reader gets at once.
pub(crate) const PAGE_BYTES: u64 = 256 << 10;

/// Applied commands from a log index on: in order, and each once.
///
/// The feed reads the log when it is asked, so a slow reader costs the member nothing. Log indexes
/// are the same on all members. To continue after a restart, or on another member, store
/// [`Feed::cursor`] together with the effects of the commands, and pass it to [`Node::resume_feed`]
/// or [`Client::resume_feed`](crate::Client::resume_feed). Indexes without an applied command
/// are left out, and a change by [`advance`](StateMachine::advance) has no command.
///
/// With primary-backup, this holds only as far as acknowledged writes are kept. If a promotion loses
/// commands, others take their indexes.
///
/// ```no_run
/// # use quorate_core::{Position, TypedStateMachine};
/// # use quorate_node::{FeedError, Node};
/// # async fn run<Jobs: TypedStateMachine>(node: Node<Jobs>) -> Result<(), FeedError> {
/// let mut feed = node.feed(Position(1));
/// loop {
///     match feed.next().await {
///         Ok(change) => println!("a command at {}", change.position),
///         Err(FeedError::Dropped(_)) => {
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
}

/// Place in the feed of one [history](Node::history) of one log. Store it with serde.
///
/// A log index alone means other commands in another log, after a restore, and after a log in memory has begun anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedCursor {
    history: Option<HistoryId>,
    position: Position,
}

impl FeedCursor {
    /// Returns a cursor that fits any history.
    pub(crate) const fn anywhere(position: Position) -> Self {
        let history = None;
        Self { history, position }
    }

    /// Returns the log index of the next command.
    pub const fn position(&self) -> Position {
        self.position
    }
}

enum Source<S: StateMachine> {
    Member(Node<S>),
    Client(Arc<Members>),
}

/// Commands that a feed has not returned yet.
pub(crate) struct Page {
    commands: VecDeque<(Position, Bytes)>,
    /// Log index at which the next page begins.
    next: Position,
}

impl Page {
    pub(crate) fn new(commands: Vec<(Position, Bytes)>, next: Position) -> Self {
        let (commands, next) = (commands.into(), next.max(Position(1)));
        Self { commands, next }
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
}

/// Error of a [`Feed`]. It can be asked again after each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The log has dropped this index. [`Feed::skip_to_state`] returns the state to start from.
    #[error("the log has dropped index {0}: start from the state that `skip_to_state` returns")]
    Dropped(Position),
    /// This program cannot decode the command at this index. The feed continues behind it.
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
    fn new(source: Source<S>, cursor: FeedCursor) -> Self {
        Self {
            source,
            page: Page::new(Vec::new(), cursor.position),
            history: cursor.history,
        }
    }

    pub(crate) fn of_client(members: Arc<Members>, cursor: FeedCursor) -> Self {
        Self::new(Source::Client(members), cursor)
    }

    /// Returns the place from which a new feed would continue this one.
    pub fn cursor(&self) -> FeedCursor {
        FeedCursor {
            history: self.history.or_else(|| self.found_history()),
            position: self.position(),
        }
    }

    fn found_history(&self) -> Option<HistoryId> {
        match &self.source {
            Source::Member(node) => node.history().id,
            Source::Client(members) => members.history(),
        }
    }

    /// Fails if the source is known to have another history than the cursor.
    fn check_history(&self) -> Result<(), FeedError> {
        match self.history.zip(self.found_history()) {
            Some((expected, found)) if expected != found => {
                Err(FeedError::OtherHistory { expected, found })
            }
            _ => Ok(()),
        }
    }

    /// Runs `request` between two checks of the history, because a client learns it only with its first answer.
    async fn checked<T>(
        &self,
        request: impl Future<Output = Result<T, FeedError>>,
    ) -> Result<T, FeedError> {
        if let (Source::Member(node), Some(_)) = (&self.source, self.history) {
            // By then it has a history. Another one may never reach the index of the cursor.
            node.until_applied(Position(1)).await?;
        }
        self.check_history()?;
        let answer = request.await;
        self.check_history().and(answer)
    }

    /// Returns the log index of the next command. [`Feed::cursor`] also says to which history it belongs.
    pub fn position(&self) -> Position {
        let first = self.page.commands.front();
        first.map_or(self.page.next, |(position, _)| *position)
    }

    /// Waits for the next command, and returns it as it was proposed. Nothing is lost if the future
    /// is dropped.
    ///
    /// # Errors
    /// [`FeedError`].
    pub async fn next_bytes(&mut self) -> Result<FeedEntry<Bytes>, FeedError> {
        loop {
            if let Some((position, command)) = self.page.commands.pop_front() {
                return Ok(FeedEntry { position, command });
            }
            let from = self.page.next;
            let page = self.checked(async {
                Ok(match &self.source {
                    Source::Client(members) => members.page(from).await?,
                    Source::Member(node) => {
                        let found = node.applied_commands(from).await?;
                        found.map(|found| Page::new(found.commands().collect(), found.next()))
                    }
                })
            });
            let page = page.await?;
            self.page = page.ok_or(FeedError::Dropped(from))?;
        }
    }
}

impl<S: TypedStateMachine> Feed<S> {
    /// Waits for the next command. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// [`FeedError`].
    pub async fn next(&mut self) -> Result<FeedEntry<S::Command>, FeedError> {
        let FeedEntry { position, command } = self.next_bytes().await?;
        let command = decode_command(&command).ok_or(FeedError::Undecodable(position))?;
        Ok(FeedEntry { position, command })
    }

    /// Returns a copy of the state, and continues behind the last command in it. The state includes
    /// all commands that the feed has returned.
    ///
    /// # Errors
    /// [`FeedError`]; the feed then stays where it was.
    pub async fn skip_to_state(&mut self) -> Result<S, FeedError> {
        let options = ReadLevel::Local.after(Position(self.position().get() - 1));
        let copy = self.checked(async {
            Ok(match &self.source {
                Source::Client(members) => members.state(options).await?,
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
        self.page = Page::new(Vec::new(), position.next());
        Ok(reply)
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the commands that this member applies at `from` or later. The first log index is 1.
    ///
    /// To begin with the present state, [`read`](Node::read) it, and pass the index after
    /// [`ReadStamp::applied`](quorate_core::ReadStamp::applied).
    pub fn feed(&self, from: Position) -> Feed<S> {
        self.resume_feed(FeedCursor::anywhere(from))
    }

    /// Continues the feed that has returned `cursor`. It fails if that was of another log or history.
    pub fn resume_feed(&self, cursor: FeedCursor) -> Feed<S> {
        Feed::new(Source::Member(self.clone()), cursor)
    }

    /// Waits until the entry at `position` is applied.
    async fn until_applied(&self, position: Position) -> Result<(), RequestError> {
        let mut status = self.status();
        let applied = async { status.wait_for(|now| now.applied >= position).await.is_ok() };
        let is_applied = tokio::select! {
            biased;
            is_applied = applied => is_applied,
            _ = self.until_halted() => false,
        };
        is_applied.then_some(()).ok_or(RequestError::Stopped)
    }

    /// Waits until the entry at `from` is applied, and returns a page that begins there. `None` if
    /// the log has dropped it.
    pub(crate) async fn applied_commands(
        &self,
        from: Position,
    ) -> Result<Option<AppliedCommands>, RequestError> {
        let from = from.max(Position(1));
        loop {
            self.until_applied(from).await?;
            let (answer, found) = oneshot::channel();
            match self.push(Request::Feed { from, answer }) {
                Ok(()) => match found.await.map_err(|_| RequestError::Stopped)? {
                    Some(found) if found.next() == from => {}
                    found => return Ok(found),
                },
                Err(RequestError::Overloaded { .. }) => {}
                Err(error) => return Err(error),
            }
            // The state is being replaced or rebuilt, or the queue is full. No status tells the end of that.
            sleep(self.retry_after()).await;
        }
    }
}

impl<S: StateMachine> fmt::Debug for Feed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = self.position();
        f.debug_struct("Feed").field("position", &position).finish()
    }
}
