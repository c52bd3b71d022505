//! Cases in which a follower takes the lead of its log.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_core::{Instant, NodeId, RoleKind, WriteAck};

use super::Keeper;
use super::kept::Kept;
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

    /// Returns `true` if the copy has long had no leader that hears it.
    pub(super) fn is_orphan(&self, now: Instant) -> bool {
        let since = self.orphan_since.filter(|_| self.counts());
        since.is_some_and(|since| now.since(since) >= STALL)
    }
}

impl Keeper {
    /// Notes whether a copy without duties has a leader.
    ///
    /// A primary that receives nothing goes on sending, so it is not enough that the copy hears it.
    pub(super) fn note_leader(&mut self, id: CopyId, state: &LogState) {
        let now = self.now();
        let is_deaf = |leader| self.heard.misses(leader, self.id());
        // A copy whose disk hangs cannot store an epoch, so it is of no help.
        let is_orphan = state.status.leader.is_none_or(is_deaf) && !self.waits_for_disk(id);
        let kept = self.copies.entry(id).or_default();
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
        let kept = self.copies.entry(id).or_default();
        self.is_busy |= !kept.is_whole;
        if !kept.counts() || !(votes || is_outgoing) {
            return;
        }
        // A new epoch shows that a promotion is under way. On slow disks, another would disturb it.
        let epoch = kept.orphan_since.map(|_| state.status.epoch);
        let waited = kept.orphan_epoch.note(now, epoch).checked_sub(STALL);
        if let Some(waited) = waited.filter(|_| !log.policy.protocol.is_consensus()) {
            self.promote(id, log, state, waited);
        } else if let Some(leader) = state.status.leader.filter(|host| self.is_unfit(*host, log)) {
            self.relieve(id, state, leader);
        }
    }

    /// Returns `true` if another host should take the lead of a log from `leader`.
    fn is_unfit(&self, leader: NodeId, log: &Log) -> bool {
        // No step of a move may hang on the one link between the leader and the catalog.
        let is_moving = log.change.is_some() || !log.leaving.is_empty();
        // At the other levels, a transfer needs the disk of the former primary.
        let needs_no_disk = log.policy.write_ack == WriteAck::Quorum && !log.is_in_memory();
        (is_moving && self.heard.is_behind(leader))
            || (self.catalog.is_managed && needs_no_disk && self.heard.has_hung_disk(leader))
    }

    /// Replaces a primary that is cut off from a majority, where that loses nothing. It needs no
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
        if !has_quorum || !self.catalog.is_managed {
            return;
        }
        if matches!(log.policy.write_ack, WriteAck::None | WriteAck::One) {
            if self.was_taking_over(id, log, state) {
                self.give(id, Task::Promote);
            }
            return;
        }
        // The longest log may be of an earlier epoch, so each gets its turn.
        let turn = (waited.as_millis() / PROMOTION_TURN.as_millis()) as usize;
        if orphans[turn % orphans.len()].1 == self.id() {
            self.give(id, Task::Promote);
        }
    }

    /// Returns `true` if a restart has ended the promotion of this copy, and no other has more
    /// entries. It had the whole log when it began, so it loses nothing at any level.
    fn was_taking_over(&self, id: CopyId, log: &Log, state: &LogState) -> bool {
        let status = state.status;
        let has_no_more = |host: &NodeId| {
            let last = self.heard.copy(*host, id).and_then(|copy| copy.orphan);
            last.is_some_and(|last| last <= status.last)
        };
        let voters = state.configuration.voters();
        let mut hosts = voters.iter().chain(&log.hosts).chain(&log.leaving);
        status.epoch.node == self.id()
            && status.role == RoleKind::Follower
            && hosts.all(has_no_more)
    }

    /// Asks `leader` for the lead, if this is the first voter that is fit for it. A follower has to
    /// ask, because a leader whose records pile up takes no requests of its own host.
    pub(super) fn relieve(&mut self, id: CopyId, state: &LogState, leader: NodeId) {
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
