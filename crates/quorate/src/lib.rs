//! Replicated logs with interchangeable protocols.
//!
//! A log replicates commands to several members, so that a program keeps running without losing acknowledged commands when
//! some of them fail. Each protocol is a plain state machine ([`core::ReplicatedLog`]) without clock, threads or sockets.
//! A `Host` runs any number of logs on real sockets and disks, each as a `Node`. Commands are applied at most once, reads can be linearizable, and
//! errors say if a command may have been applied.
//!
//! # Example: replicated counters
//!
//! This program runs three members in one process, replicates a [`TypedStateMachine`], and restarts the members:
#![cfg_attr(all(feature = "raft", feature = "node"), doc = "```")]
#![cfg_attr(not(all(feature = "raft", feature = "node")), doc = "```ignore")]
#![doc = include_str!("../examples/counter.rs")]
//! ```
//! The folder `examples` answers the next questions: a cluster that places and heals its logs (`ledger`, `heal`),
//! many logs and a new host (`hosts`), a leader that stops (`embed`), new members (`members`), clients in other
//! processes (`client`), a feed of changes and a rolling upgrade (`jobs`), HTTP (`http`), a state in a database (`on_disk`), a copy of a cluster (`new_cluster`), and a protocol of your
//! own (`protocol`).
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
//! | run logs in a program | `node` | `node` | `quorate-node` |
//! | choose their protocols at run time, or let a `Cluster` place them | `node` | `policy` | `quorate-node` |
//! | read the catalog of a cluster | `cluster` | `policy` | `quorate-cluster` |
//! | serve its metrics to Prometheus | `node` | `metrics` | `quorate-node` |
//! | use the journal and snapshots alone | `journal` | `node` | `quorate-journal` |
//! | use the links between members alone | `transport` | `node` | `quorate-transport` |
//! | use a key-value state machine | `kv` | `kv-store` | `quorate-kv` |
//! | serve it to Redis clients | `kv::server` | `kv-server` | `quorate-kv` |
//!
//! `node` and `policy`, and with it all protocols, are enabled by default. The main names stand at the root. This crate only re-exports the others, which can also be used directly.
#![forbid(unsafe_code)]

#[cfg(feature = "policy")]
pub use quorate_cluster as cluster;
pub use quorate_core as core;
#[cfg(feature = "node")]
pub use quorate_journal as journal;
#[cfg(feature = "kv-store")]
pub use quorate_kv as kv;
#[cfg(feature = "node")]
pub use quorate_node as node;
#[cfg(feature = "paxos")]
pub use quorate_paxos as paxos;
#[cfg(feature = "primary-backup")]
pub use quorate_primary_backup as primary_backup;
#[cfg(feature = "raft")]
pub use quorate_raft as raft;
#[cfg(feature = "replication")]
pub use quorate_replication as replication;
#[cfg(feature = "node")]
pub use quorate_transport as transport;

pub use quorate_core::{
    ApplyContext, Change, ClusterId, Member, NodeId, Policy, ReadLevel, RequestError, StateMachine,
    TypedStateMachine,
};
#[cfg(feature = "node")]
pub use quorate_node::{Client, ClusterClient, Queryable};
#[cfg(feature = "policy")]
pub use quorate_node::{Cluster, ClusterConfig, ClusterEnd, ClusterError, Health, LogSpec};
#[cfg(feature = "node")]
pub use quorate_node::{Host, HostConfig, HostError, LogConfig, Node, NodeConfig};
#[cfg(feature = "paxos")]
pub use quorate_paxos::{Paxos, PaxosConfig};
#[cfg(feature = "primary-backup")]
pub use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
#[cfg(feature = "raft")]
pub use quorate_raft::{Raft, RaftConfig};
