//! Clusters and clients on real sockets and disks.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod managed;
mod neighbours;
mod typed;
