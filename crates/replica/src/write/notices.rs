//! Delays commit notifications, because the next message to the same follower usually carries the commit index.
//!
//! The delay is 1 ms, or 300 ms for a follower that [can wait](quorate_core::SenderInfo::can_wait) while commands follow each other
//! within that time. Members with a client that waits for the commit are notified at once.

use core::time::Duration;

use quorate_core::parts::{MemberMap, earliest};
use quorate_core::{Batch, CommitInfo, Instant, Message, NodeId};

/// Longest delay of a notification, and that for a follower that can wait.
const PATIENCE: Duration = Duration::from_millis(1);
const LONG_PATIENCE: Duration = Duration::from_millis(300);
/// Time after which such a follower gets a notification anyway. Entries travel without the facts of their sender, so the
/// leader's word would run out.
const FACTS_EVERY: Duration = Duration::from_millis(2500);

/// Delayed messages with [`CommitInfo::Only`], at most one for each member.
#[derive(Debug)]
pub(crate) struct Notices<M> {
    followers: MemberMap<Follower<M>>,
    /// Time at which the first delayed message is sent.
    due: Option<Instant>,
    /// Time of the last commit, if that was of commands while a follower could wait.
    committed_at: Option<Instant>,
    /// `true` if that has closely followed another, so that a further one is likely.
    expects_commands: bool,
}

#[derive(Debug)]
struct Follower<M> {
    delayed: Option<Delayed<M>>,
    /// `true` if commands of its clients were committed, and it has not been notified since.
    is_owed: bool,
    /// `true` if its last message has said so.
    can_wait: bool,
    /// Time from which on it needs the facts of this leader again.
    facts_due: Instant,
}

#[derive(Debug)]
struct Delayed<M> {
    message: M,
    due: Instant,
    is_long: bool,
}

impl<M> Default for Notices<M> {
    fn default() -> Self {
        Self {
            followers: MemberMap::new(),
            due: None,
            committed_at: None,
            expects_commands: false,
        }
    }
}

impl<M> Default for Follower<M> {
    fn default() -> Self {
        Self {
            delayed: None,
            is_owed: false,
            can_wait: false,
            facts_due: Instant::ZERO,
        }
    }
}

impl<M: Message> Notices<M> {
    /// Records that a batch is committed.
    pub(crate) fn on_committed(&mut self, now: Instant, batch: &Batch) {
        let mut followers = self.followers.values();
        let counts = batch.is_of_clients() && followers.any(|follower| follower.can_wait);
        let before = core::mem::replace(&mut self.committed_at, counts.then_some(now));
        self.expects_commands = counts && before.is_some_and(|at| now.since(at) < LONG_PATIENCE);
    }

    /// Records that a command of one of this member's clients is committed.
    pub(crate) fn owe(&mut self, origin: NodeId) {
        self.followers.get_or_default(origin).is_owed = true;
    }

    /// Notes whether a member `can_wait`. Returns the message that it can wait for no longer.
    pub(crate) fn on_sender(&mut self, from: NodeId, can_wait: bool) -> Option<M> {
        let follower = self.followers.get_or_default(from);
        follower.can_wait = can_wait;
        let delayed = (follower.delayed).take_if(|delayed| delayed.is_long && !can_wait)?;
        self.renew_deadline();
        Some(delayed.message)
    }

    /// Passes a message of the log to `leave` now, or delays it. The order of messages stays the same.
    #[inline]
    pub(crate) fn pass(&mut self, now: Instant, to: NodeId, message: M, mut leave: impl FnMut(M)) {
        let news = message.news();
        let before = self.take_delayed(to);
        if news == CommitInfo::Nothing {
            if let Some(before) = before {
                leave(before.message);
            }
            return leave(message);
        }
        // A newer notification includes the delayed one.
        let follower = self.followers.get_or_default(to);
        let is_owed = core::mem::take(&mut follower.is_owed);
        // A delay could end with the next entries, which have no facts.
        let needs_facts = follower.can_wait && follower.facts_due <= now;
        if news != CommitInfo::Only || is_owed || needs_facts {
            if !message.is_bulk() {
                follower.facts_due = now + FACTS_EVERY;
            }
            leave(message);
        } else if follower.can_wait && self.expects_commands {
            let before = before.filter(|before| before.is_long);
            let due = before.map_or(now + LONG_PATIENCE, |before| before.due);
            self.delay(to, message, due, true);
        } else {
            let due = self.first_short_due().unwrap_or(now + PATIENCE);
            self.delay(to, message, due, false);
        }
    }

    /// Removes and returns the delayed message for a member.
    pub(crate) fn take(&mut self, to: NodeId) -> Option<M> {
        Some(self.take_delayed(to)?.message)
    }

    fn take_delayed(&mut self, to: NodeId) -> Option<Delayed<M>> {
        self.due?;
        let delayed = self.followers.get_mut(&to)?.delayed.take()?;
        self.renew_deadline();
        Some(delayed)
    }

    /// Passes all messages to `leave` that have been delayed long enough.
    pub(crate) fn release_overdue(&mut self, now: Instant, leave: impl FnMut(NodeId, M)) {
        self.release(|delayed| delayed.due <= now, leave);
    }

    /// Passes all messages to `leave` that have the short delay.
    pub(crate) fn release_short(&mut self, leave: impl FnMut(NodeId, M)) {
        self.release(|delayed| !delayed.is_long, leave);
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.due
    }

    fn delay(&mut self, to: NodeId, message: M, due: Instant, is_long: bool) {
        self.followers.get_or_default(to).delayed = Some(Delayed {
            message,
            due,
            is_long,
        });
        self.renew_deadline();
    }

    fn release(&mut self, is_due: impl Fn(&Delayed<M>) -> bool, mut leave: impl FnMut(NodeId, M)) {
        if self.due.is_none() {
            return;
        }
        for (to, follower) in self.followers.iter_mut() {
            if let Some(delayed) = follower.delayed.take_if(|delayed| is_due(delayed)) {
                leave(*to, delayed.message);
            }
        }
        self.renew_deadline();
    }

    fn all_delayed(&self) -> impl Iterator<Item = &Delayed<M>> {
        let followers = self.followers.values();
        followers.filter_map(|follower| follower.delayed.as_ref())
    }

    /// Messages with the short delay leave together.
    fn first_short_due(&self) -> Option<Instant> {
        let mut all = self.all_delayed();
        Some(all.find(|delayed| !delayed.is_long)?.due)
    }

    fn renew_deadline(&mut self) {
        self.due = earliest(self.all_delayed().map(|delayed| Some(delayed.due)));
    }
}
