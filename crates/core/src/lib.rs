//! Shared types and traits of Quorate: replicated logs as deterministic state machines.
//!
//! - [`ReplicatedLog`]: one member's part of a replicated log. It takes [`Input`]s and returns [`Output`]s. Raft and
//!   Multi-Paxos implement it.
//! - [`StateMachine`]: the state that is replicated.
//! - Types that protocols share: [`Batch`], [`Quorum`], [`DurableQueue`], [`Window`], [`Ranges`], [`Rng`], [`Epoch`], [`Mark`], and
//!   the codec ([`encode`], [`decode`]).
//!
//! Nothing here does I/O, reads a clock, starts a thread or draws unseeded random numbers.
//!
//! # Write a state machine
//!
//! [`TypedStateMachine`] needs one method, and suits most programs. [`StateMachine`] leaves the encoding of commands and the
//! form of snapshots to you:
//!
//! ```
//! use bytes::Bytes;
//! use quorate_core::{ApplyContext, MalformedSnapshot, Position, SnapshotSource, StateMachine, Timestamp};
//!
//! /// Adds up the bytes of all commands.
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! /// The sum in one chunk.
//! struct Sum(Option<Bytes>);
//!
//! impl SnapshotSource for Sum {
//!     fn next_chunk(&mut self, _bytes_max: usize) -> Option<Bytes> {
//!         self.0.take()
//!     }
//! }
//!
//! impl StateMachine for Counter {
//!     type Reply = u64;
//!     type Snapshot = Sum;
//!
//!     fn apply(&mut self, _at: ApplyContext, command: &[u8]) -> u64 {
//!         self.0 += command.iter().map(|byte| u64::from(*byte)).sum::<u64>();
//!         self.0
//!     }
//!
//!     fn snapshot(&self) -> Sum {
//!         Sum(Some(Bytes::copy_from_slice(&self.0.to_le_bytes())))
//!     }
//!
//!     fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
//!         let sum = chunks.next().ok_or(MalformedSnapshot("no sum"))?;
//!         let sum = sum[..].try_into().map_err(|_| MalformedSnapshot("the sum has eight bytes"))?;
//!         Ok(Self(u64::from_le_bytes(sum)))
//!     }
//!
//!     fn digest(&self) -> u64 {
//!         self.0
//!     }
//! }
//!
//! let mut counter = Counter::default();
//! let at = ApplyContext { position: Position(1), time: Timestamp(0) };
//! assert_eq!(counter.apply(at, &[1, 2, 3]), 6);
//!
//! let mut snapshot = counter.snapshot();
//! counter.apply(ApplyContext { position: Position(2), ..at }, &[4]);
//! let mut chunks = std::iter::from_fn(|| snapshot.next_chunk(1024));
//! assert_eq!(Counter::restore(&mut chunks)?.digest(), 6);
//! # Ok::<(), MalformedSnapshot>(())
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod ack;
mod batch;
mod budget;
mod codec;
mod configuration;
mod digest;
mod disk_state;
mod durability;
mod error_kind;
#[doc(hidden)]
pub mod fields;
mod founders;
mod generation;
mod id;
mod last_segment;
mod link;
mod log;
mod machine;
mod notes;
mod participation;
#[doc(hidden)]
pub mod parts;
mod policy;
mod quorum;
mod ranges;
mod read_level;
mod report;
mod request_error;
mod rng;
mod search;
mod sender;
mod session;
mod snapshot;
#[doc(hidden)]
pub mod snapshot_format;
mod time;
mod typed;

pub use ack::{UnknownWriteAck, WriteAck};
pub use batch::{Batch, BatchBuilder, BatchHeader, BatchKind, CommandId};
pub use budget::{BudgetError, ByteBudget};
pub use codec::{
    DecodeError, Encoded, VisitBatches, decode, decode_with_info, encode, encode_with_info,
};
#[doc(hidden)]
pub use codec::{decode_into_info, encode_record};
pub use configuration::{AutoPromotion, Change, ChangeError, Configuration, Member, VotingRole};
pub use digest::StateDigest;
pub use disk_state::{DiskState, Restorer};
pub use durability::{Durability, UnknownDurability};
pub use error_kind::ErrorKind;
pub use founders::{Founders, FoundersError, KnownMembers};
#[doc(hidden)]
pub use generation::{Generation, RunningGeneration, Seal, SealProof, SealStatus};
pub use id::{
    ClusterId, Epoch, Incarnation, Life, Mark, NodeId, Position, Serial, SessionId, Ticket,
};
pub use last_segment::LastSegment;
pub use link::{
    ActiveMode, LinkEvent, LinkReason, LinkStatus, ReplicationMode, UnknownReplicationMode,
};
pub use log::{
    Appended, CommitInfo, Committed, Credit, Input, Message, Outbox, Output, PeerStatus,
    PersistedState, Record, Rejection, ReplicatedLog, RestoreError, RoleKind, Status, SurvivingLog,
};
#[doc(hidden)]
pub use log::{Decoder, Envelope};
pub use machine::{ApplyContext, Halted, MalformedSnapshot, SnapshotSource, StateMachine};
#[doc(hidden)]
pub use notes::ReplayNotes;
pub use participation::{Participation, Retention};
pub use parts::{DurableQueue, Limit, Proposals, Window};
pub use policy::{Policy, PolicyError, Protocol};
pub use quorum::{Quorum, QuorumError};
pub use ranges::Ranges;
pub use read_level::{ReadLevel, ReadOptions, ReadStamp, UnknownReadLevel};
pub use report::{LeadershipError, Report};
pub use request_error::RequestError;
pub use rng::Rng;
pub use search::partition_from_end;
#[doc(hidden)]
pub use sender::Relation;
pub use sender::SenderInfo;
pub use session::{SessionCall, SessionError};
pub use snapshot::SnapshotMeta;
pub use time::{Instant, Timestamp};
pub use typed::{
    Encoding, EncodingError, Serialized, TypedStateMachine, decode_command, encode_command,
};
