//! Members of one Raft log, each a `Node`, within [one simulated process](crate::process).

mod crash;
mod disks;
#[allow(dead_code, reason = "the tests on real sockets use the rest")]
#[path = "../../../../node/tests/cluster/harness.rs"]
mod harness;
mod membership;
mod reads;
mod sessions;
mod snapshots;

use crate::files::{TempDir, temp_dir};
