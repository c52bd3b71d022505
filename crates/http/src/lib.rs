//! Serves the objects and typed logs of a cluster as JSON over HTTP.
//!
//! An [`Api`] makes the routes, which fit into any axum router. A [`Target`] tells your own checks
//! which key a request is for. A [`Port`] serves a router with limits on its connections, and keeps
//! strangers out. A program with a console needs none of them, because `--api` serves its routes.
//!
//! ```no_run
//! # async fn run<Wallet>(cluster: quorate::Cluster) -> std::io::Result<()>
//! # where Wallet: quorate_objects::Object<Command: Send + Sync, Query: Send + Sync> {
//! use quorate_http::{Access, Api, Port};
//!
//! let routes = Api::new().objects::<Wallet>().router(&cluster);
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8001").await?;
//! Port::new(listener, Access::Loopback)?.serve(routes, cluster.stopped()).await;
//! # Ok(())
//! # }
//! ```
//!
//! `docs/library/http.md` has the routes, the errors and the limits.
#![forbid(unsafe_code)]

mod api;
mod capacity;
mod events;
#[doc(hidden)]
pub mod json;
mod machines;
mod port;
mod problem;
mod request;
mod routes;
mod target;
#[cfg(test)]
mod tests;

pub use axum;

pub use self::api::Api;
pub use self::port::{Access, Port};
pub use self::problem::Problem;
pub use self::target::Target;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/http.md")]
struct Manual;
