//! Time for which the copies of one host have been of no use. It decides when they are replaced.
//!
//! The time runs while a copy is stalled or silent, and stands still while it catches up. Only
//! being live for a while resets it, like the stabilization time of Consul's autopilot. So a crash
//! loop adds up, and one long command does no harm.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::catalog::CopyId;
use crate::report::{CopyReport, Report, Standing};
use crate::view::thresholds::{CRASH_LOOP, RECENT_CRASH, STABLE};

/// Recent troubles of the copies of one host. It is empty for a healthy host.
#[derive(Debug, Default)]
pub(crate) struct Downtime(BTreeMap<CopyId, Trouble>);

#[derive(Debug, Default)]
struct Trouble {
    down_for: Duration,
    live_for: Duration,
    crashes: u32,
    /// Time for which the host has run since its last crash.
    up_for: Duration,
}

impl Trouble {
    fn is_crash_loop(&self) -> bool {
        self.crashes >= CRASH_LOOP && self.up_for < RECENT_CRASH
    }
}

impl Downtime {
    /// Notes a report that differs from the one before.
    pub(crate) fn on_news(&mut self, report: &Report) {
        for (id, copy) in &report.copies {
            if copy.standing() == Standing::Stalled {
                self.0.entry(*id).or_default();
            }
        }
    }

    /// Notes that the host is back after this time. `last` is the report before its absence.
    pub(crate) fn on_return(&mut self, last: &Report, absence: Duration, has_crashed: bool) {
        for id in last.copies.keys() {
            let trouble = self.0.entry(*id).or_default();
            trouble.down_for += absence;
            trouble.live_for = Duration::ZERO;
            if has_crashed {
                trouble.crashes = trouble.crashes.saturating_add(1);
                trouble.up_for = Duration::ZERO;
            }
        }
    }

    /// Lets time pass in which the host is heard, and has this report. If it `is_deaf`, its copies
    /// cannot know that they fall behind.
    pub(crate) fn pass(&mut self, time: Duration, report: &Report, is_deaf: bool) {
        if is_deaf {
            for id in report.copies.keys() {
                self.0.entry(*id).or_default();
            }
        }
        self.0.retain(|id, trouble| {
            // The trouble of a deleted copy is forgotten as that of a live one is.
            let standing = match report.copies.get(id) {
                Some(_) if is_deaf => Standing::Stalled,
                copy => copy.map_or(Standing::Live, CopyReport::standing),
            };
            if standing == Standing::Live {
                trouble.live_for += time;
            } else {
                trouble.live_for = Duration::ZERO;
            }
            if standing == Standing::Stalled || trouble.is_crash_loop() {
                trouble.down_for += time;
            }
            trouble.up_for += time;
            trouble.live_for < STABLE
        });
    }

    /// Begins the times anew.
    pub(crate) fn forgive(&mut self) {
        for trouble in self.0.values_mut() {
            trouble.down_for = Duration::ZERO;
        }
    }

    pub(crate) fn of(&self, copy: CopyId) -> Duration {
        self.0
            .get(&copy)
            .map_or(Duration::ZERO, |trouble| trouble.down_for)
    }

    pub(crate) fn is_in_crash_loop(&self, copy: CopyId) -> bool {
        self.0.get(&copy).is_some_and(Trouble::is_crash_loop)
    }

    /// Returns the copies that have had trouble lately. All stalled ones are among them.
    pub(crate) fn copies(&self) -> impl ExactSizeIterator<Item = CopyId> {
        self.0.keys().copied()
    }
}
