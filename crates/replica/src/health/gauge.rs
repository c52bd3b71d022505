//! Measurements of disk latency and of the round trip to a quorum.

use core::time::Duration;

use quorate_core::parts::MemberMap;
use quorate_core::{Instant, Life, Mark, NodeId, Serial};
use smallvec::SmallVec;

/// Median of the latest samples. It ignores single outliers but follows a change of more than half of the samples.
#[derive(Clone, Debug, Default)]
pub(super) struct Gauge {
    samples: [Duration; Self::SAMPLES],
    taken: usize,

    /// Time of the last sample.
    at: Instant,
}

impl Gauge {
    const SAMPLES: usize = 9;

    fn take(&mut self, now: Instant, since: Instant) {
        let sample = now.since(since);
        self.at = now;
        self.samples[self.taken % Self::SAMPLES] = sample;
        self.taken += 1;
    }

    fn median(&self) -> Option<Duration> {
        let mut sorted = self.samples;
        let sorted = &mut sorted[..self.taken.min(Self::SAMPLES)];
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// Returns the measured value, or the age of an operation in progress since `open` if that is longer.
    ///
    /// `None` without samples, or if the last one is older than `patience` and no operation is in progress.
    fn value(&self, now: Instant, open: Option<Instant>, patience: Duration) -> Option<Duration> {
        let hanging = open.map(|since| now.since(since));
        let fresh = hanging.is_some() || now.since(self.at) <= patience;
        let median = self.median().filter(|_| fresh)?;
        Some(hanging.map_or(median, |hanging| hanging.max(median)))
    }
}

/// Latency of journal writes, measured from the request until the write is durable. Only one write at a time is measured.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskGauge {
    gauge: Gauge,
    followed: Option<(Mark, Instant)>,
}

impl DiskGauge {
    pub(super) fn on_persist(&mut self, now: Instant, mark: Mark) {
        self.followed.get_or_insert((mark, now));
    }

    pub(super) fn on_durable(&mut self, now: Instant, upto: Mark) {
        if let Some((_, since)) = self.followed.take_if(|(mark, _)| *mark <= upto) {
            self.gauge.take(now, since);
        }
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.followed.is_some()
    }

    /// Returns the latency of a write. A longer write in progress counts with its age.
    pub(super) fn value(&self, now: Instant, patience: Duration) -> Option<Duration> {
        let open = self.followed.map(|(_, since)| since);
        self.gauge.value(now, open, patience)
    }
}

/// Round trips to the other voters.
#[derive(Clone, Debug)]
pub(super) struct LinkGauge {
    ways: MemberMap<Way>,
    /// Number of the last question.
    round: Serial,
}

#[derive(Clone, Debug, Default)]
struct Way {
    gauge: Gauge,
    /// Open question that is being measured.
    asked: Option<(Serial, Instant)>,
}

impl LinkGauge {
    pub(super) const fn new(life: Life) -> Self {
        Self {
            ways: MemberMap::new(),
            round: Serial::new(life),
        }
    }

    /// Returns the number of the next question to `peer`. It is not measured while another one is open, unless that is older
    /// than `patience`.
    pub(super) fn ask(&mut self, now: Instant, peer: NodeId, patience: Duration) -> Serial {
        let round = self.round.advance();
        let way = self.ways.get_or_default(peer);
        if way.asked.is_none_or(|(_, at)| now.since(at) >= patience) {
            way.asked = Some((round, now));
        }
        round
    }

    pub(super) fn on_answer(&mut self, now: Instant, from: NodeId, round: Serial) {
        if let Some(way) = self.ways.get_mut(&from)
            && let Some((_, at)) = way.asked.take_if(|(asked, _)| *asked == round)
        {
            way.gauge.take(now, at);
        }
    }

    /// Returns `true` if a question has been open for so long that the next one would replace it.
    pub(super) fn is_overdue(&self, now: Instant, timeout: Duration) -> bool {
        let mut open = self.ways.values().filter_map(|way| way.asked);
        open.any(|(_, at)| now.since(at) >= timeout)
    }

    /// Removes all members except `voters`.
    pub(super) fn retain(&mut self, voters: &[NodeId]) {
        self.ways.retain(|id, _| voters.contains(id));
    }

    /// Returns the round trip to the slowest of the nearest `others` voters. `None` if too few have answered recently.
    pub(super) fn value(
        &self,
        now: Instant,
        others: usize,
        patience: Duration,
    ) -> Option<Duration> {
        let Some(last) = others.checked_sub(1) else {
            return Some(Duration::ZERO);
        };
        let value = |way: &Way| {
            let open = way.asked.map(|(_, at)| at);
            way.gauge.value(now, open, patience)
        };
        let mut values: SmallVec<_, 8> = self.ways.values().filter_map(value).collect();
        values.sort_unstable();
        values.get(last).copied()
    }
}
