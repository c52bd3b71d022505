//! Tests of the transport.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test that cannot go on has failed; modules share their parts"
)]

mod common;
mod credentials;
mod direct;
mod faults;
mod hostile;
mod lanes;
mod links;
mod restarts;
#[cfg(feature = "tls")]
mod secret;
mod strangers;
#[cfg(feature = "tls")]
mod tls;
