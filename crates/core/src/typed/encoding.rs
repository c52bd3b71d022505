//! Encodings of the commands and states of typed machines.
//!
//! postcard's bytes stand alone, as they always have. CBOR follows a marker, so that every member
//! reads both, whichever it writes.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fingerprint::Fingerprint;
use super::reasons::{why_unreadable, why_unwritable};
use crate::codec::append;

/// Marker before CBOR. postcard never writes its first five bytes for an enum or a `u32`.
pub(super) const CBOR: &[u8; 8] = b"\xff\xff\xff\xff\xffQRC";
/// Marker before the version to which a log entry switches.
const SWITCH: &[u8; 8] = b"\xff\xff\xff\xff\xffQRS";
/// Length that is enough for most commands and replies, so that their vector need not grow.
const SHORT_BYTES: usize = 64;

/// Encoding in which a [`TypedStateMachine`](crate::TypedStateMachine) writes commands and states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// [postcard](https://docs.rs/postcard): small and fast, but without the names of fields.
    ///
    /// It cannot read `skip_serializing_if`, `flatten`, enums with `tag` or `untagged`, or
    /// `serde_json::Value`, and `#[serde(default)]` has no effect. A variant with `#[serde(skip)]`
    /// must be the last one.
    #[default]
    Postcard,
    /// CBOR, by [ciborium](https://docs.rs/ciborium): it names fields and variants, so all of
    /// these work.
    ///
    /// These values are refused, and need a type of your own in their place:
    /// - `Some` of something that is written as null, such as `None`, `()` or JSON's `null`;
    /// - within a tagged or untagged enum or a flattened field, 128-bit numbers, and types that are
    ///   written as text only in JSON, such as `IpAddr`. A `String` works there;
    /// - values that are nested more than 256 deep, or that their `Deserialize` changes.
    Cbor,
}

/// Error for a value that its own type cannot decode again, or for a snapshot that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct EncodingError {
    text: String,
    is_io: bool,
}

impl EncodingError {
    pub(super) const fn new(text: String) -> Self {
        Self { text, is_io: false }
    }

    /// Returns the error for a [snapshot](crate::SnapshotSource::prepare) that has failed because of
    /// the disk. The member takes another one later.
    pub fn io(cause: impl core::fmt::Display) -> Self {
        let text = format!("cannot copy the state: {cause}");
        Self { text, is_io: true }
    }

    /// Returns `true` if it comes from [`Self::io`].
    #[doc(hidden)]
    pub const fn is_io(&self) -> bool {
        self.is_io
    }
}

impl Encoding {
    /// Encodes `value`, and checks that [`decode_command`] reads the same value again.
    ///
    /// # Errors
    /// [`EncodingError`] with the cause and the way out, if it does not.
    pub fn encode<T>(self, value: &T) -> Result<Vec<u8>, EncodingError>
    where
        T: Serialize + DeserializeOwned,
    {
        let mut bytes = Vec::with_capacity(SHORT_BYTES);
        self.write(value, &mut bytes).map(|()| bytes)
    }

    /// Does the same, and replaces the content of `bytes` by the result.
    #[doc(hidden)]
    pub fn write<T>(self, value: &T, bytes: &mut Vec<u8>) -> Result<(), EncodingError>
    where
        T: Serialize + DeserializeOwned,
    {
        match self {
            Self::Postcard => Self::write_postcard(value, bytes),
            Self::Cbor => {
                *bytes = checked_cbor(value).map_err(|cause| self.error::<T>(&cause))?;
                Ok(())
            }
        }
    }

    pub(super) fn write_postcard<T>(value: &T, bytes: &mut Vec<u8>) -> Result<(), EncodingError>
    where
        T: Serialize + DeserializeOwned,
    {
        checked_postcard(value, bytes).map_err(|cause| Self::Postcard.error::<T>(&cause))
    }

    /// Returns the encoding that `bytes` claim to have.
    #[doc(hidden)]
    pub fn of(bytes: &[u8]) -> Self {
        if bytes.starts_with(CBOR) {
            Self::Cbor
        } else {
            Self::Postcard
        }
    }

    /// Encodes `value` by postcard if that can read it again, and otherwise as CBOR.
    #[doc(hidden)]
    pub fn encode_in_any<T>(value: &T) -> Result<Vec<u8>, EncodingError>
    where
        T: Serialize + DeserializeOwned,
    {
        let mut bytes = Vec::with_capacity(SHORT_BYTES);
        Self::write_in_any(value, &mut bytes).map(|()| bytes)
    }

