//! Commands and queries that name the version of their type.
//!
//! Once one type of machine has replaced another, the same bytes may mean something else to each.
//! So calls then begin with a marker and the [`VERSION`](crate::TypedStateMachine::VERSION) of the
//! type that has encoded them. A switch that replaces the type has that marker, too.

use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;

use crate::RequestError;

const MARKER: &[u8; 8] = b"\xff\xff\xff\xff\xffQRV";

/// Returns the version that `bytes` name, if they do, and the value behind it.
#[inline]
pub fn split_version(bytes: &[u8]) -> (Option<u16>, &[u8]) {
    let named = bytes.strip_prefix(MARKER);
    match named.and_then(<[u8]>::split_first_chunk) {
        Some((version, value)) => (Some(u16::from_le_bytes(*version)), value),
        None => (None, bytes),
    }
}

/// Lets the encoded value in `bytes` name `version`.
pub fn insert_version(version: u16, bytes: &mut Vec<u8>) {
    bytes.splice(..0, MARKER.iter().copied().chain(version.to_le_bytes()));
}

/// Returns a copy of an encoded value that names `version`.
pub fn with_version(version: u16, value: &[u8]) -> Bytes {
    [&MARKER[..], &version.to_le_bytes(), value].concat().into()
}

/// Returns the value in `bytes` for a type of the version `own`.
///
/// # Errors
/// The error for the client, if they name another version.
#[inline]
pub fn value_for(own: u16, bytes: &[u8]) -> Result<&[u8], RequestError> {
    let (named, value) = split_version(bytes);
    match named.unwrap_or(own).cmp(&own) {
        Ordering::Less => Err(RequestError::OUTDATED),
        Ordering::Equal => Ok(value),
        Ordering::Greater => Err(RequestError::NOT_SWITCHED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Encoding, decode_command};

    /// Logs on disk have this form.
    #[test]
    fn a_named_command_has_these_bytes() {
        let golden = b"\xff\xff\xff\xff\xffQRV\x02\x01\x07";
        let mut bytes = alloc::vec![7];
        insert_version(258, &mut bytes);
        assert_eq!(bytes, golden);
        assert_eq!(with_version(258, &[7]), bytes);
        assert_eq!(split_version(golden), (Some(258), &[7][..]));
        assert_eq!(decode_command(golden), Some(7_u8));
        let switch = with_version(3, &Encoding::switch_to(3));
        assert_eq!(Encoding::switch_in(&switch), Some(3));
    }

    #[test]
    fn a_type_takes_only_its_own_version_or_none() {
        let named = with_version(2, &[7]);
        assert_eq!(value_for(1, &named), Err(RequestError::NOT_SWITCHED));
        assert_eq!(value_for(2, &named), Ok(&[7][..]));
        assert_eq!(value_for(3, &named), Err(RequestError::OUTDATED));
        assert_eq!(value_for(3, &[7]), Ok(&[7][..]));
    }

    #[test]
    fn a_value_that_begins_like_the_marker_is_refused() {
        let value = (*MARKER, [2_u8, 0], 7_u8);
        Encoding::Postcard.encode(&value).expect_err("it is named");
    }
}
