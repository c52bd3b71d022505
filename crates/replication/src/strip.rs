//! Removing bodies from messages, and checking bodies that are added again.
//!
//! A body is identified by the member, the run and the number of its first command ([`CommandId`](quorate_core::CommandId)),
//! which are unique. The request also names the lengths of the commands and the XXH3-128 hash of the body. The hash
//! protects against bugs and flipped bits, not against forgery: members are trusted, and clients cannot choose a label.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use quorate_core::{Batch, BatchKind, CommandId, Life, NodeId, Position, Timestamp, VisitBatches};
use xxhash_rust::xxh3::xxh3_128;

use crate::frame::{BodyRequest, MissingBody};

/// Hashes of recently removed bodies, because one body is usually removed for several peers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fingerprints {
    known: VecDeque<(Name, u128)>,
}

/// Id that distinguishes the body of a batch from all others.
type Name = ((NodeId, Life, u64), u64);

impl Fingerprints {
    const KNOWN_MAX: usize = 32;

    fn of(&mut self, batch: &Batch) -> u128 {
        let name = (origin(batch.label()), batch.len());
        if let Some((_, print)) = self.known.iter().find(|(known, _)| *known == name) {
            return *print;
        }
        if self.known.len() >= Self::KNOWN_MAX {
            self.known.pop_front();
        }
        let print = xxh3_128(&batch.body());
        self.known.push_back((name, print));
        print
    }
}

const fn origin(label: CommandId) -> (NodeId, Life, u64) {
    (label.origin, label.life, label.sequence)
}

/// Decision about the body of a batch.
pub(crate) enum Lack {
    /// The body is sent.
    Nothing,
    /// The body is left out. The member, if given, was sent it with the message.
    Body(Option<NodeId>),
}

/// Removes the bodies of at least `least` bytes for which `lack` says so, and returns their descriptions. The first
/// command of `message` is at `first`.
pub(crate) fn strip<M: VisitBatches>(
    message: &mut M,
    first: Position,
    least: u64,
    prints: &mut Fingerprints,
    lack: impl Fn(Position) -> Lack,
) -> Vec<MissingBody> {
    let (mut voids, mut at, mut index) = (Vec::new(), first, 0);
    message.batches_mut(&mut |batch| {
        let here = at;
        at = at.plus(batch.len());
        index += 1;
        // A configuration has no id of its own, so its body is always sent.
        if batch.bytes() < least || batch.kind() == BatchKind::Configuration {
            return;
        }
        if let Lack::Body(holder) = lack(here) {
            voids.push(MissingBody {
                index: index - 1,
                first: here,
                hollow: batch.header(),
                fingerprint: prints.of(batch),
                holder,
            });
            *batch = Batch::noop(Timestamp::ZERO);
        }
    });
    voids
}

impl MissingBody {
    /// Returns the request for this body.
    pub(crate) fn want(&self, number: u64, holder: Option<NodeId>) -> BodyRequest {
        BodyRequest {
            number,
            first: self.first,
            count: self.hollow.len(),
            bytes: self.hollow.bytes(),
            origin: origin(self.hollow.label()),
            expected: self.holder.is_some() && self.holder == holder,
        }
    }

    /// Returns the batch, if these parts are its body. A single part is shared, several are copied together.
    pub(crate) fn fill(&self, pieces: &[Batch]) -> Option<Batch> {
        let body = match pieces {
            [piece] => piece.body(),
            pieces => {
                let bytes: u64 = pieces.iter().map(Batch::bytes).sum();
                if bytes != self.hollow.bytes() {
                    return None;
                }
                let mut body = bytes::BytesMut::with_capacity(bytes as usize);
                for piece in pieces {
                    body.extend_from_slice(&piece.body());
                }
                body.freeze()
            }
        };
        let right = body.len() as u64 == self.hollow.bytes() && xxh3_128(&body) == self.fingerprint;
        if right {
            self.hollow.clone().with_body(body)
        } else {
            None
        }
    }
}

/// Returns the requested body in the parts in which it is held, or `None` if it is not. `held` returns the rest of the batch at
/// a log index.
pub(crate) fn find(
    want: &BodyRequest,
    held: impl Fn(Position) -> Option<Batch>,
) -> Option<Vec<Batch>> {
    let (mut pieces, mut bytes) = (Vec::new(), 0);
    let (node, life, sequence) = want.origin;
    let (mut at, mut left, mut number) = (want.first, want.count, sequence);
    while left > 0 {
        let batch = held(at)?;
        let batch = if batch.len() > left {
            batch.slice(0, left)
        } else {
            batch
        };
        bytes += batch.bytes();
        if batch.is_noop() || origin(batch.label()) != (node, life, number) || bytes > want.bytes {
            return None;
        }
        let length = batch.len();
        pieces.push(batch);
        (at, left) = (at.plus(length), left - length);
        number = number.checked_add(length)?;
    }
    (bytes == want.bytes).then_some(pieces)
}

#[cfg(test)]
mod tests {
    use quorate_core::{BatchBuilder, Configuration};

    use super::*;

    fn batch() -> Batch {
        let mut builder = BatchBuilder::new();
        for command in [&b"one"[..], b"two", b"three"] {
            builder.push(command);
        }
        let label = CommandId {
            origin: NodeId(4),
            sequence: 10,
            ..CommandId::default()
        };
        builder.finish(label).expect("three commands")
    }

    fn void(batch: &Batch) -> MissingBody {
        MissingBody {
            index: 0,
            first: Position(7),
            hollow: batch.header(),
            fingerprint: Fingerprints::default().of(batch),
            holder: None,
        }
    }

    #[test]
    fn pieces_make_the_batch_again_however_it_is_cut() {
        let whole = batch();
        let void = void(&whole);
        assert_eq!(
            void.fill(core::slice::from_ref(&whole)),
            Some(whole.clone())
        );
        let cut = [whole.slice(0, 1), whole.slice(1, 3)];
        assert_eq!(void.fill(&cut), Some(whole));
    }

    /// A configuration has no label, by which its body could be requested.
    #[test]
    fn a_configuration_keeps_its_body() {
        let members = Configuration::founding(&[NodeId(1)], &[]);
        let batches = [Batch::configuration(&members), batch()];
        let lacking = batches.map(|mut batch| {
            let prints = &mut Fingerprints::default();
            strip(&mut batch, Position(7), 1, prints, |_| Lack::Body(None)).len()
        });
        assert_eq!(lacking, [0, 1]);
    }

    #[test]
    fn a_body_that_differs_in_one_bit_is_refused() {
        let whole = batch();
        let void = void(&whole);
        let mut body = whole.body().to_vec();
        body[5] ^= 1;
        let wrong = whole
            .header()
            .with_body(body.into())
            .expect("the same length");
        assert_eq!(void.fill(&[wrong]), None);
        assert_eq!(void.fill(&[whole.slice(0, 2)]), None);
        assert_eq!(void.fill(&[]), None);
    }
}
