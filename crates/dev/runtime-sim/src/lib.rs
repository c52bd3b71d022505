//! The state machines, the object store and the scene that the workload and the tests of this package share.
#![allow(missing_docs, reason = "only this package uses it")]

pub mod fragile;
pub mod gray;
pub mod list;
pub mod store;

/// The system's allocator would take a tenth of each run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
