//! Accepting connections, with limits on their time and number.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::active_connections::Activation;
use crate::credentials::{self, Trust};
use crate::error::{HandshakeError, LinkError, Refusal};
use crate::events::TransportEvent;
use crate::frame::Lane;
use crate::handshake::{Hello, listen, refuse, welcome};
use crate::network::Listener;
#[cfg(feature = "tls")]
use crate::network::Network;
use crate::peer::Peer;
use crate::reader::Reader;
use crate::shared::Shared;
use crate::sync::lock;
use crate::wire::Wire;

/// Pause after the operating system could not accept a connection, for example because too many files were open.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until the transport stops.
pub(crate) async fn run(shared: Arc<Shared>, mut listener: Listener) {
    let mut pending = PendingHandshakes::new(shared.config.handshakes_max);
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stopping.cancelled() => return,
            () = shared.killed.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(wire) => {
                let slot = pending.enter(&shared.killed);
                shared
                    .readers
                    .spawn(on_connection(Arc::clone(&shared), wire, slot));
            }
            Err(error) => {
                shared.events.count(TransportEvent::AcceptFailed);
                tracing::debug!(%error, "cannot accept");
                tokio::select! {
                    () = sleep(ACCEPT_PAUSE) => {}
                    () = shared.killed.cancelled() => return,
                }
            }
        }
    }
}

/// Connections that have not finished the handshake.
///
/// At the limit, the oldest is closed: a healthy peer finishes quickly, so the oldest is the one most likely to be
/// stuck.
pub(crate) struct PendingHandshakes {
    most: usize,
    waiting: VecDeque<(CancellationToken, Weak<()>)>,
}

/// Place among the pending handshakes.
pub(crate) struct HandshakeSlot {
    /// Cancelled to make room for a newer connection.
    pub(crate) pushed_out: CancellationToken,
    _place: Arc<()>,
}

impl PendingHandshakes {
    pub(crate) const fn new(most: usize) -> Self {
        let waiting = VecDeque::new();
        Self { most, waiting }
    }

    pub(crate) fn enter(&mut self, killed: &CancellationToken) -> HandshakeSlot {
        self.waiting.retain(|(_, place)| place.strong_count() > 0);
        if self.waiting.len() >= self.most
            && let Some((oldest, _)) = self.waiting.pop_front()
        {
            oldest.cancel();
        }
        let (pushed_out, place) = (killed.child_token(), Arc::new(()));
        self.waiting
            .push_back((pushed_out.clone(), Arc::downgrade(&place)));
        HandshakeSlot {
            pushed_out,
            _place: place,
        }
    }
}

/// Peer whose handshake succeeded.
struct AcceptedPeer {
    guard: PeerGuard,
    hello: Hello,
    version: u8,
    activation: Activation,
    trust: Trust,
}

/// Guard for a connection of an identified peer. When the last one is dropped, an unlisted peer is removed.
struct PeerGuard {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
}

impl Drop for PeerGuard {
    fn drop(&mut self) {
        self.shared.on_left(&self.peer);
    }
}

async fn on_connection(shared: Arc<Shared>, mut wire: Wire, slot: HandshakeSlot) {
    let remote = wire.remote.clone();
    let welcomed = tokio::select! {
        biased;
        () = slot.pushed_out.cancelled() => {
            let killed = shared.killed.is_cancelled();
            Err(if killed { LinkError::Unwanted } else { HandshakeError::Crowded.into() })
        }
        receipt = timeout(shared.config.timing.handshake_timeout, receive(&shared, &mut wire)) => {
            receipt.unwrap_or(Err(HandshakeError::Timeout)).map_err(LinkError::from)
        }
    };
    drop(slot);
    match welcomed {
        Ok(accepted_peer) => serve(shared, wire, accepted_peer).await,
        Err(error) => {
            if let Some(why) = error.mismatch() {
                // The port differs with each attempt.
                let host = remote.rsplit_once(':').map_or(&*remote, |(host, _)| host);
                shared
                    .refusals
                    .note(format!("no link from a host at {host}: {why}"));
            }
            shared.events.on_end(&format_args!("from {remote}"), &error);
        }
    }
}

