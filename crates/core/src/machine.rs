//! The state machine that users write.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::{self, Debug};
use core::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk_state::{DiskState, Restorer};
use crate::typed::encoding::marked_cbor;
use crate::typed::hashed::StoresHashes;
use crate::typed::loose_hash_of;
use crate::{Batch, EncodingError, Position, RequestError, Timestamp};

/// A deterministic state machine. The same commands in the same order give the same state and the same replies.
///
/// A [`TypedStateMachine`](crate::TypedStateMachine) is one, too, and easier to write.
///
/// It must not read clocks or random numbers. [`ApplyContext::time`] is the same on every member and never goes back. Reads need no
/// method here, because a read gets `&Self`. `quorate_sim::machine_conformance!` tests your own machine.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a state machine",
    note = "implement `TypedStateMachine`, or `StateMachine` for an encoding of your own"
)]
pub trait StateMachine: Sized + Send + 'static {
    /// Reply to a command.
    type Reply: Clone + Debug + Serialize + DeserializeOwned + Send + 'static;
    /// Snapshot of the state, independent of the machine.
    type Snapshot: SnapshotSource;

    /// `false` if [`Self::restore`] also reads the bytes of a snapshot in other chunks.
    #[doc(hidden)]
    const NEEDS_ITS_CHUNKS: bool = true;

    /// `false` for Quorate's own machines, whose values carry no hashes. Their bytes are a stable
    /// format, and their names are not.
    #[doc(hidden)]
    const HASHES_VALUES: bool = true;

    /// Returns when its log may store commands and states with their hashes.
    #[doc(hidden)]
    fn stores_hashes(&self) -> StoresHashes {
        StoresHashes::Never
    }

    /// Returns a fingerprint of the running program, if members with another one may have other
    /// types for the commands.
    #[doc(hidden)]
    fn program(&self) -> Option<u64> {
        None
    }

    /// Applies one command. It cannot fail: an invalid command gets a reply that says so.
    ///
    /// A command may take long: the member keeps its role for up to a minute, but serves nobody meanwhile.
    ///
    /// If it panics, the member serves only local reads of the state before the command, and continues there after a start
    /// with a program that can apply it.
    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply;

    /// Receives some of the commands that are applied next, in order.
    ///
    /// A machine with a large state can read what they need here, all at once, so that it is in the processor's caches when they are
    /// applied one by one. The state must not change. The default does nothing.
    fn prefetch(&self, _commands: &[&[u8]]) {}

    /// Applies batches of commands that come from a snapshot, so that nobody needs their replies.
    ///
    /// The state must be the same as after [`Self::advance`] and [`Self::apply`] for each command, in order. A machine with a large
    /// state can use several threads here.
    ///
    /// Returns the first batch that it leaves to [`Self::apply`], and must not take any behind it; or `None` after the last one. The
    /// default leaves all of them.
    fn replay(
        &mut self,
        batches: &mut dyn Iterator<Item = (ApplyContext, Batch)>,
    ) -> Option<(ApplyContext, Batch)> {
        batches.next()
    }

    /// Returns the approximate size of a snapshot of the present state, in bytes. It is called after every batch, so it must be quick.
    ///
    /// While most commands add to the state, a complete snapshot would save little space. With this size, a member notices that, and
    /// goes on storing only the new commands. A start then applies them again. The default, `None`, means that the size is unknown.
    fn snapshot_bytes(&self) -> Option<u64> {
        None
    }

    /// Checks a client's command before it is proposed.
    ///
    /// `Some` rejects it: the client gets this reply at once, and the command never reaches the log. The decision must
    /// depend on the bytes alone, not on the state. The default proposes everything.
    fn reject(&self, _command: &[u8]) -> Option<Self::Reply> {
        None
    }

    /// Checks a client's command before it is proposed, for a machine that has no reply to reject it with.
    ///
    /// # Errors
    /// The error for the client. The command then never reaches the log. The default accepts everything.
    fn check_command(&self, _command: &[u8]) -> Result<(), RequestError> {
        Ok(())
    }

    /// Returns `true` if a command can make the state larger.
    ///
    /// While disks are full, such commands fail with [`RequestError::NoRoom`], so that the rest of the journal is
    /// left to those that remove data. With the default, `false`, any command may use it up.
    fn adds_data(&self, _command: &[u8]) -> bool {
        false
    }

    /// Returns the version to which `_command` switches the machine, if it is such an entry.
    ///
    /// A machine with versions returns [`Encoding::switch_in`](crate::Encoding::switch_in). The
    /// default never switches.
    fn switch_in(&self, _command: &[u8]) -> Option<u16> {
        None
    }

    /// Applies an entry that [`Self::switch_in`] has recognised, if it raises the version in use.
    ///
    /// From then on, [`Self::version_in_use`] must return `_version`, also after a restore.
    fn apply_switch(&mut self, _at: ApplyContext, _version: u16) {}

    /// Applies the command of a session, and stores its reply as [`Self::store_reply`] does. Returns
    /// the reply only if it `is_awaited` on this member.
    #[doc(hidden)]
    fn apply_in_session(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        stored: &mut Vec<u8>,
        is_awaited: bool,
    ) -> Option<Self::Reply> {
        let reply = self.apply(at, command);
        Self::store_reply(&reply, stored);
        is_awaited.then_some(reply)
    }

    /// Encodes a reply for the table of sessions, into the empty vector `stored`. If that stays
    /// empty, a retry gets the error `Forgotten`.
    #[doc(hidden)]
    fn store_reply(reply: &Self::Reply, stored: &mut Vec<u8>) {
        if crate::codec::append(reply, stored).is_err() {
            stored.clear();
        }
    }

    /// Decodes a reply from the table of sessions.
    #[doc(hidden)]
    fn read_stored_reply(&self, stored: &[u8]) -> Option<Self::Reply> {
        decode_stored_reply(stored)
    }

    /// Returns `true` if it knows that the old commands which it has run again have the results that
    /// a former build gave them. No other member has to confirm its state then.
    #[doc(hidden)]
    fn confirms_replay(&self) -> bool {
        false
    }

    /// Does the same for a reply of the type that this machine has replaced.
    #[doc(hidden)]
    fn read_former_reply(&self, _stored: &[u8]) -> Option<Self::Reply> {
        None
    }

    /// Returns [`Self::restore`], or its substitute if the type alone does not tell the machine.
    #[doc(hidden)]
    fn snapshot_reader(&self) -> Restorer<Self> {
        Arc::new(Self::restore)
    }

    /// Returns the latest version of the command format that this machine can apply. The default is 1.
    ///
    /// Members tell each other their versions, so that [`Self::reject_above`] can hold back a command that one of them does
    /// not know. A machine whose command format has no versions needs neither method.
    fn command_version(&self) -> u16 {
        1
    }

    /// Returns the latest version among the commands that were applied so far, as the state remembers it. The default is 1.
    ///
    /// From version 2 on, members refuse the connections of programs that know only version 1, because they would skip such
    /// commands.
    fn version_in_use(&self) -> u16 {
        1
    }

    /// Checks a client's command as [`Self::reject`] does, and rejects it if it needs a later version than `common`.
    ///
    /// `common` is the latest version that every member knows, also one that is down. The log records it as soon as the leader has
    /// heard of all members. The default ignores `common`.
    fn reject_above(&self, command: &[u8], common: u16) -> Option<Self::Reply> {
        let _ = common;
        self.reject(command)
    }

    /// Returns the reason why this machine cannot continue, or `None` if it can.
    ///
    /// Called after every command. A machine may meet a command that only a later version understands. It must neither skip
    /// it nor guess, because its state would differ from that of the other members forever. If this returns a reason, the
    /// member ends before it answers or snapshots anything from that command on. After a start with a version that
    /// understands the command, it continues there. The text tells the operator what is needed.
    fn halted(&self) -> Option<&str> {
        None
    }

    /// Removes what expires until `_time`. Called if log time advances without a command.
    fn advance(&mut self, _time: Timestamp) {}

    /// Returns the earliest expiry, at which log time should advance even if no command comes.
    ///
    /// If that time has passed already, [`Self::advance`] is called again after a short pause.
    fn wakeup(&self) -> Option<Timestamp> {
        None
    }

    /// Takes a snapshot of the present state.
    ///
    /// This must be cheap, for example a clone of a persistent data structure. Another thread reads the snapshot while
    /// further commands are applied.
    fn snapshot(&self) -> Self::Snapshot;

    /// Takes a snapshot of the state before the first command, which is held for long.
    #[doc(hidden)]
    fn initial_snapshot(&self) -> Self::Snapshot {
        self.snapshot()
    }

    /// Restores the state from the chunks of a snapshot, in order.
    ///
    /// # Errors
    /// [`MalformedSnapshot`] if [`SnapshotSource`] did not write this.
    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot>;

    /// Takes over what is no part of the replicated state, such as observers, from the machine that
    /// this one replaces when a snapshot is loaded or the state is rebuilt. The default does nothing.
    fn on_replace(&mut self, _former: &mut Self) {}

    /// Frees the data of this machine, because a snapshot is about to replace it. Returns `true` if
    /// it has done so.
    ///
    /// The default returns `false`, so a member has two states in memory while it loads one. After
    /// `true`, the member applies no command, and gives no read, digest or snapshot, until it calls
    /// [`Self::on_replace`]. Keep what that needs, and what checks commands and tells versions. A log
    /// with the durability `memory` never calls this.
    fn release_state(&mut self) -> bool {
        false
    }

    /// Returns the part of the machine that saves its state, if the state lives on disk. The default keeps it in memory.
    fn disk_state(&mut self) -> Option<&mut dyn DiskState<Self>> {
        None
    }

    /// Returns a checksum of the state. Members with equal states return equal digests.
    ///
    /// This must be cheap: let `apply` keep it up to date.
    fn digest(&self) -> u64;

    /// Returns the state as CBOR, which has the names of its fields. `None` if it has no serde.
    #[doc(hidden)]
    fn state_as_cbor(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the version of the digest. The default is 1.
    ///
    /// Members compare their digests twice a second, and one whose digest differs from that of the majority rebuilds its state.
    /// Only digests of the same version are compared. So a program that calculates another digest for the same state needs
    /// another version. `None` switches the comparison off.
    fn digest_version(&self) -> Option<u16> {
        Some(1)
    }

    /// Returns `true` to get the checks of a [typed machine](crate::TypedStateMachine::COMPARED).
    /// The result must not depend on the state. The default is `false`.
    ///
    /// Members then also compare a hash of the replies, a start checks its replay against the
    /// former results, and members that differ without a majority serve nobody.
    fn compares_replies(&self) -> bool {
        false
    }

    /// Returns `true` if [`Self::digest`] has to read more than this many bytes. Finding out must
    /// not take longer than that. Only a machine that compares replies is asked.
    #[doc(hidden)]
    fn digest_exceeds(&self, _bytes: u64) -> bool {
        false
    }

    /// Finds out which digest the present state can rely on. It may take long. Only a machine that
    /// compares replies is asked, after a difference.
    #[doc(hidden)]
    fn digest_fit(&self) -> DigestFit {
        DigestFit::Exact
    }

    /// Returns a digest of the state as a start would read it, in which no order counts.
    #[doc(hidden)]
    fn loose_digest(&self) -> u64 {
        self.digest()
    }

    /// Returns the [versions of the digest](Self::digest_version) that stand for former machines
    /// whose logs this one cannot continue.
    #[doc(hidden)]
    fn lacked_digest_versions(&self) -> Range<u16> {
        0..0
    }

    /// Applies a command for a machine that compares replies. It is one of a session if its reply
    /// has to be `stored`.
    ///
    /// Returns the reply if it `is_awaited` on this member, and the hash of the reply unless the
    /// command was left out.
    #[doc(hidden)]
    fn apply_hashed(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        stored: Option<&mut Vec<u8>>,
        is_awaited: bool,
    ) -> (Option<Self::Reply>, Option<u64>) {
        let reply = match stored {
            Some(stored) => self.apply_in_session(at, command, stored, true),
            None => Some(self.apply(at, command)),
        };
        let hash = reply.as_ref().map(loose_hash_of);
        (reply.filter(|_| is_awaited), hash)
    }
}

