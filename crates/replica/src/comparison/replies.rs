//! The running hash of the replies, which costs the same for any state.
//!
//! Two hashes can be compared if they cover the same commands. Members that have begun at snapshots
//! without a hash cover different ones, so their leader lets all begin again at one entry.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::mix;
use quorate_core::{
    ApplyContext, Batch, Position, ReplicatedLog, StateDigest, StateMachine, fields,
};

use crate::event::{Clock, Effects};
use crate::{Replica, Restored};

/// Tags of the fields in a snapshot.
const TAGS: [u8; 4] = [10, 11, 12, 13];
/// Weight of a command in addition to its length, in bytes.
const COMMAND_OVERHEAD: u64 = 16;
/// Shortest time between two entries at which the hashes begin again.
const RESTART_PAUSE: Duration = Duration::from_secs(10);

/// Hash of the replies to all commands behind one entry. Snapshots store it, so the calculation
/// must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplyHash {
    /// Log index of the last command, or of the beginning.
    last: Position,
    /// Hash that tells these commands from others, such as those that a promotion has replaced.
    commands: u64,
    replies: u64,
    /// Weight of the commands in bytes.
    weight: u64,
}

impl ReplyHash {
    pub(crate) const fn beginning_behind(last: Position) -> Self {
        Self {
            last,
            commands: last.get(),
            replies: 0,
            weight: 0,
        }
    }

    /// Adds a command, and the hash of its reply. Without that, the machine has left the command
    /// out, and its results cannot be compared with those of others any more.
    #[inline]
    pub(crate) fn add(&mut self, at: ApplyContext, command: &[u8], reply: Option<u64>) {
        let length = command.len() as u64;
        let id = at.position.get() ^ at.time.0.rotate_left(22) ^ length.rotate_right(20);
        self.last = at.position;
        self.commands = mix(self.commands, if reply.is_some() { id } else { !id });
        self.replies = mix(self.replies, reply.unwrap_or(0));
        self.weight = self.weight.wrapping_add(length + COMMAND_OVERHEAD);
    }

    pub(crate) const fn digest(&self) -> StateDigest {
        StateDigest {
            at: self.last,
            version: self.commands,
            digest: self.replies,
        }
    }

    pub(super) const fn weight(&self) -> u64 {
        self.weight
    }

    /// Appends the fields of a snapshot.
    pub(crate) fn append_to(&self, bytes: &mut Vec<u8>) {
        let numbers = [self.last.get(), self.commands, self.replies, self.weight];
        for (tag, number) in TAGS.into_iter().zip(numbers) {
            fields::push(bytes, tag, number);
        }
    }

    /// Decodes the fields of a snapshot. Returns `None` if it has none.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut numbers = [None; TAGS.len()];
        fields::read(bytes, |tag, value| {
            if let Some(place) = TAGS.iter().position(|known| *known == tag) {
                numbers[place] = fields::number(value);
            }
            Some(true)
        })?;
        let [last, commands, replies, weight] = numbers;
        Some(Self {
            last: Position(last?),
            commands: commands?,
            replies: replies?,
            weight: weight?,
        })
    }
}

impl<S: StateMachine> Restored<S> {
    /// Returns the digest of all replies, if the state has one.
    pub fn reply_digest(&self) -> Option<StateDigest> {
        self.bookkeeping.replies.as_ref().map(ReplyHash::digest)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the digest of all replies, if the machine [compares](StateMachine::compares_replies)
    /// them.
    pub fn reply_digest(&self) -> Option<StateDigest> {
        let replies = self.state.bookkeeping.replies.as_ref();
        replies.map(ReplyHash::digest)
    }

    /// Begins or ends the hash behind `last`, if a new version of the machine asks for that.
    #[inline]
    pub(crate) fn follow_type_of_machine(&mut self, last: Position) {
        let is_wanted = self.state.machine.compares_replies();
        let replies = &mut self.state.bookkeeping.replies;
        if is_wanted == replies.is_some() || self.condition.contradicted_at().is_some() {
            return;
        }
        *replies = is_wanted.then(|| ReplyHash::beginning_behind(last));
        if !is_wanted {
            self.comparison.schedule.quiet_at = None;
            self.accept_other_results();
        }
    }

    /// Applies the entry at which all members begin their hashes again.
    pub(crate) fn restart_reply_hash(&mut self, at: Position) {
        // Otherwise the majority would confirm a hash that has forgotten the other results.
        if self.condition.contradicted_at().is_some() {
            return;
        }
        let Some(replies) = &mut self.state.bookkeeping.replies else {
            return;
        };
        *replies = ReplyHash::beginning_behind(at);
        self.comparison.is_apart = false;
        self.comparison.restarted = at;
        if self.comparison.notes.are_kept() {
            // Later notes do not cover the commands before it, so no start may replay those.
            self.snapshots.order(at);
        }
    }

    /// Proposes that entry if some member's hash covers other commands than this leader's.
    pub(super) fn align_reply_hashes(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let comparison = &mut self.comparison;
        if !comparison.is_apart || clock.now < comparison.next_restart {
            return;
        }
        // A quiet log gets no entry, and a difference must not be forgotten.
        let is_written = comparison.changed > comparison.led_since;
        if is_written && !comparison.is_undecided() && !comparison.replies.has_dissenter() {
            comparison.is_apart = false;
            comparison.next_restart = clock.now + RESTART_PAUSE;
            self.propose(clock, Batch::restart_of_hashes(), out);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Timestamp;

    use super::*;

    fn after(time: u64, reply: Option<u64>) -> ReplyHash {
        let mut hash = ReplyHash::beginning_behind(Position(2));
        let at = ApplyContext {
            position: Position(3),
            time: Timestamp(time),
        };
        hash.add(at, b"abc", reply);
        hash
    }

    /// All later versions must compute and read these.
    #[test]
    fn a_hash_has_these_fields() {
        let mut bytes = Vec::new();
        assert_eq!(ReplyHash::read(&bytes), None);
        after(4, Some(5)).append_to(&mut bytes);
        let golden = [
            &[10, 1, 3][..],
            &[11, 8, 87, 142, 108, 59, 18, 126, 227, 97],
            &[12, 8, 239, 124, 43, 113, 63, 92, 88, 153],
            &[13, 1, 19],
        ];
        assert_eq!(bytes, golden.concat());
        assert_eq!(ReplyHash::read(&bytes), Some(after(4, Some(5))));
    }

    #[test]
    fn only_another_reply_to_the_same_command_is_a_contradiction() {
        let first = after(4, Some(5)).digest();
        assert!(first.contradicts(&after(4, Some(6)).digest()));
        assert!(!first.is_comparable(&after(7, Some(6)).digest()));
        assert!(!first.is_comparable(&after(4, None).digest()));
    }
}
