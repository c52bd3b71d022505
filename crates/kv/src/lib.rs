//! Replicated key-value state machine, and a server that speaks the Redis protocol.
//!
//! [`KvStore`] is a [`StateMachine`](quorate_core::StateMachine). To embed it, propose [`Command`]s and read from
//! `&KvStore`:
//! ```
//! use quorate_core::{ApplyContext, Position, StateMachine, Timestamp};
//! use quorate_kv::{Command, KvStore, Reply};
//!
//! let mut store = KvStore::new();
//! let at = |position| ApplyContext { position: Position(position), time: Timestamp(1_000) };
//!
//! let reply = store.apply(at(1), &Command::set(b"greeting", b"hello").encode());
//! assert_eq!(reply, Reply::Ok);
//! let reply = store.apply(at(2), &Command::add(b"visits", 3).encode());
//! assert_eq!(reply, Reply::Integer(3));
//!
//! assert_eq!(store.get(b"greeting").as_deref(), Some(&b"hello"[..]));
//! assert_eq!(store.dbsize(), 2);
//! ```
//! The crate `quorate` replicates it: `Node::propose` takes the bytes of [`Command::encode`], and
//! `Node::read` gives access to `&KvStore`.
//!
//! The feature `server` adds the server and the binary `quorate-kv`. `metrics`, `scripts` and `tls` add metrics, Lua scripts and
//! encryption to it. All are on by default.
#![forbid(unsafe_code)]

pub mod catalog;
#[cfg(feature = "server")]
pub mod config;
pub mod reconciler;
#[cfg(feature = "server")]
pub mod server;
pub mod store;

pub use store::{Command, CommandError, KvStore, Reply};
