//! Commands of the store, and their stored format.

use bytes::Bytes;
use quorate_core::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// One write, as it travels in the log: borrowed from the bytes it was decoded from.
///
/// # Stored format
///
/// Logs are replayed by later programs, and members of one cluster may run different programs while they are updated. So
/// every command has a version:
///
/// - **Version 1** is the plain postcard encoding of the variants up to [`Command::Clear`]. It begins with a byte from 0
///   to 8.
/// - **Later versions** are other types. They are stored as the four bytes `ff 51 4b 56` (`\xffQKV`), the version (2 bytes,
///   little-endian), and the postcard encoding. Version 2 is the [`Transaction`](super::Transaction),
///   version 3 the [`Update`](super::Update), version 4 the [`ShardCommand`](super::ShardCommand), and versions 5 to 7 the
///   [`ClusterOrder`](crate::catalog::ClusterOrder).
/// - Variants are never moved or removed, and their fields never change.
///
/// A command of a later version is proposed only once every member has told that it knows that version
/// ([`StateMachine::reject_above`](quorate_core::StateMachine::reject_above)). If a member with an older program meets one
/// nevertheless, it stops before it applies anything behind it, and names the version that is needed. Bytes that are no command
/// in any version are refused by every member alike, and are not proposed in the first place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command<'a> {
    /// Sets a key.
    Set {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
        /// New value.
        value: Raw<'a>,
        /// Condition.
        only: SetCondition,
        /// Expiry.
        expiry: Expiry,
        /// `true` to reply with the former value (nil if there was none) instead of `Ok`.
        get: bool,
    },
    /// Sets several keys and clears their expiries. If a key is named twice, the last value counts.
    SetMany {
        /// Keys and values.
        #[serde(borrow)]
        pairs: Vec<(Raw<'a>, Raw<'a>)>,
    },
    /// Removes keys. Replies with the number of keys that existed.
    Delete {
        /// Keys.
        #[serde(borrow)]
        keys: Vec<Raw<'a>>,
    },
    /// Removes a key. Replies with its value.
    Take {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
    },
    /// Adds to the decimal number in a key, or to 0 if there is no key. Replies with the sum. Keeps the expiry.
    Add {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
        /// Number to add.
        delta: i64,
    },
    /// Appends to the value of a key, which is created if necessary. Replies with the new length. Keeps the expiry.
    Append {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
        /// Bytes to append.
        value: Raw<'a>,
        /// Largest length of the result. It is part of the command, so that members with different limits still agree.
        bytes_max: u64,
    },
    /// Sets the expiry of a key. Replies with 1, or with 0 if there is no such key or `only` does not hold.
    Expire {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
        /// Milliseconds after `since`. A time in the past removes the key.
        millis: i64,
        /// Origin of `millis`.
        since: ExpireBase,
        /// Condition.
        only: ExpireCondition,
    },
    /// Removes the expiry of a key. Replies with 1, or with 0 if there was none.
    Persist {
        /// Key.
        #[serde(borrow)]
        key: Raw<'a>,
    },
    /// Removes all keys.
    Clear,
}

/// Condition for setting a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetCondition {
    /// No condition.
    #[default]
    Always,
    /// The key must be absent.
    Absent,
    /// The key must be present.
    Present,
}

/// Expiry of a key that is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// The key never expires.
    #[default]
    Never,
    /// The key keeps its expiry.
    Keep,
    /// The key expires this number of milliseconds after the log time of the command.
    After(u64),
    /// The key expires at this log time.
    At(Timestamp),
}

/// Origin of the milliseconds in [`Command::Expire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireBase {
    /// The log time of the command.
    Now,
    /// The Unix epoch.
    Epoch,
}

/// Condition for setting an expiry. A key without one counts as expiring after all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireCondition {
    /// No condition.
    #[default]
    Always,
    /// The key must have no expiry.
    None,
    /// The key must have an expiry.
    Some,
    /// The new expiry must be later.
    Later,
    /// The new expiry must be earlier.
    Earlier,
}

impl<'a> Command<'a> {
    /// Returns a command that sets `key` to `value`, without condition and expiry.
    pub const fn set(key: &'a [u8], value: &'a [u8]) -> Self {
        Self::Set {
            key: Raw(key),
            value: Raw(value),
            only: SetCondition::Always,
            expiry: Expiry::Never,
            get: false,
        }
    }

    /// Returns a command that adds `delta` to the number in `key`.
    pub const fn add(key: &'a [u8], delta: i64) -> Self {
        Self::Add {
            key: Raw(key),
            delta,
        }
    }

    /// Returns a command that removes `key`.
    pub fn delete(key: &'a [u8]) -> Self {
        Self::Delete {
            keys: vec![Raw(key)],
        }
    }

    /// The latest version of the stored format that this program knows.
    pub const VERSION: u16 = 7;

    /// Returns the first version of the stored format that has this command.
    pub const fn version(&self) -> u16 {
        match self {
            Self::Set { .. }
            | Self::SetMany { .. }
            | Self::Delete { .. }
            | Self::Take { .. }
            | Self::Add { .. }
            | Self::Append { .. }
            | Self::Expire { .. }
            | Self::Persist { .. }
            | Self::Clear => 1,
        }
    }

    /// Returns `true` if its reply may be the former value.
    #[cfg(feature = "server")]
    pub(crate) const fn returns_value(&self) -> bool {
        matches!(self, Self::Set { get: true, .. } | Self::Take { .. })
    }

    /// Returns `true` if it can make the state larger.
    pub(super) const fn adds_data(&self) -> bool {
        match self {
            Self::Set { .. } | Self::SetMany { .. } | Self::Add { .. } | Self::Append { .. } => {
                true
            }
            Self::Delete { .. }
            | Self::Take { .. }
            | Self::Expire { .. }
            | Self::Persist { .. }
            | Self::Clear => false,
        }
    }

