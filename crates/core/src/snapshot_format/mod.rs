//! The parts of the format of snapshots that both the replica and the journal read.

mod entries;
mod frame;
mod joined;

pub use self::entries::{EntryPage, EntryStamp, MissingEntries, Runs, holds_entries};
pub use self::frame::frame;
pub use self::joined::{JOINED_BEGIN, is_joined, joined_head};
