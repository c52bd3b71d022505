//! The one state machine that a cluster runs, which holds any other behind a trait object.
//!
//! So replica, protocols and event loop are compiled once, in this crate, and not for each machine
//! of a program. It adds no byte to commands, sessions or snapshots. If a kind has a
//! [former version](super::former), the switch replaces the machine within.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_core::parts::{DigestFit, StoresHashes, split_version};
use quorate_core::{
    ApplyContext, Batch, EncodingError, MalformedSnapshot, Position, RequestError, Restorer,
    SnapshotSource, StateMachine, Timestamp,
};
pub(super) use quorate_node::embedded::files::Chunks;
use quorate_node::embedded::folders::Folder;
use quorate_node::embedded::pieces::PIECE_BYTES;
use quorate_node::log::machines::Machines;
use quorate_node::runtime::tasks::leave_worker;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::factory::Factory;
use super::former::Predecessor;
use super::stops::{FENCED, Guard, HELD_BACK, Work};
use crate::remote::machine::encode_answer;

type Batches<'a> = &'a mut dyn Iterator<Item = (ApplyContext, Batch)>;
/// A machine of any type.
pub(super) type Boxed = Box<dyn DynMachine>;

/// State machine of any kind.
pub(super) struct AnyMachine {
    pub(super) inner: Boxed,
    /// Declared behind the machine, which has to close its files before they are deleted.
    pub(super) folder: Option<Arc<Folder>>,
    pub(super) factory: Factory,
    /// Index of the last command since it was made, which tells one snapshot from another.
    pub(super) last_command: Position,
    /// `true` once it has halted before a banned command.
    pub(super) is_held_back: bool,
    pub(super) beginning: Beginning,
}

/// Certainty that a machine has the type with which its log began.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Beginning {
    /// It has, or it comes from a snapshot.
    Known,
    /// It is empty, and has the former type until the first command tells.
    Unknown,
    /// It is empty, and the program lacks that type. It can only wait for a snapshot.
    Lost,
    /// It has met a command all the same.
    Halted,
}

const LACKS_FORMER: &str = "this copy still has commands of a former version, which this program \
                            lacks: register that version with `after` again";

impl AnyMachine {
    /// Applies a command through the guard. Returns `None` if that leaves it out, or holds it back.
    #[inline]
    fn run_command<T>(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        apply: impl FnOnce(&mut dyn DynMachine) -> T,
    ) -> Option<T> {
        if self.beginning != Beginning::Known && !self.begin_with(at, command) {
            return None;
        }
        let guard = &self.factory.guard;
        if guard.leaves_out(at.position, command) {
            return None;
        }
        let sent = self.factory.constructors.as_sent(command);
        if guard.holds_back(at.position, sent) {
            self.is_held_back = true;
            return None;
        }
        self.last_command = at.position;
        let applied = guard.apply(at.position, sent, || apply(&mut *self.inner));
        guard.on_applied(at.position, self.inner.halted());
        Some(applied)
    }

    #[cfg(feature = "simulation")]
    fn check_reply(&self, at: ApplyContext, command: &[u8], stored: &[u8], hash: Option<u64>) {
        if !self.factory.guard.leaves_any_out() {
            let log = &self.factory.log.name;
            quorate_node::runtime::simulated::check_reply(self, log, at, command, stored, hash);
        }
    }

    /// Prepares an empty machine for the first command. Returns `false` if it cannot apply that.
    #[cold]
    fn begin_with(&mut self, at: ApplyContext, command: &[u8]) -> bool {
        if self.beginning != Beginning::Unknown {
            self.beginning = Beginning::Halted;
            return false;
        }
        self.beginning = Beginning::Known;
        // No switch has preceded this command, so the log was founded in the version that it names.
        let latest = self.running_former().map(|former| former.replaced_in);
        if latest.is_some_and(|latest| split_version(command).0 == Some(latest))
            && let Some(empty) = self.factory.empty_latest()
        {
            self.inner = empty;
            self.advance(at.time);
        }
        true
    }

