//! Delays commit notifications by up to 1 ms, because the next message to the same follower usually carries the commit
//! index.

use core::time::Duration;

use alloc::vec::Vec;

use crate::{CommitInfo, Instant, Message, NodeId};

/// Longest delay of a notification. Members with a client that waits for the commit are notified at once.
const PATIENCE: Duration = Duration::from_millis(1);

/// Delayed messages with [`CommitInfo::Only`], at most one for each member, and members that must not wait.
#[derive(Debug)]
pub(crate) struct Notices<M> {
    waiting: Vec<(NodeId, M)>,
    /// Time at which the delayed messages are sent.
    due: Option<Instant>,
    /// Members whose clients' commands were committed and that have not been notified since.
    owed: Vec<NodeId>,
}

impl<M> Default for Notices<M> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            due: None,
            owed: Vec::new(),
        }
    }
}

impl<M: Message> Notices<M> {
    /// Records that a command of one of this member's clients is committed.
    pub(crate) fn on_committed(&mut self, origin: NodeId) {
        if !self.owed.contains(&origin) {
            self.owed.push(origin);
        }
    }

    /// Passes a message of the log to `leave` now, or delays it. The order of messages stays the same.
    #[inline]
    pub(crate) fn pass(&mut self, now: Instant, to: NodeId, message: M, mut leave: impl FnMut(M)) {
        let news = message.news();
        // A newer notification includes the delayed one.
        if let Some(before) = self.take(to)
            && news == CommitInfo::Nothing
        {
            leave(before);
        }
        let owed = news != CommitInfo::Nothing && self.settle(to);
        if news == CommitInfo::Only && !owed {
            self.due.get_or_insert(now + PATIENCE);
            self.waiting.push((to, message));
        } else {
            leave(message);
        }
    }

    /// Removes and returns the delayed message for a member.
    pub(crate) fn take(&mut self, to: NodeId) -> Option<M> {
        let at = self.waiting.iter().position(|(member, _)| *member == to)?;
        let (_, message) = self.waiting.swap_remove(at);
        if self.waiting.is_empty() {
            self.due = None;
        }
        Some(message)
    }

    /// Removes and returns all messages that have been delayed long enough.
    pub(crate) fn overdue(&mut self, now: Instant) -> impl Iterator<Item = (NodeId, M)> {
        let due = self.due.take_if(|due| *due <= now);
        let until = due.map_or(0, |_| self.waiting.len());
        self.waiting.drain(..until)
    }

    /// Removes and returns all delayed messages.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = (NodeId, M)> {
        self.due = None;
        self.waiting.drain(..)
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Records that a member is notified now. Returns `true` if a client there waits for it.
    fn settle(&mut self, to: NodeId) -> bool {
        let at = self.owed.iter().position(|member| *member == to);
        at.map(|at| self.owed.swap_remove(at)).is_some()
    }
}
