//! The rule by which a host finds that its disk hangs.
//!
//! All its copies share that disk, so the verdict also holds for those that have nothing to store.

use std::time::Duration;

use quorate_core::Instant;

use super::Keeper;
use crate::catalog::CopyId;
use crate::view::thresholds::STALL;

/// Longest time between two turns that counts. A process that stands still cannot blame its disk.
const TURN_MAX: Duration = Duration::from_secs(1);

/// Observations of the disk of this host.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// Work that was pending in the last turn, and the time of that turn.
    pending: Option<(u64, Instant)>,
    waited: Duration,
    /// Time until which the disk counts as hanging. One that needs seconds for each write would
    /// otherwise seem well after each of them.
    hangs_until: Instant,
}

impl DiskWatch {
    /// Notes [`Local::disk_work`](crate::Local::disk_work).
    pub(super) fn note(&mut self, now: Instant, work: Option<u64>) {
        self.waited = match self.pending {
            Some((former, at)) if work == Some(former) => self.waited + now.since(at).min(TURN_MAX),
            _ => Duration::ZERO,
        };
        self.pending = work.map(|work| (work, now));
        if self.waited >= STALL {
            self.hangs_until = now + STALL;
        }
    }
}

impl Keeper {
    /// Returns `true` if a copy needs the disk, and that hangs.
    pub(super) fn waits_for_disk(&self, id: CopyId) -> bool {
        self.now() < self.disk.hangs_until
            && !self
                .catalog
                .log_of(id)
                .is_some_and(crate::Log::is_in_memory)
    }
}
