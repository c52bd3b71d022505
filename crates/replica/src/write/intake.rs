//! Admission control: limits the client commands in flight, so that accepted ones do not wait long.
//!
//! By Little's law, a new command waits until everything in flight before it is complete. So the limit is the amount that is
//! completed within [`ReplicaConfig::queueing`] plus the latency of a single command, at the recently measured rate. It has
//! a lower bound, and never exceeds [`ByteBudget::commands`](quorate_core::ByteBudget::commands).
//!
//! The rate is measured only while there is a *standing* queue, one that held more than a period's work for the whole period
//! (`CoDel`: Nichols and Jacobson, ACM Queue 2012). Without such a queue, the rate shows the demand and not the capacity, so
//! it counts only if it is higher than the known rate. The highest rate of recent periods applies, as in BBR (Cardwell et
//! al., ACM Queue 2016), so that a short stall of the disk causes no rejections. If no queue has stood for a while, the rate
//! limits nothing.

use alloc::collections::BTreeMap;
use core::time::Duration;

use quorate_core::{Batch, CommandId, Instant, Life, NodeId};

use crate::ReplicaConfig;

/// Bytes in flight at this member, and the measured rate.
///
/// They are those of its own clients until they are applied and, on the leader, those that other members forwarded.
#[derive(Debug)]
pub(crate) struct Intake {
    most: u64,
    queueing: Duration,
    timeout: Duration,
    retry: (Duration, Duration),
    /// Rates of past periods in bytes per second. Zero if not measured.
    rates: [u64; Self::PERIODS],
    next: usize,
    /// The highest of them.
    rate: u64,
    /// Time of the last standing queue.
    stood: Option<Instant>,
    /// Latency of a command that waits for no other.
    base: Duration,
    period: Period,
    /// Weight of rejected commands that clients will repeat, minus what could be completed since.
    refused: u64,
    forwarded: Forwarded,
    /// Weight of forwarded commands that wait for their proposal.
    pub(super) waiting: Weights,
}

/// Size of a command. Large ones give way to small ones, whichever member has their client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    /// It gets its own batch, so that it need not be copied.
    Large,
}

impl Size {
    /// Length of the shortest large command, in bytes.
    const LARGE_BYTES: u64 = 16 << 10;

    pub(crate) const fn of_command(bytes: u64) -> Self {
        if bytes >= Self::LARGE_BYTES {
            Self::Large
        } else {
            Self::Small
        }
    }

    /// Returns the mean size of the commands in a batch.
    pub(crate) fn of_batch(batch: &Batch) -> Self {
        Self::of_command(batch.bytes() / batch.len().max(1))
    }
}

/// Weight of some commands, by their size.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weights {
    small: u64,
    large: u64,
}

impl Weights {
    pub(super) const fn of(&mut self, size: Size) -> &mut u64 {
        match size {
            Size::Small => &mut self.small,
            Size::Large => &mut self.large,
        }
    }

    pub(super) const fn total(self) -> u64 {
        self.small + self.large
    }

    /// Returns the weight that counts against a further command of this size.
    pub(super) const fn against(self, size: Size) -> u64 {
        match size {
            Size::Small => self.small,
            Size::Large => self.total(),
        }
    }
}

/// First command and weight of a forwarded batch.
#[derive(Clone, Copy)]
pub(crate) struct Forward {
    first: (NodeId, Life, u64),
    weight: u64,
    size: Size,
}

impl Forward {
    pub(crate) fn of(batch: &Batch) -> Self {
        Self {
            first: key(batch),
            weight: Intake::weight_of(batch),
            size: Size::of_batch(batch),
        }
    }
}

/// Forwarded commands that the leader has proposed and not applied yet.
#[derive(Debug, Default)]
struct Forwarded {
    /// Batches by the number of their first command.
    batches: BTreeMap<(NodeId, Life, u64), Proposed>,
    weight: Weights,
}

/// Forwarded batch in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposed {
    pub(crate) at: Instant,
    pub(crate) weight: u64,
    /// Weight that is not applied yet.
    open: u64,
    size: Size,
}

#[derive(Debug, Default)]
struct Period {
    since: Option<Instant>,
    completed: u64,
    /// Lowest weight in flight during the period.
    standing: Option<u64>,
}

