//! Generations of a log: the parts of its history that each have one protocol.
//!
//! A generation ends with a [`Seal`]. The next one begins with the entry behind that, which holds
//! its [`Generation`]. `replica/seal.rs` has the steps between both.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    Batch, BatchKind, CommandId, Committed, Configuration, Epoch, Life, NodeId, Policy, Position,
    fields,
};

/// Tag of the generation behind the members in its first entry.
const IN_ENTRY: u8 = 1;

/// Last entry of a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// Its log index.
    pub at: Position,
    /// Its epoch with primary-backup, where rival primaries can seal at one index. Zero with
    /// consensus: there is only one seal, but members of Multi-Paxos may know different epochs for it.
    pub epoch: Epoch,
}

/// Description of a generation that follows a seal. It is stored, so its fields never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Number of the seals before it.
    pub number: u32,
    /// The last of those.
    pub seal: Seal,
    /// Its policy. Only the protocol and the acknowledgement hold for the whole generation.
    pub policy: Policy,
    /// Epoch of its first entry, above those of all earlier entries. Nobody leads this epoch.
    pub epoch: Epoch,
    /// Its first members.
    pub members: Configuration,
    /// Member that seeks the lead at once.
    pub leader: NodeId,
    /// The only start of that member which does so. A later one may run on an older disk, and a
    /// primary would then use an epoch twice.
    pub leader_life: Life,
}

impl Generation {
    /// Returns its first entry, which every member computes by itself.
    pub fn first_entry(&self) -> Committed {
        let mut body = Batch::configuration(&self.members).body().to_vec();
        self.append_to(&mut body, IN_ENTRY);
        Committed {
            first: self.seal.at.next(),
            epoch: self.epoch,
            batch: Batch::one(CommandId::default(), body.into()).of_kind(BatchKind::Configuration),
        }
    }

    /// Returns the generation that begins with this batch, if there is one.
    pub fn begun_by(batch: &Batch) -> Option<Self> {
        if batch.kind() != BatchKind::Configuration {
            return None;
        }
        let body = batch.body();
        let (_, rest) = postcard::take_from_bytes::<Configuration>(&body).ok()?;
        postcard::from_bytes(&fields::joined(rest, IN_ENTRY)?).ok()
    }

    /// Appends it as fields with this tag.
    pub fn append_to(&self, bytes: &mut Vec<u8>, tag: u8) {
        let value = postcard::to_vec(self)
            .expect("a vector takes all, and these types serialize without failing");
        fields::push_parts(bytes, tag, &value);
    }
}

/// Generation whose protocol a log runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunningGeneration {
    /// Number of the seals before it.
    pub number: u32,
    /// `true` if it is known to have a successor. The log then does nothing.
    pub is_retired: bool,
}

/// Place of a member among the generations of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SealStatus {
    /// `false` if its log has only one protocol.
    pub is_possible: bool,
    /// Its generation.
    pub generation: RunningGeneration,
    /// Seal of that generation, if the member knows it to be committed.
    pub seal: Option<Seal>,
    /// `true` if its newest snapshot ends with that seal.
    pub is_stored: bool,
    /// Its start number.
    pub life: Life,
    /// Its proof that it could store a seal.
    pub proof: SealProof,
    /// `true` if that proof waits for an entry, because the newest snapshot has all that is applied.
    pub needs_entry: bool,
}

/// Progress of the snapshot by which a member shows that it could store a seal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SealProof {
    /// No seal is planned.
    #[default]
    Unwanted,
    /// The snapshot has yet to begin, or has failed.
    Wanted,
    /// It is being written.
    Writing,
    /// It is stored, and no later snapshot has failed.
    Stored,
}

impl SealStatus {
    /// Status of a member whose log has only one protocol.
    pub const IMPOSSIBLE: Self = Self {
        is_possible: false,
        generation: RunningGeneration {
            number: 0,
            is_retired: false,
        },
        seal: None,
        is_stored: false,
        life: Life(0),
        proof: SealProof::Unwanted,
        needs_entry: false,
    };
}
