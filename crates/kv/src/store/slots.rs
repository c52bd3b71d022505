//! Hash slots, as Redis Cluster defines them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Returns the hash slot of a key. If the key has a hash tag, `{…}`, only that counts.
pub fn slot_of(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|byte| *byte == b'}')?;
        Some(&rest[..close]).filter(|tag| !tag.is_empty())
    });
    crc16::State::<crc16::XMODEM>::calculate(tag.unwrap_or(key)) % Slots::COUNT
}

/// Consecutive hash slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    start: u16,
    end: u16,
}

impl Slots {
    /// Number of slots of a data set.
    pub const COUNT: u16 = 16_384;
    /// All slots.
    pub const ALL: Self = Self::new(0, Self::COUNT);
    /// No slot.
    pub const NONE: Self = Self::new(0, 0);

    /// Returns the slots from `start` on and below `end`.
    pub const fn new(start: u16, end: u16) -> Self {
        Self { start, end }
    }

    /// Returns the first slot.
    pub const fn start(self) -> u16 {
        self.start
    }

    /// Returns the slot behind the last.
    pub const fn end(self) -> u16 {
        self.end
    }

    /// Returns their number.
    pub const fn len(self) -> u16 {
        self.end.saturating_sub(self.start)
    }

    /// Returns `true` if there is none.
    pub const fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns `true` if `slot` is among them.
    pub const fn contains(self, slot: u16) -> bool {
        self.start <= slot && slot < self.end
    }

    /// Returns a key of the first slot and one of the last. There must be any.
    #[cfg(feature = "server")]
    pub(super) fn outer_keys(self) -> [[u8; 2]; 2] {
        [self.start, self.end - 1].map(|slot| {
            let mut keys = (0..=u16::MAX).map(u16::to_le_bytes);
            keys.find(|key| slot_of(key) == slot)
                .expect("two bytes give each checksum")
        })
    }

    /// Returns `true` if the slot of `key` is among them.
    pub fn covers(self, key: &[u8]) -> bool {
        self == Self::ALL || (!self.is_empty() && self.contains(slot_of(key)))
    }
}

/// Shows the first and the last.
impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.start, self.end.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"foo"), 12_182);
        assert_eq!(slot_of(b"a{foo}b{c}"), slot_of(b"foo"));
        assert_eq!(slot_of(b"a{{foo}}"), slot_of(b"x{{foo}"));
        assert_ne!(slot_of(b"a{}{foo}"), slot_of(b"foo"));
        assert_ne!(slot_of(b"a{}"), slot_of(b"b{}"));
    }
}
