//! Splits the received bytes into requests.
//!
//! [`Scanner`] checks a request while it arrives, and looks at no byte twice. It rejects early what no client needs to send: nested
//! arrays, other frames than bulk strings, and lengths beyond the limits. The arguments then share the received bytes.

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

/// Largest inline request in bytes, as in Redis.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Longest line with a length: `$`, 20 digits and the line break.
const LENGTH_LINE_BYTES_MAX: usize = 32;
/// Maximum number of arguments, including the name.
pub(crate) const ARGUMENTS_MAX: u64 = 128 << 10;

/// Error after which a connection cannot be parsed any further. Texts are those of Redis, if it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error("Protocol error: invalid multibulk length")]
    Arguments,
    #[error(
        "Protocol error: invalid multibulk length: request over the limit of {ARGUMENTS_MAX} arguments"
    )]
    TooMany,
    #[error("Protocol error: invalid bulk length")]
    Length,
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    NotBulk(u8),
    #[error("Protocol error: a bulk string does not end where it should")]
    End,
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    #[error("Protocol error: invalid bulk length: request over the limit of {0} bytes")]
    TooLarge(usize),
}

/// Complete request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// Array of bulk strings, not parsed yet. Programs send these.
    Array(Bytes),
    /// Inline request, as people type it.
    Words(Vec<Bytes>),
}

/// Splits requests from the input. Remembers how far it has looked.
#[derive(Debug)]
pub(crate) struct Scanner {
    request_bytes_max: usize,
    /// Number of bytes that need not be checked again.
    seen: usize,
    /// Number of missing arguments. `None` before the request has begun.
    missing: Option<u64>,
    /// Smallest possible size of the request, by the lengths that it has announced.
    pub(crate) announced: usize,
}

impl Scanner {
    pub(crate) const fn new(request_bytes_max: usize) -> Self {
        Self {
            request_bytes_max,
            seen: 0,
            missing: None,
            announced: 0,
        }
    }

    /// Removes and returns the next request. Returns `None` while it is incomplete.
    pub(crate) fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>, ProtocolError> {
        while let Some(first) = buffer.first() {
            if *first == b'*' {
                let Some(length) = self.multibulk(buffer)? else {
                    return Ok(None);
                };
                (self.seen, self.missing, self.announced) = (0, None, 0);
                let array = buffer.split_to(length).freeze();
                if array.contains(&b'$') {
                    return Ok(Some(Frame::Array(array)));
                }
            } else {
                let Some(line) = take_line(buffer)? else {
                    return Ok(None);
                };
                let words = words(&line)?;
                if !words.is_empty() {
                    return Ok(Some(Frame::Words(words)));
                }
            }
            // As Redis does, ignores empty requests.
        }
        Ok(None)
    }

    /// Returns the end of the array of bulk strings at the front, if it is complete.
    fn multibulk(&mut self, buffer: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let mut missing = match self.missing {
            Some(missing) => missing,
            None => match length_line(&buffer[1..], ProtocolError::Arguments)? {
                None => return Ok(None),
                Some((count, _)) if count > i64::try_from(ARGUMENTS_MAX).unwrap_or(i64::MAX) => {
                    return Err(ProtocolError::TooMany);
                }
                Some((count, bytes)) => {
                    self.seen = 1 + bytes;
                    u64::try_from(count).unwrap_or(0)
                }
            },
        };
        while missing > 0 {
            self.missing = Some(missing);
            let Some(end) = self.bulk(buffer)? else {
                return Ok(None);
            };
            self.seen = end;
            missing -= 1;
        }
        Ok(Some(self.seen))
    }

