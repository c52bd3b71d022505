//! Copies without a vote, which serve the reads of their hosts.
//!
//! They are learners of their log. No quorum depends on them, so they come and go without a
//! [`Change`](super::Change). One that goes is [leaving](super::Log::leaving), like a former voter.

use quorate_core::{Durability, NodeId, Policy};
use serde::{Deserialize, Serialize};

use super::apply::{Checked, check_name};
use super::{Catalog, HostState, LogId, sorted};

/// Copies without a vote that a log should have beside its voters, up to 16. Default: none.
///
/// ```
/// # use quorate_placement::{LogSpec, ReadCopies};
/// let three = ReadCopies::default().in_zone("asia", 2).anywhere(1);
/// let spec = LogSpec::default().read_copies(three);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct ReadCopies {
    /// The zone of each copy, if it has one.
    zones: Vec<Option<String>>,
}

impl ReadCopies {
    /// Adds `count` copies on any hosts.
    pub fn anywhere(self, count: usize) -> Self {
        self.with(None, count)
    }

    /// Adds `count` copies on hosts of this zone.
    pub fn in_zone(self, zone: impl Into<String>, count: usize) -> Self {
        self.with(Some(zone.into()), count)
    }

    fn with(mut self, zone: Option<String>, count: usize) -> Self {
        // One too many is enough for a refusal.
        let count = count.min(Catalog::COPIES_MAX + 1);
        self.zones.extend(std::iter::repeat_n(zone, count));
        self
    }

    /// Returns the zone of each copy. Those with a zone come first, because they have less choice.
    #[doc(hidden)]
    pub fn zones(&self) -> impl Iterator<Item = Option<&str>> {
        let zones = self.zones.iter().map(Option::as_deref);
        zones
            .clone()
            .flatten()
            .map(Some)
            .chain(zones.filter(Option::is_none))
    }

    /// Checks that a log with this policy can have these copies.
    #[doc(hidden)]
    pub fn check(&self, policy: Policy) -> Result<(), String> {
        if self.zones.len() > Catalog::COPIES_MAX {
            return Err(format!(
                "a log has at most {} read copies",
                Catalog::COPIES_MAX
            ));
        }
        // A read copy could keep writes that the voters have lost, or outlast a log that begins anew.
        let loses_writes = policy.durability == Durability::Memory || !policy.keeps_acknowledged();
        if loses_writes && !self.zones.is_empty() {
            return Err(format!(
                "a log with {policy} can lose writes, so it cannot have read copies: use the \
                 acknowledgement `quorum` and the durability `fsync`"
            ));
        }
        self.zones().flatten().try_for_each(check_name)
    }
}

impl Catalog {
    pub(super) fn want_read_copies(
        &mut self,
        id: LogId,
        wanted: ReadCopies,
        is_first: bool,
    ) -> Checked {
        let log = self.log(id)?;
        if is_first && log.read_copies.is_some() {
            return Ok(());
        }
        wanted.check(log.policy)?;
        wanted.check(log.wanted_policy.unwrap_or(log.policy))?;
        log.read_copies = Some(wanted);
        Ok(())
    }

    pub(super) fn set_readers(&mut self, id: LogId, after: u32, hosts: Vec<NodeId>) -> Checked {
        let log = self
            .logs
            .get(&id)
            .ok_or_else(|| format!("there is no log {id}"))?;
        // A leaving host may still have its vote.
        let is_free =
            |host: &NodeId| !self.is_on(log, *host) && self.state_of(*host) == HostState::Active;
        let fits = hosts
            .iter()
            .all(|host| log.readers.contains(host) || is_free(host));
        let is_placed = log.history.is_some() && log.change.is_none() && log.placed == after;
        if !fits || !is_placed || log.read_copies.is_none() {
            return Err(format!("log {id} has changed meanwhile"));
        }
        // With a new number, no earlier report of the leader settles the log.
        self.last_change += 1;
        let number = self.last_change;
        let log = self.log(id)?;
        let mut former = std::mem::replace(&mut log.readers, sorted(hosts));
        former.retain(|host| !log.readers.contains(host));
        log.end_change(number, &former);
        Ok(())
    }
}