    /// Does the same, and replaces the content of `bytes` by the result.
    #[doc(hidden)]
    pub fn write_in_any<T>(value: &T, bytes: &mut Vec<u8>) -> Result<(), EncodingError>
    where
        T: Serialize + DeserializeOwned,
    {
        Self::write_postcard(value, bytes).or_else(|_| Self::Cbor.write(value, bytes))
    }

    /// Returns the log entry that switches a typed machine to `version`.
    #[doc(hidden)]
    pub fn switch_to(version: u16) -> Bytes {
        switch_to(version)
    }

    /// Returns the version to which a log entry switches its machine, or `None` for any other entry.
    pub fn switch_in(entry: &[u8]) -> Option<u16> {
        switch_in(entry)
    }

    /// Checks that `read`, which was decoded from the encoding of `value`, is that value.
    pub(super) fn check<T: Serialize>(
        self,
        value: &T,
        read: Result<T, String>,
    ) -> Result<(), String> {
        let is_equal = match self {
            Self::Cbor => is_same(value, &read?),
            Self::Postcard => {
                let written = Fingerprint::of::<false, T>(value);
                // The next field takes the place of a skipped one, and may even fit there.
                if let Some(field) = written.skipped
                    && !read.as_ref().is_ok_and(|read| is_same(value, read))
                {
                    return Err(format!("the field `{field}` is left out"));
                }
                // Only variants are compared, because a `Deserialize` that corrects values has
                // always worked.
                Fingerprint::of::<false, T>(&read?).hash == written.hash
            }
        };
        is_equal.then_some(()).ok_or_else(|| CHANGED.into())
    }

    pub(super) fn error<T>(self, cause: &str) -> EncodingError {
        let name = core::any::type_name::<T>();
        EncodingError::new(match self {
            Self::Postcard => format!(
                "`{name}` cannot decode what postcard writes for it ({cause}). postcard reads neither \
                 `skip_serializing_if`, `flatten`, tagged or untagged enums, nor variants behind a \
                 skipped one: add `const ENCODING: Encoding = Encoding::Cbor;` to the state machine"
            ),
            Self::Cbor => format!(
                "`{name}` cannot decode the CBOR that it writes ({cause}): give skipped fields \
                 `#[serde(default)]`, and replace the values that the documentation of `Encoding::Cbor` lists"
            ),
        })
    }
}

const CHANGED: &str = "it is read as another value";

fn checked_postcard<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), String> {
    bytes.clear();
    append(value, bytes).map_err(|error| why_unwritable(&error))?;
    Encoding::Postcard.check(value, from_postcard(bytes))?;
    if marked_cbor::<T>(bytes).is_some() || switch_in(bytes).is_some() {
        return Err("its first bytes equal a marker of Quorate".into());
    }
    Ok(())
}

fn checked_cbor<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let bytes = to_cbor(value)?;
    Encoding::Cbor.check(value, from_cbor(&bytes[CBOR.len()..]))?;
    Ok(bytes)
}

fn is_same<T: Serialize>(one: &T, other: &T) -> bool {
    Fingerprint::of::<true, T>(one).hash == Fingerprint::of::<true, T>(other).hash
}

pub(super) fn from_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|error| why_unreadable(&error))?;
    whole(value, rest)
}

pub(super) fn to_cbor<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = CBOR.to_vec();
    ciborium::into_writer(value, &mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn from_cbor<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, String> {
    let value = ciborium::from_reader(&mut bytes).map_err(|error| error.to_string())?;
    whole(value, bytes)
}

fn whole<T>(value: T, rest: &[u8]) -> Result<T, String> {
    match rest.len() {
        0 => Ok(value),
        left => Err(format!("{left} bytes are left over")),
    }
}

/// Decodes `bytes` if they are CBOR behind its marker.
pub fn marked_cbor<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    from_cbor(bytes.strip_prefix(CBOR)?).ok()
}

/// Encodes a command by postcard, without checking it as [`Encoding::encode`] does.
///
/// # Panics
/// If the type cannot be serialized by postcard, for example a sequence without a known length.
pub fn encode_command<C: Serialize + ?Sized>(command: &C) -> Bytes {
    let mut bytes = Vec::with_capacity(SHORT_BYTES);
    append(command, &mut bytes).expect("postcard can serialize this type");
    bytes.into()
}

/// Decodes a command or a state, in any [`Encoding`]. Returns `None` for bytes that are no value of
/// this type, or more than one.
pub fn decode_command<C: DeserializeOwned>(command: &[u8]) -> Option<C> {
    marked_cbor(command).or_else(|| from_postcard(command).ok())
}

/// Returns the log entry that switches to `version`. It is a command, because programs that do not
/// know switches would skip any other kind of entry.
pub fn switch_to(version: u16) -> Bytes {
    [&SWITCH[..], &version.to_le_bytes()].concat().into()
}

