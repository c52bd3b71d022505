//! Addresses that a test must know before something listens there.

use tokio::net::TcpSocket;

/// Returns an address on loopback that refuses connections until a server binds it. It stays reserved until the test process ends.
///
/// Linux may give a port that is merely free to any other test. It does not while a socket is bound to it, and with `SO_REUSEADDR`
/// a server can listen there all the same.
pub(crate) fn reserved_address() -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    std::mem::forget(socket);
    address
}