    /// Returns the former version of its kind, if the machine within still has that type.
    fn running_former(&self) -> Option<&Predecessor> {
        let former = self.factory.former();
        former.filter(|former| former.is_type_of(&*self.inner))
    }

    /// Returns the machine that a switch at this entry would make. `None` if it has the latest type.
    pub(super) fn converted(
        &self,
        position: Position,
        time: Timestamp,
    ) -> Option<Result<Boxed, String>> {
        let former = self.running_former()?;
        let convert = || former.convert(&*self.inner, ApplyContext { position, time });
        Some(if self.factory.may_be_slow() {
            leave_worker(convert)
        } else {
            convert()
        })
    }

    /// Switches to a later version, which may have another type.
    ///
    /// # Panics
    /// If the state cannot be converted. The log then stops as at a command that panics.
    fn switch(&mut self, at: ApplyContext, version: u16) {
        let former = self.factory.former();
        if former.is_none_or(|former| version <= former.kind.version) {
            return self.inner.apply_switch(at, version);
        }
        if let Some(converted) = self.converted(at.position, at.time) {
            self.inner = converted.unwrap_or_else(|why| {
                panic!("cannot convert the state to version {version}: {why}")
            });
            self.factory.conversions.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Makes a call that reads the whole state, and so may take long.
    fn slowly<T>(&self, call: impl FnOnce() -> T) -> T {
        let call = || self.factory.guard.run(Work::Save(self.last_command), call);
        if self.factory.may_be_slow() {
            leave_worker(call)
        } else {
            call()
        }
    }

    /// Returns the machine within.
    ///
    /// # Panics
    /// If that is of another type.
    pub(super) fn downcast<S: 'static>(&self) -> &S {
        Erased::within(&*self.inner)
    }
}

/// Machine that is used through [`DynMachine`].
pub(super) struct Erased<S>(pub(super) S);

impl<S: 'static> Erased<S> {
    /// Borrows the machine within, which has to be of this type.
    pub(super) fn within(machine: &dyn DynMachine) -> &S {
        let machine: &dyn Any = machine;
        let erased = machine.downcast_ref::<Self>();
        &erased.expect("a log keeps its kind").0
    }

    /// Returns the machine within, which has to be of this type.
    pub(super) fn unwrap(machine: Boxed) -> S {
        let machine: Box<dyn Any> = machine;
        machine.downcast::<Self>().expect("a log keeps its kind").0
    }
}

