//! Which addresses other machines can reach.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// Returns `true` if only this machine reaches `ip`, also in the form `::ffff:127.0.0.1`.
pub const fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Returns `true` if `host:port` is on loopback, whatever a name server says.
pub fn names_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let socket = address.parse::<SocketAddr>();
    host.rsplit('.').next() == Some("localhost")
        || socket.is_ok_and(|socket| is_loopback(socket.ip()))
}

/// Returns `true` if other machines may reach a socket that listens at `address`, `host:port`.
/// Blocks on the name server, unless the host is an IP address.
///
/// Nobody can listen at an unknown name, and no real machine reaches a simulation.
pub fn is_exposed(address: &str) -> bool {
    #[cfg(feature = "turmoil")]
    if turmoil::in_simulation() {
        return false;
    }
    let mut sockets = address.to_socket_addrs().into_iter().flatten();
    sockets.any(|socket| !is_loopback(socket.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_but_loopback_is_exposed() {
        for address in [
            "127.0.0.1:1",
            "127.8.0.9:0",
            "[::1]:1",
            "[::ffff:127.0.0.1]:1",
        ] {
            assert!(!is_exposed(address), "{address}");
        }
        for address in ["0.0.0.0:0", "[::]:1", "192.0.2.1:1", "[::ffff:192.0.2.1]:1"] {
            assert!(is_exposed(address), "{address}");
        }
    }
}
