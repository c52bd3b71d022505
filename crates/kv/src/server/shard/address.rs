//! Addresses at which clients reach a host.

use std::fmt;
use std::net::SocketAddr;

/// Port at which a client has connected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Entrance {
    /// Data set that its connections begin with.
    pub(crate) database: u16,
    /// Distance from the client port.
    pub(crate) offset: u16,
}

/// Host and port at which a member takes clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientAddress {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl ClientAddress {
    /// Returns the address of the port of a data set.
    pub(crate) fn with_offset(&self, offset: u16) -> Self {
        let (host, port) = (self.host.clone(), self.port.saturating_add(offset));
        Self { host, port }
    }
}

impl From<SocketAddr> for ClientAddress {
    fn from(address: SocketAddr) -> Self {
        let (host, port) = (address.ip().to_string(), address.port());
        Self { host, port }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}
