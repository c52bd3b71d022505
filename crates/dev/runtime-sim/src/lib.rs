//! The state machines and the object store that the workload and the tests of this package share.
#![allow(missing_docs, reason = "only this package uses it")]

pub mod fragile;
pub mod list;
pub mod store;
