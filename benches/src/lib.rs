//! Workloads and measurements for the benchmarks here and in `benches/peers`.
//!
//! - [`cores`]: members in one thread, without disks. It runs any [`Cores`](cores::Cores): a
//!   [`ReplicatedLog`](quorate_core::ReplicatedLog) through [`Members`](cores::Members), or another library through its own
//!   implementation.
//! - [`cluster`]: closed-loop clients for any [`Service`](cluster::Service).
//! - [`workloads`]: each protocol in each replication mode, as cores or as clusters.
//! - [`comparison`]: a table of their results, with ratios, verdicts and winners.
//! - [`rounds`]: clocks for one round. [`quorate_load::rounds`] compares the rounds.
//!
//! `docs/performance.md` explains how to run them, and the results.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod cores;
pub mod journal;
pub mod pair;
pub mod rounds;
pub mod workloads;

pub use quorate_load::{comparison, pauses, raw};

// Only benchmarks use these, but a dev-dependency cannot be optional.
#[cfg(feature = "sqlite")]
use quorate_sqlite as _;
#[cfg(feature = "archive")]
use {async_trait as _, futures_util as _};
#[cfg(feature = "counts")]
use {gungraun as _, stats_alloc as _};