    /// Returns the end of the bulk string at `seen`, if it is complete.
    fn bulk(&mut self, buffer: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let rest = &buffer[self.seen..];
        match rest.first() {
            None => return Ok(None),
            Some(b'$') => {}
            Some(other) => return Err(ProtocolError::NotBulk(*other)),
        }
        let Some((length, bytes)) = length_line(&rest[1..], ProtocolError::Length)? else {
            return Ok(None);
        };
        let length = usize::try_from(length).map_err(|_| ProtocolError::Length)?;
        let begin = self.seen + 1 + bytes;
        if begin.saturating_add(length) > self.request_bytes_max {
            return Err(ProtocolError::TooLarge(self.request_bytes_max));
        }
        let end = begin + length + 2;
        self.announced = end;
        match buffer.get(end - 2..end) {
            None => Ok(None),
            Some(b"\r\n") => Ok(Some(end)),
            Some(_) => Err(ProtocolError::End),
        }
    }
}

impl Frame {
    /// Returns the first argument, which names the command.
    pub(crate) fn name(&self) -> &[u8] {
        match self {
            Self::Words(words) => &words[0],
            Self::Array(array) => bulk_strings(array).next().unwrap_or_default(),
        }
    }

    /// Returns the number of arguments, without parsing them.
    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Words(words) => words.len(),
            Self::Array(array) => {
                let line = length_line(&array[1..], ProtocolError::Arguments);
                line.ok()
                    .flatten()
                    .map_or(0, |(count, _)| count.unsigned_abs() as usize)
            }
        }
    }

    /// Returns the arguments, at least one. The first is the name.
    pub(crate) fn arguments(self) -> SmallVec<Bytes, 6> {
        match self {
            Self::Words(words) => words.into(),
            Self::Array(array) => bulk_strings(&array)
                .map(|one| array.slice_ref(one))
                .collect(),
        }
    }
}

/// Parses the number on the first line. Returns it with the length of the line, or `None` if the line is incomplete.
fn length_line(rest: &[u8], error: ProtocolError) -> Result<Option<(i64, usize)>, ProtocolError> {
    let head = &rest[..rest.len().min(LENGTH_LINE_BYTES_MAX)];
    let Some(end) = head.iter().position(|byte| *byte == b'\n') else {
        return if head.len() == LENGTH_LINE_BYTES_MAX {
            Err(error)
        } else {
            Ok(None)
        };
    };
    match head[..end].strip_suffix(b"\r").and_then(number) {
        Some(number) => Ok(Some((number, end + 1))),
        None => Err(error),
    }
}

/// Parses a decimal number without a plus sign.
fn number(text: &[u8]) -> Option<i64> {
    let (sign, digits) = text.strip_prefix(b"-").map_or((1, text), |rest| (-1, rest));
    digits.first()?;
    digits.iter().try_fold(0_i64, |number, digit| {
        let digit = i64::from(char::from(*digit).to_digit(10)?);
        number.checked_mul(10)?.checked_add(sign * digit)
    })
}

/// Returns the strings of an array that the [`Scanner`] has checked.
fn bulk_strings(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let first = array.iter().position(|byte| *byte == b'$');
    let mut rest = &array[first.unwrap_or(array.len())..];
    std::iter::from_fn(move || {
        let bulk = rest.strip_prefix(b"$")?;
        let (length, begin) = length_line(bulk, ProtocolError::Length).ok()??;
        let (string, behind) = bulk[begin..].split_at(usize::try_from(length).ok()?);
        rest = &behind[2..];
        Some(string)
    })
}

/// Removes and returns the first line, without its line break.
fn take_line(buffer: &mut BytesMut) -> Result<Option<Bytes>, ProtocolError> {
    let head = &buffer[..buffer.len().min(INLINE_BYTES_MAX)];
    let Some(end) = head.iter().position(|byte| *byte == b'\n') else {
        return if head.len() == INLINE_BYTES_MAX {
            Err(ProtocolError::InlineTooLong)
        } else {
            Ok(None)
        };
    };
    let mut line = buffer.split_to(end + 1).freeze();
    line.truncate(if line[..end].ends_with(b"\r") {
        end - 1
    } else {
        end
    });
    Ok(Some(line))
}

