//! The snapshots that this member knows: its own newest one, and those that others have offered.

use alloc::vec::Vec;

use quorate_core::{Position, SnapshotMeta};

use crate::message::Offer;

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots {
    /// The newest durable snapshot of this member.
    pub(crate) newest: Option<Offer>,
    /// Offers worth fetching, the newest last. At most [`Self::OFFERS_MAX`].
    pub(crate) offered: Vec<Offer>,
    /// The offer that is being fetched, which later ones do not displace.
    kept: Option<Offer>,
    /// This member has just been restored. Slots that its journal knows to be chosen must still be delivered.
    pub(crate) restored: bool,
    /// The journal does not know yet that the snapshot reaches further than its records.
    ///
    /// Until it does, no record may state what is chosen, because slots before the end of the snapshot may hold votes for other
    /// values.
    pub(crate) unwritten: bool,
    /// An answer since the start has told a leader which slots the disk has.
    pub(crate) reported: bool,
}

impl Snapshots {
    const OFFERS_MAX: usize = 4;

    pub(crate) fn restored(newest: Option<Offer>, unwritten: bool) -> Self {
        Self {
            newest,
            offered: Vec::new(),
            kept: None,
            restored: true,
            unwritten,
            reported: false,
        }
    }

    /// Records a durable snapshot. It replaces one at the same position.
    pub(crate) fn learn(&mut self, snapshot: Offer) {
        let known = self.newest.as_ref().map(|newest| newest.meta.position);
        if known.unwrap_or(Position::ZERO) <= snapshot.meta.position {
            self.newest = Some(snapshot);
        }
    }

    pub(crate) fn note(&mut self, offer: Offer) {
        self.offered.retain(|known| known.meta != offer.meta);
        if self.offered.len() == Self::OFFERS_MAX {
            self.offered.remove(0);
        }
        self.offered.push(offer);
    }

    /// Keeps the offer of this snapshot. Returns `false` if it is not remembered.
    pub(crate) fn keep(&mut self, snapshot: SnapshotMeta) -> bool {
        let mut offers = self.offered.iter().chain(&self.kept);
        self.kept = offers.find(|offer| offer.meta == snapshot).cloned();
        self.kept.is_some()
    }

    /// Removes the offer that this snapshot fulfils, and returns it with `snapshot` in its place.
    pub(crate) fn take_offer(&mut self, snapshot: SnapshotMeta) -> Option<Offer> {
        let kept = self.kept.take_if(|offer| offer.meta.ends_like(&snapshot));
        let index = self.offered.iter().position(|offer| offer.meta == snapshot);
        let offer = index.map(|index| self.offered.remove(index)).or(kept)?;
        Some(Offer {
            meta: snapshot,
            ..offer
        })
    }

    /// Returns `meta` as an offer, if it can replace the last one: it reaches as far and includes the same configuration.
    pub(crate) fn serving(&self, meta: SnapshotMeta, configured: Position) -> Option<Offer> {
        let offer = self.offered.last()?;
        let last = offer.configuration.as_ref();
        let serves = meta.position >= offer.meta.position
            && configured == last.map_or(Position::ZERO, |(at, _)| *at);
        serves.then(|| Offer {
            meta,
            configuration: last.cloned(),
        })
    }

    /// Returns the newest offer, if it reaches beyond `settled`.
    pub(crate) fn wanted(&self, settled: Position) -> Option<SnapshotMeta> {
        let newest = self.offered.last().map(|offer| offer.meta);
        newest.filter(|meta| meta.position > settled)
    }
}
