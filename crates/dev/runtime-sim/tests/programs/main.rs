//! Users' programs in the simulation. `cargo xtask ci` runs these tests optimised, with a seed for tokio.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod backups;
mod bugs;
mod disks;
mod files;
mod founders;
mod full_disks;
mod hosts;
#[path = "../../../../quorate/examples/jobs/simulated.rs"]
mod jobs;
mod links;
mod managed;
mod members;
mod process;
#[path = "../../../../quorate/examples/jobs/queue.rs"]
mod queue;
#[path = "../../../../quorate/examples/jobs/queue_v1.rs"]
mod queue_v1;
mod stopped_logs;
#[path = "../../../../quorate/examples/jobs/sweeper.rs"]
mod sweeper;

use quorate::simulation::Outcome as Result;
