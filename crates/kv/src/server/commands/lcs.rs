//! `LCS`: the longest common subsequence of two values.

use bytes::Bytes;

use super::answer::Answer;
use super::arguments::{integer, syntax_error};

/// Largest product of the lengths of the two values. It limits the memory of a read to 8 MiB.
const PRODUCT_MAX: usize = 1 << 21;

/// Options of the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lcs {
    length: bool,
    places: bool,
    match_length_min: usize,
    with_match_length: bool,
}

/// Equal ranges of the two values: their starts and their length.
type Match = (usize, usize, usize);

impl Lcs {
    /// Parses `[LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`.
    pub(crate) fn parse(words: &[Bytes]) -> Result<Self, Answer> {
        let (mut options, mut words) = (Self::default(), words.iter());
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"len" => options.length = true,
                b"idx" => options.places = true,
                b"withmatchlen" => options.with_match_length = true,
                b"minmatchlen" => {
                    let length = integer(words.next().ok_or_else(syntax_error)?)?;
                    options.match_length_min = usize::try_from(length).unwrap_or(0);
                }
                _ => return Err(syntax_error()),
            }
        }
        if options.length && options.places {
            return Err(Answer::err(
                "If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }

    /// Answers the command for these values.
    pub(crate) fn of(self, one: &[u8], other: &[u8]) -> Answer {
        let Some(matches) = matches(one, other) else {
            return Answer::err(format_args!(
                "the values are too long for LCS: their lengths, multiplied, are above {PRODUCT_MAX}"
            ));
        };
        let length = || Answer::count(matches.iter().map(|(.., length)| *length as u64).sum());
        if self.length {
            return length();
        }
        if self.places {
            let long = |found: &&Match| found.2 >= self.match_length_min;
            let found = matches.iter().filter(long).map(|found| self.place(*found));
            return Answer::Map(vec![
                (Answer::text("matches"), Answer::Array(found.collect())),
                (Answer::text("len"), length()),
            ]);
        }
        let pieces = matches.iter().rev();
        let pieces = pieces.map(|(begin, _, length)| &one[*begin..begin + length]);
        Answer::Bulk(pieces.collect::<Vec<_>>().concat().into())
    }

    fn place(self, (one, other, length): Match) -> Answer {
        let count = |place| Answer::count(place as u64);
        let range = |begin| Answer::Array(vec![count(begin), count(begin + length - 1)]);
        let mut place = vec![range(one), range(other)];
        if self.with_match_length {
            place.push(count(length));
        }
        Answer::Array(place)
    }
}

/// Returns the common ranges, the last one first. `None` if the values are too long.
fn matches(one: &[u8], other: &[u8]) -> Option<Vec<Match>> {
    let width = other.len() + 1;
    if one.len().saturating_mul(other.len()) > PRODUCT_MAX {
        return None;
    }
    let mut lengths = vec![0_u32; (one.len() + 1) * width];
    for (i, a) in one.iter().enumerate() {
        for (j, b) in other.iter().enumerate() {
            lengths[(i + 1) * width + j + 1] = if a == b {
                lengths[i * width + j] + 1
            } else {
                lengths[i * width + j + 1].max(lengths[(i + 1) * width + j])
            };
        }
    }
    let (mut i, mut j) = (one.len(), other.len());
    let mut matches: Vec<Match> = Vec::new();
    while i > 0 && j > 0 {
        if one[i - 1] == other[j - 1] {
            match matches.last_mut() {
                Some((begin, other, length)) if (*begin, *other) == (i, j) => {
                    (*begin, *other, *length) = (i - 1, j - 1, *length + 1);
                }
                _ => matches.push((i - 1, j - 1, 1)),
            }
            (i, j) = (i - 1, j - 1);
        } else if lengths[(i - 1) * width + j] > lengths[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    Some(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_common_sequence_is_found_with_its_places() {
        let found = matches(b"ohmytext", b"mynewtext");
        assert_eq!(found, Some(vec![(4, 5, 4), (2, 0, 2)]));
        let text = |one: &[u8], other: &[u8]| Lcs::default().of(one, other);
        assert_eq!(text(b"ohmytext", b"mynewtext"), Answer::text("mytext"));
        assert_eq!(text(b"", b"abc"), Answer::text(""));
        assert_eq!(matches(&[0; 1 << 11], &[0; 1 << 11]), None);
    }
}
