//! The part of a log's state that is small, and always in memory.

use std::collections::BTreeMap;

use quorate::{Position, Timestamp};
use serde::{Deserialize, Serialize};

use super::schedule::Schedule;
use crate::format::{Counts, Mark};

/// Messages from this log to another.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Queue {
    /// The last that was sent.
    pub(super) sent: Mark,
    /// The last that was removed.
    pub(super) removed: Mark,
    /// Log index by which the receiver had applied that.
    pub(super) applied_at: Position,
    /// Number and size of those in between.
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

/// The last message from another log.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Received {
    pub(super) mark: Mark,
    /// Log time by which it was sent.
    pub(super) sent_by: Timestamp,
}

/// Effects with one name.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Effects {
    pub(super) schedule: Schedule,
    pub(super) bytes: u64,
    pub(super) failing: u64,
}

/// Objects that still have the former version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Unconverted {
    pub(super) version: u16,
    pub(super) objects: u64,
    /// Key at which the conversion goes on. `None` once it has tried all.
    pub(super) next: Option<String>,
}

/// Snapshots store it, so new fields need a new version of their format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    /// Name of the log, which chooses its keys.
    pub(super) log: String,
    /// Version of the object type that is in force.
    pub(super) version: u16,
    pub(super) renewed: u16,
    pub(super) objects: u64,
    pub(super) unconverted: Option<Unconverted>,
    /// Log index of the last change of an object.
    pub(super) last_change: Position,
    /// Queues by the names of their receivers.
    pub(super) queues: BTreeMap<String, Queue>,
    /// The last message from each log.
    pub(super) received: BTreeMap<String, Received>,
    pub(super) timers: Schedule,
    pub(super) effects: BTreeMap<String, Effects>,
    pub(super) expiries: Schedule,
    /// Size of the idempotency keys with their replies.
    pub(super) reply_bytes: u64,
    pub(super) set_aside: u64,
    pub(super) lost: u64,
    pub(super) unsent: u64,
    /// Id of the last upload, and the number of its parts.
    pub(super) upload: (u64, u32),
}

impl Summary {
    pub(super) fn new(log: &str) -> Self {
        Self {
            log: log.to_owned(),
            version: 1,
            renewed: 1,
            ..Self::default()
        }
    }

    /// Returns the earliest time of each schedule.
    pub(super) fn next_times(&self) -> impl Iterator<Item = Timestamp> {
        let effects = self.effects.values().map(|effects| &effects.schedule);
        let all = effects.chain([&self.timers, &self.expiries]);
        all.filter_map(Schedule::next_time)
    }

    pub(super) fn counts(&self, bytes: u64) -> Counts {
        let effects = || self.effects.values();
        Counts {
            version: self.version,
            renewed: self.renewed,
            objects: self.objects,
            unconverted: self.unconverted.as_ref().map_or(0, |rest| rest.objects),
            bytes,
            queued: self.queues.values().map(|queue| queue.messages).sum(),
            timers: self.timers.rows,
            effects: effects().map(|effects| effects.schedule.rows).sum(),
            failing_effects: effects().map(|effects| effects.failing).sum(),
            set_aside: self.set_aside,
            lost: self.lost,
            unsent: self.unsent,
        }
    }
}

/// Returns the value under a name, and allocates only if that is new.
pub(super) fn named<'a, T: Default>(map: &'a mut BTreeMap<String, T>, name: &str) -> &'a mut T {
    if !map.contains_key(name) {
        map.insert(name.to_owned(), T::default());
    }
    map.get_mut(name).expect("it was just added")
}
