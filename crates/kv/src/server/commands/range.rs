//! Reads of parts of values: ranges and bits.

use bytes::Bytes;

use super::Parsed;
use super::answer::Answer;
use super::arguments::{Arguments, integer, is_one_of, syntax_error};
use super::change::{bit_offset, byte};
use super::read::{Query, Work};
use crate::store::{Entry, PAGE_BYTES};

/// Read of a part of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// `GETRANGE`
    Range { start: i64, end: i64 },
    /// `GETBIT`
    Bit(usize),
    /// `BITCOUNT`
    Bits { start: i64, end: i64, by_bit: bool },
}

pub(super) fn getrange(a: &Arguments<'_>) -> Parsed {
    let (start, end) = (integer(&a[1])?, integer(&a[2])?);
    Ok(a.read(Query::Part(Part::Range { start, end })))
}

pub(super) fn getbit(a: &Arguments<'_>) -> Parsed {
    Ok(a.read(Query::Part(Part::Bit(bit_offset(&a[1])?))))
}

pub(super) fn bitcount(a: &Arguments<'_>) -> Parsed {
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
    Ok(a.read(Query::Part(Part::Bits { start, end, by_bit })))
}

impl Part {
    /// Returns the answer, or `None` if it takes more than the `work` that is left.
    pub(super) fn of(self, entry: Option<&Entry>, work: &mut Work) -> Option<Answer> {
        let length = entry.map_or(0, Entry::len);
        Some(match self {
            Self::Range { start, end } => match entry.zip(range(length, start, end)) {
                Some((entry, range)) => {
                    work.copy(entry, range.len())?;
                    Answer::Bulk(entry.slice(range))
                }
                None => Answer::Bulk(Bytes::new()),
            },
            Self::Bit(offset) => {
                Answer::Integer(i64::from(byte(entry, offset / 8) >> (7 - offset % 8) & 1))
            }
            Self::Bits { start, end, by_bit } => {
                let unit = if by_bit { 1 } else { 8 };
                match entry.zip(range(length * 8 / unit, start, end)) {
                    Some((entry, range)) => {
                        work.spend(range.len() * unit / 8)?;
                        Answer::count(ones(entry, range.start * unit, range.end * unit))
                    }
                    None => Answer::Integer(0),
                }
            }
        })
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

/// Counts the bits that are set, from bit `start` up to but not including bit `end`.
fn ones(entry: &Entry, start: usize, end: usize) -> u64 {
    let (first, last) = (start / 8, (end - 1) / 8);
    let in_piece = |at: usize| {
        let piece = entry.slice(at..(at + PAGE_BYTES).min(last + 1));
        let (words, rest) = piece.as_chunks::<8>();
        let words = words
            .iter()
            .map(|word| u64::from_ne_bytes(*word).count_ones());
        u64::from(words.sum::<u32>() + rest.iter().map(|byte| byte.count_ones()).sum::<u32>())
    };
    let before = byte(Some(entry), first) & !(0xff_u8 >> (start % 8));
    let behind = byte(Some(entry), last) & (0x7f_u8 >> ((end - 1) % 8));
    let all: u64 = (first..=last).step_by(PAGE_BYTES).map(in_piece).sum();
    all - u64::from(before.count_ones() + behind.count_ones())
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
        let bits = |value: &[u8], start, end, by_bit| {
            let (entry, mut work) = (Entry::found(b"key", value, None), Work::ANY);
            match (Part::Bits { start, end, by_bit }).of(Some(&entry), &mut work) {
                Some(Answer::Integer(count)) => count,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(bits(&vec![0x81; 50_001], 1, -2, true), 100_000);
        assert_eq!(bits(b"foobar", 0, -1, false), 26);
        assert_eq!(bits(b"foobar", 1, 1, false), 6);
        assert_eq!(bits(b"foobar", 5, 30, true), 17);
        assert_eq!(bits(b"foobar", 5, 5, true), 1);
        assert_eq!(bits(b"", 0, -1, true), 0);
    }
}
