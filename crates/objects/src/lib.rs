//! Small replicated state machines, each under a key, with messages that arrive once.
//!
//! An [`Object`] begins with its first command, runs one command at a time, and costs only disk
//! while it sleeps. Its `apply` can [send](Context::send) commands to other objects, set timers, and
//! order effects for the outside world. All objects of one type are a [`Collection`], which lives in
//! a few logs of a [`quorate::Cluster`].
//!
//! This program runs three hosts in one process, and lets one wallet pay another:
//! ```
#![doc = include_str!("../examples/wallets.rs")]
//! ```
//!
//! `docs/library/objects.md` has the rules and the limits.
#![forbid(unsafe_code)]

mod client;
mod code;
mod context;
mod courier;
mod error;
mod format;
mod machine;
mod names;
mod object;
mod setup;
mod store;
mod unchanged;
mod values;

pub use self::client::logged::{Action, LoggedCommand};
#[cfg(feature = "archive")]
pub use self::client::past::{PastObject, SavedObject, Traffic};
pub use self::client::{Collection, Key, SetAside, Watch};
pub use self::context::{Context, Sender, Timer};
#[doc(hidden)]
pub use self::courier::findings::next_steps;
pub use self::error::ObjectError;
pub use self::format::{Counts, Listed};
pub use self::machine::ObjectLog;
pub use self::names::Id;
pub use self::object::{Effect, Former, Object};
pub use self::setup::{DueEffect, Objects};
pub use self::unchanged::assert_unchanged;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/objects.md")]
struct Manual;
