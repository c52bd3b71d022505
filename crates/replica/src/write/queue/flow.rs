//! Flow control of the queue: what it tells `intake` and `slow_start`, and the timers that follow from them.

use core::time::Duration;

use quorate_core::parts::Earliest;
use quorate_core::{Batch, Instant};

use super::{Intake, Pending, Size, Writes};

impl Writes {
    pub(crate) fn on_turn(&mut self, now: Instant, led: bool, base: impl FnOnce() -> Duration) {
        self.now = now;
        self.intake.on_turn(now, led, self.under_way(), base);
    }

    /// Returns the weight of the pending commands. Those that wait for the window use no capacity.
    fn under_way(&self) -> u64 {
        let bytes = self
            .held_since
            .map_or(self.bytes, |_| self.handed_bytes.total());
        Intake::weight(self.commands as u64, bytes)
    }

    /// Accepts the commands of another member for a proposal, or returns the time after which to retry.
    pub(crate) fn admit(&mut self, batch: &Batch) -> Result<(), Duration> {
        let size = Size::of_batch(batch);
        let own = match size {
            Size::Small => self.under_way().saturating_sub(self.large),
            Size::Large => self.under_way(),
        };
        self.intake.take(own, Intake::weight_of(batch), size)
    }

    /// Returns the weight of commands that clients can submit at once without a rejection.
    pub(crate) fn burst(&self) -> u64 {
        self.intake.burst().min(self.slow_start.burst())
    }

    /// Returns `true` if the window of this leader has room for commands of other members.
    pub(crate) const fn has_room_for_forwards(&self, size: Size) -> bool {
        self.intake.forwarded(size) < self.slow_start.window()
    }

    /// Counts applied commands of any member.
    pub(crate) fn on_applied(&mut self, batch: &Batch) {
        if Size::of_batch(batch) == Size::Large {
            self.forwards.large_until = self.now + self.config.request_timeout;
        }
        let (base, is_limited) = (self.intake.base(), self.forwards.is_limited());
        self.intake.on_applied(batch, |forward| {
            self.slow_start
                .on_completed(self.now, forward.at, forward.weight, base, is_limited);
        });
    }

    /// Measures the batch at `index`, whose last command is answered.
    pub(super) fn on_completed(&mut self, index: usize) {
        let pending = &self.queue[index];
        let Some(sent) = pending.sent else { return };
        let (bytes, latency) = (pending.batch.bytes(), self.now.since(sent.since));
        let is_limited = self.held_since.is_some();
        self.slow_start
            .on_completed(self.now, sent.since, bytes, self.intake.base(), is_limited);
        // Later batches wait in the same queues, so they are late and not lost (RFC 6298, 5.3). A lost batch becomes the
        // oldest, and then nothing puts its repetition off any further.
        if index == 0 {
            self.no_repeat_before =
                self.now + self.config.retry_interval.max(latency.saturating_mul(2));
        }
    }

    /// Returns `true` while commands or forwarded batches wait.
    pub(crate) fn is_busy(&self) -> bool {
        self.commands > 0 || !self.queue.is_empty() || !self.forwards.is_empty()
    }

    /// Returns the time of the next expiry, batch or retry. Without a leader there are no retries.
    pub(crate) fn deadline(&self, led: bool) -> Option<Instant> {
        let mut first = Earliest::NONE;
        first.add(self.queue.front().map(|pending| pending.deadline));
        // Commands are applied after the flush, so those that have waited for them need another one at once.
        first.add(self.linger.deadline(self.queue.is_empty()));
        first.add(self.held_until());
        if led {
            // It outlasts the batch that it was set for.
            first.add(self.again.filter(|_| !self.queue.is_empty()));
            first.add(self.held_since.filter(|_| self.has_room_for_next()));
        }
        let has_room = |size| self.has_room_for_forwards(size);
        first.add(self.forwards.deadline(has_room));
        first.get()
    }

    /// Returns `true` if the window has room for the first batch that was not sent.
    fn has_room_for_next(&self) -> bool {
        let next = self.queue.get(self.handed);
        let size = next.map_or(Size::Small, Pending::size);
        self.handed_bytes.against(size) < self.slow_start.window()
    }

    /// Returns the time at which batches that wait for the window are rejected.
    pub(super) fn held_until(&self) -> Option<Instant> {
        Some(self.slow_start.wait_until(self.held_since?))
    }
}
