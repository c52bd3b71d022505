//! Orders to erase the past of a living log from the disks of its hosts.
//!
//! The catalog keeps such an order until each host has carried it out, so one that is down does so
//! when it returns. A host that gets a copy meanwhile may get old entries with it, and counts, too.
//!
//! The catalog does not know which hosts have had a copy earlier, so all other hosts take part.
//! They come last, when no copy is left that could send them old entries.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::NodeId;
use serde::{Deserialize, Serialize};

use super::apply::Checked;
use super::{Catalog, LogId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Erasures {
    /// Number of the last one that was ordered.
    last: u32,
    open: BTreeMap<LogId, Erasure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Erasure {
    number: u32,
    done: BTreeSet<NodeId>,
}

impl Catalog {
    /// Returns the number of the last erasure that was ordered.
    #[doc(hidden)]
    pub const fn last_erasure(&self) -> u32 {
        self.erasures.last
    }

    /// Returns the hosts that have to erase the past of a log next. With none, all have done so.
    #[doc(hidden)]
    pub fn erasing_hosts(&self, id: LogId) -> Vec<NodeId> {
        let hosts = self.members().map(|(host, _)| host);
        hosts.filter(|host| self.has_to_erase(id, *host)).collect()
    }

    /// Returns the logs whose past a host still has to erase, each with the number of its erasure.
    #[doc(hidden)]
    pub fn erasures_of(&self, host: NodeId) -> Vec<(LogId, u32)> {
        let open = self.erasures.open.iter();
        let own = open.filter(|(id, _)| self.has_to_erase(**id, host));
        own.map(|(id, erasure)| (*id, erasure.number)).collect()
    }

    fn has_to_erase(&self, id: LogId, host: NodeId) -> bool {
        let Some((erasure, log)) = self.erasures.open.get(&id).zip(self.logs.get(&id)) else {
            return false;
        };
        let is_due = |host| !erasure.done.contains(&host);
        let is_due_holder = |(other, _)| is_due(other) && self.is_on(log, other);
        is_due(host) && (self.is_on(log, host) || !self.members().any(is_due_holder))
    }

    /// Opens an erasure in place of an earlier one of that log, and returns its number.
    pub(super) fn erase(&mut self, id: LogId) -> Checked<u32> {
        self.log(id)?;
        let logs = &self.logs;
        let Erasures { last, open } = &mut self.erasures;
        open.retain(|id, _| logs.contains_key(id));
        *last += 1;
        let erasure = Erasure {
            number: *last,
            done: BTreeSet::new(),
        };
        open.insert(id, erasure);
        Ok(*last)
    }

    /// Notes that a host has carried out an erasure. That does not count for a later one.
    pub(super) fn on_erased(&mut self, id: LogId, number: u32, host: NodeId) {
        let open = self.erasures.open.get_mut(&id);
        if let Some(erasure) = open.filter(|erasure| erasure.number == number) {
            erasure.done.insert(host);
        }
        if self.erasing_hosts(id).is_empty() {
            self.erasures.open.remove(&id);
        }
    }
}
