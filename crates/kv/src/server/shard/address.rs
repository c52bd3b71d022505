//! Addresses at which clients reach a host.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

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

/// Address to which clients are sent, if that is not where the server listens: `HOST` or
/// `HOST:PORT`. The host is a name or an IP address. The port defaults to that of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnnouncedAddress {
    host: String,
    port: Option<u16>,
}

/// Error for a text that is no [`AnnouncedAddress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a host or host:port to which clients can connect")]
#[non_exhaustive]
pub struct InvalidAddress;

impl AnnouncedAddress {
    /// Longest host that fits into a contact together with its port.
    const HOST_BYTES_MAX: usize = 249;

    /// Returns the address for a server that listens at this port.
    pub(crate) fn or_port(self, port: u16) -> ClientAddress {
        let (host, port) = (self.host, self.port.unwrap_or(port));
        ClientAddress { host, port }
    }
}

impl FromStr for AnnouncedAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') && text.parse::<Ipv6Addr>().is_err() => {
                let port = port.parse().ok().filter(|port| *port > 0);
                (host, Some(port.ok_or(InvalidAddress)?))
            }
            _ => (text, None),
        };
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        // The host is quoted in answers whose fields are separated by spaces, commas and colons.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name =
            (1..=Self::HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_plain);
        let host = match bare.unwrap_or(host).parse::<IpAddr>() {
            Ok(ip) if !ip.is_unspecified() => ip.to_string(),
            Err(_) if is_name => host.to_owned(),
            _ => return Err(InvalidAddress),
        };
        Ok(Self { host, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_address_is_a_host_with_or_without_a_port() {
        let parse = |text: &str| {
            Some(
                text.parse::<AnnouncedAddress>()
                    .ok()?
                    .or_port(7)
                    .to_string(),
            )
        };
        for (text, address) in [
            ("kv-0.kv", "kv-0.kv:7"),
            ("kv-0.kv:6379", "kv-0.kv:6379"),
            ("10.0.0.1", "10.0.0.1:7"),
            ("::1", "[::1]:7"),
            ("[::1]", "[::1]:7"),
            ("[::1]:8", "[::1]:8"),
        ] {
            assert_eq!(parse(text).as_deref(), Some(address));
        }
        let long = "a".repeat(250);
        for text in [
            "",
            ":1",
            "a:",
            "a:0",
            "a:65536",
            "a b",
            "a:b:1",
            "0.0.0.0:1",
            "[::]",
            "[a]",
            &long,
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
