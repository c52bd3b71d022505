//! Digests that a member writes to its journal, so that a later replay can be checked.
//!
//! ```text
//! field = tag 3 | length | digest of the replies | digest of the state, if any | check
//! ```
//! A digest is its log index, version and value. All numbers have eight bytes, little-endian. The
//! field is the last in the header of a record, and its check lets a reader find it from there,
//! whatever the protocol has written before it.

use alloc::vec::Vec;

use crate::digest::mix;
use crate::{Position, StateDigest};

const TAG: u8 = 3;
const WORD_BYTES: usize = size_of::<u64>();

/// Results that the commands of a log have had on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayNotes {
    /// Digest of all replies so far.
    pub replies: StateDigest,
    /// Last digest of the state.
    pub state: Option<StateDigest>,
}

impl ReplayNotes {
    /// Appends the field to the header of a record.
    pub(crate) fn append_to(&self, header: &mut Vec<u8>) {
        let digests = [Some(self.replies), self.state].into_iter().flatten();
        let words = digests.flat_map(|one| [one.at.get(), one.version, one.digest]);
        let count = if self.state.is_some() { 7 } else { 4 };
        header.extend([TAG, (count * WORD_BYTES) as u8]);
        let mut check = 0;
        for word in words {
            check = mix(check, word);
            header.extend(word.to_le_bytes());
        }
        header.extend(check.to_le_bytes());
    }

    /// Returns the notes in an [encoded](crate::encode) record, if it has any.
    pub fn in_record(payload: &[u8]) -> Option<Self> {
        let (length, rest) = payload.split_first_chunk()?;
        let header = rest.get(..u32::from_le_bytes(*length) as usize)?;
        let digest = |at, version, digest| StateDigest {
            at: Position(at),
            version,
            digest,
        };
        if let Some([at, version, hash, state_at, state_version, state_hash]) = last_field(header) {
            return Some(Self {
                replies: digest(at, version, hash),
                state: Some(digest(state_at, state_version, state_hash)),
            });
        }
        last_field(header).map(|[at, version, hash]| Self {
            replies: digest(at, version, hash),
            state: None,
        })
    }
}

/// Returns the words of the field at the end of `header`, if it has so many before its check.
fn last_field<const WORDS: usize>(header: &[u8]) -> Option<[u64; WORDS]> {
    let length = (WORDS + 1) * WORD_BYTES;
    let field = header.get(header.len().checked_sub(2 + length)?..)?;
    let (all, _) = field.strip_prefix(&[TAG, length as u8])?.as_chunks();
    let words = core::array::from_fn(|place| u64::from_le_bytes(all[place]));
    (words.into_iter().fold(0, mix) == u64::from_le_bytes(all[WORDS])).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, CommandId, decode, encode, encode_record};

    const fn digest(first: u64) -> StateDigest {
        StateDigest {
            at: Position(first),
            version: first + 1,
            digest: first + 2,
        }
    }

    /// All later versions must read these, and version 0.1.5 must skip them.
    #[test]
    fn notes_have_these_bytes_and_leave_the_record_readable() {
        let record = Batch::one(CommandId::default(), "command".into());
        let plain = encode(&record);
        assert_eq!(ReplayNotes::in_record(&plain.to_bytes()), None);
        for (state, words, check) in [
            (None, 3, 0x2448_0d73_43b7_9150),
            (Some(digest(4)), 6, 0x15a7_1ae9_ff6c_dc2a),
        ] {
            let replies = digest(1);
            let notes = ReplayNotes { replies, state };
            let encoded = encode_record(&record, Some(notes));
            let numbers = (1..=words).chain([check]).flat_map(u64::to_le_bytes);
            let golden: Vec<_> = [3, 8 * (words as u8 + 1)]
                .into_iter()
                .chain(numbers)
                .collect();
            assert_eq!(encoded.head[plain.head.len()..], golden);
            assert_eq!(ReplayNotes::in_record(&encoded.to_bytes()), Some(notes));
            assert_eq!(decode(encoded.to_bytes()), Ok(record.clone()));
        }
    }
}
