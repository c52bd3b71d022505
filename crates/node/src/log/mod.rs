//! Parts of one log: its event loop, its handle, and the queues between them.
//!
//! `start.rs` connects these to the parts of the process in `../host`, and `end.rs` parts them again.

pub(crate) mod admin;
pub(crate) mod admission;
pub(crate) mod apply_pace;
pub(crate) mod backup;
pub(crate) mod comparison;
pub(crate) mod connections;
pub(crate) mod contacts;
pub(crate) mod core;
pub(crate) mod effects;
pub(crate) mod end;
pub(crate) mod feed;
pub(crate) mod halted;
pub(crate) mod inputs;
pub(crate) mod journal_queue;
pub(crate) mod members;
pub(crate) mod node;
pub(crate) mod orders;
pub(crate) mod peer_inbox;
pub(crate) mod pending;
pub(crate) mod recovery;
pub(crate) mod request;
pub(crate) mod request_handling;
pub(crate) mod retries;
pub(crate) mod session;
pub(crate) mod sharing;
pub(crate) mod snapshot_loading;
pub(crate) mod snapshot_pace;
pub(crate) mod snapshot_thread;
pub(crate) mod space;
pub(crate) mod stages;
pub(crate) mod start;
pub(crate) mod status;
pub(crate) mod typed;
