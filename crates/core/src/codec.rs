//! Encoding of messages and records: a small postcard header, followed by the raw bodies of commands.
//!
//! ```text
//! payload = header length (u32, little-endian) | header (postcard) | body | body | …
//! ```
//! The header length includes the [`fields`] that follow the header, if there are any: in messages
//! [facts about the sender](SenderInfo), in records what a later version adds.
//!
//! The header holds the id and the lengths of each [`Batch`]. The bodies follow in the order in which [`VisitBatches::batches`]
//! visits them. So a body is never copied: it is one slice of a vectored write, and one slice of the read buffer.

use alloc::vec::Vec;
use core::convert::Infallible;

use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;

use crate::{Batch, ReplayNotes, SenderInfo, fields};

/// A message or record that may contain batches.
pub trait VisitBatches {
    /// Visits every batch in a fixed order.
    fn batches(&self, visit: &mut dyn FnMut(&Batch));

    /// Visits every batch in the same order, so that its body can be attached.
    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch));
}

/// An encoded message or record, ready for a vectored write.
#[derive(Clone, Debug)]
pub struct Encoded {
    /// Length and header.
    pub head: Bytes,
    /// Bodies, shared with their batches. Empty ones are left out.
    pub bodies: SmallVec<Bytes, 2>,
}

impl Encoded {
    /// Returns the total length in bytes.
    pub fn len(&self) -> usize {
        self.head.len() + self.bodies.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns `false`, because there is always a header.
    pub fn is_empty(&self) -> bool {
        self.head.is_empty()
    }

    /// Copies everything into one buffer, for tests, simulators and small messages.
    pub fn to_bytes(&self) -> Bytes {
        let mut whole = Vec::with_capacity(self.len());
        whole.extend_from_slice(&self.head);
        for body in &self.bodies {
            whole.extend_from_slice(body);
        }
        whole.into()
    }
}

/// Error for a payload that was cut off, altered, or written by another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The payload ends inside its header.
    #[error("payload ends inside its header")]
    ShortHeader,
    /// The header is no value of this type, or holds what only a later version understands.
    #[error("malformed header, or one of a later version")]
    Header,
    /// The payload ends before its bodies do, or a body does not match its header.
    #[error("payload ends inside a command body, or holds another body than announced")]
    ShortBody,
    /// Bytes follow the last body.
    #[error("{0} bytes too many")]
    Excess(usize),
}

/// Encodes `value`. The header is written, the bodies are shared.
pub fn encode<T: Serialize + VisitBatches>(value: &T) -> Encoded {
    encode_with_info(value, &SenderInfo::default())
}

/// Encodes `value` with facts about its sender.
///
/// Without any facts, the result is that of [`encode`].
pub fn encode_with_info<T: Serialize + VisitBatches>(value: &T, info: &SenderInfo) -> Encoded {
    encode_parts(value, |head| info.append_to(head))
}

/// Encodes a record with the notes of its member. Without any, the result is that of [`encode`].
#[doc(hidden)]
pub fn encode_record<T: Serialize + VisitBatches>(
    record: &T,
    notes: Option<ReplayNotes>,
) -> Encoded {
    encode_parts(record, |head| {
        if let Some(notes) = notes {
            notes.append_to(head);
        }
    })
}

/// Encodes `value`. `write_rest` appends the rest of the header behind it.
fn encode_parts<T: Serialize + VisitBatches>(
    value: &T,
    write_rest: impl FnOnce(&mut Vec<u8>),
) -> Encoded {
    // Enough for most heads, so that the vector need not grow.
    let mut head = Vec::with_capacity(192);
    head.extend([0; 4]);
    append(value, &mut head).expect("the types of this workspace serialize without failing");
    write_rest(&mut head);
    let length = head.len() as u32 - 4;
    head[..4].copy_from_slice(&length.to_le_bytes());
    let head = Bytes::from(head);
    let mut bodies = SmallVec::new();
    value.batches(&mut |batch| {
        let body = batch.body();
        if !body.is_empty() {
            bodies.push(body);
        }
    });
    Encoded { head, bodies }
}

/// Error of postcard when it writes to memory.
pub(crate) type WriteError = postcard::SerializerError<Infallible, Infallible>;

/// Appends postcard's encoding of `value` to `bytes`.
pub fn append<T: Serialize + ?Sized>(value: &T, bytes: &mut Vec<u8>) -> Result<(), WriteError> {
    postcard::serialize_with_flavor(value, Appender(bytes))
}

/// Output for postcard. A plain vector calls `memcpy` even for a short number.
struct Appender<'a>(&'a mut Vec<u8>);

impl Appender<'_> {
    #[inline]
    fn extend<const LENGTH: usize>(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&bytes[..LENGTH]);
    }
}

