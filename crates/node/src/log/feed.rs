//! The feed of changes, read on a member or through a client.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{
    AppliedCommands, Position, ReadLevel, RequestError, StateMachine, TypedStateMachine,
    decode_command,
};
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
/// [`Feed::position`] together with the effects of the commands. Indexes without an applied command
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
    /// The member has ended or halted, or cannot show its state.
    #[error(transparent)]
    Member(#[from] RequestError),
    /// No member has answered the client.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl<S: StateMachine> Feed<S> {
    pub(crate) fn of_client(members: Arc<Members>, from: Position) -> Self {
        let (source, page) = (Source::Client(members), Page::new(Vec::new(), from));
        Self { source, page }
    }

    /// Returns the log index from which a new feed would continue this one.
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
            let page = match &self.source {
                Source::Client(members) => members.page(from).await?,
                Source::Member(node) => {
                    let found = node.applied_commands(from).await?;
                    found.map(|found| Page::new(found.commands().collect(), found.next()))
                }
            };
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
        let Applied { position, reply } = match &self.source {
            Source::Client(members) => members.state(options).await?,
            Source::Member(node) => {
                let copy = node.read(options, |state, stamp| Applied {
                    position: stamp.applied,
                    reply: state.clone(),
                });
                copy.await?
            }
        };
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
        let (source, page) = (Source::Member(self.clone()), Page::new(Vec::new(), from));
        Feed { source, page }
    }

    /// Waits until the entry at `from` is applied, and returns a page that begins there. `None` if
    /// the log has dropped it.
    pub(crate) async fn applied_commands(
        &self,
        from: Position,
    ) -> Result<Option<AppliedCommands>, RequestError> {
        let (from, mut status) = (from.max(Position(1)), self.status());
        loop {
            let applied = async { status.wait_for(|now| now.applied >= from).await.is_ok() };
            let is_applied = tokio::select! {
                biased;
                is_applied = applied => is_applied,
                _ = self.until_halted() => false,
            };
            if !is_applied {
                return Err(RequestError::Stopped);
            }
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
