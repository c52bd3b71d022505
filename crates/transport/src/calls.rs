//! Both ends of the [channels](channel) on which clients call hosts, and hosts call each other.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::join;
use tokio::net::TcpListener;

use crate::BoxFuture;
use crate::channel::{ChannelReader, ChannelWriter, channel};
use crate::exposure::is_exposed;
use crate::names::Resolver;
use crate::network::{Listener, Network};
use crate::port::MARK_CALLS;
#[cfg(feature = "tls")]
use crate::tls::{Dialled, begins_with_tls};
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
            self.dials += 1;
            #[cfg_attr(not(feature = "tls"), allow(unused_mut, reason = "for TLS"))]
            let mut wire = self.connect(address, limit).await?;
            #[cfg(feature = "tls")]
            if let Caller::TlsClient(tls) = &self.caller {
                let stream = tls.connect(address, join(wire.read, wire.write)).await?;
                return Ok(channel(stream, bytes_max));
            } else if let Caller::Host(Network::Tls(tls)) = &self.caller
                && tls.dial(&mut wire, address).await? == Dialled::Declined
            {
                wire = self.connect(address, limit).await?;
            }
            Ok(channel(join(wire.read, wire.write), bytes_max))
        })
    }

    async fn connect(&mut self, address: &str, limit: Duration) -> io::Result<Wire> {
        let resolver = &mut self.resolver;
        let dials = self.dials - 1;
        let Caller::Host(network) = &self.caller else {
            return Network::Sockets.dial(address, dials, resolver, limit).await;
        };
        let mut wire = network.dial(address, dials, resolver, limit).await?;
        send(&mut wire.write, &MARK_CALLS).await?;
        Ok(wire)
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

    /// Returns the address of this port if other machines may reach it.
    pub fn exposed_address(&self) -> Option<String> {
        match self.0.address() {
            Ok(address) => is_exposed(&address).then_some(address),
            Err(_) => Some("the port for clients".to_owned()),
        }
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
        mut self,
        tls: &crate::ServerTls,
        bytes_max: u32,
    ) -> io::Result<(ChannelReader, ChannelWriter)> {
        if tls.is_optional() && !begins_with_tls(&mut self.wire).await? {
            return Ok(channel(join(self.wire.read, self.wire.write), bytes_max));
        }
        let stream = tls.accept(join(self.wire.read, self.wire.write)).await?;
        Ok(channel(stream, bytes_max))
    }

    /// Checks the caller as a member is checked, and returns the channel.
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
