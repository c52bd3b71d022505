//! Multi-Paxos as a deterministic replicated log.
//!
//! [`Paxos`] is one member. It is a pure state machine behind [`ReplicatedLog`], without I/O,
//! clock or other sources of randomness.
//!
//! # The protocol
//! A log is a sequence of **slots**. One instance of Paxos decides each slot. Every member has four parts, which all run at
//! the same time:
//!
//! - The **acceptor** stores the ballot that it has *promised*, which applies to all slots, and for each slot the value that
//!   it has last *accepted*, with its ballot. A [`Ballot`] is a round and a member. Ballots are totally ordered and never
//!   used twice.
//! - The **proposer** starts with a higher ballot than all it knows. In phase 1 it asks the acceptors to promise the ballot
//!   for all open slots at once, and to report the values that they have accepted there. With the answers of a quorum, it
//!   may propose in every slot for as long as its ballot lasts. If values were reported for a slot, it must propose the one
//!   with the highest ballot, because that may be chosen already. Otherwise it is free to choose. In phase 2 it asks the
//!   acceptors to accept the values, slot by slot and in any order.
//! - The **learner** counts acceptances. A value that a phase 2 quorum has accepted in one ballot is *chosen* forever. Slots
//!   may be chosen in any order, which can leave *gaps*. Commands are delivered without gaps.
//! - The **elector** decides which member should start phase 1. Safety does not depend on it.
//!
//! # Rules
//! 1. A promise is on disk before any message with its ballot is sent, also on the proposer itself. An acceptance is on disk
//!    before it is acknowledged, or counted by the proposer itself.
//! 2. Every phase 1 quorum shares a member with every phase 2 quorum. [`PaxosConfig`] rejects sizes that do not guarantee
//!    this.
//! 3. A request for a deleted slot is answered with a snapshot. Silence about it would look like "nothing accepted".
//! 4. "Chosen up to *n*" is believed only of slots that the member has accepted in the ballot of the sender.
//! 5. In one ballot, a slot has one value. A second value is a bug of this member, which fails an assertion, or of a peer,
//!    whose message is ignored and counted ([`Paxos::anomalies`]).
//!
//! # Example
//! This program runs three members in one thread. Queues replace disks and network.
//!
//! ```
//! use quorate_paxos::{
//!     Batch, CommandId, Input, Instant, NodeId, Outbox, Output, Paxos, PaxosConfig,
//!     PersistedState, ReplicatedLog, RoleKind, Ticket,
//! };
//!
//! let ids = [1, 2, 3].map(NodeId);
//! let mut now = Instant::ZERO;
//! let mut members = ids.map(|id| {
//!     let memory = PersistedState { records: &mut [].into_iter(), durable: 0.into(), snapshot: None, configuration: None };
//!     Paxos::restore(PaxosConfig::new(id, &ids), now, memory).expect("an empty memory")
//! });
//!
//! // What has still to happen, and to whom.
//! let mut agenda = std::collections::VecDeque::new();
//! let mut handed_out = [0, 0, 0];
//! let mut proposed = false;
//! while handed_out != [1, 1, 1] {
//!     let (member, input) = agenda.pop_front().unwrap_or_else(|| {
//!         // Nothing to do: the clock goes on to the next deadline.
//!         let due = |index: &usize| members[*index].deadline();
//!         let next = (0..3).min_by_key(due).expect("three members");
//!         now = now.max(members[next].deadline().expect("it has peers"));
//!         (next, Input::Tick)
//!     });
//!     let mut out = Outbox::new();
//!     members[member].step(now, input, &mut out);
//!     if !proposed && members[member].status().role == RoleKind::Leader {
//!         let batch = Batch::one(CommandId::default(), "hello".into());
//!         agenda.push_back((member, Input::Propose { ticket: Ticket(1), batch }));
//!         proposed = true;
//!     }
//!     for output in out.drain() {
//!         match output {
//!             // A real driver writes the record first.
//!             Output::Persist { mark, .. } => {
//!                 agenda.push_back((member, Input::Durable { upto: mark }));
//!             }
//!             Output::Send { to, message } => {
//!                 let from = ids[member];
//!                 agenda.push_back((to.get() as usize - 1, Input::Receive { from, message }));
//!             }
//!             Output::Commit(run) => {
//!                 assert_eq!(run.batch.command(0), b"hello");
//!                 handed_out[member] += run.batch.len();
//!             }
//!             other => panic!("{other:?} does not happen here"),
//!         }
//!     }
//! }
//! ```
//!
//! Sources: Lamport, *The Part-Time Parliament* (1998) and *Paxos Made Simple* (2001); Chandra, Griesemer, Redstone, *Paxos
//! Made Live* (2007); van Renesse, Altinbuken, *Paxos Made Moderately Complex* (2015); Howard, Malkhi, Spiegelman, *Flexible
//! Paxos* (2016); Ng, Haridi, Carbone, *Omni-Paxos* (2023). `docs/internals/paxos.md` describes the implementation and compares it
//! with Raft.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod acceptor;
mod ballot;
mod config;
mod elector;
mod following;
mod leading;
mod learner;
mod lease;
mod members;
mod message;
#[cfg(test)]
mod model_tests;
mod offers;
mod paxos;
mod peer;
mod peer_disk;
mod proposer;
mod reads;
mod reconfiguring;
mod record;
mod restore;
mod returning;
mod role;
mod safe_value;
mod slots;
mod snapshots;
mod standing;
mod transfer;
mod vote_hold;

pub use ballot::{Ballot, Value, Vote};
pub use config::{ConfigError, Lease, PaxosConfig, Quorums};
pub use message::{Accepted, Message, Offer, Promise};
pub use paxos::Paxos;
pub use record::Record;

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