/// Splits an inline request into words.
fn words(line: &Bytes) -> Result<Vec<Bytes>, ProtocolError> {
    if line.iter().any(|byte| matches!(byte, b'"' | b'\'')) {
        return quoted_words(line);
    }
    let words = line.split(|byte| is_space(*byte));
    let words = words.filter(|word| !word.is_empty());
    Ok(words.map(|word| line.slice_ref(word)).collect())
}

const fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0
}

/// Splits a line with quotes as Redis does: `"` with escapes, `'` with `\'` alone. A space or the end must follow each.
fn quoted_words(mut line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    let mut words = Vec::new();
    loop {
        let begin = line.iter().position(|byte| !is_space(*byte));
        line = &line[begin.unwrap_or(line.len())..];
        let Some((first, rest)) = line.split_first() else {
            return Ok(words);
        };
        let mut word = Vec::new();
        line = match first {
            b'"' | b'\'' => {
                let rest = quoted(*first, rest, &mut word).ok_or(ProtocolError::Quotes)?;
                if rest.first().is_some_and(|next| !is_space(*next)) {
                    return Err(ProtocolError::Quotes);
                }
                rest
            }
            _ => {
                let end = line.iter().position(|byte| is_space(*byte));
                let (plain, rest) = line.split_at(end.unwrap_or(line.len()));
                word.extend_from_slice(plain);
                rest
            }
        };
        words.push(word.into());
    }
}