/// Decodes a reply that a session keeps without a hash.
pub(crate) fn decode_stored_reply<R: DeserializeOwned>(stored: &[u8]) -> Option<R> {
    marked_cbor(stored).or_else(|| postcard::from_bytes(stored).ok())
}

/// The digest that a state has on all members that have applied the same commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestFit {
    /// [`StateMachine::digest`].
    Exact,
    /// Only the loose one. The state shows a hash table as a list or a text, or its `Deserialize`
    /// corrects it.
    Loose,
    /// Neither, for example because it shows a hash table in compressed form.
    None,
}

/// Position and time of the command being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyContext {
    /// Log index of the command.
    pub position: Position,
    /// Log time. It never goes back.
    pub time: Timestamp,
}

/// Error of a member whose state machine cannot continue ([`StateMachine::halted`]), or gives other results than on other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Halted {
    /// Log index of the command that the machine could not apply, or at which the state differs.
    pub position: Position,
    /// Reason given by the machine.
    pub reason: String,
    /// `true` if the state differs from that of the other members, also after it was rebuilt.
    pub differs: bool,
}

impl Halted {
    /// Exit code for a process that runs this member: `EX_PROTOCOL` of `sysexits.h`.
    pub const EXIT_CODE: u8 = 76;

    /// Returns the error for a command that a machine could not apply.
    #[doc(hidden)]
    pub const fn at(position: Position, reason: String) -> Self {
        Self {
            position,
            reason,
            differs: false,
        }
    }

