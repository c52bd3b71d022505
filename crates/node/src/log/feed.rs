//! The member's side of a feed: pages of the commands that it has applied.

use quorate_core::{Position, RequestError, RoleKind, StateMachine, Status};
use quorate_replica::AppliedCommands;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::request::Request;
use crate::Node;

impl<S: StateMachine> Node<S> {
    /// Returns the last applied log index, and the archived state from which the log began.
    #[doc(hidden)]
    pub async fn origin(&self) -> Result<(Position, Option<u64>), RequestError> {
        let (answer, answered) = oneshot::channel();
        self.push(Request::Origin { answer })?;
        answered.await.map_err(|_| RequestError::Stopped)
    }

    /// Waits until the entry at `position` is applied. Returns the last log index that is.
    #[doc(hidden)]
    pub async fn until_applied(&self, position: Position) -> Result<Position, RequestError> {
        let may_be_delayed = |log: Status| {
            log.role != RoleKind::Leader && log.committed < position && position <= log.last
        };
        if self.look(|copy| may_be_delayed(copy.log)) {
            // Any question tells the member that it is watched, so that it asks its leader for the commit.
            drop(self.peers());
        }
        let applied = tokio::select! {
            biased;
            applied = self.await_applied(|applied| applied >= position) => applied,
            _ = self.until_halted() => None,
        };
        applied.ok_or(RequestError::Stopped)
    }

    /// Waits until the entry at `from` is applied, and returns a page that begins there. `None` if
    /// the log has dropped it.
    #[doc(hidden)]
    pub async fn applied_commands(
        &self,
        from: Position,
    ) -> Result<Option<AppliedCommands>, RequestError> {
        let from = from.max(Position(1));
        loop {
            self.until_applied(from).await?;
            match self.ask_for_page(from).await {
                Ok(Some(found)) if found.next() == from => {}
                Err(RequestError::Overloaded { .. }) => {}
                found => return found,
            }
            // The state is being replaced or rebuilt, or the queue is full. No status tells the end of that.
            sleep(self.retry_after()).await;
        }
    }

    /// Returns the page that begins at `from`, which is empty if that entry is not applied yet.
    #[doc(hidden)]
    pub async fn ask_for_page(
        &self,
        from: Position,
    ) -> Result<Option<AppliedCommands>, RequestError> {
        let (answer, found) = oneshot::channel();
        self.push(Request::Feed { from, answer })?;
        let page = found.await.map_err(|_| RequestError::Stopped)?;
        let retry_after = self.retry_after();
        page.read(RequestError::Overloaded { retry_after }).await
    }
}