/// Defines [`DynMachine`] and both conversions, given the methods that are only passed on.
macro_rules! erase {
    (
        $(fn $read:ident(&self $(, $name:ident: $type:ty)*) $(-> $result:ty)?;)*
        mut:
        $(fn $write:ident(&mut self $(, $argument:ident: $of:ty)*) $(-> $output:ty)?;)*
    ) => {
        /// [`StateMachine`] without associated types.
        pub(super) trait DynMachine: Any + Send {
            $(fn $read(&self $(, $name: $type)*) $(-> $result)?;)*
            $(fn $write(&mut self $(, $argument: $of)*) $(-> $output)?;)*
            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply;
            fn apply_in_session(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                stored: &mut Vec<u8>,
                is_awaited: bool,
            ) -> Option<AnyReply>;
            fn apply_hashed(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                stored: Option<&mut Vec<u8>>,
                is_awaited: bool,
            ) -> (Option<AnyReply>, Option<u64>);
            fn reject_above(&self, command: &[u8], common: u16) -> Option<AnyReply>;
            fn read_stored_reply(&self, stored: &[u8]) -> Option<AnyReply>;
            fn check_command(&self, command: &[u8]) -> Result<(), RequestError>;
            fn halted(&self) -> Option<&str>;
            fn stores_hashes(&self) -> StoresHashes;
            fn replay(&mut self, batches: Batches<'_>) -> Option<(ApplyContext, Batch)>;
            fn apply_switch(&mut self, at: ApplyContext, version: u16);
            fn command_version(&self) -> u16;
            fn advance(&mut self, time: Timestamp);
            fn digest(&self) -> u64;
            fn loose_digest(&self) -> u64;
            fn snapshot(&self) -> Box<dyn SnapshotSource>;
            fn on_replace(&mut self, former: &mut dyn DynMachine);
            fn has_disk_state(&mut self) -> bool;
        }

        impl<S: StateMachine> DynMachine for Erased<S> {
            $(fn $read(&self $(, $name: $type)*) $(-> $result)? {
                self.0.$read($($name),*)
            })*

            $(fn $write(&mut self $(, $argument: $of)*) $(-> $output)? {
                self.0.$write($($argument),*)
            })*

            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply {
                AnyReply::of::<S>(self.0.apply(at, command))
            }

            fn apply_in_session(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                stored: &mut Vec<u8>,
                is_awaited: bool,
            ) -> Option<AnyReply> {
                self.0.apply_in_session(at, command, stored, is_awaited).map(AnyReply::of::<S>)
            }

            fn apply_hashed(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                stored: Option<&mut Vec<u8>>,
                is_awaited: bool,
            ) -> (Option<AnyReply>, Option<u64>) {
                let (reply, hash) = self.0.apply_hashed(at, command, stored, is_awaited);
                (reply.map(AnyReply::of::<S>), hash)
            }

            fn reject_above(&self, command: &[u8], common: u16) -> Option<AnyReply> {
                self.0.reject_above(command, common).map(AnyReply::of::<S>)
            }

            fn read_stored_reply(&self, stored: &[u8]) -> Option<AnyReply> {
                self.0.read_stored_reply(stored).map(AnyReply::of::<S>)
            }

            fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
                self.0.check_command(command)
            }

            fn halted(&self) -> Option<&str> {
                self.0.halted()
            }

            fn stores_hashes(&self) -> StoresHashes {
                self.0.stores_hashes()
            }

            fn replay(&mut self, batches: Batches<'_>) -> Option<(ApplyContext, Batch)> {
                self.0.replay(batches)
            }

            fn apply_switch(&mut self, at: ApplyContext, version: u16) {
                self.0.apply_switch(at, version);
            }

            fn command_version(&self) -> u16 {
                self.0.command_version()
            }

            fn advance(&mut self, time: Timestamp) {
                self.0.advance(time);
            }

            fn digest(&self) -> u64 {
                self.0.digest()
            }

            fn loose_digest(&self) -> u64 {
                self.0.loose_digest()
            }

            fn snapshot(&self) -> Box<dyn SnapshotSource> {
                Box::new(self.0.snapshot())
            }

            fn on_replace(&mut self, former: &mut dyn DynMachine) {
                // Only typed machines change their type, and they take nothing over.
                if let Some(former) = (former as &mut dyn Any).downcast_mut::<Self>() {
                    self.0.on_replace(&mut former.0);
                }
            }

            fn has_disk_state(&mut self) -> bool {
                self.0.disk_state().is_some()
            }
        }

        impl StateMachine for AnyMachine {
            type Reply = AnyReply;
            type Snapshot = AnySnapshot;

            $(fn $read(&self $(, $name: $type)*) $(-> $result)? {
                self.inner.$read($($name),*)
            })*

            $(fn $write(&mut self $(, $argument: $of)*) $(-> $output)? {
                self.inner.$write($($argument),*)
            })*

            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply {
                let reply = self.run_command(at, command, |inner| inner.apply(at, command));
                reply.unwrap_or_else(|| AnyReply(Box::new(NoReply)))
            }

            fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
                self.factory.guard.check(self.factory.constructors.as_sent(command))?;
                self.inner.check_command(command)
            }

            fn halted(&self) -> Option<&str> {
                let fenced = || self.factory.guard.is_fenced().then_some(FENCED);
                let lacks_former = || (self.beginning == Beginning::Halted).then_some(LACKS_FORMER);
                let held_back = self.is_held_back.then_some(HELD_BACK);
                self.inner.halted().or(held_back).or_else(fenced).or_else(lacks_former)
            }

            fn stores_hashes(&self) -> StoresHashes {
                let do_agree = self.factory.hosts_read_hashes.load(Ordering::Relaxed);
                match self.inner.stores_hashes() {
                    StoresHashes::Never => StoresHashes::Never,
                    _ => StoresHashes::OnceHostsAgree(do_agree),
                }
            }

            fn replay(&mut self, batches: Batches<'_>) -> Option<(ApplyContext, Batch)> {
                if self.factory.guard.allows_batches() {
                    self.inner.replay(batches)
                } else {
                    batches.next()
                }
            }

            fn apply_switch(&mut self, at: ApplyContext, version: u16) {
                let guard = Arc::clone(&self.factory.guard);
                guard.run(Work::Switch(at.position), || self.switch(at, version));
            }

            fn command_version(&self) -> u16 {
                let latest = self.running_former().map(|former| former.replaced_in);
                latest.unwrap_or_else(|| self.inner.command_version())
            }

            fn read_former_reply(&self, stored: &[u8]) -> Option<AnyReply> {
                self.factory.empty_former()?.read_stored_reply(stored)
            }

            fn advance(&mut self, time: Timestamp) {
                self.factory.guard.run(Work::Advance(time), || self.inner.advance(time));
            }

            fn reject_above(&self, command: &[u8], common: u16) -> Option<AnyReply> {
                self.inner.reject_above(command, common)
            }

            fn apply_in_session(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                stored: &mut Vec<u8>,
                is_awaited: bool,
            ) -> Option<AnyReply> {
                // The session keeps an empty reply for a command that is left out, so its repeats
                // are left out, too.
                let reply = self.run_command(at, command, |inner| {
                    inner.apply_in_session(at, command, stored, is_awaited)
                })?;
                #[cfg(feature = "simulation")]
                self.check_reply(at, command, stored, None);
                reply
            }

            fn apply_hashed(
                &mut self,
                at: ApplyContext,
                command: &[u8],
                mut stored: Option<&mut Vec<u8>>,
                is_awaited: bool,
            ) -> (Option<AnyReply>, Option<u64>) {
                let applied = self.run_command(at, command, |inner| {
                    inner.apply_hashed(at, command, stored.as_deref_mut(), is_awaited)
                });
                #[cfg(feature = "simulation")]
                if let (Some((_, hash)), Some(stored)) = (&applied, stored) {
                    self.check_reply(at, command, stored, *hash);
                }
                applied.unwrap_or_default()
            }

            fn read_stored_reply(&self, stored: &[u8]) -> Option<AnyReply> {
                self.inner.read_stored_reply(stored)
            }

            fn digest(&self) -> u64 {
                let digest = self.slowly(|| self.inner.digest());
                #[cfg(feature = "simulation")]
                quorate_node::runtime::simulated::note_state(self, &self.factory.log.name, self.last_command);
                digest
            }

            fn loose_digest(&self) -> u64 {
                self.slowly(|| self.inner.loose_digest())
            }

            fn program(&self) -> Option<u64> {
                let has_hashes = self.inner.stores_hashes() != StoresHashes::Never;
                self.factory.program.filter(|_| has_hashes || self.inner.compares_replies())
            }

            fn snapshot(&self) -> AnySnapshot {
                AnySnapshot {
                    source: self.slowly(|| self.inner.snapshot()),
                    folder: self.folder.clone(),
                    guard: Arc::clone(&self.factory.guard),
                    work: Work::Save(self.last_command),
                }
            }

            fn confirms_replay(&self) -> bool {
                let builds = self.factory.builds.as_ref();
                builds.is_some_and(|builds| builds.are_confirmed_by(self))
            }

            fn initial_snapshot(&self) -> AnySnapshot {
                StateMachine::snapshot(self).detached()
            }

            fn restore(_: Chunks<'_>) -> Result<Self, MalformedSnapshot> {
                Err(MalformedSnapshot("the kind of its state machine is not known"))
            }

            fn snapshot_reader(&self) -> Restorer<Self> {
                let factory = self.factory.clone();
                Arc::new(move |chunks| factory.restore(chunks))
            }

            fn on_replace(&mut self, former: &mut Self) {
                self.inner.on_replace(&mut *former.inner);
            }
        }
    };
}

