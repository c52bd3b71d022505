//! The log behind `quorate::Cluster`: Raft, Multi-Paxos or primary-backup, chosen at run time, and
//! changed while the log runs.
//!
//! This crate is internal to Quorate, and may change in any release. Programs use `quorate`.
//!
//! The replica in `quorate-replica` decides when a generation ends and the next begins. This log keeps
//! their messages and records apart.
//!
//! | file | content |
//! |---|---|
//! | `config.rs` | the settings of all three protocols |
//! | `encoding.rs` | messages and records, which name their generation |
//! | `protocols.rs` | what differs between the protocols, such as their first records |
//! | `log.rs` | the log |
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod config;
mod encoding;
mod log;
mod protocols;
#[cfg(test)]
mod tests;

pub use config::SwitchableConfig;
pub use encoding::{OfProtocol, SwitchableMessage, SwitchableRecord, Tagged};
pub use log::SwitchableLog;
