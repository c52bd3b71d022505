//! Transactions with watches and partial writes: version 3 of the stored format.

use bytes::Bytes;
use quorate_core::{ApplyContext, Timestamp};
use serde::{Deserialize, Serialize};

use super::command::{Raw, decode_exactly, encode_marked};
use super::entry::{Entry, NEVER};
use super::table::HashedEntry;
use super::{KvStore, NOT_SERVED, Outcome, Outcomes, Ownership, Reply, Step};

/// Steps that are applied at one position of the log if no watched key was written.
///
/// A [`Transaction`](super::Transaction) compares values, so it misses a change that was reversed.
/// An update notices every write. Its reply is [`Outcomes`], too.
///
/// # Stored format
///
/// Version 3 of the format that [`Command`](super::Command) describes: the four bytes
/// `ff 51 4b 56`, the version (`03 00`), and the postcard encoding. Its fields never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update<'a> {
    pub(crate) note: Note,
    #[serde(borrow)]
    pub(crate) conditions: Vec<Condition<'a>>,
    pub(crate) steps: Vec<Step<'a>>,
    /// Applied after the steps.
    pub(crate) edits: Vec<Edit<'a>>,
    /// Keys to watch from the end of this update on. Each adds an outcome with its token.
    pub(crate) watch: Vec<Raw<'a>>,
    pub(crate) values_bytes_max: u64,
}

/// Condition of an [`Update`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Condition<'a> {
    /// Nothing has written the key since the watch that returned this token.
    Watched(#[serde(borrow)] Raw<'a>, u64),
    /// The key has this digest of value and expiry, or is absent.
    Content(Raw<'a>, Option<u64>),
    /// Commands have added and removed keys exactly this often.
    KeyChanges(u64),
    /// Never holds, so that only the note has an effect.
    Never,
}

/// Message to the servers of all members. It has no effect on the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    #[default]
    None,
    /// The server that knows this tag takes the entries of [`Step::Read`] from its own store, so
    /// the reply omits them.
    Reader(u64),
    /// If a condition fails, the proposer with this tag asks the others to leave the keys of the
    /// conditions alone for a moment. Otherwise it ends that claim.
    Claim { tag: u64, millis: u32 },
}

/// Sets a key to a large value, of which only the differences from another one are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edit<'a> {
    #[serde(borrow)]
    pub(super) key: Raw<'a>,
    /// Key with whose value, as it was before the update, the new one begins.
    pub(super) base: Option<Raw<'a>>,
    /// Length up to which zeros are appended.
    pub(super) len: u32,
    /// Offsets, and the bytes to write there.
    pub(super) writes: Vec<(u32, Raw<'a>)>,
    pub(super) expiry: Option<Timestamp>,
}

impl<'a> Update<'a> {
    /// The version of the stored format that has updates.
    pub const VERSION: u16 = 3;

    /// Returns an update that watches `keys`. [`Update::tokens`] reads its reply.
    pub fn watch(keys: Vec<Raw<'a>>) -> Self {
        Self {
            watch: keys,
            ..Self::default()
        }
    }

    /// Returns the token of each key from the reply to [`Update::watch`], or `None` for a refusal.
    pub fn tokens(reply: &Reply) -> Option<Vec<u64>> {
        let token = |outcome| match outcome {
            Outcome::Reply(Reply::Integer(token)) => Some(token.cast_unsigned()),
            _ => None,
        };
        Outcomes::of(reply)?.steps.into_iter().map(token).collect()
    }

    /// Returns an update that applies `steps` unless one of the `watched` keys was written or has
    /// expired since it got its token. The reply holds at most `values_bytes_max` bytes of values.
    ///
    /// A store keeps about 16 MiB of watched keys. One that it has dropped counts as written.
    pub fn new(
        watched: impl IntoIterator<Item = (Raw<'a>, u64)>,
        steps: Vec<Step<'a>>,
        values_bytes_max: u64,
    ) -> Self {
        let watched = watched.into_iter();
        Self {
            conditions: (watched.map(|(key, token)| Condition::Watched(key, token))).collect(),
            steps,
            values_bytes_max,
            ..Self::default()
        }
    }

    fn is_served(&self, own: &Ownership) -> bool {
        let serves = |key: &Raw<'_>| own.serves(Some(key.0));
        let checks = self.conditions.iter().all(|condition| match condition {
            Condition::Watched(key, _) | Condition::Content(key, _) => serves(key),
            Condition::KeyChanges(_) => own.serves(None),
            Condition::Never => true,
        });
        let edited = self
            .edits
            .iter()
            .flat_map(|it| it.base.iter().chain([&it.key]));
        checks && own.serves_steps(&self.steps) && edited.chain(&self.watch).all(serves)
    }

    /// Returns the bytes to propose.
    pub fn encode(&self) -> Bytes {
        encode_marked(self, Self::VERSION)
    }

    /// Decodes an update. Returns `None` if the bytes are not exactly one.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        decode_exactly(bytes, Self::VERSION)
    }
}

impl KvStore {
    /// Returns `true` if a condition of an update holds.
    pub(crate) fn holds(&self, condition: &Condition<'_>) -> bool {
        match condition {
            Condition::Watched(Raw(key), token) => {
                self.watches.token(key, self.exists(key)) == Some(*token)
            }
            Condition::Content(Raw(key), digest) => self.live(key).map(Entry::digest) == *digest,
            Condition::KeyChanges(count) => self.table.key_changes == *count,
            Condition::Never => false,
        }
    }

    /// Applies an update at the present log time.
    pub(super) fn update(&mut self, at: ApplyContext, update: Update<'_>) -> Reply {
        if !self.ownership.serves_all() && !update.is_served(&self.ownership) {
            return NOT_SERVED;
        }
        let holds = update.conditions.iter().all(|it| self.holds(it));
        self.observers.each(|it| it.on_update(&update, holds));
        if !holds {
            return Reply::Nil;
        }
        let base = |edit: &Edit<'_>| self.live(edit.base?.0).cloned();
        let bases: Vec<_> = update.edits.iter().map(base).collect();
        let reader = match update.note {
            Note::Reader(tag) => Some(tag),
            _ => None,
        };
        let mut outcomes = self.steps(update.steps, update.values_bytes_max, reader);
        for (edit, base) in update.edits.into_iter().zip(bases) {
            let expiry = edit.expiry.unwrap_or(NEVER);
            let mut entry = Entry::copy(edit.key.0, base.as_ref(), expiry);
            entry.write(edit.len as usize, &[]);
            for (offset, bytes) in edit.writes {
                entry.write(offset as usize, bytes.0);
            }
            self.put_entry(edit.key.0, HashedEntry::of(entry), expiry);
        }
        for Raw(key) in update.watch {
            let (time, present) = (self.time, self.exists(key));
            let token = self
                .watches
                .watch(key, present, ApplyContext { time, ..at });
            outcomes.push(Outcome::Reply(Reply::Integer(token.cast_signed())));
        }
        self.reply(outcomes)
    }
}
