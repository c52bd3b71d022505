//! Entries in the undamaged records of a damaged journal.
//!
//! Log index and epoch identify an entry and everything before it. So a run is right for whoever
//! names one of its entries, even if this member has replaced it later.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use quorate_core::{Appended, Batch, Epoch, Position};

/// Runs by their epoch and their last log index.
#[derive(Debug, Default)]
pub(crate) struct Salvage(BTreeMap<(Epoch, Position), Run>);

#[derive(Debug)]
struct Run {
    /// Entry before the first one.
    after: (Position, Epoch),
    batch: Batch,
}

impl Salvage {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, Appended { mut after, runs }: Appended) {
        for (epoch, batch) in runs {
            let last = after.0.plus(batch.len());
            self.0.insert((epoch, last), Run { after, batch });
            after = (last, epoch);
        }
    }

    /// Returns consecutive entries that end with `last`: back to `first`, to a gap, or until they
    /// weigh `bytes_max`. `None` if `last` is not here.
    pub(super) fn up_to(
        &self,
        last: (Position, Epoch),
        first: Position,
        bytes_max: u64,
    ) -> Option<Appended> {
        let (mut after, mut runs, mut weight) = (last, Vec::new(), 0);
        while after.0 >= first && weight < bytes_max {
            let (at, epoch) = after;
            let mut later = self.0.range((epoch, at)..=(epoch, Position(u64::MAX)));
            let Some((_, run)) = later.find(|(_, run)| run.after.0 < at) else {
                break;
            };
            let batch = run.batch.slice(0, at.get() - run.after.0.get());
            weight += batch.weight();
            runs.push((epoch, batch));
            after = run.after;
        }
        runs.reverse();
        (after != last).then_some(Appended { after, runs })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{NodeId, Timestamp};

    use super::*;

    fn id(at: u64, round: u64) -> (Position, Epoch) {
        let node = NodeId::ZERO;
        (Position(at), Epoch { round, node })
    }

    #[test]
    fn entries_are_found_along_their_own_log_up_to_a_gap() {
        let mut salvage = Salvage::default();
        // Entry 2 is missing. Entry 4 was replaced in round 2.
        for (after, round) in [(0, 1), (2, 1), (3, 1), (3, 2)] {
            let run = (id(0, round).1, Batch::noop(Timestamp::ZERO));
            salvage.add(Appended::new(id(after, 1), [run]));
        }
        let found = |last, first, bytes_max| {
            let found = salvage.up_to(last, Position(first), bytes_max)?;
            let rounds = found.runs.iter().map(|(epoch, _)| epoch.round);
            Some((found.after, rounds.collect::<Vec<_>>()))
        };
        assert_eq!(found(id(4, 2), 1, 999), Some((id(2, 1), [1, 2].into())));
        assert_eq!(found(id(4, 1), 1, 999), Some((id(2, 1), [1, 1].into())));
        assert_eq!(found(id(4, 2), 4, 999), Some((id(3, 1), [2].into())));
        assert_eq!(found(id(4, 2), 1, 1), Some((id(3, 1), [2].into())));
        assert_eq!(found(id(2, 1), 1, 999), None);
        assert_eq!(found(id(4, 3), 1, 999), None);
    }
}
