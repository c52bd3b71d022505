//! Log time, which decides when keys and sessions expire.
//!
//! The leader stamps every batch with it. `clock` lets it pass as the leader's monotonic clock does and never go back.
//! `wall_clocks` compares the clocks of all voters, and the leader steers log time towards their median.
//!
//! If something expires while nobody writes, the leader proposes a no-op with a later stamp ([`Replica::flush`] calls
//! `advance_time`). `wakeup` says when the state machine needs that.

mod clock;
pub(crate) mod timekeeping;
pub(crate) mod wakeup;
pub(crate) mod wall_clocks;

use core::time::Duration;

use quorate_core::parts::RoundTrips;
use quorate_core::{Batch, Instant, ReplicatedLog, StateMachine, Timestamp};

use self::timekeeping::Timekeeping;
use self::wall_clocks::{ClockDifference, median};
use super::Replica;
use super::event::{Clock, Effects};

/// Time before an expiry from which on a leader keeps looking for it. A rest is shorter.
const NEAR_MILLIS: u64 = 5_000;

/// No-op by which a leader advances log time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Noop {
    stamp: Timestamp,
    /// Time of the next one. Expiries that are close together share an entry.
    next: Instant,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the current log time. A leader stamps entries with it.
    pub(crate) fn log_time(&mut self, clock: Clock) -> Timestamp {
        let led = self.leads().then_some(self.leading.status.epoch);
        if self.time.led != led {
            self.time.led = led;
            self.time.compare = None;
            self.time.clocks.forget_reports();
            self.time.log_time.follow();
            let last = led.map(|_| self.leading.status.last);
            self.time.reads.on_leadership(clock.now, last);
            if led.is_some() {
                // Log time continues after all timestamps in the log.
                let newest = self.newest_stamp();
                self.time.log_time.raise(clock.now, newest);
                // The time without a leader is a jump, too.
                let resumed = self.time.log_time.at(clock.now);
                self.time.reads.on_resumed(resumed);
            }
        }
        if led.is_some() {
            self.lead_log_time(clock);
        }
        self.time.log_time.at(clock.now)
    }

    fn lead_log_time(&mut self, clock: Clock) {
        if self.time.compare.is_none_or(|at| at <= clock.now) {
            self.compare_clocks(clock);
        }
        // A snapshot that was loaded meanwhile may contain a later time.
        let loaded = self.state.bookkeeping.time;
        let time = &mut self.time.log_time;
        time.raise(clock.now, loaded);
        if time.is_unknown() {
            // Too few clocks are known for a median. A start that is behind is corrected as soon as they are, one that is ahead only
            // by steering.
            let voters = self.log.configuration().voters();
            let own = (self.config.id, clock.wall);
            let shown = self.time.clocks.shown(clock.now, own, &voters);
            time.raise(clock.now, shown.first().map_or(clock.wall, |known| known.0));
        }
    }

    /// Returns the latest timestamp in the log and the state.
    fn newest_stamp(&self) -> Timestamp {
        let status = self.leading.status;
        let mut newest = self.state.bookkeeping.time;
        let mut at = self.state.applied.max(status.compacted).next();
        while at <= status.last {
            let Some((_, batch)) = self.log.held(at, u64::MAX) else {
                break;
            };
            newest = newest.max(batch.label().time);
            at = at.plus(batch.len());
        }
        newest
    }

    /// Steers log time towards the clocks of the members, and checks for wrong clocks.
    fn compare_clocks(&mut self, Clock { now, wall }: Clock) {
        let voters = self.log.configuration().voters();
        // The clock in a message that has waited in a queue seems to be behind.
        let is_delayed = self.is_host_overloaded()
            || (voters.iter()).any(|id| self.health.echoes.trip(*id) > RoundTrips::LONGEST);
        let time = &mut self.time;
        let due = time.compare.replace(now + Timekeeping::COMPARE_EVERY);
        let shown = time.clocks.shown(now, (self.config.id, wall), &voters);
        let median = median(&shown, voters.len());
        if let Some(median) = median {
            time.start(now, median, shown.len() == voters.len());
        }
        if let Some(median) = median.filter(|_| !is_delayed) {
            let log_time = time.log_time.at(now);
            let differences = time.clocks.differences(median, log_time, &shown);
            if !differences.is_empty() {
                time.differences = differences;
            }
        }
        time.log_time.steer(now, median);
        // A primary outlasts the loss of its quorum. That time is a jump, like the time without a leader.
        let (status, within) = (self.leading.status, Timekeeping::COMPARE_EVERY);
        if status.last > status.committed
            && !(time.clocks).hears_majority(now, within, self.config.id, &voters)
        {
            time.reads.on_resumed(time.log_time.at(now));
        }
        // So is a pause of its process, or a rest. Before an expiry, it wakes more often than this.
        if due.is_some_and(|due| now.since(due) > within.max(self.config.retry_interval)) {
            time.reads.on_resumed(time.log_time.at(now));
        }
    }

    /// Returns the next change of a clock difference: a clock differs much from those of the other members, or agrees again.
    ///
    /// Drivers report it to the operator.
    pub fn next_clock_difference(&mut self) -> Option<ClockDifference> {
        self.time.differences.pop()
    }

    /// Returns the time at which this leader looks again whether something has expired.
    pub(crate) fn expiry_deadline(&self) -> Option<Instant> {
        if self.failed_command().is_some() {
            return self.leading.advance;
        } else if self.has_noop_left_overdue() {
            return Some(Instant::ZERO);
        }
        let is_near = |at| at <= self.time.log_time.last().plus_millis(NEAR_MILLIS);
        let is_needed =
            |_: &Instant| !self.is_vouched_for() || self.state.next_expiry().is_some_and(is_near);
        self.leading.advance.filter(is_needed)
    }

    /// Returns `true` if the last no-op is applied, and the machine needs another one at once.
    fn has_noop_left_overdue(&self) -> bool {
        let is_applied = |noop: Noop| noop.stamp <= self.state.bookkeeping.time;
        self.leading.noop.is_some_and(is_applied) && self.state.wakeup().is_overdue()
    }

    /// Proposes a no-op to advance log time if something expires and no command comes.
    pub(crate) fn advance_time(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let time = self.log_time(clock);
        if !self.leads() {
            return;
        } else if self.failed_command().is_some() {
            // Nothing expires any more, and a deadline that stayed would keep the driver busy.
            self.leading.advance = None;
            return;
        }
        if self.leading.noop.is_some_and(|noop| noop.next > clock.now)
            && !self.has_noop_left_overdue()
        {
            return;
        }
        self.leading.noop = None;
        let next = clock.now + self.config.retry_interval;
        self.leading.advance = match self.state.next_expiry() {
            Some(at) if at <= time => {
                // A rejected no-op is repeated after the same time as an accepted one.
                self.propose(clock, Batch::noop(time), out);
                // A leader may step down in any step, and nothing would end this wait then.
                self.leading.noop = self.leads().then_some(Noop { stamp: time, next });
                self.leading.noop.map(|noop| noop.next)
            }
            Some(at) => {
                // A deadline that moved with each flush would make the driver set its timer anew.
                let planned = self.leading.advance.filter(|planned| *planned > clock.now);
                let ahead = Duration::from_millis(at.0 - time.0).min(self.config.retry_interval);
                Some(planned.unwrap_or(next).min(clock.now + ahead))
            }
            None => None,
        };
    }
}
