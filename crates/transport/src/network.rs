//! Networks: TCP, pipes in one process, or the sockets of a simulation.
#![allow(clippy::disallowed_methods, reason = "this is the seam")]

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::BoxFuture;
use crate::error::BindError;
use crate::exposure::is_exposed;
use crate::memory::MemoryNetwork;
use crate::names::Resolver;
use crate::wire::Wire;

/// Network in which connections are made.
#[derive(Clone, Debug, Default)]
pub enum Network {
    /// TCP, which listens only on loopback. Within a simulation of `turmoil`, its sockets.
    #[default]
    Sockets,
    /// TCP at any address. **Whoever reaches it can pose as a member.**
    Insecure,
    /// Pipes within this process.
    Memory(MemoryNetwork),
    /// TCP with mutual TLS. `Network::from` makes it from a [`Secret`](crate::Secret).
    #[cfg(feature = "tls")]
    Tls(crate::PeerTls),
}

#[cfg(feature = "tls")]
impl From<&crate::Secret> for Network {
    fn from(secret: &crate::Secret) -> Self {
        Self::Tls(crate::PeerTls::of_secret(secret.clone()))
    }
}

impl Network {
    /// Returns `true` if the members have a secret.
    #[doc(hidden)]
    pub const fn has_secret(&self) -> bool {
        match self {
            #[cfg(feature = "tls")]
            Self::Tls(tls) => tls.has_secret(),
            _ => false,
        }
    }

    /// Fails if this network must not listen at `address`. Blocks on the name server, unless the
    /// address has an IP address.
    #[doc(hidden)]
    pub fn check(&self, address: &str) -> Result<(), BindError> {
        if matches!(self, Self::Sockets) && is_exposed(address) {
            return Err(BindError::Exposed {
                address: address.to_owned(),
                advice: "Make the `Network` from a `Secret`, with the feature `tls`, or accept that \
                         risk with `Network::Insecure`",
            });
        }
        Ok(())
    }

    /// Opens a port for members. Returns its address, too, with the actual port.
    pub(crate) async fn open(&self, address: &str) -> Result<(Listener, String), BindError> {
        #[cfg(feature = "tls")]
        crate::provider::keep_program_default();
        let refused = |source| BindError::Listen {
            address: address.to_owned(),
            source,
        };
        let listener = self.listen(address).await.map_err(refused)?;
        let address = listener.address().map_err(refused)?;
        // The socket decides, because a name may have had another address at an earlier check.
        self.check(&address)?;
        if self.is_insecure() && is_exposed(&address) {
            tracing::warn!(
                address,
                "insecure: whoever reaches this port can pose as a member"
            );
        }
        Ok((listener, address))
    }

    const fn is_insecure(&self) -> bool {
        match self {
            Self::Insecure => true,
            #[cfg(feature = "tls")]
            Self::Tls(tls) => tls.is_optional(),
            Self::Sockets | Self::Memory(_) => false,
        }
    }

    pub(crate) fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            if let Self::Memory(network) = self {
                let name = address.to_owned();
                let calls = network.listen(address)?;
                return Ok(Listener::Memory { calls, name });
            }
            #[cfg(feature = "turmoil")]
            if turmoil::in_simulation() {
                let listener = turmoil::net::TcpListener::bind(address).await?;
                return Ok(Listener::Simulated(listener));
            }
            TcpListener::bind(address).await.map(Listener::Tcp)
        })
    }

    /// Resolves `address` and connects to the first host that answers. The look-up does not count
    /// against `limit`.
    ///
    /// `dials` is the number of earlier connections. Each starts with another host, because a host that accepts
    /// connections need not be the member.
    pub(crate) async fn dial(
        &self,
        address: &str,
        dials: u64,
        resolver: &mut Resolver,
        limit: Duration,
    ) -> io::Result<Wire> {
        if let Self::Memory(network) = self {
            return network.dial(address);
        }
        #[cfg(feature = "turmoil")]
        if turmoil::in_simulation() {
            let stream = timeout(limit, turmoil::net::TcpStream::connect(address)).await??;
            return crate::simulated::wire(stream, address.to_owned(), false);
        }
        let mut hosts = resolver.resolve(address).await?;
        let first = dials.checked_rem(hosts.len() as u64).unwrap_or(0);
        hosts.rotate_left(first as usize);
        let stream = timeout(limit, connect(hosts, limit)).await??;
        Wire::tcp(stream, address.to_owned())
    }
}

