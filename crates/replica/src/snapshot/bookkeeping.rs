//! The replica's own part of the replicated state, and its form in a snapshot.

use alloc::boxed::Box;

use bytes::Bytes;
use quorate_core::parts::mix;
use quorate_core::{Configuration, Generation, NodeId, Position, StateMachine, Timestamp, fields};
use serde::{Deserialize, Serialize};

use crate::comparison::replies::ReplyHash;
use crate::feed::Skipped;
use crate::session::table::Sessions;
use crate::write::origins::Origins;

/// Replicated state of the replica itself, in addition to the state machine.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Bookkeeping {
    /// Log time.
    pub(crate) time: Timestamp,
    /// Applied commands of each member.
    pub(crate) origins: Origins,
    /// Last applied configuration and its log index.
    pub(crate) configured: Option<(Position, Configuration)>,
    /// Latest version of commands that every member knows, and the log index of that record. Stored as fields.
    #[serde(skip)]
    pub(crate) version: Option<(Position, u16)>,
    /// Member that has computed this state, or has seen a majority agree on it. On any other, it is
    /// a copy. Stored as a field, and not part of the digest.
    #[serde(skip)]
    pub(crate) author: Option<NodeId>,
    /// Id of the archived state from which the log began. Stored as a field, and not part of the digest.
    #[serde(skip)]
    pub(crate) restored_from: Option<u64>,
    /// `true` once the log [stores hashes](crate::hashes). Stored as a field, and not part of the digest.
    #[serde(skip)]
    pub(crate) has_hashes: bool,
    /// `true` if the state is from a snapshot that its `Deserialize` has changed. The thread that
    /// writes a snapshot finds that out, and adds the field.
    #[serde(skip)]
    pub(crate) is_changed_by_reading: bool,
    /// Version of the last switch. Stored as a field that older programs refuse.
    #[serde(skip)]
    pub(crate) switched: Option<u16>,
    /// Version of the last switch that has replaced the type of the machine. Stored likewise.
    #[serde(skip)]
    pub(crate) replaced_by: Option<u16>,
    /// Present generation, unless that is the first. Stored as fields that older programs refuse.
    #[serde(skip)]
    pub(crate) generation: Option<Box<Generation>>,
    /// `true` if the last entry is a seal. Stored likewise.
    #[serde(skip)]
    pub(crate) is_sealed: bool,
    /// Commands that the feed leaves out. Stored as fields.
    #[serde(skip)]
    pub(crate) skipped: Skipped,
    /// `None` unless the machine compares replies. Stored as fields, and not part of the digest.
    #[serde(skip)]
    pub(crate) replies: Option<ReplyHash>,
    /// Client sessions. They have their own frames, because there may be many.
    #[serde(skip)]
    pub(crate) sessions: Sessions,
}

const VERSION: u8 = 1;
const VERSION_AT: u8 = 2;
const AUTHOR: u8 = 3;
/// The tags in between are those of [`Skipped`].
const RESTORED_FROM: u8 = 7;
const HAS_HASHES: u8 = 8;
pub(super) const CHANGED_BY_READING: u8 = 9;
const SWITCHED: u8 = fields::REQUIRED + 1;
const SEALED: u8 = fields::REQUIRED + 2;
const GENERATION: u8 = fields::REQUIRED + 3;
const REPLACED_BY: u8 = fields::REQUIRED + 8;

impl Bookkeeping {
    /// Returns a fingerprint of this and the state machine.
    pub(crate) fn digest<S: StateMachine>(&self, machine: &S) -> u64 {
        self.digest_with(machine.digest(), machine.compares_replies())
    }

