//! Reads of parts of values: ranges, bits, digests.

use bytes::Bytes;

use super::answer::Answer;
use super::arguments::{integer, is_one_of, syntax_error};
use super::change::bit_offset;
use super::lcs::Lcs;
use super::table::Verb;
use crate::store::{KvStore, parse_integer, value_digest};

/// Read that depends on the value of one key, or of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// `GETRANGE`
    Range { start: i64, end: i64 },
    /// `GETBIT`
    Bit(usize),
    /// `BITCOUNT`
    Bits { start: i64, end: i64, by_bit: bool },
    /// `DIGEST`
    Digest,
    /// `OBJECT ENCODING`
    Encoding,
    /// `LCS`
    Common(Lcs),
}

impl Part {
    /// Parses a command of this kind. Returns it with its keys.
    pub(crate) fn parse(verb: Verb, a: &[Bytes]) -> Result<(Self, Vec<Bytes>), Answer> {
        let key = || vec![a[0].clone()];
        Ok(match verb {
            Verb::Getrange => {
                let (start, end) = (integer(&a[1])?, integer(&a[2])?);
                (Self::Range { start, end }, key())
            }
            Verb::Getbit => (Self::Bit(bit_offset(&a[1])?), key()),
            Verb::Bitcount => {
                let by_bit = match a.get(3) {
                    None => false,
                    Some(unit) if is_one_of(unit, &["byte", "bit"]) => unit.len() == 3,
                    Some(_) => return Err(syntax_error()),
                };
                let (start, end) = match &a[1..] {
                    [] => (0, -1),
                    [_] => return Err(syntax_error()),
                    [start, end, ..] => (integer(start)?, integer(end)?),
                };
                (Self::Bits { start, end, by_bit }, key())
            }
            Verb::Digest => (Self::Digest, key()),
            Verb::Object if a[0].eq_ignore_ascii_case(b"encoding") && a.len() == 2 => {
                (Self::Encoding, vec![a[1].clone()])
            }
            Verb::Lcs => (Self::Common(Lcs::parse(&a[2..])?), a[..2].to_vec()),
            _ => return Err(Answer::err("only OBJECT ENCODING is offered")),
        })
    }

    /// Returns the answer.
    pub(crate) fn of(self, store: &KvStore, keys: &[Bytes]) -> Answer {
        let found = store.get(&keys[0]);
        let value = found.clone().unwrap_or_default();
        match self {
            Self::Range { start, end } => Answer::Bulk(
                range(value.len(), start, end).map_or_else(Bytes::new, |it| value.slice(it)),
            ),
            Self::Bit(offset) => {
                let byte = value.get(offset / 8).copied().unwrap_or(0);
                Answer::Integer(i64::from(byte >> (7 - offset % 8) & 1))
            }
            Self::Bits { start, end, by_bit } => Answer::count(bits(&value, start, end, by_bit)),
            Self::Digest => found.map_or(Answer::Nil, |value| Answer::text(value_digest(&value))),
            Self::Encoding => found.map_or(Answer::Nil, |value| Answer::text(encoding(&value))),
            Self::Common(options) => {
                let other = store.get(&keys[1]).unwrap_or_default();
                options.of(&value, &other)
            }
        }
    }
}

/// Returns the range from `start` to `end`. Both are included, and negative numbers count from the end of `length`.
fn range(length: usize, start: i64, end: i64) -> Option<std::ops::Range<usize>> {
    let length = i64::try_from(length).ok()?;
    if start < 0 && end < 0 && start > end {
        return None;
    }
    let place = |index: i64| {
        if index < 0 {
            (length + index).max(0)
        } else {
            index
        }
    };
    let (start, end) = (place(start), place(end).min(length - 1));
    let start = usize::try_from(start).ok()?;
    let end = usize::try_from(end + 1).ok()?;
    (start < end).then_some(start..end)
}

fn bits(value: &[u8], start: i64, end: i64, by_bit: bool) -> u64 {
    let unit = if by_bit { 8 } else { 1 };
    let Some(places) = range(value.len() * unit, start, end) else {
        return 0;
    };
    let ones = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| u64::from(byte.count_ones()))
            .sum::<u64>()
    };
    if !by_bit {
        return ones(&value[places]);
    }
    let (first, last) = (places.start / 8, (places.end - 1) / 8);
    let before = value[first] & !(0xff_u8 >> (places.start % 8));
    let behind = value[last] & (0x7f_u8 >> ((places.end - 1) % 8));
    ones(&value[first..=last]) - u64::from(before.count_ones()) - u64::from(behind.count_ones())
}

/// Returns the encoding that Redis would choose for a value that is set as a whole.
fn encoding(value: &[u8]) -> &'static str {
    match value.len() {
        _ if parse_integer(value).is_some() => "int",
        0..=44 => "embstr",
        _ => "raw",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_counted_as_redis_counts_them() {
        assert_eq!(range(5, 0, -1), Some(0..5));
        assert_eq!(range(5, -3, 100), Some(2..5));
        assert_eq!(range(5, -100, 1), Some(0..2));
        for (length, start, end) in [(5, 3, 1), (5, 5, 9), (0, 0, -1), (5, -1, -2), (0, -1, -1)] {
            assert_eq!(range(length, start, end), None);
        }
    }

    #[test]
    fn bits_are_counted_by_byte_and_by_bit() {
        assert_eq!(bits(b"foobar", 0, -1, false), 26);
        assert_eq!(bits(b"foobar", 1, 1, false), 6);
        assert_eq!(bits(b"foobar", 5, 30, true), 17);
        assert_eq!(bits(b"foobar", 5, 5, true), 1);
        assert_eq!(bits(b"", 0, -1, true), 0);
    }
}
