//! Receiving side of a link: the data that has arrived, the part that is done, and the data requested.

use alloc::collections::VecDeque;

use quorate_core::parts::earlier;
use quorate_core::{ActiveMode, Instant, Mark, VisitBatches};

use crate::LinkLimits;
use crate::body_fetch::Waiting;

#[derive(Clone, Debug)]
pub(crate) struct Receiver<M> {
    /// Active mode of the sender.
    pub(crate) flow: ActiveMode,
    arrivals: VecDeque<Arrival>,
    /// Number of the oldest arrival.
    first: u64,
    /// Number of received bytes that are on this disk, or were lost on the way.
    done: u64,
    /// Value of `done` that the sender was last told. `None` if it must be told in any case.
    told: Option<u64>,
    /// Messages that wait for bodies, or behind such a message, in order of arrival.
    pub(crate) queue: VecDeque<Waiting<M>>,
    /// Size of the waiting messages, in bytes.
    queued: u64,
}

/// Message with entries or a body that has arrived.
#[derive(Clone, Copy, Debug)]
struct Arrival {
    stamp: u64,
    /// Write after which the message is done. `None` while the log does not have it.
    mark: Option<Mark>,
}

impl<M> Receiver<M> {
    pub(crate) fn new() -> Self {
        Self {
            flow: ActiveMode::Push,
            arrivals: VecDeque::new(),
            first: 0,
            done: 0,
            told: Some(0),
            queue: VecDeque::new(),
            queued: 0,
        }
    }

    /// Notes an arrival and returns its number, or `None` if it already counts as done or lost.
    pub(crate) fn arrive(&mut self, stamp: u64) -> Option<u64> {
        (stamp > self.done).then(|| {
            self.arrivals.push_back(Arrival { stamp, mark: None });
            self.first + self.arrivals.len() as u64 - 1
        })
    }

    /// Notes that the message needs no more than the writes up to `written`: the log has processed it, or it was given
    /// up.
    pub(crate) fn land(&mut self, number: u64, written: Mark) {
        let arrival = self.arrivals.get_mut((number - self.first) as usize);
        arrival.expect("it has not landed before").mark = Some(written);
    }

    /// Updates `done` after all writes up to `durable` are on disk.
    pub(crate) fn settle(&mut self, durable: Mark) {
        while let Some(arrival) = self.arrivals.front() {
            if arrival.mark.is_none_or(|mark| mark > durable) {
                break;
            }
            self.done = self.done.max(arrival.stamp);
            self.arrivals.pop_front();
            self.first += 1;
        }
    }

    /// Notes that the sender asks for the state.
    pub(crate) fn ask(&mut self) {
        self.told = None;
    }

    /// Returns `true` if the sender must be told the state even without another message.
    pub(crate) fn is_owed(&self) -> bool {
        self.told != Some(self.done)
    }

    /// Returns the values to tell the sender: the bytes that are done, and the limit up to which it may send in pull
    /// mode.
    pub(crate) fn tell(&mut self, budget: &LinkLimits) -> (u64, u64) {
        self.told = Some(self.done);
        (self.done, self.done.saturating_add(budget.fetch_bytes))
    }

    /// Returns `true` if a message of `bytes` bytes may wait here for bodies. There is always space for a sender that
    /// respects its window.
    pub(crate) fn has_room(&self, bytes: u64, budget: &LinkLimits) -> bool {
        let most = budget.window_max.max(budget.fetch_bytes).saturating_mul(2);
        self.arrivals.len() < budget.messages_max.saturating_mul(2)
            && (self.queue.is_empty() || self.queued.saturating_add(bytes) <= most)
    }

    /// Returns the next time at which a waiting message asks for a body again.
    #[cold]
    pub(crate) fn deadline(&self) -> Option<Instant>
    where
        M: VisitBatches,
    {
        self.queue.iter().map(Waiting::deadline).fold(None, earlier)
    }

    pub(crate) fn enqueue(&mut self, waiting: Waiting<M>) {
        self.queued += waiting.bytes;
        self.queue.push_back(waiting);
    }

    /// Removes and returns the next message if it is complete.
    pub(crate) fn dequeue(&mut self) -> Option<Waiting<M>> {
        let ready = self.queue.front()?.is_complete();
        if !ready {
            return None;
        }
        let waiting = self.queue.pop_front()?;
        self.queued -= waiting.bytes;
        Some(waiting)
    }

    /// Gives up all waiting messages. They count as lost on the way.
    pub(crate) fn give_up(&mut self, written: Mark) {
        for waiting in core::mem::take(&mut self.queue) {
            if let Some(number) = waiting.arrival {
                self.land(number, written);
            }
        }
        self.queued = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn done_is_what_is_on_disk_in_the_order_of_arrival() {
        let mut sink: Receiver<()> = Receiver::new();
        let numbers = [100, 200, 300].map(|stamp| sink.arrive(stamp).expect("new"));
        sink.land(numbers[0], Mark(1));
        sink.land(numbers[2], Mark(1));
        sink.settle(Mark(0));
        assert!(!sink.is_owed());
        sink.settle(Mark(1));
        let budget = LinkLimits::default();
        assert_eq!(sink.tell(&budget), (100, 100 + budget.fetch_bytes));
        sink.land(numbers[1], Mark(2));
        sink.settle(Mark(2));
        assert_eq!((sink.is_owed(), sink.tell(&budget).0), (true, 300));
        assert_eq!(sink.arrive(300), None);
        sink.ask();
        assert!(sink.is_owed());
    }
}
