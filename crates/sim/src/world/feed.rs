//! A reader of the feed of changes on each member, which is slow at times.

use super::World;
use crate::checker::Verdict;
use crate::{Protocol, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    /// Reads the next page, after some of the events. Each process is read from the first log index on.
    pub(super) fn read_feed(&mut self, host: usize) -> Verdict {
        let Some(process) = &mut self.hosts[host].process else {
            return Ok(());
        };
        let (from, compacted) = (process.feed, process.replica.status().compacted);
        self.checkers.on_compacted(compacted);
        // If committed commands can be lost, others take their indexes.
        if !self.events.is_multiple_of(7) || self.checkers.is_lossy() {
            return Ok(());
        }
        let found = process.replica.applied_commands(from, self.events % 2000);
        self.checkers.on_feed(host, from, found.as_ref())?;
        process.feed = match found {
            Some(found) => found.next(),
            None if from <= compacted => compacted.next(),
            None => process.replica.applied().next(),
        };
        Ok(())
    }
}
