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
//! | test your program | [`TestCluster`] |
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
//! | [`Host`], with `HostConfig::repair` | you place logs and change their members | `hosts`, `shards`, `members`, `client`, `new_cluster` |
//! | [`Node::start`] | you write a protocol | `protocol` |
//!
//! [`Node::start`] repairs nothing, and **a majority of empty directories founds a second cluster**.
//! `docs/limits.md` lists what can lose data.
//!
//! # Crates
//!
//! | task | module | feature | crate |
//! |---|---|---|---|
//! | write a state machine or a protocol | [`core`] | | `quorate-core` |
//! | use Raft | `raft` | `raft` | `quorate-raft` |
//! | use Multi-Paxos | `paxos` | `paxos` | `quorate-paxos` |
//! | use primary-backup replication without consensus | `primary_backup` | `primary-backup` | `quorate-primary-backup` |
//! | choose how entries reach the other members | `replication` | `replication` | `quorate-replication` |
//! | run logs in a program | [`node`] | `node` | `quorate-node` |
//! | choose their protocols at run time, or let a [`Cluster`] place them | [`node`] | `policy` | `quorate-node` |
//! | read the catalog of a cluster | [`cluster`] | `policy` | `quorate-placement` |
//! | restore any moment, from S3 or a directory | `archive` | `archive` | `quorate-node` |
//! | test your program under faults, from a seed | `simulation` | `simulation` | `quorate-node` |
//! | serve its metrics to Prometheus | [`node`] | `metrics` | `quorate-node` |
//! | use the journal and snapshots alone | [`journal`] | `node` | `quorate-journal` |
//! | use the links between members alone | [`transport`] | `node` | `quorate-transport` |
//! | use a key-value state machine | `kv` | `kv-store` | `quorate-kv` |
//! | serve it to Redis clients | `kv::server` | `kv-server` | `quorate-kv` |
//!
//! `node` and `policy`, and with it all protocols, are enabled by default. This crate only
//! re-exports the others, which can also be used directly. What these pages do not show is
//! internal, and may change in any release.
#![forbid(unsafe_code)]
// `clippy.toml` lists the ways around the seams of the simulation.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod cluster;
pub mod core;
pub mod node;
mod remote;
#[cfg(feature = "simulation")]
pub mod simulation;

pub use quorate_core::{
    ApplyContext, Change, ClusterId, DiskState, Durability, Encoding, EncodingError, ErrorKind,
    MalformedSnapshot, Member, NodeId, Policy, Position, Protocol, ReadLevel, ReadOptions,
    ReadStamp, ReplicationMode, RequestError, Restorer, RoleKind, SnapshotSource, StateMachine,
    Timestamp, TypedStateMachine, decode_command, encode_command,
};
pub use quorate_node::{
    Applied, ClusterEnd, HistoryId, Host, HostConfig, HostError, LogConfig, Node, NodeConfig,
    OrderError, Session, SessionConfig, StopReason, random,
};
pub use quorate_paxos::{Paxos, PaxosConfig};
pub use quorate_placement::{
    Catalog, ChangeState, CommandLine, CopyHealth, Finding, Goal, Health, HostHealth, HostState,
    KindHealth, Level as FindingLevel, Log as CatalogLog, LogHealth, LogId, LogSpec, ReadCopies,
    Standing as CopyStanding,
};
pub use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
pub use quorate_raft::{Raft, RaftConfig};
#[cfg(feature = "tls")]
pub use quorate_transport::{ClientTls, TlsFiles};
pub use quorate_transport::{Faults, LinkFault, TrafficDirection};

#[cfg(feature = "archive")]
pub use self::cluster::archive;
pub use self::cluster::{
    BackupInfo, Cluster, ClusterConfig, ClusterError, DiskMachine, Led, LogContext, Skip,
    SkippedCommand, TestCluster,
};
pub use self::remote::feed::{Feed, FeedCursor, FeedEntry, FeedError};
pub use self::remote::{
    Client, ClientConfig, ClientError, ClusterClient, ClusterMachine, PortConfig, QueryView,
    Queryable, Watch, serve_clients,
};
