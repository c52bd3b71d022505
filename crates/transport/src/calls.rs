//! Both ends of the [channels](channel) on which clients call hosts, and hosts call each other.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::join;
use tokio::net::TcpListener;

use crate::BoxFuture;
use crate::channel::{ChannelReader, ChannelWriter, channel};
use crate::names::Resolver;
use crate::network::{Listener, Network};
use crate::port::MARK_CALLS;
use crate::wire::{Wire, send};

/// Side that opens a channel.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A client, at a port for clients.
    Client,
    /// The same with TLS.
    #[cfg(feature = "tls")]
    TlsClient(crate::ClientTls),
    /// A host, at the [`Port`](crate::Port) of another host.
    Host(Network),
}

/// Dialler of the channels to one address. It connects as the links between members do.
#[derive(Debug)]
pub struct ChannelDialler {
    caller: Caller,
    resolver: Resolver,
    dials: u64,
}

impl ChannelDialler {
    /// Creates the dialler.
    pub fn new(caller: Caller) -> Self {
        Self {
            caller,
            resolver: Resolver::default(),
            dials: 0,
        }
    }

    /// Connects within `limit`, and returns a channel for payloads of up to `bytes_max` bytes.
    ///
    /// # Errors
    /// If nobody answers. [`io::ErrorKind::InvalidData`] if a client and a server disagree on TLS.
    pub fn dial<'a>(
        &'a mut self,
        address: &'a str,
        limit: Duration,
        bytes_max: u32,
    ) -> BoxFuture<'a, io::Result<(ChannelReader, ChannelWriter)>> {
        Box::pin(async move {
            let network = if let Caller::Host(network) = &self.caller {
                network
            } else {
                &Network::Sockets
            };
            self.dials += 1;
            let mut wire = network
                .dial(address, self.dials - 1, &mut self.resolver, limit)
                .await?;
            match &self.caller {
                Caller::Client => {}
                #[cfg(feature = "tls")]
                Caller::TlsClient(tls) => {
                    let stream = tls.connect(address, join(wire.read, wire.write)).await?;
                    return Ok(channel(stream, bytes_max));
                }
                Caller::Host(_) => send(&mut wire.write, &MARK_CALLS).await?,
            }
            #[cfg(feature = "tls")]
            if let Network::Tls(tls) = network {
                tls.dial(&mut wire, address).await?;
            }
            Ok(channel(join(wire.read, wire.write), bytes_max))
        })
    }
}

/// Port on which clients call.
pub struct ClientListener(Listener);

impl ClientListener {
    /// Listens at `address`. Returns the port, too.
    pub async fn bind(address: &str) -> io::Result<(u16, Self)> {
        let listener = Network::Sockets.listen(address).await?;
        let socket: SocketAddr = listener.address()?.parse().map_err(io::Error::other)?;
        Ok((socket.port(), Self(listener)))
    }

    /// Waits for the next client.
    pub async fn accept(&mut self) -> io::Result<IncomingCall> {
        Ok(IncomingCall {
            wire: self.0.accept().await?,
            #[cfg(feature = "tls")]
            network: Network::Sockets,
        })
    }
}

impl From<TcpListener> for ClientListener {
    fn from(listener: TcpListener) -> Self {
        Self(Listener::Tcp(listener))
    }
}

/// Connection on which a client or another host calls, before any check of the caller.
pub struct IncomingCall {
    pub(crate) wire: Wire,
    #[cfg(feature = "tls")]
    pub(crate) network: Network,
}

impl IncomingCall {
    /// Returns the address of the caller.
    pub fn caller(&self) -> &str {
        &self.wire.remote
    }

    /// Returns the channel of a client, encrypted with `tls`.
    #[cfg(feature = "tls")]
    pub async fn open_with(
        self,
        tls: &crate::ServerTls,
        bytes_max: u32,
    ) -> io::Result<(ChannelReader, ChannelWriter)> {
        let stream = tls.accept(join(self.wire.read, self.wire.write)).await?;
        Ok(channel(stream, bytes_max))
    }

    /// Checks the certificate of the caller as that of a member, and returns the channel.
    ///
    /// # Errors
    /// If the caller is gone, or is refused.
    #[cfg_attr(
        not(feature = "tls"),
        allow(unused_mut, clippy::unused_async, reason = "for TLS")
    )]
    pub async fn open(mut self, bytes_max: u32) -> io::Result<(ChannelReader, ChannelWriter)> {
        #[cfg(feature = "tls")]
        if let Network::Tls(tls) = &self.network {
            tls.accept(&mut self.wire).await?;
        }
        Ok(channel(join(self.wire.read, self.wire.write), bytes_max))
    }
}