erase! {
    fn prefetch(&self, commands: &[&[u8]]);
    fn snapshot_bytes(&self) -> Option<u64>;
    fn adds_data(&self, command: &[u8]) -> bool;
    fn switch_in(&self, command: &[u8]) -> Option<u16>;
    fn version_in_use(&self) -> u16;
    fn wakeup(&self) -> Option<Timestamp>;
    fn digest_version(&self) -> Option<u16>;
    fn compares_replies(&self) -> bool;
    fn digest_fit(&self) -> DigestFit;
    fn lacked_digest_versions(&self) -> Range<u16>;
    fn digest_exceeds(&self, bytes: u64) -> bool;
    fn state_as_cbor(&self) -> Option<Vec<u8>>;
    mut:
    fn release_state(&mut self) -> bool;
}

/// Snapshot of any machine.
pub(super) struct AnySnapshot {
    source: Box<dyn SnapshotSource>,
    /// It may outlive its machine, and still needs the files.
    folder: Option<Arc<Folder>>,
    guard: Arc<Guard>,
    work: Work,
}

impl AnySnapshot {
    /// Reads the snapshot of a machine on disk into memory. A database cannot reuse its pages while
    /// a snapshot is open.
    fn detached(mut self) -> Self {
        if self.folder.is_none() {
            return self;
        }
        let prepared = self.prepare();
        let chunks =
            prepared.map(|()| std::iter::from_fn(|| self.next_chunk(PIECE_BYTES.get())).collect());
        Self {
            source: Box::new(Buffered(chunks)),
            folder: None,
            ..self
        }
    }
}

