//! Values that wait until a write is durable.

use alloc::collections::VecDeque;

use crate::Mark;

/// Holds values until the writes on which they depend are durable.
///
/// A log that keeps its messages here can have every [`Output::Send`](crate::Output::Send) sent at once. Values are returned
/// in the order in which they were added.
#[derive(Clone, Debug)]
pub struct DurableQueue<T> {
    held: VecDeque<(Mark, T)>,
    durable: Mark,
}

impl<T> DurableQueue<T> {
    /// Creates an empty queue. Everything up to `durable` is on disk.
    pub const fn new(durable: Mark) -> Self {
        Self {
            held: VecDeque::new(),
            durable,
        }
    }

    /// Returns the highest sequence number known to be on disk.
    pub const fn durable(&self) -> Mark {
        self.durable
    }

    /// Holds `value` until everything up to `until` is durable. If that is already the case, the next [`Self::pop`] returns
    /// the value.
    ///
    /// # Panics
    /// Panics if `until` is lower than that of an earlier value, because values wait in the order of writes.
    pub fn hold(&mut self, until: Mark, value: T) {
        let last = self.held.back().map_or(Mark::ZERO, |(mark, _)| *mark);
        assert!(
            until >= last,
            "held until {until} behind a value held until {last}"
        );
        self.held.push_back((until, value));
    }

    /// Records that everything up to `upto` is durable. Lower and repeated numbers have no effect.
    pub fn release(&mut self, upto: Mark) {
        self.durable = self.durable.max(upto);
    }

    /// Returns the next value whose write is durable.
    pub fn pop(&mut self) -> Option<T> {
        let (mark, _) = self.held.front()?;
        if *mark > self.durable {
            return None;
        }
        self.held.pop_front().map(|(_, value)| value)
    }

    /// Drops all values for which `keep` returns `false`.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.held.retain(|(_, value)| keep(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_passes_before_its_write_is_durable() {
        let mut queue = DurableQueue::new(Mark(1));
        queue.hold(Mark(1), "at once");
        queue.hold(Mark(3), "later");
        assert_eq!((queue.pop(), queue.pop()), (Some("at once"), None));
        queue.release(Mark(2));
        assert_eq!(queue.pop(), None);
        queue.release(Mark(3));
        queue.release(Mark(2));
        assert_eq!((queue.pop(), queue.durable()), (Some("later"), Mark(3)));
    }

    #[test]
    #[should_panic(expected = "held until 1 behind")]
    fn promises_are_held_in_the_order_of_writes() {
        let mut queue = DurableQueue::new(Mark(0));
        queue.hold(Mark(2), ());
        queue.hold(Mark(1), ());
    }
}