    /// Returns the key of a command that cannot have several.
    pub(super) const fn only_key(&self) -> Option<&'a [u8]> {
        match self {
            Self::Set { key, .. }
            | Self::Take { key }
            | Self::Add { key, .. }
            | Self::Append { key, .. }
            | Self::Expire { key, .. }
            | Self::Persist { key } => Some(key.0),
            Self::SetMany { .. } | Self::Delete { .. } | Self::Clear => None,
        }
    }

    /// Returns `true` if `test` holds for each key that it names. A command about all keys passes `None`.
    pub(crate) fn all_keys(&self, mut test: impl FnMut(Option<&'a [u8]>) -> bool) -> bool {
        match self {
            Self::SetMany { pairs } => pairs.iter().all(|(key, _)| test(Some(key.0))),
            Self::Delete { keys } => keys.iter().all(|key| test(Some(key.0))),
            _ => test(self.only_key()),
        }
    }

    /// Returns the keys that it may write, or `None` for all.
    #[cfg(feature = "server")]
    pub(crate) fn keys(&self) -> Option<Vec<&'a [u8]>> {
        Some(match self {
            Self::SetMany { pairs } => pairs.iter().map(|(key, _)| key.0).collect(),
            Self::Delete { keys } => keys.iter().map(|key| key.0).collect(),
            _ => vec![self.only_key()?],
        })
    }

    /// Returns the bytes to propose.
    pub fn encode(&self) -> Bytes {
        // A growing vector would copy the value again, and the log would keep its unused half.
        postcard::serialized_size(self)
            .and_then(|bytes| postcard::serialize_with_flavor(self, Vec::with_capacity(bytes)))
            .expect("a command holds nothing that postcard refuses")
            .into()
    }

    /// Decodes a command. Returns `None` if the bytes are not exactly one command.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        decode_exactly(bytes, 1)
    }

    /// Returns the version of the stored format that a program needs for these bytes, if it is later than
    /// [`Command::VERSION`].
    pub fn needed_version(bytes: &[u8]) -> Option<u16> {
        Some(stored_version(bytes)).filter(|version| *version > Self::VERSION)
    }
}

/// Returns the key with which a stored command begins. Returns `None`, or any other bytes, if it does not begin with one.
pub(super) fn first_key(bytes: &[u8]) -> Option<&[u8]> {
    let command = postcard::take_from_bytes::<(u8, &[u8])>(bytes).ok();
    command.map(|((_, key), _)| key)
}

/// Returns the version that these stored bytes claim to have.
pub(super) fn stored_version(bytes: &[u8]) -> u16 {
    split_version(bytes).0
}

/// Encodes a command of `version`, which is later than 1.
pub(super) fn encode_marked(command: &impl Serialize, version: u16) -> Bytes {
    let head = [&MARK[..], &version.to_le_bytes()].concat();
    let encoded = postcard::serialize_with_flavor(command, head);
    encoded
        .expect("a command holds nothing that postcard refuses")
        .into()
}

/// Decodes a command of `version`. Returns `None` if the bytes are not exactly one.
pub(super) fn decode_exactly<'a, T: Deserialize<'a>>(bytes: &'a [u8], version: u16) -> Option<T> {
    let (stored, body) = split_version(bytes);
    if stored != version {
        return None;
    }
    match postcard::take_from_bytes(body) {
        Ok((command, [])) => Some(command),
        Ok(_) | Err(_) => None,
    }
}

/// The first bytes of every command of version 2 or later. No command of version 1 begins like this.
const MARK: [u8; 4] = *b"\xffQKV";

/// Splits stored bytes into their version and the encoded command.
fn split_version(bytes: &[u8]) -> (u16, &[u8]) {
    let marked = bytes.strip_prefix(&MARK);
    match marked.and_then(<[u8]>::split_first_chunk) {
        // Version 1 has no mark: with one, these bytes are no command.
        Some((version, body)) if u16::from_le_bytes(*version) > 1 => {
            (u16::from_le_bytes(*version), body)
        }
        _ => (1, bytes),
    }
}

/// Borrowed bytes of a command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Raw<'a>(pub &'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Raw<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Raw)
    }
}

impl std::fmt::Debug for Raw<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_decoded_as_it_was_encoded_and_only_whole() {
        let command = Command::SetMany {
            pairs: vec![(Raw(b"a"), Raw(b"")), (Raw(b""), Raw(&[0xff; 300]))],
        };
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Some(command));
        assert_eq!(Command::decode(&bytes[..bytes.len() - 1]), None);
        let longer = [&bytes[..], b"x"].concat();
        assert_eq!(Command::decode(&longer), None);
        assert_eq!(Command::decode(b""), None);
        assert_eq!(Command::decode(&[0xff; 9]), None);
    }

    #[test]
    fn a_later_version_is_told_from_bytes_that_are_no_command() {
        let clear = Command::Clear.encode();
        assert_eq!(clear[..], [8], "version 1 is stored without a mark");
        let marked = |version: u16| [&MARK[..], &version.to_le_bytes(), &clear[..]].concat();
        assert_eq!(Command::needed_version(&marked(8)), Some(8));
        assert_eq!(Command::needed_version(&marked(0x0301)), Some(0x0301));
        for nonsense in [
            &marked(0),
            &marked(1),
            &marked(2),
            &marked(3),
            &marked(4),
            &marked(5),
            &marked(6)[..5],
            &b"\xffQKW\x02\0\x08"[..],
            b"",
            b"\x09",
        ] {
            assert_eq!(Command::needed_version(nonsense), None);
            assert_eq!(Command::decode(nonsense), None);
        }
    }
}
