//! Faults that tests and demos inject into running links.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::sync::lock;

/// Direction of traffic, as seen by this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficDirection {
    /// From this member to the peer.
    Out,
    /// From the peer to this member.
    In,
}

/// Fault on the payloads in one direction.
///
/// Loss and delay apply when a payload enters the link, `hold` when it leaves. Keepalives are not affected, so the
/// connection stays open. The fault affects both lanes, and each keeps its order.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkFault {
    /// Fraction of payloads that are lost, from 0 to 1. With 1, the direction is cut.
    pub loss: f64,
    /// Minimum and maximum of the added delay. Each payload gets a random value in between.
    pub delay: (Duration, Duration),
    /// Maximum payload bytes per second in each lane. `None` means no limit.
    pub bytes_per_second: Option<u64>,
    /// Stops all payloads until the fault is changed or removed.
    ///
    /// The outbox limits how many wait. Beyond that, `In` stops reading, and a sender that cannot write for `stall_max`
    /// closes the connection.
    pub hold: bool,
}

impl LinkFault {
    /// Creates a fault that loses all payloads.
    pub fn cut() -> Self {
        Self::loss(1.0)
    }

    /// Creates a fault that loses a fraction of the payloads, from 0 to 1.
    pub fn loss(share: f64) -> Self {
        Self {
            loss: share,
            ..Self::default()
        }
    }

    /// Creates a fault that delays every payload.
    pub fn delay(by: Duration) -> Self {
        Self {
            delay: (by, by),
            ..Self::default()
        }
    }

    /// Creates a fault that limits the payload bytes per second in each lane.
    pub fn bandwidth(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: Some(bytes_per_second),
            ..Self::default()
        }
    }

    /// Creates a fault that stops all payloads until it is changed or removed.
    pub fn hold() -> Self {
        Self {
            hold: true,
            ..Self::default()
        }
    }
}

/// Injected faults of one transport.
///
/// There are none at first. Then they cost a relaxed load for each frame.
#[derive(Debug)]
pub struct Faults {
    armed: AtomicBool,
    rules: Mutex<Rules>,
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Rules {
    faults: BTreeMap<(NodeId, TrafficDirection), LinkFault>,
    dice: Rng,
}

/// Effect of the faults on one payload.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Passage {
    Free,
    Lost,
    Shaped {
        delay: Duration,
        bytes_per_second: Option<u64>,
    },
}

/// Payloads in flight that have arrived by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrivals {
    None,
    Upto(Instant),
    All,
}

impl Faults {
    pub(crate) fn new(seed: u64) -> Self {
        let rules = Rules {
            faults: BTreeMap::new(),
            dice: Rng::new(seed),
        };
        let changed = watch::Sender::new(());
        Self {
            armed: AtomicBool::new(false),
            rules: Mutex::new(rules),
            changed,
        }
    }

    /// Sets the fault on one direction of the link to `peer`. Replaces the previous one.
    pub fn set(&self, peer: NodeId, direction: TrafficDirection, fault: LinkFault) {
        self.change(|faults| {
            faults.insert((peer, direction), fault);
        });
    }

    /// Removes the fault on one direction of the link to `peer`.
    pub fn clear(&self, peer: NodeId, direction: TrafficDirection) {
        self.change(|faults| {
            faults.remove(&(peer, direction));
        });
    }

    /// Removes all faults.
    pub fn clear_all(&self) {
        self.change(BTreeMap::clear);
    }

    /// Returns the fault on one direction of the link to `peer`.
    pub fn get(&self, peer: NodeId, direction: TrafficDirection) -> Option<LinkFault> {
        lock(&self.rules).faults.get(&(peer, direction)).copied()
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<(NodeId, TrafficDirection), LinkFault>)) {
        let mut rules = lock(&self.rules);
        change(&mut rules.faults);
        self.armed
            .store(!rules.faults.is_empty(), Ordering::Relaxed);
        self.changed.send_replace(());
    }

    /// Returns `true` if there are any faults.
    pub(crate) fn is_armed(&self) -> bool {
        self.armed.load(Ordering::Relaxed)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Determines the payloads in flight that have arrived. Without a fault, all have.
    pub(crate) fn arrivals(&self, peer: NodeId, direction: TrafficDirection) -> Arrivals {
        match self.get(peer, direction) {
            None => Arrivals::All,
            Some(LinkFault { hold: true, .. }) => Arrivals::None,
            Some(_) => Arrivals::Upto(Instant::now()),
        }
    }

    /// Decides the effect on a payload that enters the link.
    pub(crate) fn passage(&self, peer: NodeId, direction: TrafficDirection) -> Passage {
        if !self.is_armed() {
            return Passage::Free;
        }
        let mut rules = lock(&self.rules);
        let Some(fault) = rules.faults.get(&(peer, direction)).copied() else {
            return Passage::Free;
        };
        let dice = rules.dice.below(1 << 53) as f64 / (1u64 << 53) as f64;
        if dice < fault.loss {
            return Passage::Lost;
        }
        let (least, most) = fault.delay;
        let delay = rules.dice.duration(least, most);
        if delay.is_zero() && fault.bytes_per_second.is_none() && !fault.hold {
            return Passage::Free;
        }
        Passage::Shaped {
            delay,
            bytes_per_second: fault.bytes_per_second,
        }
    }
}

/// Payloads in flight on a slow link, in order. The caller limits their number.
#[derive(Debug)]
pub(crate) struct Shaper<T> {
    queue: VecDeque<(Instant, T)>,
    free_at: Option<Instant>,
}

impl<T> Default for Shaper<T> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            free_at: None,
        }
    }
}

impl<T> Shaper<T> {
    /// Adds `item` of `bytes` bytes. An item without a delay still waits behind earlier ones.
    pub(crate) fn push(&mut self, now: Instant, passage: Passage, bytes: usize, item: T) {
        let mut release = now;
        if let Passage::Shaped {
            delay,
            bytes_per_second,
        } = passage
        {
            release += delay;
            if let Some(rate) = bytes_per_second {
                let start = self.free_at.map_or(release, |free| free.max(release));
                release = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
                self.free_at = Some(release);
            }
        }
        let behind = self
            .queue
            .back()
            .map_or(release, |(last, _)| release.max(*last));
        self.queue.push_back((behind, item));
    }

    /// Removes and returns the next item that has arrived.
    pub(crate) fn pop(&mut self, arrivals: Arrivals) -> Option<T> {
        let arrived = |(release, _): &(Instant, T)| match arrivals {
            Arrivals::None => false,
            Arrivals::Upto(now) => *release <= now,
            Arrivals::All => true,
        };
        self.queue.front().filter(|first| arrived(first))?;
        self.queue.pop_front().map(|(_, item)| item)
    }

    /// Returns the time of the next arrival. `None` if nothing is in flight, or if everything is held.
    pub(crate) fn next_at(&self, arrivals: Arrivals) -> Option<Instant> {
        let Arrivals::Upto(_) = arrivals else {
            return None;
        };
        self.queue.front().map(|(release, _)| *release)
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
        self.free_at = None;
    }
}
