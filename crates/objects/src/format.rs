//! The entries of a log, its queries, and their results. `FORMAT.md` describes their bytes.
//!
//! postcard stores the order of fields and variants, so new ones go to the end.
#![allow(clippy::ref_option_ref, reason = "serde derives it for optional bytes")]

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::parts::{exact_hash_of, hash_of};
use quorate::{Position, Timestamp, encode_command};
use serde::{Deserialize, Serialize};

use crate::names::Id;
use crate::values;

/// A command on its way from one object to another.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Message<'a> {
    /// Key of the sender.
    pub(crate) from: &'a str,
    /// Key of the receiver.
    pub(crate) key: &'a str,
    #[serde(with = "serde_bytes")]
    pub(crate) command: &'a [u8],
}

impl Message<'_> {
    /// Returns a hash that is the same on all copies.
    pub(crate) fn hash(&self) -> u64 {
        hash_of(&(self.from, self.key, values::hash_in(self.command)))
    }
}

/// Place of a message in the queue from one log to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) id: Id,
    /// Number of the messages in that queue so far. It only serves to count lost ones.
    pub(crate) number: u64,
}

/// Place of a row among others that wait for their time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) due: Timestamp,
    pub(crate) id: Id,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Call<'a> {
    pub(crate) key: &'a str,
    /// Version of the caller's type.
    pub(crate) version: u16,
    /// `None` deletes the object.
    #[serde(with = "serde_bytes")]
    pub(crate) command: Option<&'a [u8]>,
    /// An idempotency key, and the fingerprint of the command.
    #[serde(borrow)]
    pub(crate) once: Option<(&'a str, Fingerprint)>,
}

/// Hashes that tell a command from others. The default is that of a delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    /// Version of the caller's type.
    version: u16,
    exact: u32,
    /// It outlasts a new version, but does not see the order of values without names.
    lasting: u32,
}

impl Fingerprint {
    pub(crate) fn of<T: Serialize>(version: u16, command: &T, encoded: &[u8]) -> Self {
        Self {
            version,
            exact: exact_hash_of(command) as u32,
            lasting: values::fingerprint(encoded) as u32,
        }
    }

    pub(crate) const fn is_repeat_of(self, first: Self) -> bool {
        self.lasting == first.lasting
            && (self.version != first.version || self.exact == first.exact)
    }
}

/// A message for this log. Each attempt has the same bytes, so that a ban after `skip` finds it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delivery<'a> {
    /// Log of the sender.
    pub(crate) log: &'a str,
    /// The message that precedes it in its queue.
    pub(crate) previous: Mark,
    pub(crate) id: Id,
    pub(crate) sent_at: Timestamp,
    #[serde(borrow)]
    pub(crate) message: Message<'a>,
}

/// A timer of this log that is due.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Firing<'a> {
    pub(crate) slot: Slot,
    /// Log of the receiver. `None` if an object has set the timer for itself.
    pub(crate) to: Option<&'a str>,
    #[serde(borrow)]
    pub(crate) message: Message<'a>,
}

/// Proof that a log has applied the messages of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) upto: Id,
    /// Log index and log time by which the receiver had done so.
    pub(crate) position: Position,
    pub(crate) time: Timestamp,
}

