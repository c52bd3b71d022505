//! Users' programs in the simulation. `cargo xtask ci` runs these tests optimised, with a seed for tokio.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod backups;
mod bugs;
mod disks;
mod files;
mod founders;
mod full_disks;
mod gray;
mod hosts;
mod init;
#[path = "../../../../jobs/src"]
mod jobs {
    mod simulated;
    mod tenant;
    mod v1;
}
mod led;
mod links;
mod managed;
mod members;
mod objects;
mod process;
mod queue;
mod results;
mod rollouts;
mod sign_ups;
mod stopped_logs;
mod timers;
#[path = "../../../typed-queue/src"]
mod typed_queue {
    mod outbox;
    mod queue;
    mod simulated;
    mod v1;
}
mod versions;

use quorate::simulation::Outcome as Result;
