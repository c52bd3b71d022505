//! One log: its task, its handle, and the queues between them.
//!
//! A host gives it `LogParts`, and nothing here knows if they are shared.
//! `start.rs` makes a run of them, `task.rs` waits for inputs and turns the engine, and `life.rs`
//! ends, repairs and restarts the log. Only `engine.rs` depends on the protocol.

pub(crate) mod admin;
pub(crate) mod admission;
pub(crate) mod backup;
pub(crate) mod comparison;
pub(crate) mod contacts;
pub(crate) mod engine;
mod feed;
pub mod feed_page;
pub(crate) mod halted;
pub(crate) mod inputs;
pub(crate) mod io;
pub(crate) mod life;
pub mod machines;
pub(crate) mod members;
pub(crate) mod memory_room;
pub(crate) mod node;
mod numbers;
pub mod observer;
pub(crate) mod orders;
pub(crate) mod outputs;
pub mod parts;
pub(crate) mod peer_inbox;
pub mod pending;
pub mod request;
pub mod retries;
#[cfg(feature = "metrics")]
pub(crate) mod sample;
pub(crate) mod session;
pub(crate) mod snapshot_bandwidth;
pub(crate) mod snapshot_loading;
pub(crate) mod snapshot_pace;
pub(crate) mod snapshot_thread;
pub(crate) mod stages;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod task;
pub(crate) mod turns;
pub mod typed;
