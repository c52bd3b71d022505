//! Clients in other processes, and the port on which a member serves them.
//!
//! 1. [`Client`] encodes a command, and `members` repeats it through one member after another.
//! 2. `connection` sends it as one of the `messages`, on a [channel](quorate_transport::channel).
//! 3. `port` checks the `limits`, and `calls` passes it to the member's [`Node`](crate::Node).
//!
//! In a cluster, `hosts` finds a log, `route` follows it, and each request names it. Only `client`,
//! `former` and `machine` are compiled for each state machine.

pub(crate) mod calls;
mod client;
mod cluster_client;
pub(crate) mod comparison;
mod connection;
pub(crate) mod download;
mod error;
pub(crate) mod export;
pub(crate) mod feed;
pub(crate) mod former;
pub(crate) mod hosts;
mod limits;
pub(crate) mod logs;
pub(crate) mod machine;
mod member;
mod members;
pub(crate) mod messages;
pub(crate) mod nesting;
pub(crate) mod port;
mod queries;
mod quiet_watches;
mod route;
mod shared_query;
mod versions;
pub(crate) mod view_threads;
mod waits;
mod watch;

pub(crate) use self::client::is_later_state;
pub use self::client::{Client, ClientConfig};
pub use self::cluster_client::ClusterClient;
pub use self::error::ClientError;
pub use self::machine::{ClusterMachine, QueryView, Queryable};
pub(crate) use self::members::Members;
pub use self::port::{PortConfig, serve_clients};
pub use self::watch::Watch;
