//! Members that return without some of the data that they had confirmed.

use alloc::collections::BTreeSet;
use core::time::Duration;

use quorate_core::parts::{MemberMap, earlier};
use quorate_core::{
    Instant, Life, Mark, NodeId, Participation, Position, ReplicatedLog, Retention, SenderInfo,
    SnapshotMeta,
};

use super::lost_entries::TakingBack;
use super::salvage::Salvage;
use crate::view::LogView;

/// Returning members, including this one.
#[derive(Debug)]
pub(crate) struct Returning {
    pub(super) retention: Retention,
    pub(super) participation: Participation,
    /// `true` if this member may become a last resort although only its settings name it as a voter.
    pub(super) may_be_empty: bool,
    /// Members that report a return.
    pub(super) others: BTreeSet<NodeId>,
    /// Start number with which each member last returned. Messages of earlier processes are ignored.
    pub(super) since: MemberMap<Life>,
    /// Log index of the proof, and the last record that was written when it was committed.
    pub(super) proof: Option<(Position, Mark)>,
    /// Number of the first no-op that can be the proof.
    pub(super) first: u64,
    /// Time of the next proposal or, without a leader, of the next message to the others.
    pub(super) again: Option<Instant>,
    pub(super) patience: Duration,
    /// Leader that has told this member that its disk has lost confirmed entries.
    pub(super) disproved_by: Option<NodeId>,
    /// Promises and entries from before the damage of this member's directory, until the log has them again.
    pub(super) taking_back: Option<TakingBack>,
    /// Last record of that. The member takes part again once it is durable.
    pub(super) taken_back: Option<Mark>,
    /// Entries of the damaged journal. Others may need them until there is a leader.
    pub(super) salvage: Salvage,
    /// `true` if the member takes part because of that, not because a quorum has readmitted it.
    pub(crate) has_taken_back: bool,
    /// Last record of this run.
    pub(crate) written: Mark,
    /// Last durable record of this run.
    pub(crate) durable: Mark,
}

impl Returning {
    pub(crate) fn new() -> Self {
        Self {
            retention: Retention::Complete,
            participation: Participation::Full,
            may_be_empty: true,
            others: BTreeSet::new(),
            since: MemberMap::new(),
            proof: None,
            first: 0,
            again: None,
            patience: Duration::ZERO,
            disproved_by: None,
            taking_back: None,
            taken_back: None,
            salvage: Salvage::default(),
            has_taken_back: false,
            written: Mark::ZERO,
            durable: Mark::ZERO,
        }
    }

    /// Returns `true` until this member takes part, and has let go of the entries that it has salvaged.
    pub(crate) fn is_busy(&self) -> bool {
        let is_apart = matches!(
            self.participation,
            Participation::Excluded | Participation::Unproven
        );
        is_apart || !self.salvage.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        earlier(
            self.again,
            self.taking_back.as_ref().map(TakingBack::deadline),
        )
    }

    /// Handles the first leader after a time without one: the next proposal is due.
    pub(crate) const fn on_leader(&mut self) {
        if self.again.is_some() {
            self.again = Some(Instant::ZERO);
        }
    }

    /// Handles an installed snapshot, which may hide all proofs so far: the next proposal is due.
    pub(crate) const fn on_install(&mut self, patience: Duration) {
        self.patience = patience;
        self.on_leader();
    }

    /// Stores the facts that `from` sends about itself. Returns `false` if they come from a process before its return.
    pub(super) fn on_sender(&mut self, from: NodeId, info: &SenderInfo) -> bool {
        let Some(life) = info.life else { return true };
        let since = self.since.get(&from).copied();
        if since.is_some_and(|since| life < since) {
            return false;
        }
        if info.disproves {
            self.disproved_by = Some(from);
        }
        if info.returning {
            self.since.insert(from, life);
            self.others.insert(from);
        } else {
            self.others.remove(&from);
        }
        true
    }

    /// Asks only for the entries behind a snapshot that was installed.
    pub(crate) fn skip_entries(&mut self, snapshot: SnapshotMeta) {
        if let Some(one) = &mut self.taking_back {
            one.begin_at((snapshot.position, snapshot.epoch));
        }
    }

    /// Adds the start number and the participation of this member.
    pub(crate) fn describe<L: ReplicatedLog>(&self, view: &LogView<'_, L>, info: &mut SenderInfo) {
        info.life = Some(view.config.life);
        info.returning = match self.participation {
            Participation::Full => false,
            // Other returning members must count this one until there is a leader.
            Participation::LastResort => view.status().leader.is_none(),
            Participation::Excluded | Participation::Unproven => true,
        };
    }
}
