//! Tests of the state machine and of the server.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[cfg(feature = "server")]
mod bounded;
#[cfg(feature = "server")]
mod cluster;
#[cfg(feature = "server")]
mod embedded;
#[cfg(feature = "server")]
mod expiry;
#[cfg(feature = "server")]
mod foreign_client;
#[cfg(feature = "server")]
mod full_disk;
#[cfg(feature = "server")]
mod golden;
mod model;
mod replay;
#[cfg(feature = "server")]
mod server;
mod store;
mod store_model;
#[cfg(feature = "server")]
mod strict_serializability;
#[cfg(feature = "server")]
mod versions;
