//! Identity of snapshots.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Position};

/// Identity of a complete, durable snapshot of the state at `position`.
///
/// Two members with snapshots at the same position have the same state, but perhaps not the same bytes. So `bytes` and
/// `checksum` are part of the identity, and a fetch continues only with the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// Last log index that the state includes.
    pub position: Position,
    /// Epoch in which that entry was proposed.
    pub epoch: Epoch,
    /// Length in bytes.
    pub bytes: u64,
    /// CRC-32C of the whole stream.
    pub checksum: u32,
}

impl SnapshotMeta {
    /// Returns `true` if both end with the same entry, and so hold the same state.
    pub fn ends_like(&self, other: &Self) -> bool {
        self.position == other.position && self.epoch == other.epoch
    }
}
