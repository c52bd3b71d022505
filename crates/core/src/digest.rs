//! Hashes of replicated state.

use crate::{Epoch, Position};

/// 2⁶⁴ divided by the golden ratio, for multiplicative hashing.
const SPREAD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Digest of a member's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// Last log index in the state.
    pub at: Position,
    /// Version of the digest. Only digests of the same version can be compared.
    pub version: u64,
    /// Digest.
    pub digest: u64,
}

impl StateDigest {
    /// Stands for the digest of an unconfirmed state. No digest is taken at log index zero, so
    /// no member compares it with a real one.
    pub const WITHHELD: Self = Self {
        at: Position::ZERO,
        version: 0,
        digest: 0,
    };

    /// Combines the version of a state machine's digest with the epoch of its last entry.
    pub fn version_of(epoch: Option<Epoch>, version: u16) -> u64 {
        // Two members can be promoted by force in the same round. The product spreads all bits of an id over the upper ones.
        let history = |Epoch { round, node }| round ^ (node.0.wrapping_mul(SPREAD) >> 16);
        epoch.map_or(0, history) << 16 | u64::from(version)
    }

    /// Returns `true` if both digests belong to the same log index and could be equal.
    #[inline]
    pub fn is_comparable(&self, other: &Self) -> bool {
        (self.at, self.version) == (other.at, other.version)
    }

    /// Returns `true` if both digests should be equal, and are not.
    #[inline]
    pub fn contradicts(&self, other: &Self) -> bool {
        self.is_comparable(other) && self.digest != other.digest
    }
}

/// Mixes `word` into a hash.
#[inline]
pub fn mix(seed: u64, word: u64) -> u64 {
    let product =
        u128::from(seed ^ 0x9e37_79b9_7f4a_7c15) * u128::from(word ^ 0xd6e8_feb8_6659_fd93);
    (product as u64) ^ ((product >> 64) as u64).rotate_left(17) ^ word
}
