//! Time that the disk takes for a record.

use core::time::Duration;

use quorate_core::parts::DiskCursor;
use quorate_core::{Instant, Mark};

use crate::Message;

/// Measurement of one write at a time, from its request until it is durable.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncTime {
    pending: Option<(Mark, Instant)>,
    /// Duration of the last write that was measured.
    pub(crate) last: Duration,
}

impl SyncTime {
    /// Follows the journal after a step.
    pub(crate) fn follow(&mut self, now: Instant, disk: &DiskCursor<Message>) {
        if let Some((_, began)) = self.pending.take_if(|(mark, _)| *mark <= disk.durable()) {
            self.last = now.since(began);
        }
        if disk.last() > disk.durable() {
            self.pending.get_or_insert((disk.last(), now));
        }
    }
}