/// Performs the handshake.
///
/// The connection becomes the active one before the peer is told so. By then, the connections that it replaces have
/// ended.
async fn receive(shared: &Arc<Shared>, wire: &mut Wire) -> Result<AcceptedPeer, HandshakeError> {
    let config = &shared.config;
    let remote = wire.remote.clone();
    #[cfg(feature = "tls")]
    if let Network::Tls(tls) = &shared.network {
        tls.accept(wire).await?;
    }
    let heard = listen(&mut wire.joined(), config).await;
    #[cfg(feature = "tls")]
    if let Err(HandshakeError::Tls(_)) = heard {
        crate::tls::decline(wire).await;
    }
    let (hello, version, address) = heard?;
    let address = reachable(address, &remote);
    let mut stream = wire.joined();
    let trust = credentials::accept(&mut stream, &hello, &address, shared, version).await?;
    let guard = match shared.peer_or_stranger(hello.from, &address) {
        Ok(peer) => PeerGuard {
            shared: Arc::clone(shared),
            peer,
        },
        Err(error) => {
            refuse(&mut stream, &hello, config, Refusal::UnknownMember).await?;
            return Err(error);
        }
    };
    let admitted = lock(&guard.peer.connections).admit(&hello, &guard.peer.gone);
    let activation = match admitted {
        Ok(activation) => activation,
        Err((refusal, error)) => {
            refuse(&mut stream, &hello, config, refusal).await?;
            return Err(error);
        }
    };
    for left in &activation.before {
        tokio::select! {
            () = left.cancelled() => {}
            () = activation.cancel.cancelled() => return Err(HandshakeError::Overtaken),
        }
    }
    welcome(&mut stream, &hello, config, version).await?;
    Ok(AcceptedPeer {
        guard,
        hello,
        version,
        activation,
        trust,
    })
}

/// Returns the address to dial for a peer that announces `address` and connects from `remote`.
///
/// A peer that listens on all interfaces is dialled at the host from which it connects.
fn reachable(address: String, remote: &str) -> String {
    match (address.parse(), remote.parse::<SocketAddr>()) {
        (Ok(SocketAddr::V4(told)), Ok(remote)) if told.ip().is_unspecified() => {
            SocketAddr::new(remote.ip(), told.port()).to_string()
        }
        (Ok(SocketAddr::V6(told)), Ok(remote)) if told.ip().is_unspecified() => {
            SocketAddr::new(remote.ip(), told.port()).to_string()
        }
        _ => address,
    }
}

async fn serve(shared: Arc<Shared>, wire: Wire, accepted_peer: AcceptedPeer) {
    let AcceptedPeer {
        guard,
        hello,
        version,
        activation,
        trust,
    } = accepted_peer;
    let (lane, peer) = (hello.lane, Arc::clone(&guard.peer));
    shared.events.count(TransportEvent::Welcomed);
    tracing::info!(peer = %peer.id, %lane, life = %hello.life, "welcomed");
    for lane in Lane::ALL {
        peer.lane(lane).seen.notify_one();
    }
    let connect = peer
        .lane(lane)
        .incoming
        .on_connected(hello.incarnation, hello.life);
    let mut reader = Reader::new(
        Arc::clone(&shared),
        Arc::clone(&peer),
        &hello,
        version,
        wire,
    );
    let error = tokio::select! {
        biased;
        () = trust.withdrawn.cancelled() => LinkError::Replaced,
        error = reader.run(&activation.cancel) => error,
    };
    // Released only now, because nothing more is delivered from this connection.
    drop((reader, activation));
    peer.lane(lane).incoming.on_lost(connect, &error);
    drop(guard);
    shared
        .events
        .on_end(&format_args!("from {} {lane}", peer.id), &error);
}
