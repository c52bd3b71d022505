//! Replicated logs with interchangeable protocols.
//!
//! A log replicates commands to several hosts, so that a program keeps running without losing
//! acknowledged commands when some of them fail. Commands are applied at most once, reads can be
//! linearizable, and errors say if a command may have been applied.
//!
//! Write a [`TypedStateMachine`], and start a [`Cluster`] on each host. It founds, joins and repairs by
//! itself, and places the copies of each log. `docs/library/tutorial.md` does that step by step.
//!
//! | to | use |
//! |---|---|
//! | write a state machine | [`TypedStateMachine`], [`Queryable`], [`ApplyContext`] |
//! | write one on bytes, or keep its state on disk | [`StateMachine`], [`DiskMachine`] |
//! | start a host | [`Cluster`], [`ClusterConfig`], [`NodeId`] |
//! | create a log, and choose its protocol | [`LogSpec`], [`Policy`] |
//! | write, read and watch it | [`Client`], [`ReadLevel`], [`ClientError`] |
//! | do that from another process | [`ClusterClient`] |
//! | see what is wrong | [`Health`], [`ErrorKind`] |
//! | test your program | [`TestCluster`], [`assert_unchanged`] |
//!
//! # Example: a replicated counter
//!
//! This program runs three hosts in one process, and stops one of them:
//! ```
#![doc = include_str!("../examples/counter.rs")]
//! ```
//!
//! # Ways to start
//!
//! | start with | if | examples |
//! |---|---|---|
//! | [`Cluster`] | the library shall place logs, and replace lost copies | `counter`, `ledger`, `http`, `embed`, `on_disk`, `heal` |
//! | [`Host`] | you place logs and change their members | `hosts`, `shards`, `members`, `client`, `new_cluster` |
//! | [`Node::start`] | you write a protocol | `protocol` |
//!
//! Off loopback, a new cluster waits for [`Cluster::init`], and a new log of the other two for
//! [`Node::init`]. `docs/limits.md` lists what can lose data.
//!
//! # Features
//!
//! | to | turn on | and use |
//! |---|---|---|
//! | restore any moment, from S3 or a directory | `archive` | the module `archive` |
//! | test your program under faults, from a seed | `simulation` | the module `simulation` |
//! | serve metrics, health checks and a page | `metrics` | `Cluster::serve_http` |
//! | run on several machines, which needs a secret | `tls` | `ClusterConfig::secret` |
//!
//! # Single parts
//!
//! These crates can be used alone, and each begins with an example:
//!
//! | crate | contents |
//! |---|---|
//! | `quorate-core` | the traits for protocols and state machines |
//! | `quorate-raft`, `quorate-paxos`, `quorate-primary-backup` | the protocols, without I/O |
//! | `quorate-replication` | push, pull and mixed replication over any protocol |
//! | `quorate-journal` | records and snapshots on disk |
//! | `quorate-transport` | connections between members |
//!
//! A few types of errors and settings come only from those crates. The other crates below this one
//! are internal. What these pages do not show may change in any release.
#![forbid(unsafe_code)]
// `clippy.toml` lists the ways around the seams of the simulation.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod cluster;
pub mod core;
pub mod journal;
pub mod node;
#[doc(hidden)]
pub mod parts;
pub mod raft;
mod remote;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod transport;
mod unchanged;

pub use quorate_core::{
    ApplyContext, Change, ClusterId, DiskState, Durability, Encoding, EncodingError, ErrorKind,
    MalformedSnapshot, Member, NodeId, Policy, Position, Protocol, ReadLevel, ReadOptions,
    ReadStamp, ReplicationMode, RequestError, Restorer, RoleKind, SnapshotSource, StateMachine,
    Timestamp, TypedStateMachine, decode_command, encode_command,
};
pub use quorate_engine::ProgramFinding;
#[doc(hidden)]
pub use quorate_node::runtime::log_filter::log_directives;
#[doc(hidden)]
pub use quorate_node::runtime::system::is_simulated;
pub use quorate_node::{
    Applied, ClusterEnd, HistoryId, Host, HostConfig, HostError, LogConfig, Node, NodeConfig,
    OrderError, Session, SessionConfig, StopReason, random,
};
pub use quorate_placement::{
    Archived, Catalog, Change as CatalogChange, ChangeState, CommandLine, CopyHealth, Finding,
    Goal, Health, HostEntry, HostHealth, HostRecord, HostState, Hosts, KindHealth,
    Level as FindingLevel, Log as CatalogLog, LogHealth, LogId, LogSpec, Loss, ReadCopies,
    Standing as CopyStanding, Step, UnmetGoal, Wording,
};
pub use quorate_raft::{Raft, RaftConfig};
#[cfg(feature = "tls")]
pub use quorate_transport::{ClientTls, Secret, TlsFiles};

#[cfg(feature = "archive")]
pub use self::cluster::archive;
pub use self::cluster::{
    BackupInfo, Cluster, ClusterConfig, ClusterError, DiskMachine, DropOptions, Led, LogContext,
    Skip, SkippedCommand, TestCluster,
};
pub use self::remote::feed::{Feed, FeedCursor, FeedEntry, FeedError};
pub use self::remote::{
    Client, ClientConfig, ClientError, ClusterClient, ClusterMachine, PortConfig, QueryView,
    Queryable, Watch, serve_clients,
};
pub use self::unchanged::assert_unchanged;
