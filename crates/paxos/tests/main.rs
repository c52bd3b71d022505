//! Tests of Multi-Paxos.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test that cannot go on has failed; modules share their parts"
)]

mod hostile;
mod misfit;
mod restore;
mod retired;
mod returns;
mod scripts;
mod support;
