//! Runtime of replicated logs, on tokio.
//!
//! This crate is internal to Quorate, and may change in any release. Programs use `quorate`.
//! That crate builds `Cluster` on this one, and shows [`Host`] and [`Node`]. Their methods that are
//! hidden from the documentation serve only `Cluster` and the key-value server.
//!
//! A [`Host`] runs many logs with one directory and one port for other hosts, and repairs them.
//! Each is a [`Node`], which can also run alone.
//!
//! A [`Node`] runs a [`Replica`](quorate_replica::Replica) of any log, with real sockets and a real disk:
//!
//! ```text
//!  clients ───────► requests ──┐                      ┌──► replies
//!  other members ─► messages ──┤                      ├──► messages ──► other members
//!  journal thread ► durable ───┼──►  event loop ──────┼──► records ───► journal thread
//!  snapshot thread ► notices ──┤    (owns the replica)└──► tasks ─────► snapshot thread
//!  clock ─────────► deadline ──┘
//! ```
//! The [engine](quorate_engine::Engine) decides the order. In each iteration, the event loop takes all inputs, reads the clock and passes both to the replica. It writes
//! records, sends messages, applies a limited amount of committed commands, answers clients, and sleeps until the next
//! input or deadline. It blocks only to sync a small write itself, while syncs are quick
//! ([`RuntimeLimits::sync_here_max`]). The journal has a thread, a snapshot gets one, and messages
//! are decoded by the tasks that read the sockets.
//!
//! # Guarantees
//! - **Order.** [`Node::propose`] queues the command when it is called, so commands are proposed in call order.
//! - **Exact outcomes.** Every request ends with its reply or a [`Failure`](quorate_core::RequestError). Any failure except
//!   `Unknown` means that the request had no effect.
//! - **A failed disk ends the member.** After a failed write or sync, nothing more is acknowledged and pending requests
//!   fail. [`Node::stopped`] returns the reason, and [`StopReason::exit_code`] the exit code for the process.
//! - **Bounded memory.** All queues share one [`ByteBudget`](quorate_core::ByteBudget). Beyond their limits, clients
//!   get `Overloaded`, and the sockets of other members are not read.
//! - **Clean end.** When [`Node::stop`] returns, no task or thread of the member runs, and another process may use its
//!   directory.
//! - **Exactly once, on request.** A [`Session`] sends its commands again, through any member, until the outcome is
//!   known. Each is applied once.
//!
//! # Example: a cluster of one member
//! ```
//! use bytes::Bytes;
//! use quorate_core::{ApplyContext, ClusterId, MalformedSnapshot, NodeId, ReadLevel};
//! use quorate_core::{SnapshotSource, StateMachine};
//! use quorate_node::{Node, NodeConfig};
//! use quorate_raft::{Raft, RaftConfig};
//!
//! /// The last command.
//! #[derive(Default)]
//! struct Last(Bytes);
//!
//! impl StateMachine for Last {
//!     type Reply = ();
//!     type Snapshot = Whole;
//!
//!     fn apply(&mut self, _: ApplyContext, command: &[u8]) {
//!         self.0 = Bytes::copy_from_slice(command);
//!     }
//!     fn snapshot(&self) -> Whole {
//!         Whole(Some(self.0.clone()).filter(|all| !all.is_empty()))
//!     }
//!     fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
//!         Ok(Self(chunks.next().unwrap_or_default()))
//!     }
//!     fn digest(&self) -> u64 {
//!         self.0.iter().fold(0, |sum, byte| sum * 31 + u64::from(*byte))
//!     }
//! }
//!
//! /// A snapshot of one chunk, or none.
//! struct Whole(Option<Bytes>);
//!
//! impl SnapshotSource for Whole {
//!     fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
//!         self.0.take()
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let id = NodeId(1);
//! let config = NodeConfig::in_memory(ClusterId(1), id);
//! let node = Node::start::<Raft>(config, RaftConfig::new(id, &[id]), Last::default).await?;
//! let applied = node.propose("hello".into()).await?;
//! let (last, at) = node
//!     .read(ReadLevel::Linearizable, |state, stamp| (state.0.clone(), stamp.applied))
//!     .await?;
//! assert_eq!(last, "hello");
//! assert_eq!(at, applied.position);
//!
//! let session = node.session().await?;
//! session.propose("once".into()).await?;
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]
// `clippy.toml` lists the ways around the seams of the simulation.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod builder;
mod config;
pub mod embedded;
mod error;
pub mod host;
pub mod log;
#[cfg(feature = "metrics")]
pub mod monitor;
pub mod offline;
pub mod readiness;
mod repair;
pub mod runtime;
mod settings_file;

pub use builder::NodeBuilder;
pub use config::{ConfigError, LinkConfig, NodeConfig};
pub use embedded::ClusterEnd;
pub use error::{LogFailure, StartError, StopReason};
pub use host::{Host, HostConfig, HostError, HostStatus, LogConfig};
pub use log::backup::Backup;
pub use log::comparison::StateComparison;
pub use log::node::Node;
pub use log::orders::{OrderError, Promoted, Transferred};
pub use log::request::{Applied, Digest, PeerProgress};
pub use log::session::{Session, SessionConfig};
pub use log::status::Leadership;
pub use log::status::NodeStatus;
#[cfg(feature = "metrics")]
pub use monitor::member::{serve_metrics, serve_metrics_of_logs, serve_metrics_with};
pub use offline::{
    StoppedLogs, StoppedMember, create_from_state, read_set_aside, read_stopped_member,
};
pub use quorate_engine::CopyStatus;
pub use quorate_engine::{
    FoundingError, HistoryId, HistoryStatus, JournalStatus, NoRepair, Repairs, RuntimeLimits,
    Standing, StoredHistory,
};
pub use quorate_journal::Keep;
pub use repair::repair;
pub use runtime::file_check::FileCheck;
pub use runtime::{system::random, tasks};
pub use settings_file::path_in_settings;
