//! Any state machine behind a trait object, so that an engine is compiled once for each protocol.
//!
//! The wrapper records the applied commands. It changes nothing else, unless the state is damaged.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::fmt::Debug;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, EncodingError, MalformedSnapshot, Position, RequestError, SnapshotSource,
    StateMachine, Timestamp, decode_command,
};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::checker::fingerprint;

type Chunks<'a> = &'a mut dyn Iterator<Item = Bytes>;

/// Functions of a machine's type that have no value to be called on.
#[derive(Clone, Copy)]
struct Constructors {
    restore: fn(Chunks<'_>) -> Result<Box<dyn Machine>, MalformedSnapshot>,
    decode_reply: fn(&[u8]) -> Option<AnyReply>,
}

thread_local! {
    /// Those of the machine that was selected last. A run has one thread.
    static CONSTRUCTORS: Cell<Option<Constructors>> = const { Cell::new(None) };
    /// Last log index whose command gets another result from the selected build.
    static REWRITES_UPTO: Cell<Position> = const { Cell::new(Position::ZERO) };
    /// Number of commands that were applied since [`count_commands`] began.
    static COMMANDS: Cell<u32> = const { Cell::new(0) };
}

/// Lets the machines of this thread give another result to the commands up to this log index.
pub(crate) fn rewrite_upto(last: Position) {
    REWRITES_UPTO.set(last);
}

/// Runs `work`, and returns the number of commands that it has applied.
pub(crate) fn count_commands(work: &mut dyn FnMut()) -> u32 {
    COMMANDS.set(0);
    work();
    COMMANDS.get()
}

fn constructors() -> Constructors {
    CONSTRUCTORS
        .get()
        .expect("a member begins with an empty machine")
}

/// A state machine with its newly applied commands.
pub(crate) struct AnyMachine {
    machine: Box<dyn Machine>,
    applied: RefCell<Vec<AppliedCommand>>,
    damage: Cell<Option<Damage>>,
    has_rejected: Cell<bool>,
    /// Bytes that each snapshot has beside the state, so that this counts as large.
    padding: usize,
    /// `true` once the state counts as freed. The checks can still see it.
    is_released: bool,
}

pub(crate) struct AppliedCommand {
    pub(crate) position: Position,
    pub(crate) fingerprint: u64,
    pub(crate) time: Timestamp,
}

/// Way in which a state is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// Snapshots have the right state.
    InMemory,
    /// Snapshots have the wrong state, too.
    Lasting,
    /// Another build has given an old command another result.
    Rewritten,
}

impl AnyMachine {
    pub(crate) fn new<S: StateMachine>(machine: S) -> Self {
        Self::select::<S>();
        Self::of(Box::new(machine))
    }

    /// Names the type of the machines that this thread restores from now on.
    pub(crate) fn select<S: StateMachine>() {
        CONSTRUCTORS.set(Some(Constructors {
            restore: |chunks| Ok(Box::new(S::restore(chunks)?)),
            decode_reply: |bytes| decode_command(bytes).map(AnyReply::new::<S>),
        }));
    }

    fn of(machine: Box<dyn Machine>) -> Self {
        Self {
            machine,
            applied: RefCell::default(),
            damage: Cell::default(),
            has_rejected: Cell::default(),
            padding: 0,
            is_released: false,
        }
    }

    pub(crate) fn padded(self, padding: usize) -> Self {
        Self { padding, ..self }
    }

    /// Fails the run if the state is freed.
    pub(crate) fn assert_present(&self) {
        assert!(!self.is_released, "a released state is not used");
    }

    pub(crate) fn downcast<S: StateMachine>(&self) -> &S {
        let machine: &dyn Any = &*self.machine;
        machine.downcast_ref().expect("a log has one workload")
    }

    /// Makes the digest wrong, as a changed state would.
    pub(crate) fn damage(&self, damage: Damage) {
        self.damage.set(Some(damage));
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.get().is_some()
    }

    /// Returns `true` if rebuilding the state from a snapshot need not repair it.
    pub(crate) fn is_lost(&self) -> bool {
        self.damage.get() == Some(Damage::Lasting) || self.is_rewritten()
    }

    pub(crate) fn is_rewritten(&self) -> bool {
        self.damage.get() == Some(Damage::Rewritten)
    }

    /// Returns `true` once it has answered a command without applying it.
    pub(crate) fn has_rejected(&self) -> bool {
        self.has_rejected.get()
    }

    fn reject_with(&self, command: &[u8], common: Option<u16>) -> Option<AnyReply> {
        let reply = self.machine.reject(command, common);
        reply.inspect(|_| self.has_rejected.set(true))
    }

    pub(crate) fn take_applied(&self) -> Vec<AppliedCommand> {
        self.applied.take()
    }
}

