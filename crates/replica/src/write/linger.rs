//! Larger batches while earlier commands wait in a queue (after Nagle, RFC 896).
//!
//! Every batch costs headers, acknowledgements and packets, which can take half of a narrow link. While earlier commands wait, a
//! new one would only wait behind them. So it can as well wait here for others, for a part of that time.

use core::time::Duration;

use quorate_core::Instant;

/// Time for which the batch being built may still grow.
#[derive(Debug, Default)]
pub(crate) struct Linger {
    /// Time at which the batch was first held back, and the end of its wait.
    wait: Option<(Instant, Instant)>,
}

impl Linger {
    /// Size from which on a batch does not wait, in bytes.
    const ENOUGH: usize = 32 << 10;
    /// Shortest wait. A busy processor or disk causes shorter queues, and batches grow by themselves there.
    const SHORTEST: Duration = Duration::from_millis(5);
    const LONGEST: Duration = Duration::from_millis(25);

    /// Returns `true` if a batch of `bytes` bytes should wait for more commands, when the oldest pending command has spent
    /// `queued` in queues.
    pub(crate) fn holds(&mut self, now: Instant, bytes: usize, queued: Duration) -> bool {
        let since = self.wait.map_or(now, |(since, _)| since);
        let wait = (queued / 4).min(Self::LONGEST);
        let holds = bytes < Self::ENOUGH && wait >= Self::SHORTEST && now < since + wait;
        self.wait = holds.then_some((since, since + wait));
        holds
    }

    /// Records that the batch has ended.
    pub(crate) const fn clear(&mut self) {
        self.wait = None;
    }

    /// Returns the end of the wait. It is over if the batch `is_alone`.
    pub(crate) fn deadline(&self, is_alone: bool) -> Option<Instant> {
        self.wait
            .map(|(since, until)| if is_alone { since } else { until })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_batch_waits_only_behind_a_queue_and_not_for_long() {
        let ms = Duration::from_millis;
        let at = |millis| Instant::ZERO + ms(millis);
        let mut linger = Linger::default();
        assert!(!linger.holds(at(0), 100, ms(19)));
        assert!(!linger.holds(at(0), 32 << 10, ms(1000)));
        assert!(linger.holds(at(0), 100, ms(40)));
        assert_eq!(linger.deadline(false), Some(at(10)));
        assert!(!linger.holds(at(1), 100, ms(0)), "the queue is gone");
        assert!(linger.holds(at(2), 100, ms(1000)) && linger.holds(at(26), 100, ms(1000)));
        assert!(!linger.holds(at(27), 100, ms(1000)));
        assert_eq!(linger.deadline(false), None);
    }
}
