//! Gauge of the memory that the logs of a host hold. [`Pressure`] draws the conclusions.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_engine::Pressure;

/// Sum of all shares. Its numbers can be a moment old, and order nothing.
#[derive(Debug)]
pub(crate) struct Gauge {
    budget: u64,
    bytes: AtomicU64,
    logs: AtomicU64,
}

/// Holder of memory in a log.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Replica,
    /// The queue of requests.
    Requests,
    /// The queue of messages with entries.
    Entries,
}

/// Memory of one log.
#[derive(Debug)]
pub(crate) struct Share {
    gauge: Arc<Gauge>,
    parts: [AtomicU64; 3],
}

/// Counts a log until it is dropped. Handles of the log may keep its [`Share`] for longer.
pub(crate) struct Counted(pub(crate) Arc<Share>);

impl Gauge {
    pub(crate) fn new(budget: u64) -> Arc<Self> {
        let (bytes, logs) = Default::default();
        Arc::new(Self {
            budget,
            bytes,
            logs,
        })
    }

    pub(crate) fn add_log(self: &Arc<Self>) -> Counted {
        self.logs.fetch_add(1, Relaxed);
        let (gauge, parts) = (Arc::clone(self), Default::default());
        Counted(Arc::new(Share { gauge, parts }))
    }

    pub(crate) fn bytes(&self) -> u64 {
        // A part can be emptied before its addition has reached the sum.
        self.bytes
            .load(Relaxed)
            .cast_signed()
            .max(0)
            .cast_unsigned()
    }
}

impl Share {
    pub(crate) fn add(&self, part: Part, bytes: usize) {
        self.parts[part as usize].fetch_add(bytes as u64, Relaxed);
        self.gauge.bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn get(&self, part: Part) -> u64 {
        self.parts[part as usize].load(Relaxed)
    }

    pub(crate) fn set(&self, part: Part, bytes: u64) {
        if self.get(part) != bytes {
            let before = self.parts[part as usize].swap(bytes, Relaxed);
            self.gauge
                .bytes
                .fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    pub(crate) fn pressure(&self) -> Pressure {
        let own = self.parts.iter().map(|part| part.load(Relaxed)).sum();
        let all = (self.gauge.bytes(), self.gauge.logs.load(Relaxed));
        Pressure::of(own, all, self.gauge.budget)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        for part in [Part::Replica, Part::Requests, Part::Entries] {
            self.0.set(part, 0);
        }
        self.0.gauge.logs.fetch_sub(1, Relaxed);
    }
}