/// Defines the trait behind [`AnyMachine`]. The listed methods are passed on as they are.
macro_rules! machine {
    ($(fn $name:ident(&self $(, $argument:ident: $type:ty)*) -> $result:ty;)*) => {
        trait Machine: Any + Send {
            $(fn $name(&self $(, $argument: $type)*) -> $result;)*
            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply;
            fn apply_switch(&mut self, at: ApplyContext, version: u16);
            fn advance(&mut self, time: Timestamp);
            fn reject(&self, command: &[u8], common: Option<u16>) -> Option<AnyReply>;
            fn snapshot(&self) -> Box<dyn SnapshotSource>;
            fn digest(&self) -> u64;
        }

        impl<S: StateMachine> Machine for S {
            $(fn $name(&self $(, $argument: $type)*) -> $result {
                StateMachine::$name(self $(, $argument)*)
            })*

            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply {
                AnyReply::new::<S>(StateMachine::apply(self, at, command))
            }

            fn apply_switch(&mut self, at: ApplyContext, version: u16) {
                StateMachine::apply_switch(self, at, version);
            }

            fn advance(&mut self, time: Timestamp) {
                StateMachine::advance(self, time);
            }

            fn reject(&self, command: &[u8], common: Option<u16>) -> Option<AnyReply> {
                let reply = match common {
                    Some(common) => self.reject_above(command, common),
                    None => StateMachine::reject(self, command),
                };
                reply.map(AnyReply::new::<S>)
            }

            fn snapshot(&self) -> Box<dyn SnapshotSource> {
                Box::new(StateMachine::snapshot(self))
            }

            fn digest(&self) -> u64 {
                StateMachine::digest(self)
            }
        }

        impl StateMachine for AnyMachine {
            type Reply = AnyReply;
            type Snapshot = AnySnapshot;

            $(fn $name(&self $(, $argument: $type)*) -> $result {
                self.machine.$name($($argument),*)
            })*

            fn apply(&mut self, at: ApplyContext, command: &[u8]) -> AnyReply {
                self.assert_present();
                self.applied.get_mut().push(AppliedCommand {
                    position: at.position,
                    fingerprint: fingerprint(0, command),
                    time: at.time,
                });
                COMMANDS.set(COMMANDS.get() + 1);
                if at.position <= REWRITES_UPTO.get() {
                    self.damage(Damage::Rewritten);
                }
                self.machine.apply(at, command)
            }

            fn apply_switch(&mut self, at: ApplyContext, version: u16) {
                self.machine.apply_switch(at, version);
            }

            fn advance(&mut self, time: Timestamp) {
                self.machine.advance(time);
            }

            fn reject(&self, command: &[u8]) -> Option<AnyReply> {
                self.reject_with(command, None)
            }

            fn reject_above(&self, command: &[u8], common: u16) -> Option<AnyReply> {
                self.reject_with(command, Some(common))
            }

            fn snapshot(&self) -> AnySnapshot {
                self.assert_present();
                let mut head = vec![0; 1 + self.padding];
                head[0] = u8::from(self.is_lost());
                AnySnapshot {
                    head: Some(head.into()),
                    source: self.machine.snapshot(),
                }
            }

            fn restore(chunks: Chunks<'_>) -> Result<Self, MalformedSnapshot> {
                let head = chunks.next().ok_or(MalformedSnapshot("it is empty"))?;
                let this = Self::of((constructors().restore)(chunks)?);
                this.damage.set((head[0] == 1).then_some(Damage::Lasting));
                Ok(this.padded(head.len() - 1))
            }

            fn release_state(&mut self) -> bool {
                self.is_released = true;
                true
            }

            fn digest(&self) -> u64 {
                self.machine.digest() ^ u64::from(self.is_damaged())
            }
        }
    };
}

machine! {
    fn snapshot_bytes(&self) -> Option<u64>;
    fn check_command(&self, command: &[u8]) -> Result<(), RequestError>;
    fn adds_data(&self, command: &[u8]) -> bool;
    fn switch_in(&self, command: &[u8]) -> Option<u16>;
    fn command_version(&self) -> u16;
    fn version_in_use(&self) -> u16;
    fn halted(&self) -> Option<&str>;
    fn wakeup(&self) -> Option<Timestamp>;
}

/// Snapshot of a machine, behind one byte that is 1 if its state is wrong, and its padding.
pub(crate) struct AnySnapshot {
    head: Option<Bytes>,
    source: Box<dyn SnapshotSource>,
}

impl SnapshotSource for AnySnapshot {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.source.prepare()
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.head
            .take()
            .or_else(|| self.source.next_chunk(bytes_max))
    }
}

/// Reply of any machine. It is serialized as the bytes that its machine would store for a session.
#[derive(Debug)]
pub(crate) struct AnyReply(Box<dyn Reply>);

trait Reply: Any + Debug + Send {
    fn copy(&self) -> AnyReply;
    fn stored(&self) -> Vec<u8>;
}

struct ReplyOf<S: StateMachine>(S::Reply);

impl<S: StateMachine> Debug for ReplyOf<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl<S: StateMachine> Reply for ReplyOf<S> {
    fn copy(&self) -> AnyReply {
        AnyReply::new::<S>(self.0.clone())
    }

    fn stored(&self) -> Vec<u8> {
        let mut stored = Vec::new();
        S::store_reply(&self.0, &mut stored);
        stored
    }
}

impl AnyReply {
    fn new<S: StateMachine>(reply: S::Reply) -> Self {
        Self(Box::new(ReplyOf::<S>(reply)))
    }

    pub(crate) fn downcast<S: StateMachine>(self) -> S::Reply {
        let reply: Box<dyn Any> = self.0;
        let reply = reply.downcast::<ReplyOf<S>>();
        reply.expect("a log has one workload").0
    }
}

impl Clone for AnyReply {
    fn clone(&self) -> Self {
        self.0.copy()
    }
}

impl Serialize for AnyReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.stored())
    }
}

impl<'de> Deserialize<'de> for AnyReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = <&[u8]>::deserialize(deserializer)?;
        (constructors().decode_reply)(stored).ok_or_else(|| D::Error::custom("no such reply"))
    }
}
