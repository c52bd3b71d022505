//! Frames on a connection that logs share. `crates/transport/FORMAT.md` has their bytes.

use bytes::Bytes;
use quorate_core::Life;

use super::LogName;
use super::name::{take_name, take_number};

const MESSAGE: u8 = 0;
const GREETING: u8 = 1;

/// Sender and receiver of a frame, among the runs of a log on two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameHeader {
    /// Start number of the sender.
    pub(super) life: Life,
    /// Number of changes in its credentials.
    pub(super) serial: u64,
    /// Start number of the receiver, as the sender has accepted it. Zero if it has accepted none.
    pub(super) to: Life,
}

/// Frame with the [`Credentials`](crate::Credentials) of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    pub(super) header: FrameHeader,
    /// Number of changes in the credentials of the receiver that the sender has accepted.
    pub(super) seen: u64,
    /// `true` if the sender wants an answer.
    pub(super) asks: bool,
    pub(super) credentials: Bytes,
}

/// Content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogFrame {
    /// An encoded message for the replica.
    Message(FrameHeader, Bytes),
    /// Credentials for the admission.
    Greeting(Greeting),
}

impl FrameHeader {
    /// Returns the head of a frame: this header, followed by the head of a message.
    pub fn wrap(self, name: &LogName, head: &[u8]) -> Bytes {
        let mut bytes = self.begin(MESSAGE, name, head.len());
        bytes.extend(head);
        bytes.into()
    }

    fn begin(self, kind: u8, name: &LogName, more: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(26 + name.as_str().len() + more);
        bytes.push(kind);
        name.write(&mut bytes);
        for number in [self.life.get(), self.serial, self.to.get()] {
            bytes.extend(number.to_le_bytes());
        }
        bytes
    }
}

impl Greeting {
    /// Returns the start number of the sender.
    pub const fn life(&self) -> Life {
        self.header.life
    }

    /// Returns the encoded credentials.
    pub fn credentials(&self) -> &[u8] {
        &self.credentials
    }

    pub(super) fn to_bytes(&self, name: &LogName) -> Bytes {
        let mut bytes = self
            .header
            .begin(GREETING, name, 9 + self.credentials.len());
        bytes.extend(self.seen.to_le_bytes());
        bytes.push(self.asks.into());
        bytes.extend(&self.credentials);
        bytes.into()
    }
}

impl LogFrame {
    /// Returns the name of the log that a payload is for, and its content. `None` if it is malformed or of a later kind.
    pub fn decode(payload: &Bytes) -> Option<(&str, Self)> {
        let (kind, mut rest) = payload.split_first()?;
        let name = take_name(&mut rest)?;
        let header = FrameHeader {
            life: Life(take_number(&mut rest)?),
            serial: take_number(&mut rest)?,
            to: Life(take_number(&mut rest)?),
        };
        let behind = |rest: &[u8]| payload.slice(payload.len() - rest.len()..);
        let frame = match *kind {
            MESSAGE => Self::Message(header, behind(rest)),
            GREETING => Self::Greeting(Greeting {
                header,
                seen: take_number(&mut rest)?,
                asks: *rest.split_off_first()? != 0,
                credentials: behind(rest),
            }),
            _ => return None,
        };
        Some((name, frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_have_these_bytes() {
        let name: LogName = "ab".parse().expect("a name");
        let header = FrameHeader {
            life: Life(258),
            serial: 3,
            to: Life(4),
        };
        let numbers = b"\x02ab\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0";
        let message = header.wrap(&name, b"x");
        assert_eq!(message, [&[0], &numbers[..], b"x"].concat());
        assert_eq!(
            LogFrame::decode(&message),
            Some(("ab", LogFrame::Message(header, "x".into())))
        );

        let greeting = Greeting {
            header,
            seen: 5,
            asks: true,
            credentials: "y".into(),
        };
        let bytes = greeting.to_bytes(&name);
        assert_eq!(
            bytes,
            [&[1], &numbers[..], b"\x05\0\0\0\0\0\0\0\x01y"].concat()
        );
        assert_eq!(
            LogFrame::decode(&bytes),
            Some(("ab", LogFrame::Greeting(greeting)))
        );
        assert!((0..bytes.len() - 1).all(|end| LogFrame::decode(&bytes.slice(..end)).is_none()));
    }
}
