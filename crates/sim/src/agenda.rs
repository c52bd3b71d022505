//! Queue of future events in virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::time::Duration;

use slab::Slab;

/// A point in virtual time: nanoseconds since the start of the run. Members never see it, only their own clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

impl Moment {
    /// Start of the run.
    pub const START: Self = Self(0);

    /// Returns this time plus `later`, saturating.
    pub fn after(self, later: Duration) -> Self {
        let nanos = u64::try_from(later.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }

    /// Returns the seconds since the start of the run, for display.
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1e9
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0 / 1_000;
        write!(f, "{:>4}.{:06}", micros / 1_000_000, micros % 1_000_000)
    }
}

/// Added to the sequence number of all events but those that come [first](Agenda::put_first).
const USUAL: u64 = 1 << 63;

/// Queue of events, ordered by time and then by insertion.
#[derive(Debug)]
pub(crate) struct Agenda<E> {
    /// Time, sequence number and slab key. Events are too large to be moved within a heap.
    order: BinaryHeap<Reverse<(Moment, u64, usize)>>,
    happenings: Slab<E>,
    sequence: u64,
}

impl<E> Agenda<E> {
    pub(crate) const fn new() -> Self {
        Self {
            order: BinaryHeap::new(),
            happenings: Slab::new(),
            sequence: 0,
        }
    }

    pub(crate) fn put(&mut self, at: Moment, happening: E) {
        let key = self.happenings.insert(happening);
        self.line_up(at, USUAL, key);
    }

    /// Adds an event before the usual ones of its time.
    pub(crate) fn put_first(&mut self, at: Moment, happening: E) {
        let key = self.happenings.insert(happening);
        self.line_up(at, 0, key);
    }

    fn line_up(&mut self, at: Moment, rank: u64, key: usize) {
        self.sequence += 1;
        self.order.push(Reverse((at, rank + self.sequence, key)));
    }

    /// Moves events for which `chosen` is true and that are due after `latest` to `latest`, in their order.
    pub(crate) fn hasten(&mut self, latest: Moment, chosen: impl Fn(&E) -> bool) {
        let mut late = Vec::new();
        self.order.retain(|entry| {
            let Reverse((at, _, key)) = *entry;
            let is_late = at > latest && chosen(&self.happenings[key]);
            late.extend(is_late.then_some(entry.0));
            !is_late
        });
        late.sort_unstable();
        for (_, _, key) in late {
            self.line_up(latest, USUAL, key);
        }
    }

    pub(crate) fn next(&mut self) -> Option<(Moment, E)> {
        let Reverse((at, _, key)) = self.order.pop()?;
        Some((at, self.happenings.remove(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn happenings_come_by_time_and_then_as_put_down() {
        let mut agenda = Agenda::new();
        for (at, what) in [(5, 'd'), (1, 'a'), (3, 'b'), (3, 'c')] {
            agenda.put(Moment(at), what);
        }
        agenda.put_first(Moment(3), 'x');
        agenda.put_first(Moment(3), 'y');
        let order: String = std::iter::from_fn(|| agenda.next().map(|(_, what)| what)).collect();
        assert_eq!(order, "axybcd");
    }

    #[test]
    fn what_is_hastened_comes_in_time_and_in_its_order() {
        let mut agenda = Agenda::new();
        for (at, what) in [(9, 'C'), (7, 'B'), (8, 'z'), (1, 'A'), (4, 'x'), (5, 'y')] {
            agenda.put(Moment(at), what);
        }
        agenda.hasten(Moment(4), char::is_ascii_uppercase);
        let order: Vec<_> = std::iter::from_fn(|| agenda.next())
            .map(|(at, what)| (at.0, what))
            .collect();
        let expected = [(1, 'A'), (4, 'x'), (4, 'B'), (4, 'C'), (5, 'y'), (8, 'z')];
        assert_eq!(order, expected);
    }
}
