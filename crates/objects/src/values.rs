//! The bytes of a program's values.
//!
//! Commands, queries and their results are CBOR behind four bytes of their hash. A timer may
//! outlive the release that has set it, so they have to be readable by their names alone. If the
//! hash shows that the reader has another type, the value still counts, provided that it loses
//! nothing.
//!
//! A state is read only by the version that wrote it, so it is postcard wherever that works.

use ciborium::Value;
use quorate::parts::{has_hash, loose_hash_of};
use quorate::{Encoding, decode_command};
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const HASH_BYTES: usize = size_of::<u32>();
/// Length of the marker that [`Encoding::Cbor`] writes.
const MARKER_BYTES: usize = 8;

/// Encodes a value, and checks that its type can read it again.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, String> {
    let mut bytes = Encoding::Cbor
        .encode(value)
        .map_err(|error| error.to_string())?;
    bytes.splice(..0, (loose_hash_of(value) as u32).to_le_bytes());
    Ok(bytes)
}

/// Returns the hash of an encoded value. Unlike its bytes, that is the same on all hosts.
pub(crate) fn hash_in(bytes: &[u8]) -> u32 {
    bytes.first_chunk().copied().map_or(0, u32::from_le_bytes)
}

/// Returns `true` if decoding a value would need too much stack.
pub(crate) fn is_too_deep<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    quorate::parts::is_too_deep::<T>(bytes.get(HASH_BYTES..).unwrap_or_default())
}

/// Decodes a value that any version of its type has written.
pub(crate) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value: T = read(bytes)?;
    if loose_hash_of(&value) as u32 != hash_in(bytes) && !keeps_all(&value, &read(bytes)?) {
        return Err("it would lose a field".to_owned());
    }
    Ok(value)
}

pub(crate) fn cbor_in(bytes: &[u8]) -> &[u8] {
    bytes.get(HASH_BYTES + MARKER_BYTES..).unwrap_or_default()
}

pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    ciborium::from_reader(cbor_in(bytes)).map_err(|error| match error {
        ciborium::de::Error::Semantic(_, cause) => cause,
        other => other.to_string(),
    })
}

/// Returns `true` if `value` still has all numbers and texts that were `sent`, apart from empty
/// ones. Names do not count, so that `#[serde(alias)]` can rename a field.
#[cold]
fn keeps_all<T: Serialize>(value: &T, sent: &Value) -> bool {
    if sent.is_text() {
        // A variant without fields is only its name.
        return true;
    }
    let leaves = |value: &Value| {
        let mut leaves = Vec::new();
        visit_leaves(value, 0, &mut |_, leaf| leaves.push(leaf));
        leaves.sort_unstable();
        leaves
    };
    Value::serialized(value).is_ok_and(|kept| {
        let mut kept = leaves(&kept).into_iter();
        let mut sent = leaves(sent).into_iter();
        sent.all(|leaf| kept.any(|other| other == leaf))
    })
}

/// Returns a hash that tells a command from others. A repeat has the same one, also if it comes from
/// a release that has added an empty field, or has a `HashSet` in another order.
pub(crate) fn fingerprint(bytes: &[u8]) -> u64 {
    let value: Value = read(bytes).unwrap_or(Value::Null);
    // A variant with empty fields has no leaf.
    let mut sum = match value.as_map().map(Vec::as_slice) {
        Some([(variant, _)]) => hash_of_leaf(variant),
        _ => 0,
    };
    visit_leaves(&value, 0, &mut |path, leaf| {
        sum = sum.wrapping_add(xxh3_64_with_seed(&leaf.to_le_bytes(), path));
    });
    sum
}

/// Passes the hashes of each leaf that is not empty, and of the names that lead to it.
fn visit_leaves(value: &Value, path: u64, visit: &mut dyn FnMut(u64, u64)) {
    match value {
        Value::Null | Value::Bool(false) => {}
        Value::Integer(number) if i128::from(*number) == 0 => {}
        Value::Float(number) if *number == 0.0 => {}
        Value::Text(text) if text.is_empty() => {}
        Value::Bytes(bytes) if bytes.is_empty() => {}
        Value::Tag(_, inner) => visit_leaves(inner, path, visit),
        Value::Array(items) => {
            for item in items {
                visit_leaves(item, path, visit);
            }
        }
        Value::Map(entries) => {
            for (name, item) in entries {
                let path = xxh3_64_with_seed(&hash_of_leaf(name).to_le_bytes(), path);
                visit_leaves(item, path, visit);
            }
        }
        leaf => visit(path, hash_of_leaf(leaf)),
    }
}