/// Reads up to the closing quote and returns the rest. Returns `None` if there is no closing quote.
fn quoted<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (first, rest) = text.split_first()?;
        text = rest;
        if *first == quote {
            return Some(text);
        }
        let (byte, length) = match (quote, first, rest) {
            (b'"', b'\\', [b'x', high, low, ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digits = std::str::from_utf8(&rest[1..3]).ok()?;
                (u8::from_str_radix(digits, 16).ok()?, 3)
            }
            (b'"', b'\\', [escaped, ..]) => {
                let byte = match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                };
                (byte, 1)
            }
            (b'\'', b'\\', [b'\'', ..]) => (b'\'', 1),
            _ => (*first, 0),
        };
        word.push(byte);
        text = &text[length..];
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn scan(input: &[u8]) -> Result<Vec<Vec<Bytes>>, ProtocolError> {
        let (mut scanner, mut buffer) = (Scanner::new(1000), BytesMut::from(input));
        let mut requests = Vec::new();
        while let Some(frame) = scanner.next(&mut buffer)? {
            let name = frame.name().to_vec();
            let request = frame.arguments().into_vec();
            assert_eq!(request[0], name);
            requests.push(request);
        }
        Ok(requests)
    }

    #[test]
    fn lengths_are_decimal_numbers_of_64_bits() {
        for value in [0, 7, 130, -1, i64::MAX, i64::MIN] {
            assert_eq!(number(value.to_string().as_bytes()), Some(value));
        }
        for text in ["", "-", "+1", "--1", "1 ", "1a", "9223372036854775808"] {
            assert_eq!(number(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn requests_are_taken_apart_as_redis_does() {
        let words =
            |words: &[&'static str]| words.iter().map(|w| Bytes::from(*w)).collect::<Vec<_>>();
        assert_eq!(
            scan(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*0\r\n*-1\r\n\r\nPING  x\r\n*1\r\n$0\r\n\r\n*1\r\n$4\r\nPI"),
            Ok(vec![words(&["GET", "k"]), words(&["PING", "x"]), words(&[""])])
        );
    }

    #[test]
    fn quotes_are_read_as_redis_reads_them() {
        let line = br#"set "a b" 'c\'\n' "\x41\n\"" "" x'y"#;
        let words = scan(&[&line[..], b" \0\r\n"].concat()).unwrap().remove(0);
        let expected: [&[u8]; 6] = [b"set", b"a b", b"c'\\n", b"A\n\"", b"", b"x'y"];
        assert_eq!(words, expected);
    }

    #[test]
    fn what_no_client_has_to_send_is_refused_at_once() {
        let refused: &[(&[u8], ProtocolError)] = &[
            (b"*1\r\n*1\r\n", ProtocolError::NotBulk(b'*')),
            (b"*1\r\n:1\r\n", ProtocolError::NotBulk(b':')),
            (b"*x\r\n", ProtocolError::Arguments),
            (b"*+1\r\n", ProtocolError::Arguments),
            (b"*1000000000\r\n", ProtocolError::TooMany),
            (
                b"*11111111111111111111111111111111",
                ProtocolError::Arguments,
            ),
            (b"*1\r\n$-1\r\n", ProtocolError::Length),
            (b"*1\r\n$1x\r\n", ProtocolError::Length),
            (
                b"*1\r\n$9223372036854775807\r\n",
                ProtocolError::TooLarge(1000),
            ),
            (b"*2\r\n$500\r\n", ProtocolError::Length),
            (b"*1\r\n$1\r\nabc", ProtocolError::End),
            (b"set a \"b c\r\n", ProtocolError::Quotes),
            (b"set a 'b'c\r\n", ProtocolError::Quotes),
        ];
        for (input, error) in refused {
            if *error == ProtocolError::Length && input.starts_with(b"*2") {
                assert_eq!(scan(input), Ok(vec![]), "500 bytes may still come");
                continue;
            }
            assert_eq!(scan(input).as_ref(), Err(error), "{}", input.escape_ascii());
        }
        assert_eq!(
            scan("a".repeat(INLINE_BYTES_MAX).as_bytes()),
            Err(ProtocolError::InlineTooLong)
        );
        let two = [&b"*2\r\n$500\r\n"[..], &[b'x'; 500], b"\r\n$500\r\n"].concat();
        assert_eq!(scan(&two), Err(ProtocolError::TooLarge(1000)));
    }

    fn encode(request: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", request.len()).into_bytes();
        for argument in request {
            bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
            bytes.extend_from_slice(argument);
            bytes.extend_from_slice(b"\r\n");
        }
        bytes
    }

    fn config() -> ProptestConfig {
        ProptestConfig {
            failure_persistence: None,
            ..ProptestConfig::default()
        }
    }

    proptest! {
        #![proptest_config(config())]

        #[test]
        fn requests_arrive_whole_however_they_are_cut(
            requests in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 1..5), 0..6),
            cuts in prop::collection::vec(1usize..30, 1..20),
        ) {
            let bytes = requests.iter().flat_map(|request| encode(request)).collect::<Vec<_>>();
            let (mut scanner, mut buffer) = (Scanner::new(1000), BytesMut::new());
            let (mut seen, mut rest) = (Vec::new(), &bytes[..]);
            for cut in cuts.iter().cycle() {
                let (now, later) = rest.split_at((*cut).min(rest.len()));
                rest = later;
                buffer.extend_from_slice(now);
                while let Some(frame) = scanner.next(&mut buffer).unwrap() {
                    let request = frame.arguments();
                    seen.push(request.iter().map(|argument| argument.to_vec()).collect::<Vec<_>>());
                }
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(seen, requests);
            prop_assert!(buffer.is_empty());
        }

        #[test]
        fn no_bytes_make_it_panic_or_wait_for_more_than_the_limit(
            bytes in prop::collection::vec(
                prop_oneof![prop::sample::select(b"*$:\r\n0123-+ \"".to_vec()), any::<u8>()], 0..200),
        ) {
            let (mut scanner, mut buffer) = (Scanner::new(100), BytesMut::new());
            for byte in bytes {
                buffer.extend_from_slice(&[byte]);
                match scanner.next(&mut buffer) {
                    Ok(Some(frame)) => {
                        let name = frame.name().to_vec();
                        prop_assert_eq!(&frame.arguments()[0], &name);
                    }
                    Ok(None) => prop_assert!(buffer.first() != Some(&b'*') || buffer.len() < 140),
                    Err(_) => break,
                }
            }
        }
    }
}