    /// Returns the exit code for a process that runs this member: 79 if its state [`differs`](Self::differs), else
    /// [`Self::EXIT_CODE`].
    pub const fn exit_code(&self) -> u8 {
        if self.differs { 79 } else { Self::EXIT_CODE }
    }
}

impl fmt::Display for Halted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            position,
            reason,
            differs,
        } = self;
        if *differs {
            return f.write_str(reason);
        }
        write!(
            f,
            "cannot apply the command at position {position}: {reason}"
        )
    }
}

impl core::error::Error for Halted {}

/// A snapshot as a stream of chunks, read by the thread that writes it.
pub trait SnapshotSource: Send + 'static {
    /// Lets the state of a typed machine carry its hash. It must precede [`Self::prepare`].
    #[doc(hidden)]
    fn add_hash(&mut self) {}

    /// Checks that the snapshot can be read again. The writing thread calls it before the first chunk.
    ///
    /// # Errors
    /// [`EncodingError`] if it cannot. Then it must not be stored, and [`Self::next_chunk`] may panic.
    fn prepare(&mut self) -> Result<(), EncodingError> {
        Ok(())
    }

    /// Returns `true` if [`Self::prepare`] has found that a start reads another state than this.
    #[doc(hidden)]
    fn is_changed_by_reading(&self) -> bool {
        false
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// Chunks have about `bytes_max` bytes and are never empty. A chunk may be larger if it holds one indivisible item.
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes>;
}

/// A small state in one chunk, or in none if it is empty.
impl SnapshotSource for Option<Bytes> {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.take().filter(|chunk| !chunk.is_empty())
    }
}

/// Error for a stream that is no snapshot of this state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MalformedSnapshot(pub &'static str);

impl MalformedSnapshot {
    #[doc(hidden)]
    pub const LATER_VERSION: Self =
        Self("a later version of the program wrote it: install that version");

    #[doc(hidden)]
    pub const FORMER_VERSION: Self = Self(
        "another version of the program wrote it: register that one with `after`, or implement `upgrade`",
    );

    #[doc(hidden)]
    pub const OTHER_TYPE: Self = Self(
        "the type of the state differs from the one that wrote it: fields or variants were added, \
         moved, renamed or retyped. Nothing is damaged. Install the release that wrote it, and \
         change the type only in a new version",
    );
}

impl fmt::Display for MalformedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "malformed snapshot: {}", self.0)
    }
}

impl core::error::Error for MalformedSnapshot {}
