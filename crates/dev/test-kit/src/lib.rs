//! Members, scripts and tests that the tests of all protocols share.
//!
//! A protocol's tests implement [`Protocol`] for a type of their own, and the traits of the parts
//! that they use.
//!
//! | part | content |
//! |---|---|
//! | [`Member`] | a log with a journal, a state machine and snapshots, which crashes and restarts |
//! | [`Solo`] | a log whose peers the test plays |
//! | [`LogModel`] | the log that the records of Raft or primary-backup describe |
//! | [`script`] | clusters that play scripts, and their traces |
//! | [`limits`] | tests of the limits of queues and logs |
//! | [`hostile`] | random events for a log that hears hostile messages |
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

pub mod hostile;
pub mod limits;
mod member;
mod model;
pub mod script;
mod solo;

use quorate_core::{
    Configuration, Epoch, Instant, Mark, Output, PersistedState, Position, ReplicatedLog,
    RestoreError, SnapshotMeta,
};

pub use self::member::{Member, Protocol, State, hash_entries};
pub use self::model::{LogModel, Point};
pub use self::solo::{Solo, rejection};

/// Settings of a protocol.
pub type Config<P> = <<P as Protocol>::Log as ReplicatedLog>::Config;
/// Message of a protocol.
pub type Message<P> = <<P as Protocol>::Log as ReplicatedLog>::Message;
/// Record of a protocol.
pub type Record<P> = <<P as Protocol>::Log as ReplicatedLog>::Record;
/// Output of a log.
pub type Out<L> = Output<<L as ReplicatedLog>::Message, <L as ReplicatedLog>::Record>;

/// Starts a log for the first time.
pub fn start<L: ReplicatedLog>(config: L::Config) -> Result<L, RestoreError> {
    restore(config, 1, &[], None, None)
}

/// Starts a log from a journal whose first record has the sequence number `first`, and from a
/// snapshot with its last configuration.
pub fn restore<L: ReplicatedLog>(
    config: L::Config,
    first: u64,
    records: &[L::Record],
    snapshot: Option<SnapshotMeta>,
    configuration: Option<(Position, Configuration)>,
) -> Result<L, RestoreError> {
    let memory = PersistedState {
        records: &mut (first..).map(Mark).zip(records.iter().cloned()),
        durable: Mark(first + records.len() as u64 - 1),
        snapshot,
        configuration,
    };
    L::restore(config, Instant::ZERO, memory)
}

/// Returns the metadata of a snapshot that ends at this entry.
pub const fn snapshot(position: u64, epoch: Epoch) -> SnapshotMeta {
    SnapshotMeta {
        position: Position(position),
        epoch,
        bytes: 1,
        checksum: 1,
    }
}
