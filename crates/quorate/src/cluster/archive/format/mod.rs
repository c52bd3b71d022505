//! Objects of an archive. They never change, so uploaders need no lock.
//!
//! ```text
//! CLUSTER/logs-SERIAL-TIME     inventory.rs: all logs, and how far each was archived
//! CLUSTER/LOG-HISTORY/log      inventory.rs: name, kind and goals, until an inventory has them
//! CLUSTER/LOG-HISTORY/TIME_…   name.rs: bases and pieces. chain.rs says which of them count
//! CLUSTER/packs/TIME_…         pack.rs: the newest pieces of many logs
//! CLUSTER/conflict             conflict.rs: two histories have met. A log can have one, too
//! ```
//!
//! Types that derive `Serialize` are stored, so their fields and variants never change.

pub(super) mod base;
pub(super) mod chain;
pub(super) mod conflict;
mod digest;
pub(super) mod inventory;
pub(super) mod name;
pub(super) mod pack;
pub(super) mod piece;
pub(super) mod store;
#[cfg(test)]
mod tests;
pub(super) mod uplink;

use quorate_node::runtime::knob::Knob;
use serde::Serialize;

pub(super) use self::digest::{Digest, Verdict};

/// Size of a piece, and of a part of a base, from which on the next one begins.
pub(super) const OBJECT_BYTES: Knob = Knob::new("object of an archive", 8 << 20, 256);

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("numbers, texts and lists can be encoded")
}