impl Intake {
    /// Number of periods whose rates are kept.
    const PERIODS: usize = 10;
    /// Shortest length of a period.
    const PERIOD: Duration = Duration::from_millis(100);
    /// Time after which a period ends although nothing has completed.
    const PERIOD_MAX: Duration = Duration::from_secs(1);
    /// Time for which a rate applies after the last standing queue.
    const MEMORY: Duration = Duration::from_secs(10);
    /// Weight that is always accepted.
    const LEAST: u64 = 64 << 10;
    /// Number of commands of local clients that are always accepted.
    const FEW: u64 = 16;
    /// Smallest and largest weight that is always accepted of local clients.
    const FEW_WEIGHT: (u64, u64) = (256 << 10, 1 << 20);
    /// Weight of a command in addition to its length.
    const COMMAND: u64 = 128;

    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            most: config.budget.commands,
            queueing: config.queueing,
            timeout: config.request_timeout,
            retry: (
                config.retry_after,
                config.request_timeout.max(config.retry_after),
            ),
            rates: [0; Self::PERIODS],
            next: 0,
            rate: 0,
            stood: None,
            base: Duration::ZERO,
            period: Period::default(),
            refused: 0,
            forwarded: Forwarded::default(),
            waiting: Weights::default(),
        }
    }

    /// Returns the largest weight that may be in flight.
    pub(crate) fn limit(&self) -> u64 {
        let rate = self.rate;
        if rate == 0 || self.stood.is_none() {
            return self.most;
        }
        in_time(rate, self.queueing + self.base)
            .max(Self::LEAST)
            .min(self.most)
    }

    /// Returns the weight in flight that keeps the log busy. More would only wait in a queue.
    pub(crate) fn burst(&self) -> u64 {
        // A command of a follower takes twice the base. The rest lets the rate grow.
        let time = self
            .base
            .saturating_mul(3)
            .saturating_add(self.queueing / 8);
        let few = Self::FEW_WEIGHT.0;
        let accepted = self.limit().max(few).min(self.most);
        // The other half is for other members, and for clients that wait for each reply.
        in_time(self.rate, time).max(few).min(accepted / 2)
    }

    /// Returns the latency of a command of the leader that waits for no other.
    pub(crate) const fn base(&self) -> Duration {
        self.base
    }

    /// Returns the weight of the forwarded commands that are proposed and not applied yet, as far
    /// as it counts against a command of this size.
    pub(crate) const fn forwarded(&self, size: Size) -> u64 {
        self.forwarded.weight.against(size)
    }

    /// Returns `true` if this forwarded batch is proposed and not applied yet.
    pub(crate) fn is_proposed(&self, batch: &Batch) -> bool {
        self.forwarded.batches.contains_key(&key(batch))
    }

    /// Returns the part of a command's `latency` that it has spent in queues, given the result of [`Self::base`].
    pub(crate) const fn queued(latency: Duration, base: Duration) -> Duration {
        // Without any queue, a command of a follower takes twice as long as one of the leader.
        latency.saturating_sub(base.saturating_mul(2))
    }

    /// Returns the weight of a number of commands with a total of `bytes` bytes.
    pub(crate) const fn weight(commands: u64, bytes: u64) -> u64 {
        bytes + Self::COMMAND * commands
    }

    pub(crate) fn weight_of(batch: &Batch) -> u64 {
        Self::weight(batch.len(), batch.bytes())
    }

    /// Accepts `weight` more while `own` is in flight for local clients, or returns the time after which to retry.
    pub(crate) fn take(&mut self, own: u64, weight: u64, size: Size) -> Result<(), Duration> {
        if self.admits(own, weight, size, self.limit()) {
            Ok(())
        } else {
            Err(self.refuse(own, weight))
        }
    }

    /// Accepts a command of a local client, as [`Self::take`] does.
    ///
    /// More of them are accepted at a low rate, because they wait here, where they can still be
    /// rejected. And a period sees so few large commands that its rate says little.
    pub(crate) fn take_own(&mut self, own: u64, weight: u64, size: Size) -> Result<(), Duration> {
        let few = weight.saturating_mul(Self::FEW);
        let few = few.clamp(Self::FEW_WEIGHT.0, Self::FEW_WEIGHT.1);
        if self.admits(own, weight, size, few) {
            return Ok(());
        }
        self.take(own, weight, size)
    }

    /// Counts forwarded commands that the leader has proposed.
    pub(crate) fn on_proposed(&mut self, at: Instant, forward: Forward) {
        let Forward {
            first,
            weight,
            size,
        } = forward;
        let new = Proposed {
            at,
            weight,
            open: 0,
            size,
        };
        let proposed = self.forwarded.batches.entry(first).or_insert(new);
        proposed.open += weight;
        *self.forwarded.weight.of(proposed.size) += weight;
    }

    /// Counts applied commands, and calls `completed` with each forwarded batch that they complete.
    pub(crate) fn on_applied(&mut self, batch: &Batch, mut completed: impl FnMut(Proposed)) {
        let weight = Self::weight_of(batch);
        self.period.completed = self.period.completed.saturating_add(weight);
        if self.forwarded.batches.is_empty() {
            return;
        }
        // The log may have split forwarded batches, or merged several.
        let (origin, life, first) = key(batch);
        let (batches, end) = (&mut self.forwarded.batches, first + batch.len());
        let before = batches.range(..=key(batch)).next_back();
        let before = before.filter(|(key, _)| (key.0, key.1) == (origin, life));
        let (mut from, mut left) = (before.map_or(first, |(key, _)| key.2), weight);
        while let Some((key, proposed)) = batches
            .range_mut((origin, life, from)..(origin, life, end))
            .next()
        {
            let (key, given) = (*key, left.min(proposed.open));
            proposed.open -= given;
            left -= given;
            *self.forwarded.weight.of(proposed.size) -= given;
            if proposed.open == 0 {
                completed(*proposed);
                batches.remove(&key);
            }
            from = key.2 + 1;
        }
    }

    /// Forgets forwarded commands when leadership changes, because they may never be applied.
    pub(crate) fn on_leadership(&mut self) {
        self.forwarded = Forwarded::default();
    }

    /// Returns the weight of all accepted commands, given that of local clients.
    const fn used(&self, own: u64) -> u64 {
        own.saturating_add(self.forwarded.weight.total() + self.waiting.total())
    }

    /// Returns `true` if `weight` more fits under `limit`, and into the memory.
    fn admits(&self, own: u64, weight: u64, size: Size, limit: u64) -> bool {
        let ahead = own.saturating_add(self.forwarded(size) + self.waiting.against(size));
        let has_memory = self.used(own).saturating_add(weight) <= self.most;
        ahead == 0 || (has_memory && ahead.saturating_add(weight) <= limit)
    }

    /// Returns the time after which a rejected client should retry.
    ///
    /// By then, everything above the limit should be complete, including the commands that were rejected before.
    pub(crate) fn refuse(&mut self, own: u64, weight: u64) -> Duration {
        let used = self.used(own);
        self.refused = self.refused.saturating_add(weight).min(self.most);
        let (least, most) = self.retry;
        let above = used
            .saturating_add(self.refused)
            .saturating_sub(self.limit());
        let Some(nanos) = (u128::from(above) * 1_000_000_000).checked_div(self.rate.into()) else {
            return least;
        };
        let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
        Duration::from_nanos(nanos).clamp(least, most)
    }

    /// Updates the measurements, once for each iteration of the event loop.
    ///
    /// `own` is the weight in flight for local clients, and `base` returns the latency of a command that waits for no other.
    /// Without a leader nothing can complete, so such periods do not count as standing queues.
    pub(crate) fn on_turn(
        &mut self,
        now: Instant,
        led: bool,
        own: u64,
        base: impl FnOnce() -> Duration,
    ) {
        let used = own.saturating_add(self.forwarded.weight.total());
        let since = *self.period.since.get_or_insert(now);
        let standing = self.period.standing.map_or(used, |least| least.min(used));
        self.period.standing = Some(standing);
        let elapsed = now.since(since);
        // A large batch takes several periods. Counted for the last one alone, it would show a multiple of the true rate.
        let is_amid_batch = self.period.completed == 0 && standing > 0;
        if elapsed
            < if is_amid_batch {
                Self::PERIOD_MAX
            } else {
                Self::PERIOD
            }
        {
            return;
        }
        let completed = core::mem::take(&mut self.period).completed;
        self.period.since = Some(now);
        self.base = base();
        // Their clients have given up. If they still counted, a batch that this member never applies would block all others.
        let Forwarded { batches, weight } = &mut self.forwarded;
        batches.retain(|_, proposed| now.since(proposed.at) < self.timeout);
        *weight = Weights::default();
        for proposed in batches.values() {
            *weight.of(proposed.size) += proposed.open;
        }
        self.refused = self.refused.saturating_sub(in_time(self.rate, elapsed));
        let rate = u128::from(completed) * 1_000_000_000 / elapsed.as_nanos().max(1);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        let stands = led && rate > 0 && standing >= in_time(rate, elapsed + self.base);
        if self.stood.is_some_and(|at| now.since(at) > Self::MEMORY) {
            self.stood = None;
        }
        if stands || rate > self.rate {
            self.rates[self.next % Self::PERIODS] = rate;
            self.next += 1;
            self.rate = self.rates.into_iter().max().unwrap_or_default();
        }
        if stands {
            self.stood = Some(now);
        }
    }
}

/// Returns the amount completed at this rate in this time.
fn in_time(rate: u64, time: Duration) -> u64 {
    let bytes = u128::from(rate) * time.as_nanos() / 1_000_000_000;
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

fn key(batch: &Batch) -> (NodeId, Life, u64) {
    let CommandId {
        origin,
        life,
        sequence,
        ..
    } = batch.label();
    (origin, life, sequence)
}
