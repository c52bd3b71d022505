//! Transport of framed messages between the members of a cluster, on tokio.
//!
//! It carries payloads between members that know each other by id, and does not interpret them. It guarantees what a
//! consensus protocol needs: a payload arrives completely or not at all, in order within its lane, and never twice. It
//! may be lost. A sender that is faster than its peer gets an error at once.
//!
//! ```
//! use std::time::Duration;
//!
//! use quorate_core::{ClusterId, NodeId};
//! use quorate_transport::{Frame, Lane, SendError, Transport, TransportConfig};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = ClusterId(7);
//! let (one, two) = (NodeId(1), NodeId(2));
//! let (a, _) = Transport::bind(TransportConfig::new(cluster, one, "127.0.0.1:0")).await?;
//! let (b, mut incoming) = Transport::bind(TransportConfig::new(cluster, two, "127.0.0.1:0")).await?;
//! a.set_peer(two, b.address());
//! b.set_peer(one, a.address());
//!
//! let body = vec![0xab; 4096];
//! let frame = Frame::new(Lane::Bulk, &b"append"[..]).with_body(body);
//! // No connection yet? Then the frame is lost, and `send` says so instead of waiting.
//! while a.send(two, frame.clone()) == Err(SendError::NotConnected) {
//!     tokio::time::sleep(Duration::from_millis(1)).await;
//! }
//!
//! let received = incoming.recv().await.ok_or("stopped")?;
//! assert_eq!(received.from, one);
//! assert_eq!(&received.payload[..6], b"append");
//! assert_eq!(received.payload.len(), 6 + 4096);
//!
//! let lost = a.shutdown(Duration::from_secs(1)).await;
//! assert_eq!(lost, 0);
//! # Ok(())
//! # }
//! ```
//!
//! # Design
//! - **One connection for each ordered pair and [`Lane`].** A member writes only to connections that it dialled, and
//!   reads only from those it accepted. So two connections that cross need no tie-break. The lanes are separate
//!   connections: a heartbeat never waits behind a snapshot, neither in this process nor in the kernel. This costs four
//!   sockets for each pair.
//! - **Bounded queues.** Each peer and lane has a send queue, limited in frames and bytes ([`SendError::Full`]). If
//!   [`Incoming`] or a [`Sink`] is full, the socket is not read, and the sender's queue fills. The size of a frame is
//!   checked before memory is allocated, and the number of pending handshakes is limited.
//! - **No copies of large payloads.** They are written from, and read into, shared buffers. Small frames are combined
//!   into few system calls.
//! - **Low latency.** [`Transport::send`] writes a small frame itself if the lane is idle.
//! - **Credentials.** A [`CredentialVerifier`] can refuse a peer, for example one that comes back
//!   without its disk.
//! - **Unlisted peers.** Up to [`TransportConfig::strangers_max`] members of the cluster may connect without being
//!   among the peers.
//! - **Restarts.** No frame from an earlier run of a peer is delivered after one from a later run ([`Received::life`]).
//! - **Tests.** [`Faults`] injects faults, and [`MemoryNetwork`] replaces the sockets. With [`MemoryNetwork::direct`],
//!   [`Transport::send`] calls the receiver's [`Sink`].
//!
//! The transport does not resend. By default, it neither encrypts nor authenticates, so it listens
//! only on loopback. With the feature `tls`, `Network::Tls` requires a secret or a certificate on
//! both sides.
//!
//! `crates/transport/FORMAT.md` describes the handshake and the frames byte by byte.
#![forbid(unsafe_code)]
// `clippy.toml` lists the ways around the seams of the simulation.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod accept;
mod active_connections;
mod addresses;
mod blocking;
mod calls;
mod channel;
#[cfg(feature = "tls")]
mod client_tls;
mod codec;
mod config;
mod credentials;
mod direct_delivery;
mod error;
mod events;
mod exposure;
mod faults;
mod frame;
mod handshake;
mod incoming;
mod link;
mod memory;
mod names;
mod network;
mod outbox;
mod peer;
mod peers;
mod port;
#[cfg(feature = "tls")]
mod private_file;
#[cfg(feature = "tls")]
mod provider;
#[cfg(feature = "tls")]
mod raw_keys;
mod reader;
mod receiving_end;
mod refusals;
#[cfg(feature = "tls")]
mod reload;
#[cfg(feature = "tls")]
mod secret;
mod segments;
mod shared;
#[cfg(feature = "turmoil")]
mod simulated;
mod sink;
#[cfg(test)]
mod stream_tests;
mod sync;
#[cfg(feature = "tls")]
mod tls;
mod transport;
mod verifier;
mod wire;

#[doc(hidden)]
pub use calls::{Caller, ChannelDialler, ClientListener, IncomingCall};
pub use channel::{ChannelReader, ChannelWriter, channel};
#[cfg(feature = "tls")]
pub use client_tls::ClientTls;
pub use codec::{Arrived, DecodeError, FrameDecoder, FrameError, HEADER_BYTES};
pub use config::{ConfigError, LaneLimits, Timing, TransportConfig, VERSIONS, Versions};
pub use error::{BindError, HandshakeError, LinkError, Refusal, SendError};
pub use events::TransportEvent;
#[doc(hidden)]
pub use exposure::{is_exposed, is_loopback, names_loopback};
pub use faults::{Faults, LinkFault, TrafficDirection};
pub use frame::{ConnectionId, Frame, Lane, Received};
pub use incoming::Incoming;
pub use memory::MemoryNetwork;
#[doc(hidden)]
pub use names::{Resolver, check_loopback};
pub use network::Network;
pub use peer::{ConnectionStatus, LaneStatus};
pub use port::{Dialer, Port, PortUser};
#[cfg(feature = "tls")]
pub use reload::Expiry;
#[cfg(feature = "tls")]
pub use secret::Secret;
#[cfg(feature = "turmoil")]
#[doc(hidden)]
pub use simulated::{Firewall, OpenSockets};
pub use sink::Sink;
#[cfg(feature = "tls")]
pub use tls::{PeerTls, ServerTls, TlsError, TlsFiles, client_config};
pub use transport::Transport;
pub use verifier::{CredentialVerifier, Encounter, Verdict};

// The example in the README runs as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Future that is compiled here. That of an `async fn` is compiled in each crate that awaits it.
type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
