//! State shared by all tasks of a transport.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use quorate_core::{NodeId, Rng};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Span;

use crate::active_connections::ActiveConnections;
use crate::config::{TransportConfig, Versions};
use crate::credentials::Renewals;
use crate::error::HandshakeError;
use crate::events::Events;
use crate::faults::Faults;
use crate::frame::Lane;
use crate::network::Network;
use crate::peer::Peer;
use crate::peer_verifier::PeerVerifier;
use crate::port::{Port, PortUser};
use crate::refusals::Refusals;
use crate::sink::Sink;

pub(crate) struct Shared {
    pub(crate) config: TransportConfig,
    pub(crate) network: Network,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) verifier: Arc<dyn PeerVerifier>,
    pub(crate) renewals: Renewals,
    pub(crate) faults: Arc<Faults>,
    /// `None` unless the transport shares its address with another one.
    pub(crate) port: Option<(Port, PortUser)>,
    pub(crate) events: Events,
    pub(crate) refusals: Refusals,
    /// Tracing span in which the transport was created.
    pub(crate) span: Span,
    /// Cancelled when the transport starts to stop. Queued frames are still written.
    pub(crate) stopping: CancellationToken,
    /// Cancelled to end everything at once.
    pub(crate) killed: CancellationToken,
    /// Tasks that write.
    pub(crate) links: TaskTracker,
    /// Tasks that listen and read.
    pub(crate) readers: TaskTracker,
    /// Number of all dials. A peer that was removed and added again still knows the number of its last connection.
    pub(crate) dials: std::sync::atomic::AtomicU64,
    /// Peers, ordered by id.
    pub(crate) peers: RwLock<Vec<Arc<Peer>>>,
    /// Active connections by peer id.
    ///
    /// They outlive their peers, so that a peer that is removed and added again cannot go back to an earlier run.
    pub(crate) connections: Mutex<BTreeMap<NodeId, Arc<Mutex<ActiveConnections>>>>,
    pub(crate) dice: Mutex<Rng>,
    /// Oldest wire version that peers may speak, at least that of the config.
    oldest: AtomicU8,
}

impl Shared {
    pub(crate) fn new(
        config: TransportConfig,
        port: Option<(Port, PortUser)>,
        (sink, verifier): (Arc<dyn Sink>, Arc<dyn PeerVerifier>),
    ) -> Self {
        let mut dice = Rng::new(config.seed);
        let faults = Arc::new(Faults::new(dice.next()));
        Self {
            network: config.network.clone(),
            sink,
            verifier,
            renewals: Renewals::default(),
            faults: port.as_ref().map_or(faults, |(port, _)| port.faults()),
            port,
            events: Events::new(),
            refusals: Refusals::default(),
            span: Span::current(),
            stopping: CancellationToken::new(),
            killed: CancellationToken::new(),
            dials: std::sync::atomic::AtomicU64::new(0),
            links: TaskTracker::new(),
            readers: TaskTracker::new(),
            peers: RwLock::default(),
            connections: Mutex::default(),
            dice: Mutex::new(dice),
            oldest: AtomicU8::new(config.versions.oldest),
            config,
        }
    }

    /// Refuses peers that speak only older wire versions, and ends connections to them.
    pub(crate) fn require_version(&self, version: u8) {
        self.oldest.fetch_max(version, Ordering::Relaxed);
    }

    /// Checks the version that was agreed on with a peer.
    pub(crate) fn check_version(&self, version: u8) -> Result<(), HandshakeError> {
        if version >= self.oldest.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (oldest, newest) = (version, version);
        let theirs = Versions { oldest, newest };
        Err(HandshakeError::Version { theirs })
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Arc<Peer>> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        let at = peers.binary_search_by_key(&id, |peer| peer.id).ok()?;
        Some(Arc::clone(&peers[at]))
    }

    pub(crate) fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Stops all peers. A peer that is added concurrently is either stopped here or never started.
    pub(crate) fn stop(&self) {
        let peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        for peer in peers.iter() {
            for lane in Lane::ALL {
                peer.lane(lane).outbox.stop();
            }
        }
        self.stopping.cancel();
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.sink.on_stop();
    }
}
