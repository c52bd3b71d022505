//! Members of one Raft log, each a `Node`, within [one simulated process](crate::process).

mod crash;
mod disks;
mod harness;
mod membership;
mod reads;
mod sessions;
mod snapshots;
