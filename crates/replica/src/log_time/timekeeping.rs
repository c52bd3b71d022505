//! State of log time: the leader's clock and those of the other members.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{Batch, Epoch, Instant, NodeId, SenderInfo, Timestamp};

use super::clock::LogTime;
use super::wall_clocks::{ClockDifference, WallClocks};
use crate::read::time::ReadTime;

/// Clocks and log time, as this member knows them.
#[derive(Debug, Default)]
pub(crate) struct Timekeeping {
    pub(super) log_time: LogTime,
    pub(crate) reads: ReadTime,
    pub(super) clocks: WallClocks,
    /// Epoch in which this member keeps log time as the leader.
    pub(super) led: Option<Epoch>,
    start: Start,
    /// Time of the next comparison of the clocks.
    pub(super) compare: Option<Instant>,
    pub(super) differences: Vec<ClockDifference>,
}

/// Knowledge about log time since the start of this member.
///
/// If no member knows the current log time, all of them were down. Then the leader sets log time forward to the clocks of
/// the members. It never does so later, because that would shorten times to live.
#[derive(Clone, Copy, Debug, Default)]
enum Start {
    /// Too few clocks of other members are known.
    #[default]
    Unknown,
    /// Enough clocks are known. Until this time, those of the other voters may still change the median.
    Until(Instant),
    /// This member has led, or has received log time from a leader.
    Done,
}

impl Timekeeping {
    pub(super) const COMPARE_EVERY: Duration = Duration::from_secs(1);

    /// Returns the log time that a leader sends to others. `None` while it may still be set forward.
    pub(crate) fn told(&self) -> Option<Timestamp> {
        matches!(self.start, Start::Done).then(|| self.log_time.last())
    }

    /// Returns `true` while log time may be behind by a whole outage, because too few clocks are known.
    pub(crate) const fn lacks_clocks(&self) -> bool {
        matches!(self.start, Start::Unknown)
    }

    /// Stores the clocks that another member sends.
    pub(crate) fn on_sender(&mut self, now: Instant, from: NodeId, info: &SenderInfo) {
        if let Some(wall) = info.wall {
            self.clocks.hear(now, from, wall);
            if self.lacks_clocks() {
                self.compare = None;
            }
        }
        if let Some(time) = info.log_time {
            self.log_time.raise(now, time);
            self.start = Start::Done;
        }
    }

    /// Counts a sign of the host of `peer` as one of its clock.
    pub(crate) fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        self.clocks.run_on(peer, at);
    }

    /// Updates log time from a committed batch.
    pub(crate) fn on_committed(&mut self, now: Instant, batch: &Batch) {
        self.log_time.raise(now, batch.label().time);
        self.reads.on_committed(batch);
    }

    /// Sets log time forward to `wall` if all members were down. `all` is `true` if the clocks of all voters are known.
    pub(super) fn start(&mut self, now: Instant, wall: Timestamp, all: bool) {
        let until = match self.start {
            Start::Done => return,
            Start::Unknown => now + WallClocks::RECENT,
            Start::Until(until) => until,
        };
        self.log_time.raise(now, wall);
        if self.lacks_clocks() {
            self.reads.on_resumed(self.log_time.last());
        }
        self.start = if all || until <= now {
            Start::Done
        } else {
            Start::Until(until)
        };
    }
}
