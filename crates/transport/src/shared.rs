//! State shared by all tasks of a transport.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use quorate_core::{NodeId, Rng};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Span;

use crate::active_connections::ActiveConnections;
use crate::config::TransportConfig;
use crate::credentials::Renewals;
use crate::events::Events;
use crate::faults::Faults;
use crate::frame::Lane;
use crate::network::Network;
use crate::peer::Peer;
use crate::port::{Port, PortUser};
use crate::refusals::Refusals;
use crate::sink::Sink;
use crate::verifier::CredentialVerifier;

pub(crate) struct Shared {
    pub(crate) config: TransportConfig,
    pub(crate) network: Network,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) verifier: Arc<dyn CredentialVerifier>,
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
}

impl Shared {
    pub(crate) fn new(
        config: TransportConfig,
        port: Option<(Port, PortUser)>,
        sink: Arc<dyn Sink>,
        verifier: Arc<dyn CredentialVerifier>,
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
            config,
        }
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
