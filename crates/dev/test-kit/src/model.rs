//! Simple model of a log in which each entry identifies all before it. It applies records entry by
//! entry.

use std::collections::BTreeMap;

use quorate_core::{Batch, Configuration, Epoch, NodeId, Position};

/// Position and epoch of an entry.
pub type Point = (Position, Epoch);

/// Log that records describe. Its methods panic at a record that no correct member writes.
#[derive(Clone, Debug, Default)]
pub struct LogModel {
    epoch: Epoch,
    vote: Option<NodeId>,
    pub(crate) base: Point,
    /// Epoch of each entry after the base.
    pub(crate) entries: Vec<Epoch>,
    /// Configurations by position: the last one at or before the base, and all after it.
    configurations: BTreeMap<Position, Configuration>,
}

impl LogModel {
    /// Notes the member's epoch, and its vote in it.
    pub fn promise(&mut self, epoch: Epoch, vote: Option<NodeId>) {
        assert!(epoch >= self.epoch, "epochs never go back");
        assert!(
            epoch > self.epoch || self.vote.is_none() || self.vote == vote,
            "a vote is given once"
        );
        (self.epoch, self.vote) = (epoch, vote);
    }

    /// Replaces the entries after `prev`.
    pub fn append<'a>(&mut self, prev: Point, runs: impl Iterator<Item = (Epoch, &'a Batch)>) {
        assert!(self.has(prev), "an append after {prev:?} follows nothing");
        self.entries.truncate(self.count_to(prev.0));
        let mut at = prev.0.next();
        self.configurations.retain(|position, _| *position < at);
        for (epoch, batch) in runs {
            self.configurations
                .extend(batch.configured().map(|one| (at, one)));
            self.entries.extend((0..batch.len()).map(|_| epoch));
            at = at.plus(batch.len());
        }
    }

    /// Drops the entries up to `base`, of which `configured` must be the last configuration.
    pub fn compact(&mut self, base: Point, configured: Option<(Position, Configuration)>) {
        assert!(self.has(base), "{base:?} is compacted, but not in the log");
        let later = self.configurations.split_off(&base.0.next());
        assert_eq!(self.configurations.pop_last(), configured, "at {base:?}");
        self.configurations = configured.into_iter().chain(later).collect();
        self.entries.drain(..self.count_to(base.0));
        self.base = base;
    }

    /// Replaces the log by a snapshot that ends at `base`.
    pub fn install(&mut self, base: Point, configured: Option<(Position, Configuration)>) {
        assert!(!self.has(base), "{base:?} is installed, but in the log");
        self.configurations = configured.into_iter().collect();
        self.entries.clear();
        self.base = base;
    }

    fn has(&self, (position, epoch): Point) -> bool {
        if position <= self.base.0 {
            return (position, epoch) == self.base;
        }
        self.entries.get(self.count_to(position) - 1) == Some(&epoch)
    }

    /// Returns the number of entries after the base and up to `position`.
    fn count_to(&self, position: Position) -> usize {
        (position.get() - self.base.0.get()) as usize
    }
}
