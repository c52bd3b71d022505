//! Bytes of a reply that a session keeps.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Deref;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Longest reply that needs no allocation, in bytes. The hash of a typed reply takes 12 of them.
const SHORT_BYTES: usize = 30;

/// Encoded reply. Every member keeps one for each command, and most are a few bytes long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StoredReply {
    Short {
        length: u8,
        bytes: [u8; SHORT_BYTES],
    },
    /// Snapshots share it.
    Long(Arc<[u8]>),
}

impl From<&[u8]> for StoredReply {
    fn from(reply: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES];
        let Some(front) = bytes.get_mut(..reply.len()) else {
            return Self::Long(reply.into());
        };
        front.copy_from_slice(reply);
        let length = reply.len() as u8;
        Self::Short { length, bytes }
    }
}

impl Deref for StoredReply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short { length, bytes } => &bytes[..usize::from(*length)],
            Self::Long(bytes) => bytes,
        }
    }
}

impl Serialize for StoredReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self[..].serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(|bytes| Self::from(&bytes[..]))
    }
}

#[test]
fn short_and_long_replies_are_stored_as_their_bytes() {
    for length in 0..2 * SHORT_BYTES as u8 {
        let bytes: Vec<_> = (1..=length).collect();
        let reply = StoredReply::from(&bytes[..]);
        let stored = quorate_core::encode_command(&reply);
        assert_eq!(stored, [&[length], &bytes[..]].concat());
        assert_eq!(quorate_core::decode_command(&stored), Some(reply));
    }
}