fn hash_of_leaf(leaf: &Value) -> u64 {
    let mut bytes = Vec::new();
    ciborium::into_writer(leaf, &mut bytes).expect("a vector takes any value");
    xxh3_64(&bytes)
}

/// Replaces the content of `bytes` by a state, and returns its hash.
pub(crate) fn encode_state<T: Serialize + DeserializeOwned>(
    state: &T,
    bytes: &mut Vec<u8>,
) -> Result<u64, String> {
    if Encoding::Postcard.write_hashed(state, bytes).is_err() {
        *bytes = encode(state)?;
    }
    Ok(loose_hash_of(state))
}

/// Decodes a state. Returns `None` if another type has written it.
pub(crate) fn decode_state<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    if has_hash(bytes) {
        return Encoding::decode(bytes).ok();
    }
    let state = decode_command(bytes.get(HASH_BYTES..)?);
    state.filter(|state: &T| loose_hash_of(state) as u32 == hash_in(bytes))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Former {
        Pay { cents: u32, note: Option<String> },
        Close,
        Remind,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Later {
        Freeze,
        Close,
        #[serde(alias = "Remind")]
        Notify,
        Pay {
            #[serde(default)]
            fee: u8,
            #[serde(alias = "cents")]
            amount: u64,
        },
    }

    fn cross<A, B>(value: &A) -> Result<B, String>
    where
        A: Serialize + DeserializeOwned,
        B: Serialize + DeserializeOwned,
    {
        decode(&encode(value)?)
    }

    fn pay(note: Option<&str>) -> Former {
        let note = note.map(str::to_owned);
        Former::Pay { cents: 5, note }
    }

    #[test]
    fn a_value_crosses_by_its_names_unless_it_would_lose_something() {
        assert_eq!(cross(&pay(None)), Ok(Later::Pay { fee: 0, amount: 5 }));
        assert_eq!(cross(&Later::Close), Ok(Former::Close));
        assert_eq!(cross(&Former::Remind), Ok(Later::Notify));
        let lost = cross::<_, Later>(&pay(Some("rent")));
        assert_eq!(lost, Err("it would lose a field".to_owned()));
        let unknown = cross::<_, Former>(&Later::Freeze);
        assert!(unknown.is_err_and(|why| why.contains("unknown variant `Freeze`")));
        assert!(cross::<_, HashSet<u8>>(&vec![1_u8, 1]).is_err());
        assert!(cross::<_, u8>(&300_u32).is_err());
    }

    #[test]
    fn only_a_repeat_has_the_fingerprint_of_a_command() -> Result<(), String> {
        #[derive(Serialize, Deserialize)]
        enum Wider {
            Pay { fee: u8, cents: u64 },
            Refund { fee: u8, cents: u64 },
        }
        let of = |command: Wider| encode(&command).map(|bytes| fingerprint(&bytes));
        let first = fingerprint(&encode(&pay(None))?);
        assert_eq!(of(Wider::Pay { fee: 0, cents: 5 })?, first);
        assert_ne!(of(Wider::Pay { fee: 5, cents: 0 })?, first);
        assert_ne!(of(Wider::Pay { fee: 0, cents: 6 })?, first);
        assert_ne!(
            of(Wider::Pay { fee: 0, cents: 0 })?,
            of(Wider::Refund { fee: 0, cents: 0 })?
        );
        Ok(())
    }

    #[test]
    fn no_state_is_read_as_another() -> Result<(), String> {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Sparse {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            limit: Option<u8>,
            left: Option<u8>,
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Renamed {
            limit: Option<u8>,
            rest: Option<u8>,
        }
        let mut bytes = Vec::new();
        // postcard cannot read the second of these.
        for limit in [Some(1), None] {
            let state = Sparse {
                limit,
                left: Some(7),
            };
            encode_state(&state, &mut bytes)?;
            assert_eq!(decode_state(&bytes), Some(state));
            assert_eq!(decode_state::<Renamed>(&bytes), None);
        }
        Ok(())
    }
}
