//! The state machines, the object store and the scene that the workload and the tests of this package share.
#![allow(missing_docs, reason = "only this package uses it")]

pub mod fragile;
pub mod gray;
pub mod list;
pub mod store;