impl postcard::ser_flavors::Flavor for Appender<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "postcard's loop over a number then knows the arm"
    )]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        // Most are numbers, times and ids. With a constant length, they need no call of `memcpy`.
        match bytes.len() {
            1 => self.0.push(bytes[0]),
            2 => self.extend::<2>(bytes),
            3 => self.extend::<3>(bytes),
            4 => self.extend::<4>(bytes),
            5 => self.extend::<5>(bytes),
            6 => self.extend::<6>(bytes),
            7 => self.extend::<7>(bytes),
            8 => self.extend::<8>(bytes),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Decodes a payload of [`encode`]. The bodies are slices of it.
pub fn decode<T: DeserializeOwned + VisitBatches>(payload: Bytes) -> Result<T, DecodeError> {
    decode_parts(payload, fields::skip)
}

/// Decodes a payload of [`encode_with_info`] or of [`encode`], which has no facts about its sender.
pub fn decode_with_info<T: DeserializeOwned + VisitBatches>(
    payload: Bytes,
) -> Result<(T, SenderInfo), DecodeError> {
    let mut info = SenderInfo::default();
    let value = decode_into_info(payload, &mut info)?;
    Ok((value, info))
}

/// Does the same, and writes the facts into an `info` that has none. They are too large to be
/// passed from call to call.
#[doc(hidden)]
pub fn decode_into_info<T: DeserializeOwned + VisitBatches>(
    payload: Bytes,
    info: &mut SenderInfo,
) -> Result<T, DecodeError> {
    decode_parts(payload, |rest| info.read(rest))
}

/// Decodes a payload. `read_rest` decodes the rest of the header behind the value, or returns `None` if that is malformed.
fn decode_parts<T: DeserializeOwned + VisitBatches>(
    mut payload: Bytes,
    read_rest: impl FnOnce(&[u8]) -> Option<()>,
) -> Result<T, DecodeError> {
    let length = payload.first_chunk::<4>().ok_or(DecodeError::ShortHeader)?;
    let length = u32::from_le_bytes(*length) as usize;
    let header = payload.get(4..).and_then(|rest| rest.get(..length));
    let header = header.ok_or(DecodeError::ShortHeader)?;
    let (mut value, rest) =
        postcard::take_from_bytes::<T>(header).map_err(|_| DecodeError::Header)?;
    read_rest(rest).ok_or(DecodeError::Header)?;
    payload.advance(4 + length);
    let mut bodies = payload;
    let mut complete = true;
    value.batches_mut(&mut |batch| complete &= batch.attach(&mut bodies));
    if !complete {
        return Err(DecodeError::ShortBody);
    }
    let mut hollow = false;
    value.batches(&mut |batch| hollow |= batch.is_hollow());
    assert!(!hollow, "Carry visits the same batches in both directions");
    if bodies.is_empty() {
        Ok(value)
    } else {
        Err(DecodeError::Excess(bodies.len()))
    }
}

impl VisitBatches for Batch {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        visit(self);
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        visit(self);
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::{BatchBuilder, CommandId, Timestamp};

    fn sample() -> Batch {
        let mut builder = BatchBuilder::new();
        for command in [&b"one"[..], b"", b"three"] {
            builder.push(command);
        }
        builder
            .finish(CommandId {
                sequence: 4,
                ..CommandId::default()
            })
            .expect("three commands")
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        let whole = sample();
        for batch in [
            whole.clone(),
            whole.slice(1, 3),
            whole.slice(0, 1),
            Batch::noop(Timestamp(3)),
        ] {
            assert_eq!(decode::<Batch>(encode(&batch).to_bytes()), Ok(batch));
        }
    }

    #[test]
    fn facts_about_the_sender_stand_between_header_and_bodies() {
        let info = SenderInfo {
            returning: true,
            ..SenderInfo::default()
        };
        let payload = encode_with_info(&sample(), &info).to_bytes();
        assert_eq!(decode_with_info(payload.clone()), Ok((sample(), info)));
        assert_eq!(decode::<Batch>(payload), Ok(sample()));
        let without = encode(&sample()).to_bytes();
        let none = SenderInfo::default();
        assert_eq!(decode_with_info(without), Ok((sample(), none)));
    }

    /// As a later version would write them: a batch with a field behind its header.
    #[test]
    fn what_a_later_version_adds_is_skipped_or_refused() {
        let with = |tag: u8| {
            let mut bytes = encode(&sample()).head.to_vec();
            bytes.extend([tag, 1, 9]);
            let length = bytes.len() as u32 - 4;
            bytes[..4].copy_from_slice(&length.to_le_bytes());
            bytes.extend_from_slice(&sample().body());
            Bytes::from(bytes)
        };
        assert_eq!(decode::<Batch>(with(99)), Ok(sample()));
        let refused = decode::<Batch>(with(fields::REQUIRED)).expect_err("it must be understood");
        assert_eq!(refused, DecodeError::Header);
        assert!(refused.to_string().contains("later version"), "{refused}");
    }

    #[test]
    fn every_shorter_or_longer_payload_is_refused() {
        let payload = encode(&sample()).to_bytes();
        for length in 0..payload.len() {
            decode::<Batch>(payload.slice(..length)).expect_err("a cut payload");
        }
        let mut longer = payload.to_vec();
        longer.push(0);
        assert_eq!(decode::<Batch>(longer.into()), Err(DecodeError::Excess(1)));
    }

    #[test]
    fn bodies_are_shared_both_ways() {
        let batch = sample();
        let encoded = encode(&batch);
        assert_eq!(encoded.bodies[0].as_ptr(), batch.body().as_ptr());
        let payload = encoded.to_bytes();
        let decoded = decode::<Batch>(payload.clone()).expect("whole");
        assert_eq!(
            decoded.body().as_ptr(),
            payload[encoded.head.len()..].as_ptr()
        );
    }
}