    /// Does the same for a machine with this digest.
    pub(crate) fn digest_with(&self, machine: u64, compares_replies: bool) -> u64 {
        // Equal replies can be stored as different bytes, for example if they hold a `HashMap`.
        let sessions = if compares_replies {
            0
        } else {
            self.sessions.digest()
        };
        // Its index identifies a configuration.
        let configured = self.configured.as_ref().map_or(0, |(at, _)| at.get());
        let machine = mix(machine, self.origins.digest());
        mix(mix(mix(machine, sessions), self.time.0), configured)
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = postcard::to_vec(self)
            .expect("a vector takes all, and these types serialize without failing");
        if let Some((at, version)) = self.version {
            fields::push(&mut bytes, VERSION, version.into());
            fields::push(&mut bytes, VERSION_AT, at.get());
        }
        if let Some(author) = self.author {
            fields::push(&mut bytes, AUTHOR, author.get());
        }
        if let Some(id) = self.restored_from {
            fields::push(&mut bytes, RESTORED_FROM, id);
        }
        if self.has_hashes {
            fields::push(&mut bytes, HAS_HASHES, 1);
        }
        if let Some(version) = self.switched {
            fields::push(&mut bytes, SWITCHED, version.into());
        }
        if let Some(version) = self.replaced_by {
            fields::push(&mut bytes, REPLACED_BY, version.into());
        }
        if self.is_sealed {
            fields::push(&mut bytes, SEALED, 1);
        }
        if let Some(generation) = &self.generation {
            generation.append_to(&mut bytes, GENERATION);
        }
        self.skipped.append_to(&mut bytes);
        if let Some(replies) = &self.replies {
            replies.append_to(&mut bytes);
        }
        bytes.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut this, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        let (mut at, mut version) = (Position::ZERO, None);
        fields::read(rest, |tag, value| {
            match tag {
                VERSION => version = u16::try_from(fields::number(value)?).ok(),
                VERSION_AT => at = Position(fields::number(value)?),
                AUTHOR => this.author = Some(NodeId(fields::number(value)?)),
                RESTORED_FROM => this.restored_from = Some(fields::number(value)?),
                HAS_HASHES => this.has_hashes = true,
                CHANGED_BY_READING => this.is_changed_by_reading = true,
                SWITCHED => this.switched = Some(fields::number(value)?.try_into().ok()?),
                REPLACED_BY => this.replaced_by = Some(fields::number(value)?.try_into().ok()?),
                SEALED => this.is_sealed = true,
                GENERATION => {
                    this.generation = Some(postcard::from_bytes(&fields::joined(rest, tag)?).ok()?);
                }
                _ => return Some(false),
            }
            Some(true)
        })?;
        this.version = version.map(|version| (at, version));
        this.skipped = Skipped::read(rest)?;
        this.replies = ReplyHash::read(rest);
        Some(this)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_that_has_replaced_a_type_has_these_bytes() {
        let mut book = Bookkeeping::default();
        let plain = book.encode();
        book.replaced_by = Some(3);
        let bytes = book.encode();
        assert_eq!(bytes[plain.len()..], [fields::REQUIRED + 8, 1, 3]);
        let read = Bookkeeping::decode(&bytes).map(|read| read.replaced_by);
        assert_eq!(read, Some(Some(3)));
    }

    #[test]
    fn bookkeeping_grows_by_fields_that_older_programs_skip() {
        let mut book = Bookkeeping::default();
        let plain = book.encode();
        book.version = Some((Position(300), 2));
        let grown = book.encode();
        assert_eq!(grown[plain.len()..], [1, 1, 2, 2, 2, 44, 1]);
        let read = |bytes: &[u8]| Bookkeeping::decode(bytes).map(|book| book.version);
        assert_eq!(read(&plain), Some(None));
        assert_eq!(read(&grown), Some(book.version));
        let later = |tag| [&grown[..], &[tag, 1, 7]].concat();
        assert_eq!(read(&later(99)), Some(book.version));
        assert_eq!(read(&later(fields::REQUIRED)), None);
        let restored = Bookkeeping::decode(&later(7)).expect("valid fields");
        assert_eq!(restored.restored_from, Some(7));
        assert_eq!(restored.encode(), later(7));
        let hashed = Bookkeeping::decode(&later(8)).expect("valid fields");
        assert!(hashed.has_hashes && !restored.has_hashes);
        assert_eq!(hashed.encode(), [&grown[..], &[8, 1, 1]].concat());
        let changed = Bookkeeping::decode(&later(9)).expect("valid fields");
        assert!(changed.is_changed_by_reading && !hashed.is_changed_by_reading);
        book.author = Some(NodeId(7));
        assert_eq!(book.encode(), later(3));
        let author = Bookkeeping::decode(&later(3)).map(|read| read.author);
        assert_eq!(author, Some(book.author));
        book.switched = Some(2);
        assert_eq!(book.encode(), [&later(3)[..], &[129, 1, 2]].concat());
        let switched = Bookkeeping::decode(&book.encode()).map(|read| read.switched);
        assert_eq!(switched, Some(book.switched));
    }

    /// All later versions must read these.
    #[test]
    fn a_seal_and_a_generation_have_these_bytes() {
        let generation = b"\x01\x09\0\0\x23raft/push/quorum/linearizable/fsync\x07\0\0\0\x02\x06";
        let fields = [&[130, 1, 1, 131, 46][..], generation].concat();
        let bytes = [&Bookkeeping::default().encode()[..], &fields].concat();
        let book = Bookkeeping::decode(&bytes).expect("valid fields");
        assert_eq!(book.encode(), bytes);
        assert!(book.is_sealed);
        let entry = book.generation.expect("it has one").first_entry();
        assert_eq!((entry.first, entry.epoch.round), (Position(10), 7));
        assert_eq!(
            entry.batch.body(),
            [&[0, 0, 1, 46][..], generation].concat()
        );
        assert_eq!(quorate_core::Batch::seal().label().sequence, 1 << 60);
    }
}
