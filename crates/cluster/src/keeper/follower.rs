//! Cases in which a follower takes the lead of its log.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::{Instant, NodeId, WriteAck};

use super::Keeper;
use super::copies::Kept;
use crate::catalog::{CopyId, Log};
use crate::driver::{LogState, Task};
use crate::view::thresholds::STALL;

/// Time for which one backup tries to become the primary before the next does.
const PROMOTION_TURN: Duration = Duration::from_secs(2);

impl Kept {
    /// Returns `true` if the copy can help to replace its leader.
    const fn counts(&self) -> bool {
        self.is_whole || self.is_founder
    }

    /// Returns `true` if the copy has long heard no leader.
    pub(super) fn is_orphan(&self, now: Instant) -> bool {
        let since = self.orphan_since.filter(|_| self.counts());
        since.is_some_and(|since| now.since(since) >= STALL)
    }
}

impl Keeper {
    /// Notes whether a copy without duties knows a leader.
    pub(super) fn note_leader(&mut self, id: CopyId, state: &LogState) {
        let now = self.now();
        let kept = self.copies.entry(id).or_default();
        let is_orphan = state.status.leader.is_none();
        kept.orphan_since = kept.orphan_since.or(Some(now)).filter(|_| is_orphan);
        kept.duty = None;
    }

    /// Looks after an open copy that does not lead.
    pub(super) fn follow(&mut self, id: CopyId, log: &Log, state: &LogState) {
        let (now, votes) = (self.now(), state.configuration.votes(self.id()));
        // A voter whose removal is not committed may be the only one with all entries.
        let is_outgoing = state.status.configured > state.status.committed
            && (log.hosts.contains(&self.id()) || log.leaving.contains(&self.id()));
        self.note_leader(id, state);
        let kept = &self.copies[&id];
        self.is_busy |= !kept.is_whole;
        if !kept.counts() || !(votes || is_outgoing) {
            return;
        }
        let may_promote = kept.is_orphan(now) && !log.policy.protocol.is_consensus();
        if let Some(since) = kept.orphan_since.filter(|_| may_promote) {
            self.promote(id, log, state, now.since(since + STALL));
        } else if log.change.is_some() || !log.leaving.is_empty() {
            self.relieve(id, state);
        }
    }

    /// Replaces a primary that a majority does not hear, where that loses nothing. It needs no
    /// quorum of the catalog, because one of the log confirms it.
    fn promote(&mut self, id: CopyId, log: &Log, state: &LogState, waited: Duration) {
        let voters = state.configuration.members().iter().map(|it| it.id);
        let voters = voters.filter(|it| state.configuration.votes(*it));
        let outgoing = Some(self.id()).filter(|it| !state.configuration.votes(*it));
        let last = |host| Some((Reverse(self.heard.copy(host, id)?.orphan?), host));
        let mut orphans: Vec<_> = voters.chain(outgoing).filter_map(last).collect();
        orphans.sort_unstable();
        let is_orphan = |host| orphans.iter().any(|(_, orphan)| *orphan == host);
        let has_quorum = state
            .configuration
            .quorum()
            .is_ok_and(|it| it.reached(is_orphan));
        // It has restarted before it could begin as the first primary, so nothing was acknowledged.
        let is_first = log.generation.as_ref().is_some_and(|generation| {
            generation.leader == self.id() && generation.epoch == state.status.epoch
        });
        if has_quorum && is_first {
            return self.give(id, Task::Promote);
        }
        let may_lose = matches!(log.policy.write_ack, WriteAck::None | WriteAck::One);
        if !has_quorum || !self.catalog.is_managed || may_lose {
            return;
        }
        // The longest log may be of an earlier epoch, so each gets its turn.
        let turn = (waited.as_millis() / PROMOTION_TURN.as_millis()) as usize;
        if orphans[turn % orphans.len()].1 == self.id() {
            self.give(id, Task::Promote);
        }
    }

    /// Takes the lead from a host that the catalog does not reach, so that no step hangs on one link.
    fn relieve(&mut self, id: CopyId, state: &LogState) {
        let Some(leader) = state.status.leader.filter(|it| self.heard.is_behind(*it)) else {
            return;
        };
        let is_fit = |host: &NodeId| {
            let hears = self
                .heard
                .report(*host)
                .is_some_and(|it| it.hears.contains(&leader));
            hears && self.heard.is_live(*host, id) && !self.heard.is_behind(*host)
        };
        let first = state.configuration.voters().into_iter().find(is_fit);
        if first == Some(self.id()) && self.is_confirmed() {
            self.give(id, Task::Transfer(self.id()));
        }
    }
}
