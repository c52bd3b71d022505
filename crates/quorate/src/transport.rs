//! Settings of the connections between hosts, and the faults that tests inject into them. The crate
//! `quorate-transport` has the connections themselves.

pub use quorate_transport::{BindError, Faults, LinkFault, Network, TrafficDirection};
#[cfg(feature = "tls")]
pub use quorate_transport::{PeerTls, ServerTls, TlsError};