/// Command of a log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Entry<'a> {
    Call(#[serde(borrow)] Call<'a>),
    /// With a reason, the message is set aside without a try.
    Deliver(Delivery<'a>, Option<&'a str>),
    /// The same holds.
    Fire(Firing<'a>, Option<&'a str>),
    /// Removes messages from the queues for these logs.
    Remove(Vec<(&'a str, Receipt)>),
    /// A restore of this log has lost messages from that log, up to this one.
    Missed(&'a str, Mark),
    /// That log has got messages up to this one, which a restore of this log has taken back.
    Forgot(&'a str, Mark),
    /// Sets the numbers of both to zero.
    AcknowledgeLosses,
    /// An attempt at the effect with this name has ended.
    EndEffect {
        name: &'a str,
        slot: Slot,
        is_done: bool,
    },
    /// Applies a message for this key that was set aside.
    Repeat(&'a str, Id),
    Discard(&'a str, Id),
    /// Removes some idempotency keys that have expired.
    Expire,
    /// Converts some objects of the former version.
    Convert,
    /// No copy keeps anything from before this version.
    Renewed(u16),
    /// Removes deleted data from the file of each copy.
    Vacuum,
    /// Stores a part of a [`Replacement`], which may exceed the limit of one request.
    Upload {
        upload: u64,
        part: u32,
        #[serde(with = "serde_bytes")]
        bytes: &'a [u8],
    },
    /// Gives an object the content of that upload.
    Replace {
        key: &'a str,
        upload: u64,
    },
}

impl<'a> Entry<'a> {
    pub(crate) fn encode(&self) -> Bytes {
        encode_command(self)
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        match postcard::take_from_bytes(bytes) {
            Ok((entry, [])) => Some(entry),
            _ => None,
        }
    }
}

/// Reason for which a command or a query has failed without effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    Panicked(String),
    TooLarge {
        what: String,
        bytes: u64,
        limit: u64,
    },
    /// The version in force cannot read the command or query.
    Unfit(String),
    /// The object has the former version, and its conversion fails.
    Unconverted(String),
    Unencodable(String),
    Invalid(String),
    Full(String),
    /// The idempotency key was used for another command.
    KeyReused,
}

impl Failure {
    pub(crate) fn unless_within(what: &str, bytes: usize, limit: usize) -> Result<(), Self> {
        if bytes <= limit {
            return Ok(());
        }
        Err(Self::TooLarge {
            what: what.to_owned(),
            bytes: bytes as u64,
            limit: limit as u64,
        })
    }
}

/// Result of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Reply of an object.
    Value(Bytes),
    Failed(Failure),
    /// `false` if there was nothing to do it to.
    Done(bool),
    /// The first reply under this idempotency key was erased with its object.
    Erased,
    /// The message is applied or set aside, by this log time.
    Delivered(Timestamp),
    /// The log has only this time, which is before that of the cause.
    Early(Timestamp),
    /// An earlier message or timer is missing.
    Gap,
    /// This version, which is in force, cannot read the message.
    Unreadable(u16, String),
    /// The receipts for these logs were too early, and the others count.
    Removed(Vec<String>),
}

impl Reply {
    /// Returns a hash that is the same on all copies. Texts may show a `HashMap`, or name a type.
    pub(crate) fn hash(&self) -> u64 {
        match self {
            Self::Value(value) => values::hash_in(value).into(),
            Self::Failed(_) => hash_of(&"failed"),
            Self::Unreadable(..) => hash_of(&"unreadable"),
            other => hash_of(other),
        }
    }
}

/// Question to a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    /// A key, and the query for its object.
    Object(String, Bytes),
    Export {
        key: String,
        with_timers: bool,
    },
    /// Keys with this prefix, from the first that is not before `from`.
    Keys {
        prefix: String,
        from: String,
        limit: u32,
    },
    LastChange,
    ChangesSince(Position),
    Work(Wanted),
    Counts,
    /// Messages that are set aside, behind this one.
    SetAside(Id),
    /// The ends of both queues between this log and that one.
    Link(String),
    /// Converts some objects to this version on trial, from this key on.
    TryConversion(u16, String),
    Leftovers,
}

/// Answer to a [`Query`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// This copy cannot read its objects.
    Damaged,
    Failed(Failure),
    Value(Bytes),
    Export(Option<Export>),
    /// Some keys, and the one with which the list goes on.
    Keys(Vec<Listed>, Option<String>),
    LastChange(Position),
    /// Hashes of the keys that have changed. `None` if any may have.
    Changes(Option<Vec<u64>>),
    Work(Box<Work>),
    Counts(Counts),
    SetAside(Vec<(Id, Bytes)>),
    Link(Link),
    /// The key with which the trial goes on.
    Tried(Option<String>),
    /// Numbers of the effects, and of the messages that are set aside, whose objects are deleted.
    Leftovers(u64, u64),
}

/// A key in a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    /// The key.
    pub key: String,
    /// Size of its object, as that counts against [the limit](crate::Object::BYTES_MAX).
    pub bytes: u64,
}

/// Numbers that describe a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Counts {
    /// Version that is in force in all its logs.
    pub version: u16,
    /// Version before which no copy keeps anything.
    pub renewed: u16,
    /// Objects.
    pub objects: u64,
    /// Objects that still have the former version.
    pub unconverted: u64,
    /// Size of its objects, messages and idempotency keys.
    pub bytes: u64,
    /// Messages that it has sent, and whose arrival it has not noted yet.
    pub queued: u64,
    /// Timers that wait.
    pub timers: u64,
    /// Effects that wait, or are being carried out.
    pub effects: u64,
    /// Those of them that have failed three times.
    pub failing_effects: u64,
    /// Messages to it that are [set aside](crate::Collection::set_aside).
    pub set_aside: u64,
    /// Messages that a restore of single logs has taken from their receivers.
    pub lost: u64,
    /// Messages that have arrived, although such a restore has taken them back from their senders.
    pub unsent: u64,
}