/// Snapshot that was read completely, or has failed.
struct Buffered(Result<VecDeque<Bytes>, EncodingError>);

impl SnapshotSource for Buffered {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.0.as_ref().map(drop).map_err(Clone::clone)
    }

    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.as_mut().ok()?.pop_front()
    }
}

impl SnapshotSource for AnySnapshot {
    fn add_hash(&mut self) {
        self.source.add_hash();
    }

    fn is_changed_by_reading(&self) -> bool {
        self.source.is_changed_by_reading()
    }

    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.guard.run(self.work, || self.source.prepare())
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.guard
            .run(self.work, || self.source.next_chunk(bytes_max))
    }
}

/// Reply of any machine. Only the host that has the client makes it, and encodes it for sending.
pub(super) struct AnyReply(Box<dyn DynReply>);

trait DynReply: Send {
    fn copy(&self) -> AnyReply;
    fn show(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
    fn encode(&self) -> Result<Bytes, RequestError>;
}

struct ReplyOf<S: StateMachine>(S::Reply);

impl<S: StateMachine> DynReply for ReplyOf<S> {
    fn show(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }

    fn copy(&self) -> AnyReply {
        AnyReply::of::<S>(self.0.clone())
    }

    fn encode(&self) -> Result<Bytes, RequestError> {
        encode_answer::<S, _>(&self.0)
    }
}

/// Stands for the reply to a command that was left out, for which no client waits.
struct NoReply;

impl DynReply for NoReply {
    fn show(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no reply")
    }

    fn copy(&self) -> AnyReply {
        AnyReply(Box::new(Self))
    }

    fn encode(&self) -> Result<Bytes, RequestError> {
        Err(RequestError::Unknown)
    }
}

impl AnyReply {
    fn of<S: StateMachine>(reply: S::Reply) -> Self {
        Self(Box::new(ReplyOf::<S>(reply)))
    }

    pub(super) fn encode(&self) -> Result<Bytes, RequestError> {
        self.0.encode()
    }
}

impl Clone for AnyReply {
    fn clone(&self) -> Self {
        self.0.copy()
    }
}

impl fmt::Debug for AnyReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.show(f)
    }
}

// `StateMachine` asks for both only for the sake of defaults, which `AnyMachine` replaces.
impl Serialize for AnyReply {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom("use `apply_in_session`"))
    }
}

impl<'de> Deserialize<'de> for AnyReply {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(de::Error::custom("use `read_stored_reply`"))
    }
}