/// Returns the version to which `command` switches, if it does.
#[inline]
pub(super) fn switch_in(command: &[u8]) -> Option<u16> {
    let version = command.strip_prefix(SWITCH)?.try_into().ok()?;
    Some(u16::from_le_bytes(version))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use core::fmt::Debug;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Job {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        retries: Option<u8>,
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Put { job: u64 },
    }

    #[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Nothing,
        Number(u64),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        more: BTreeMap<String, u8>,
    }

    fn needs_cbor<T: Debug + PartialEq + Serialize + DeserializeOwned>(value: T) -> String {
        let bytes = Encoding::Cbor.encode(&value).expect("CBOR reads it");
        let error = Encoding::Postcard.encode(&value).expect_err("it cannot");
        assert_eq!(Encoding::encode_in_any(&value).as_ref(), Ok(&bytes));
        assert_eq!(decode_command(&bytes), Some(value));
        assert!(error.text.contains("Encoding::Cbor"), "{error}");
        error.text
    }

    #[test]
    fn attributes_that_postcard_cannot_read_are_refused_and_work_as_cbor() {
        let job = |retries| Job {
            retries,
            name: "a".into(),
        };
        assert!(needs_cbor(vec![job(Some(1)), job(None)]).contains("the field `retries`"));
        needs_cbor(Tagged::Put { job: 1 });
        needs_cbor([Untagged::Nothing, Untagged::Number(1)]);
        let more = [("a".into(), 1)].into();
        needs_cbor(Flat { more });
        let keys = BTreeMap::from([((1_u8, u128::MAX), Untagged::Number(2))]);
        needs_cbor(keys);
    }

    #[test]
    fn a_value_that_postcard_would_read_as_another_is_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Order {
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            tags: Vec<u8>,
            amount: [u8; 1],
            rest: Vec<u8>,
        }
        let (tags, amount, rest) = (vec![], [1], vec![9, 1, 7]);
        let order = Order { tags, amount, rest };
        let misread: Order = decode_command(&encode_command(&order)).expect("it fits");
        assert_eq!(misread.amount, [9]);
        needs_cbor(order);
    }

    #[test]
    fn a_variant_that_postcard_would_read_as_another_is_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        enum Status {
            #[serde(skip)]
            #[allow(dead_code, reason = "only its place matters")]
            Local,
            Running,
            Done,
        }
        let misread = decode_command(&encode_command(&Status::Running));
        assert_eq!(misread, Some(Status::Done));
        needs_cbor([Status::Running]);
    }

    #[test]
    fn a_value_that_cbor_would_read_as_another_is_refused() {
        let error = Encoding::Cbor.encode(&Some(Untagged::Nothing));
        assert!(error.expect_err("it is null").text.contains(CHANGED));
        Encoding::Cbor.encode(&Some(None::<u8>)).expect_err("null");
        let exact = (Some(Some(1)), None::<u8>, f64::NAN, -0.0, 0.1_f32, 'a');
        Encoding::Cbor.encode(&exact).expect("nothing is lost");
    }

    #[test]
    fn the_order_of_a_hash_table_is_no_change() {
        let names: std::collections::HashSet<_> = (0..99).map(Untagged::Number).collect();
        Encoding::Cbor.encode(&names).expect("the same set");
    }

    /// Logs and snapshots on disk have this form.
    #[test]
    fn markers_have_these_bytes() {
        let cbor = Encoding::Cbor.encode(&Tagged::Put { job: 1 });
        let golden = b"\xff\xff\xff\xff\xffQRC\xa2\x64type\x63Put\x63job\x01";
        assert_eq!(cbor.as_deref(), Ok(&golden[..]));
        assert_eq!(switch_to(258)[..], *b"\xff\xff\xff\xff\xffQRS\x02\x01");
        assert_eq!(switch_in(&switch_to(258)), Some(258));
    }

    #[test]
    fn postcard_that_begins_like_the_marker_keeps_its_meaning() {
        let value = (*CBOR, 7_u8);
        let bytes = Encoding::Postcard.encode(&value).expect("it is no CBOR");
        assert_eq!(decode_command(&bytes), Some(value));
        let switch = Encoding::Postcard.encode(&(*SWITCH, [2_u8, 0]));
        switch.expect_err("members would switch their version");
    }

    #[test]
    fn cbor_that_is_cut_or_too_long_is_no_value() {
        let bytes = Encoding::Cbor.encode(&Tagged::Put { job: 1 }).expect("it");
        assert_eq!(decode_command::<Tagged>(&bytes[..bytes.len() - 1]), None);
        assert_eq!(decode_command::<Tagged>(&[&bytes[..], &[0]].concat()), None);
    }
}
