//! Raft as a deterministic replicated log.
//!
//! [`Raft`] is one member. It implements [`ReplicatedLog`]:
//! [`step`](quorate_core::ReplicatedLog::step) takes an input and returns the resulting messages, records and commits. It
//! never blocks or fails, and it has no clock, thread, socket or file.
//!
//! # The protocol
//!
//! **Elections.** Time is divided into [`Term`]s. In each term, a voter has one vote, and a leader needs the votes of a
//! quorum. So a term has at most one leader. A member that has not heard from a leader for a random time first asks whether
//! the others *would* vote for it ([`Message::PreVote`]). Only then does it enter the next term and ask for their votes
//! ([`Message::RequestVote`]). Members that hear from a leader refuse. A leader that does not hear from a quorum steps down.
//!
//! **Replication.** The leader appends proposals to its log and sends them at once ([`Append`]), while its own disk writes
//! them. An append contains the position and term of the entry before it ([`Point`]). A follower accepts it only if it has
//! that entry, so two logs that share an entry are equal up to it. Otherwise, it answers with a hint, and the leader goes
//! back to the last common entry. This takes one round trip for whole terms, not for single entries. If the leader has
//! compacted the needed entries, it offers a snapshot.
//!
//! **Commits.** Followers acknowledge entries that are on their disks ([`Message::Accepted`]), and the leader counts itself
//! in the same way. Entries on a quorum of disks are committed, but only up to an entry of the leader's own term. Therefore
//! each term begins with a no-op. A member votes only for a candidate whose log is at least as complete as its own, so every
//! later leader has all committed entries.
//!
//! **Reads.** A leader answers a read from its committed state after a round of heartbeats, begun after the read, has shown
//! that a quorum still follows it. With a [`Lease`], it can answer at once if clocks are reliable.
//!
//! **Changes of members.** The configuration is an entry in the log, and is in force as soon as it is there. A change of
//! voters goes through a joint configuration, which needs majorities of both sets. A leader can transfer leadership to
//! another member ([`Message::TimeoutNow`]).
//!
//! # Invariants
//!
//! - Term and vote are one record. No message of a term leaves before that record is on disk. An assertion checks this in
//!   release builds, too.
//! - `matched` in an acknowledgement never exceeds the entries on the sender's disk. Writes are identified by their journal
//!   sequence number, not by position and term. So a late completion cannot confirm entries that have replaced others.
//! - Committed entries are never removed (asserted), and an append that matches the log removes nothing.
//! - A follower's commit index never exceeds the last entry that it has compared with this leader's log.
//! - A leader only appends to its own log.
//! - The last configuration in the log is in force, and is removed together with its entry. A leader appends another one
//!   only after it has committed that one and an entry of its own term.
//! - The member that counts votes or acknowledgements uses its own configuration.
//! - With leases, a member votes for nobody else while a leader may rely on its answer, even after a restart.
//! - The commit index is not stored. After a start, it is the end of the snapshot, until the member learns a later one.
//! - All memory is limited: entries by weight, messages in flight by the window, waiting messages to one of each kind and
//!   peer, and reads by number.
//! - Messages that no correct member can have sent are ignored and counted ([`Raft::anomalies`]).
//!
//! # Source files
//!
//! | file | contents |
//! |---|---|
//! | `raft.rs` | handling of inputs, check of terms, sending of messages |
//! | `role.rs`, `transitions.rs` | the roles of a member, and the transitions between them |
//! | `election.rs` | votes |
//! | `replication.rs`, `progress.rs` | the leader: proposals, commits, progress of each peer |
//! | `append.rs` | the follower |
//! | `reads.rs`, `lease.rs` | linearizable reads |
//! | `membership.rs` | changes of members |
//! | `transfer.rs` | leadership transfers |
//! | `restore.rs`, `record.rs`, `snapshots.rs` | journal and snapshots |
//! | `surviving.rs` | what a damaged journal still shows |
//! | `message.rs` | messages, with a diagram |
//!
//! The log, the configurations in it and other parts that are shared with primary-backup are in `quorate_core::parts`.
//! Comments name the section of the Raft paper (Ongaro and Ousterhout, extended version) or of Ongaro's thesis from which a
//! rule comes. `tests/scripts` has a trace for each.
//!
//! # Example: three members in memory
//!
//! `examples/own_driver.rs` adds files, sockets, restarts and a snapshot.
//!
//! ```
//! use std::collections::VecDeque;
//!
//! use quorate_raft::{
//!     Batch, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, PersistedState, Raft,
//!     RaftConfig, ReplicatedLog, Ticket,
//! };
//!
//! let ids = [NodeId(1), NodeId(2), NodeId(3)];
//! let mut members: Vec<Raft> = ids
//!     .iter()
//!     .map(|id| {
//!         let memory = PersistedState {
//!             records: &mut std::iter::empty(),
//!             durable: Mark::ZERO,
//!             snapshot: None,
//!             configuration: None,
//!         };
//!         Raft::restore(RaftConfig::new(*id, &ids), Instant::ZERO, memory)
//!     })
//!     .collect::<Result<_, _>>()?;
//!
//! // The first to time out is elected; its first entry is the no-op of its term.
//! let first = (0..3).min_by_key(|member| members[*member].deadline()).expect("three members");
//! let now = members[first].deadline().expect("a follower waits for its leader");
//! let command = Batch::one(CommandId::default(), "hello".into());
//! let mut inputs = VecDeque::from([(first, Input::Tick)]);
//! let (mut outbox, mut proposed, mut chosen) = (Outbox::new(), false, Vec::new());
//! while let Some((member, input)) = inputs.pop_front() {
//!     members[member].step(now, input, &mut outbox);
//!     for output in outbox.drain() {
//!         match output {
//!             // This disk is quick: whatever is written is on it at once.
//!             Output::Persist { mark, .. } => {
//!                 inputs.push_back((member, Input::Durable { upto: mark }));
//!             }
//!             Output::Send { to, message } => {
//!                 let from = ids[member];
//!                 inputs.push_back((to.get() as usize - 1, Input::Receive { from, message }));
//!             }
//!             Output::Commit(committed) if !committed.batch.is_noop() => {
//!                 chosen.push((member, committed.batch.command(0).to_vec()));
//!             }
//!             _ => {}
//!         }
//!     }
//!     if inputs.is_empty() && !proposed {
//!         proposed = true;
//!         let (ticket, batch) = (Ticket(1), command.clone());
//!         inputs.push_back((first, Input::Propose { ticket, batch }));
//!     }
//! }
//! chosen.sort();
//! let everywhere = [0, 1, 2].map(|member| (member, b"hello".to_vec()));
//! assert_eq!(chosen, everywhere);
//! # Ok::<(), quorate_raft::RestoreError>(())
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod append;
mod config;
mod configured;
mod election;
mod lease;
mod membership;
mod message;
mod progress;
mod raft;
mod reads;
mod record;
mod replication;
mod restore;
mod role;
mod snapshots;
mod surviving;
mod sync_time;
mod term;
mod transfer;
mod transitions;

pub use config::{ConfigError, Lease, RaftConfig};
pub use configured::Configured;
pub use message::{Append, Message, Run};
pub use raft::Raft;
pub use record::Record;
pub use term::{Point, Term};

// The names that a driver needs, so that it can depend on this crate alone.
#[doc(no_inline)]
pub use quorate_core::{
    Batch, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, PersistedState, ReplicatedLog,
    RestoreError, RoleKind, SnapshotMeta, Ticket, decode, encode,
};

// The example in the README runs as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
