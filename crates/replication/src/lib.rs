//! Push, pull and mixed replication for any replicated log, and learners.
//!
//! [`Linked`] wraps a [`ReplicatedLog`](quorate_core::ReplicatedLog) and sends its messages by push, pull, or a mix of
//! both. The config sets the mode of each link, and [`Input::Direct`](quorate_core::Input::Direct) changes it at run
//! time. [`Learner`] is a member without a vote that pulls committed entries.
//!
//! ```
//! use quorate_core::{
//!     ReplicationMode, ActiveMode, Input, Instant, Life, PersistedState, NodeId, Outbox, ReplicatedLog,
//! };
//! use quorate_raft::{Raft, RaftConfig};
//! use quorate_replication::{Linked, LinkedConfig};
//!
//! let ids = [1, 2, 3].map(NodeId);
//! let raft = RaftConfig::new(ids[0], &ids);
//! let config = LinkedConfig::new(raft, ids[0], Life(1), &ids, ReplicationMode::Push);
//! let memory = PersistedState { records: &mut [].into_iter(), durable: 0.into(), snapshot: None, configuration: None };
//! let mut member = Linked::<Raft>::restore(config, Instant::ZERO, memory)?;
//!
//! // From now on member 3 is sent only what it requests.
//! let order = Input::Direct { peer: Some(ids[2]), direction: ReplicationMode::Pull };
//! member.step(Instant::ZERO, order, &mut Outbox::new());
//! let flows: Vec<_> = member.links().iter().map(|link| link.flow).collect();
//! assert_eq!(flows, [ActiveMode::Push, ActiveMode::Pull]);
//! # Ok::<(), quorate_core::RestoreError>(())
//! ```
//!
//! # How it works
//!
//! **Credit.** The log holds the entries that a peer lacks. It sends entries as far as it has credit
//! ([`Credit::Only`](quorate_core::Credit::Only)), and control messages always. The modes differ only in the source of
//! the credit: with push it is the sender's window, with pull the receiver's requests.
//!
//! **Counters.** Every frame starts with a [`FrameHeader`]. It tells how much the sender has sent, how much of the
//! received data is done (on its disk, or lost on the way), and how much more it may get. All counters are cumulative
//! and belong to one run of each member. So lost, repeated, late or old frames do no harm. The log's acknowledgement
//! travels in the same frame as the next request.
//!
//! **Messages without bodies.** In mixed mode, a message may be sent without its large bodies. The receiver requests
//! them from any member that holds them, and passes the complete message to its log.
//!
//! **Safety** depends only on the log. Messages are delayed, dropped, repeated or completed, but never altered or
//! invented.
//!
//! # Invariants
//!
//! - For each peer, a member holds at most [`LinkLimits::held_max`] bytes and one message. The sender keeps numbers,
//!   not entries.
//! - `done` counts only data that is on this disk or known to be lost, in order of arrival.
//! - Messages with entries reach the log in order of arrival, even if some of them had to wait for bodies.
//! - A body reaches the log only with the right label, lengths and fingerprint.
//! - A learner holds and passes on only committed entries, and never pulls from a learner with a higher id.
//! - An idle link carries only the log's own control messages.
//!
//! # Files
//!
//! | file | content |
//! |---|---|
//! | `frame.rs` | messages between members |
//! | `linked.rs` | the log with its links |
//! | `sending.rs`, `sender.rs`, `in_flight.rs`, `send_window.rs` | sending: credit, and the capacity of a link |
//! | `lag.rs`, `sender/mode.rs`, `fairness.rs` | peers that are behind |
//! | `receiving.rs`, `receiver.rs` | receiving: data that is done |
//! | `strip.rs`, `full_copies.rs`, `body_speed.rs`, `body_fetch.rs` | bodies: removed, sent to some members, fetched by the others |
//! | `bottleneck.rs`, `relay.rs` | one copy of each body while the leader's link is full |
//! | `feed.rs`, `learner/` | learners, and the members that feed them |
//!
//! `docs/internals/replication.md` compares the cost of the modes.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod body_fetch;
mod body_speed;
mod bottleneck;
mod config;
mod fairness;
mod feed;
mod frame;
mod full_copies;
mod in_flight;
mod lag;
mod learner;
mod linked;
mod linked_members;
mod membership;
mod receiver;
mod receiving;
mod relay;
mod send_window;
mod sender;
mod sending;
mod strip;

pub use config::{LinkLimits, LinkedConfig};
pub use frame::{Body, BodyRequest, Frame, FrameHeader, MissingBody, Page, Pull};
pub use learner::{LearnedRecord, Learner, LearnerConfig};
pub use linked::Linked;

// The example in the README runs as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
