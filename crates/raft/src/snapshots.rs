//! The newest snapshot, and those that were offered.

use quorate_core::{Position, SnapshotMeta};
use smallvec::SmallVec;

use crate::Configured;

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots {
    /// The newest that is durable on this member.
    pub(crate) newest: Option<SnapshotMeta>,
    /// The last few that were offered and asked for, the newest at the end.
    offered: SmallVec<Offered, 1>,
    /// The offer that is being fetched, which later ones do not displace.
    kept: Option<Offered>,
    /// `true` if the journal does not know yet that the log begins after the newest snapshot.
    pub(crate) unwritten: bool,
}

/// An offered snapshot that may be in the process of being fetched.
#[derive(Clone, Debug)]
pub(crate) struct Offered {
    snapshot: SnapshotMeta,
    /// The last configuration that it includes, as the leader stated it.
    pub(crate) configured: Option<Configured>,
}

impl Snapshots {
    /// A fetch may still be completed after a few later offers.
    const OFFERED_MAX: usize = 4;

    pub(crate) fn new(newest: Option<SnapshotMeta>, unwritten: bool) -> Self {
        Self {
            newest,
            offered: SmallVec::new(),
            kept: None,
            unwritten,
        }
    }

    /// Records a durable snapshot. It replaces one at the same position.
    pub(crate) fn learn(&mut self, snapshot: SnapshotMeta) {
        let position = |meta: &SnapshotMeta| meta.position;
        if self.newest.as_ref().map_or(Position::ZERO, position) <= snapshot.position {
            self.newest = Some(snapshot);
        }
    }

    /// Records an accepted offer.
    pub(crate) fn expect(&mut self, snapshot: SnapshotMeta, configured: Option<Configured>) {
        self.offered.retain(|one| one.snapshot != snapshot);
        if self.offered.len() >= Self::OFFERED_MAX {
            self.offered.remove(0);
        }
        self.offered.push(Offered {
            snapshot,
            configured,
        });
    }

    /// Records a snapshot that was not offered, if it can replace the last offer: it reaches at least as far, with no
    /// configuration change in between.
    pub(crate) fn take_up(&mut self, snapshot: SnapshotMeta, configured: Position) -> bool {
        let Some(offer) = self.offered.last() else {
            return false;
        };
        let last = offer.configured.as_ref();
        let serves = snapshot.position >= offer.snapshot.position
            && configured == last.map_or(Position::ZERO, |last| last.at);
        if serves {
            let configured = last.cloned();
            self.expect(snapshot, configured);
        }
        serves
    }

    /// Keeps the offer of this snapshot. Returns `false` if it is not remembered.
    pub(crate) fn keep(&mut self, snapshot: SnapshotMeta) -> bool {
        let mut offers = self.offered.iter().chain(&self.kept);
        self.kept = offers.find(|offer| offer.snapshot == snapshot).cloned();
        self.kept.is_some()
    }

    /// Returns the offer that this snapshot fulfils, if it is remembered, and forgets all offers then.
    pub(crate) fn take_offer(&mut self, snapshot: &SnapshotMeta) -> Option<Offered> {
        let offered = self.offered.iter().find(|one| one.snapshot == *snapshot);
        let kept = self
            .kept
            .as_ref()
            .filter(|one| one.snapshot.ends_like(snapshot));
        let offer = offered.or(kept)?.clone();
        self.offered.clear();
        self.kept = None;
        Some(offer)
    }
}
