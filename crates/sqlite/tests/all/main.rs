//! Tests of the machine alone, in a cluster, and on real processes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod builds;
mod calls;
mod cluster;
mod copies;
#[cfg(unix)]
mod damage;
mod former_build;
mod fourth_rules;
mod hosts;
mod large;
mod limits;
mod migrations;
mod random;
mod second_rules;
mod simulated;
#[path = "../../examples/tenants.rs"]
#[allow(dead_code, unreachable_pub, reason = "it is a program of its own")]
mod tenants;
mod third_rules;
mod transfers;
mod traps;
mod types;
mod update;
mod wrong_input;