/// Connects to the first host that answers.
///
/// The next host is tried when the previous one has failed, or has not answered within its share of half of `patience`.
/// Earlier attempts continue, so that a distant host is reached as well. The caller cancels all attempts by its
/// timeout.
async fn connect(hosts: Vec<SocketAddr>, patience: Duration) -> io::Result<TcpStream> {
    let share = patience / (2 * u32::try_from(hosts.len()).unwrap_or(u32::MAX).max(1));
    let mut hosts = hosts.into_iter();
    let mut attempts = JoinSet::new();
    let mut failed = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(host) = hosts.next() {
            attempts.spawn(TcpStream::connect(host));
        }
        tokio::select! {
            ended = attempts.join_next() => match ended {
                None => return Err(failed),
                Some(Ok(Ok(stream))) => return Ok(stream),
                Some(Ok(Err(error))) => failed = error,
                Some(Err(error)) => failed = io::Error::other(error),
            },
            () = sleep(share), if hosts.len() > 0 => {}
        }
    }
}

/// Source of incoming connections.
pub(crate) enum Listener {
    Tcp(TcpListener),
    Memory {
        calls: mpsc::Receiver<Wire>,
        name: String,
    },
    #[cfg(feature = "turmoil")]
    Simulated(turmoil::net::TcpListener),
}

impl Listener {
    /// Returns the address. Port 0 is replaced by the actual port.
    pub(crate) fn address(&self) -> io::Result<String> {
        match self {
            Self::Tcp(listener) => listener.local_addr().map(|address| address.to_string()),
            Self::Memory { name, .. } => Ok(name.clone()),
            #[cfg(feature = "turmoil")]
            Self::Simulated(listener) => listener.local_addr().map(|address| address.to_string()),
        }
    }

    pub(crate) async fn accept(&mut self) -> io::Result<Wire> {
        match self {
            Self::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                Wire::tcp(stream, remote.to_string())
            }
            Self::Memory { calls, .. } => calls
                .recv()
                .await
                .ok_or_else(|| io::ErrorKind::NotConnected.into()),
            #[cfg(feature = "turmoil")]
            Self::Simulated(listener) => {
                let (stream, remote) = listener.accept().await?;
                crate::simulated::wire(stream, remote.to_string(), true)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_host_that_does_not_answer_does_not_hide_the_next_one() {
        let local = SocketAddr::from(([127, 0, 0, 1], 0));
        // Its connection queue is full, so further connections get no answer.
        let deaf = TcpSocket::new_v4().expect("a socket");
        deaf.bind(local).expect("a free port");
        let deaf = deaf.listen(0).expect("it listens");
        let silent = deaf.local_addr().expect("its address");
        let mut queued = Vec::new();
        while let Ok(stream) = timeout(Duration::from_millis(200), TcpStream::connect(silent)).await
        {
            queued.push(stream);
            assert!(queued.len() < 100, "it takes them all");
        }
        // It does not listen, and keeps its port from other tests.
        let refusing = TcpSocket::new_v4().expect("a socket");
        refusing.bind(local).expect("a free port");
        let refused = refusing.local_addr().expect("its address");
        let listener = TcpListener::bind(local).await.expect("a free port");
        let address = listener.local_addr().expect("its address");

        let patience = Duration::from_secs(10);
        let hosts = vec![silent, refused, address];
        let reached = timeout(patience, connect(hosts, patience)).await;
        let reached = reached.expect("in time").expect("the last one answers");
        assert_eq!(reached.peer_addr().expect("connected"), address);
        let error = connect(vec![refused], patience).await.expect_err("refused");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(connect(Vec::new(), patience).await.is_err());
    }
}
