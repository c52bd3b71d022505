//! Building blocks for several protocols. They are not part of the public API and may change with any version.
//!
//! They know positions, sequence numbers, batches and epochs, but no messages, records or roles of a protocol. They do not
//! send anything: they return a result, and the protocol acts on it.

mod chained_log;
#[cfg(test)]
mod chained_log_model;
mod configuration_history;
mod disk_cursor;
mod durable_queue;
mod flight;
mod lease;
mod list_limits;
mod log_limits;
mod lost_entries;
mod member_list;
mod member_map;
mod proposals;
mod read_rounds;
mod replay;
mod round_trip;
mod send_credit;
mod window;

pub use chained_log::{ChainedLog, EntryId, Runs};
pub use configuration_history::ConfigurationHistory;
pub use disk_cursor::DiskCursor;
pub use durable_queue::DurableQueue;
pub use flight::Flight;
pub use lease::{LeaderLease, VoteHold};
pub use list_limits::{list_limit, shorten_lists};
pub use log_limits::{LogLimits, check, check_members};
pub use lost_entries::lost_entries;
pub use member_list::{MemberList, PeerSlot};
pub use member_map::MemberMap;
pub use proposals::Proposals;
pub use read_rounds::ReadRounds;
pub use replay::Replay;
pub use round_trip::RoundTrips;
pub use send_credit::SendCredit;
pub use window::{Limit, Window};

pub use crate::codec::append;
pub use crate::digest::mix;
pub use crate::machine::DigestFit;
pub use crate::time::{Earliest, earlier, earliest, pop_due};
pub use crate::typed::crossing::{Crossable, cross};
pub use crate::typed::encoding::{marked_cbor, switch_to};
pub use crate::typed::hashed::{StoresHashes, has_hash, strip_hash, without_hash};
pub use crate::typed::named::{insert_version, split_version, value_for, with_version};
pub use crate::typed::record::{Recorded, check_record, check_steps, compare_recorded};
pub use crate::typed::{exact_hash_of, hash_of, loose_hash_of};
