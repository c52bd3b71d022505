//! The list of peers: configured ones, and unlisted members of the same cluster.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::NodeId;

use crate::active_connections::ActiveConnections;
use crate::addresses::Addresses;
use crate::error::HandshakeError;
use crate::frame::Lane;
use crate::link;
use crate::peer::Peer;
use crate::shared::Shared;
use crate::sync::lock;

/// Maximum number of former peers whose runs and dials are remembered.
const FORMER_PEERS_MAX: usize = 1024;

impl Shared {
    /// Adds a peer, or changes the address of a known one. Ignores this member itself.
    pub(crate) fn set_peer(self: &Arc<Self>, id: NodeId, address: String) {
        self.list_peer(id, |all| all.set_first(address));
    }

    /// Lists a peer, and changes its addresses. Ignores this member itself.
    pub(crate) fn list_peer(self: &Arc<Self>, id: NodeId, change: impl FnOnce(&mut Addresses)) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        if id == self.config.node || self.stopping.is_cancelled() {
            return;
        }
        let found = peers.binary_search_by_key(&id, |peer| peer.id);
        let at = found.unwrap_or_else(|at| {
            peers.insert(at, self.begin(id));
            at
        });
        peers[at].stranger.store(false, Ordering::Relaxed);
        peers[at].readdress(change);
    }

    /// Returns the peer that connects from `address`. An unlisted one is added if there is room.
    pub(crate) fn peer_or_stranger(
        self: &Arc<Self>,
        id: NodeId,
        address: &str,
    ) -> Result<Arc<Peer>, HandshakeError> {
        if let Some(peer) = self.peer(id) {
            peer.on_told(address);
            return Ok(peer);
        }
        let refused = Err(HandshakeError::UnknownMember(id));
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        let at = match peers.binary_search_by_key(&id, |peer| peer.id) {
            Ok(at) => return Ok(Arc::clone(&peers[at])),
            Err(at) => at,
        };
        let strangers = peers.iter().filter(|peer| peer.is_stranger()).count();
        if strangers >= self.config.strangers_max || self.stopping.is_cancelled() {
            return refused;
        }
        let peer = self.begin(id);
        peer.stranger.store(true, Ordering::Relaxed);
        peer.on_told(address);
        peers.insert(at, Arc::clone(&peer));
        Ok(peer)
    }

    /// Creates a peer and starts to dial it.
    fn begin(self: &Arc<Self>, id: NodeId) -> Arc<Peer> {
        let gone = self.killed.child_token();
        let peer = Peer::new(id, &self.config, gone, self.connections_of(id));
        let peer = Arc::new(peer);
        for lane in Lane::ALL {
            let dice = lock(&self.dice).fork();
            let task = link::keep(Arc::clone(self), Arc::clone(&peer), lane, dice);
            self.links.spawn(task);
        }
        peer
    }

    fn connections_of(&self, id: NodeId) -> Arc<Mutex<ActiveConnections>> {
        let mut connections = lock(&self.connections);
        if connections.len() > FORMER_PEERS_MAX {
            // Current peers hold a reference to theirs.
            connections.retain(|_, connections| Arc::strong_count(connections) > 1);
        }
        Arc::clone(connections.entry(id).or_default())
    }

    /// Removes an unlisted peer when its last connection has ended.
    pub(crate) fn on_left(&self, peer: &Arc<Peer>) {
        if !peer.is_stranger() {
            return;
        }
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        // Checked under the lock, because the peer may have been listed, or have connected again.
        if peer.is_stranger() && !peer.comes_in() {
            peers.retain(|other| !Arc::ptr_eq(other, peer));
            peer.gone.cancel();
        }
    }

    pub(crate) fn remove_peer(&self, id: NodeId) {
        let mut peers = self.peers.write().unwrap_or_else(PoisonError::into_inner);
        if let Ok(at) = peers.binary_search_by_key(&id, |peer| peer.id) {
            peers.remove(at).gone.cancel();
        }
    }
}
