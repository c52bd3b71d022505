//! Clients in other processes, and the port on which a member serves them.
//!
//! 1. [`Client`] numbers a command, and `retries` repeats it through one member after another.
//! 2. `connection` sends it as one of the `messages`, on a [channel](quorate_transport::channel).
//! 3. `port` checks the `limits` and the `nesting`, and `calls` passes it to the member's [`Node`](crate::Node).
//!
//! In a cluster, `route` knows the hosts of a log, and each request names the log.

pub(crate) mod calls;
pub(crate) mod client;
mod cluster_client;
mod connection;
pub(crate) mod feed;
mod limits;
mod member;
pub(crate) mod messages;
mod nesting;
pub(crate) mod port;
pub(crate) mod route;

use quorate_core::TypedStateMachine;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::client::Members;
pub use self::client::{Client, ClientConfig, ClientError};
pub use self::cluster_client::ClusterClient;
pub use self::port::{PortConfig, serve_clients};

/// A state machine that answers the reads of a [`Client`], which cannot send a closure.
pub trait Queryable: TypedStateMachine {
    /// Question of a client. While clients and members run different programs, change it only by
    /// new variants at the end.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// Answer to a query. The same rule holds.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Answers a query. It runs on the event loop of the member, so it should be short.
    fn query(&self, query: Self::Query) -> Self::Answer;
}
