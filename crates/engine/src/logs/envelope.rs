//! Front of each record in a shared journal. `crates/journal/FORMAT.md` has its bytes.

use bytes::Bytes;
use quorate_core::Mark;
use quorate_journal::StreamId;

use super::LogName;
use super::name::{take_name, take_number};

const VERSION: u8 = 1;
/// Bit that every stream id has, and that readers set again. It is cleared for [`Envelope::is_newest`].
const STREAM_BIT: u64 = StreamId::new(0).get();

/// Owner of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) stream: StreamId,
    /// Number of the record among those of its log.
    pub(super) mark: Mark,
    /// First record that the log needed when this was written.
    pub(super) first: Mark,
    /// Set if the log had no later record when this was written. A copy of an older record lacks it, and so do
    /// all records of programs that did not know it.
    pub(super) is_newest: bool,
}

impl Envelope {
    /// Returns the envelope followed by `head`.
    pub(super) fn wrap(self, name: &LogName, head: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(26 + name.as_str().len() + head.len());
        bytes.push(VERSION);
        name.write(&mut bytes);
        let stream = self.stream.get() ^ if self.is_newest { STREAM_BIT } else { 0 };
        for number in [stream, self.mark.get(), self.first.get()] {
            bytes.extend(number.to_le_bytes());
        }
        bytes.extend(head);
        bytes.into()
    }

    /// Returns the name of the log, the envelope, and the record behind it. `None` for another version.
    pub(super) fn open(payload: &Bytes) -> Option<(&str, Self, Bytes)> {
        let mut rest = payload.strip_prefix(&[VERSION])?;
        let name = take_name(&mut rest)?;
        let stream = take_number(&mut rest)?;
        let this = Self {
            stream: StreamId::new(stream),
            is_newest: stream & STREAM_BIT == 0,
            mark: Mark(take_number(&mut rest)?),
            first: Mark(take_number(&mut rest)?),
        };
        Some((name, this, payload.slice(payload.len() - rest.len()..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_has_these_bytes() {
        let (stream, mark, first) = (StreamId::new(7), Mark(258), Mark(3));
        let envelope = Envelope {
            stream,
            mark,
            first,
            is_newest: false,
        };
        let bytes = envelope.wrap(&"ab".parse().expect("a name"), b"x");
        let golden = b"\x01\x02ab\x07\0\0\0\0\0\0\x80\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0x";
        assert_eq!(bytes, &golden[..]);
        assert_eq!(Envelope::open(&bytes), Some(("ab", envelope, "x".into())));
        assert_eq!(Envelope::open(&bytes.slice(..27)), None);
        let is_newest = true;
        let newest = Envelope {
            is_newest,
            ..envelope
        };
        let bytes = newest.wrap(&"ab".parse().expect("a name"), b"x");
        assert_eq!(bytes, [&golden[..11], &[0], &golden[12..]].concat());
        assert_eq!(Envelope::open(&bytes), Some(("ab", newest, "x".into())));
    }
}
