//! Network within one process, with pipes instead of sockets.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::duplex;
use tokio::sync::mpsc;

use crate::direct_delivery::DirectDelivery;
use crate::sync::lock;
use crate::wire::Wire;

/// Capacity of a pipe in each direction, in bytes. It corresponds to the buffers of a socket.
const PIPE_BYTES: usize = 64 * 1024;

/// Maximum number of connections that a listener has not accepted yet.
const CALLS_MAX: usize = 64;

/// Network within one process.
///
/// Addresses are arbitrary names. Everything above the pipes is the same as with TCP: frames, handshakes, limits,
/// reconnects and faults.
///
/// Under tokio's paused clock (`start_paused`), tests need no real time to wait.
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<Wire>>>>,
    direct: bool,
}

impl MemoryNetwork {
    /// Creates an empty network of pipes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty network in which [`Transport::send`](crate::Transport::send) calls the receiver's [`Sink`](crate::Sink).
    ///
    /// This is the fastest connection between members of one process: it needs no checksums and no reader task. A frame
    /// that has to wait, for space, for an earlier frame or for a fault, goes through a pipe. To test the code that
    /// runs over TCP, use [`MemoryNetwork::new`].
    pub fn direct() -> Self {
        Self {
            direct: true,
            ..Self::default()
        }
    }

    pub(crate) fn listen(&self, name: &str) -> io::Result<mpsc::Receiver<Wire>> {
        let mut listeners = lock(&self.listeners);
        if listeners
            .get(name)
            .is_some_and(|listener| !listener.is_closed())
        {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (sender, receiver) = mpsc::channel(CALLS_MAX);
        listeners.insert(name.to_owned(), sender);
        Ok(receiver)
    }

    pub(crate) fn dial(&self, name: &str) -> io::Result<Wire> {
        let (here, there) = duplex(PIPE_BYTES);
        let direct_delivery = self.direct.then(Arc::<DirectDelivery>::default);
        let wire = |pipe, remote: &str| Wire {
            direct_delivery: direct_delivery.clone(),
            ..Wire::of(pipe, remote)
        };
        let listeners = lock(&self.listeners);
        let listener = listeners
            .get(name)
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let called = listener.try_send(wire(there, "memory"));
        called.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(wire(here, name))
    }
}
