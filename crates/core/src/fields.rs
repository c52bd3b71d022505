//! Fields behind an encoded value: the rule by which messages, records and snapshots grow.
//!
//! postcard stores a value without the names of its fields, so an appended field would make it unreadable. Instead, what a later
//! version adds follows the value, each field as a tag (1 byte), a length (1 byte) and a little-endian number without its
//! leading zero bytes, or other bytes.
//!
//! - Tags up to 127 may be skipped. A program that does not know them loses nothing that it needs.
//! - Tags from 128 on must be understood. A program that does not know one refuses the whole value.

use alloc::vec::Vec;

/// First tag that a reader must know.
pub const REQUIRED: u8 = 128;

/// Appends a number.
pub fn push(bytes: &mut Vec<u8>, tag: u8, number: u64) {
    let unused = number.leading_zeros() as u8 / 8;
    let mut field = [tag, 8 - unused, 0, 0, 0, 0, 0, 0, 0, 0];
    field[2..].copy_from_slice(&number.to_le_bytes());
    // A copy of a fixed length needs no call.
    bytes.extend_from_slice(&field);
    bytes.truncate(bytes.len() - usize::from(unused));
}

/// Appends a value of any length, as fields that each hold a part of it.
pub fn push_parts(bytes: &mut Vec<u8>, tag: u8, value: &[u8]) {
    for part in value.chunks(u8::MAX.into()) {
        bytes.extend([tag, part.len() as u8]);
        bytes.extend_from_slice(part);
    }
}

/// Returns the value that [`push_parts`] has appended. It is empty if there is no such field.
pub fn joined(bytes: &[u8], wanted: u8) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    read(bytes, |tag, part| {
        if tag == wanted {
            value.extend_from_slice(part);
        }
        Some(true)
    })?;
    Some(value)
}

/// Passes each field up to the end of `bytes` to `take`, which returns `Some(false)` for an unknown tag.
///
/// Returns `None` if a field is cut off or malformed, or if it is unknown and must be understood.
pub fn read(mut bytes: &[u8], mut take: impl FnMut(u8, &[u8]) -> Option<bool>) -> Option<()> {
    while let Some((&tag, rest)) = bytes.split_first() {
        let (&length, rest) = rest.split_first()?;
        let (value, rest) = rest.split_at_checked(usize::from(length))?;
        bytes = rest;
        if !take(tag, value)? && tag >= REQUIRED {
            return None;
        }
    }
    Some(())
}

/// Skips all fields, for a value to which nothing was added yet.
pub fn skip(bytes: &[u8]) -> Option<()> {
    read(bytes, |_, _| Some(false))
}

/// Decodes a number.
pub fn number(value: &[u8]) -> Option<u64> {
    let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    let word = |bytes: &[u8; 4]| u64::from(u32::from_le_bytes(*bytes));
    match (value.first_chunk(), value.last_chunk()) {
        _ if value.len() > 8 => None,
        // Where the two words overlap, they have the same bytes.
        (Some(low), Some(high)) => Some(word(low) | word(high) << (8 * (value.len() - 4))),
        _ => Some(value.iter().rfold(0, append)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_are_skipped_unless_they_must_be_understood() {
        let name = [REQUIRED, 4, b'l', b'o', b'g', b'2'];
        assert_eq!(skip(&[]), Some(()));
        assert_eq!(skip(&[127, 2, 7, 7, 1, 0]), Some(()));
        assert_eq!(skip(&name), None);
        assert_eq!(read(&name, |tag, _| Some(tag == REQUIRED)), Some(()));
        for cut in 1..name.len() {
            assert_eq!(read(&name[..cut], |_, _| Some(true)), None, "{cut}");
        }
    }

    #[test]
    fn numbers_are_read_back() {
        for value in [0, 1, 255, 256, u64::MAX] {
            let mut bytes = Vec::new();
            push(&mut bytes, 3, value);
            assert_eq!(number(&bytes[2..]), Some(value));
        }
        assert_eq!(number(&[0; 9]), None);
    }
}

#[test]
fn a_number_of_each_length_is_read_as_it_was_written() {
    for length in 0..=8 {
        let written = 0x8172_6354_4536_2718_u64.unbounded_shr(64 - 8 * length);
        let mut bytes = Vec::new();
        push(&mut bytes, 7, written);
        assert_eq!(bytes[..2], [7, length as u8]);
        assert_eq!(bytes[2..], written.to_le_bytes()[..length as usize]);
        assert_eq!(number(&bytes[2..]), Some(written));
    }
    assert_eq!(number(&[0; 9]), None);
}
