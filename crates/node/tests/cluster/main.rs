//! Members on real sockets and disks, over Raft.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod crash;
mod defaults;
mod disk;
mod file_check;
mod founders;
mod harness;
mod histories;
mod hooked;
mod hosts;
mod limits;
mod membership;
mod on_disk;
mod panics;
mod power_loss;
mod reads;
mod repaired;
mod returning;
mod sessions;
mod slow_commands;
mod snapshots;
mod stopping;
mod together;
mod typed_state;
mod unrepaired;
mod wiped;
