//! Types in the settings of [`Raft`](crate::Raft). The crate `quorate-raft` has the whole protocol.

pub use quorate_core::Limit;
pub use quorate_raft::{ConfigError, Lease};