/// Head of a stored object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) version: u16,
    /// Log index of its first command.
    pub(crate) born: Position,
    /// Number of the messages to and from other objects since then.
    pub(crate) sent: u64,
    pub(crate) received: u64,
}

/// An object with the timers that it has set for itself, each as its [`Entry::Fire`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Export {
    pub(crate) header: Header,
    pub(crate) state: Bytes,
    pub(crate) timers: Vec<Bytes>,
}

/// New content of an object. `None` deletes it.
pub(crate) type Replacement = Option<Export>;

/// A message that was set aside.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Aside<'a> {
    /// Log of the sender.
    pub(crate) log: &'a str,
    #[serde(borrow)]
    pub(crate) message: Message<'a>,
    pub(crate) reason: &'a str,
    /// The id of the timer, if the object has set the message for itself.
    pub(crate) timer: Option<Id>,
}

/// The first reply under an idempotency key.
#[derive(Serialize, Deserialize)]
pub(crate) struct FirstReply<'a> {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) reply: Reply,
    /// Key of the object, and the log index of the call. `None` once its data is erased.
    #[serde(borrow)]
    pub(crate) origin: Option<(&'a str, Position)>,
}

/// The last messages between a log and another one.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Link {
    /// The last that it has sent there, and the last of those that it has removed.
    pub(crate) sent: Mark,
    pub(crate) removed: Mark,
    pub(crate) received: Mark,
}

/// The work that a leader has room for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Wanted {
    /// For some queues the last message that has arrived, or `None` while the queue is busy.
    pub(crate) queues: BTreeMap<String, Option<Id>>,
    pub(crate) timers: bool,
    /// Effects that are being carried out, with their names.
    pub(crate) running: Vec<(String, Id)>,
}

/// Work that is due in a log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Work {
    pub(crate) counts: Counts,
    pub(crate) batches: Vec<Batch>,
    /// Each is an [`Entry::Fire`].
    pub(crate) timers: Vec<Bytes>,
    pub(crate) effects: Vec<(String, Slot, StoredEffect)>,
    pub(crate) has_expired_keys: bool,
    pub(crate) has_objects_to_convert: bool,
}

/// The next messages of one queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) to: String,
    /// `true` if all earlier messages are removed.
    pub(crate) is_first: bool,
    /// Each is an [`Entry::Deliver`].
    pub(crate) entries: Vec<Bytes>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredEffect {
    /// Key of the object that has given it.
    pub(crate) key: String,
    pub(crate) failures: u32,
    pub(crate) value: Bytes,
}
