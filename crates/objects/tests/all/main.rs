//! Objects in a cluster of this process. The simulation of faults is in `quorate-runtime-sim`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod bank;
mod calls;
mod kills;
mod versions;
mod wallets;
