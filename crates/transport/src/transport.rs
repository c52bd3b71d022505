//! Handle to a transport.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use crate::BoxFuture;
use crate::accept;
use crate::config::TransportConfig;
use crate::error::{BindError, SendError};
use crate::events::TransportEvent;
use crate::faults::{Faults, TrafficDirection};
use crate::frame::{ConnectionId, Frame, Lane};
use crate::incoming::Incoming;
use crate::memory::MemoryNetwork;
use crate::network::Network;
use crate::outbox::Writer;
use crate::peer::LaneStatus;
use crate::port::{Port, PortUser};
use crate::shared::Shared;
use crate::sink::Sink;
use crate::verifier::{CredentialVerifier, SameCluster, Verdict};

/// Connections of a member to all others.
///
/// Clones are cheap. Dropping the last one without [`Transport::shutdown`] closes all connections at once, and queued
/// frames are lost.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    address: Arc<str>,
    _killer: Arc<DropGuard>,
}

impl Transport {
    /// Listens on `config.listen`, starts to dial the peers, and queues received payloads in [`Incoming`].
    ///
    /// It accepts peers with the same [cluster number](TransportConfig::cluster).
    ///
    /// Must be called within a tokio runtime of either flavour, with time and I/O enabled.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind(config: TransportConfig) -> Result<(Self, Incoming), BindError> {
        let (incoming, inbox) = Incoming::new(&config);
        let transport = Self::bind_with(config, inbox).await?;
        Ok((transport, incoming))
    }

    /// Starts a transport as [`Transport::bind`] does, but passes received payloads to `sink`, in the tasks that read
    /// them.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind_with(
        config: TransportConfig,
        sink: Arc<dyn Sink>,
    ) -> Result<Self, BindError> {
        let verifier = Arc::new(SameCluster::new(config.cluster));
        Self::bind_with_verifier(config, sink, verifier).await
    }

    /// Starts a transport as [`Transport::bind_with`] does, but lets `verifier` decide which peers
    /// are accepted.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind_with_verifier(
        config: TransportConfig,
        sink: Arc<dyn Sink>,
        verifier: Arc<dyn CredentialVerifier>,
    ) -> Result<Self, BindError> {
        Self::start(config, None, sink, verifier).await
    }

    pub(crate) fn start(
        mut config: TransportConfig,
        port: Option<(Port, PortUser)>,
        sink: Arc<dyn Sink>,
        verifier: Arc<dyn CredentialVerifier>,
    ) -> BoxFuture<'static, Result<Self, BindError>> {
        Box::pin(async move {
            config.check()?;
            let (listener, address) = match &port {
                Some((port, user)) => (port.listener(*user), port.address().to_owned()),
                None => config.network.open(&config.listen).await?,
            };
            let address: Arc<str> = address.into();
            let peers = config.peers.clone();
            if config.advertise.is_empty() {
                address.as_ref().clone_into(&mut config.advertise);
                config.check_advertise()?;
            }
            let shared = Arc::new(Shared::new(config, port, sink, verifier));
            shared
                .readers
                .spawn(accept::run(Arc::clone(&shared), listener));
            for (id, address) in peers {
                shared.set_peer(id, address);
            }
            let killer = Arc::new(shared.killed.clone().drop_guard());
            Ok(Self {
                shared,
                address,
                _killer: killer,
            })
        })
    }

    /// Sends `frame` to `to`. Never waits, neither for the peer nor for other senders.
    ///
    /// An accepted frame may still be lost with its connection. Within a lane, frames arrive in order and at most once.
    ///
    /// If the lane is idle, this call writes a small frame itself. Otherwise the lane's task writes it together with
    /// others, which needs the runtime to run.
    ///
    /// # Errors
    /// [`SendError`]. The frame is lost.
    pub fn send(&self, to: NodeId, frame: Frame) -> Result<(), SendError> {
        self.send_by(to, frame, None, Writer::Any)
    }

    /// Sends `frame` as [`Self::send`] does, but only over `connection`.
    ///
    /// A frame whose content depends on who is at the other end never reaches a later process of the peer.
    ///
    /// # Errors
    /// [`SendError::NotConnected`] if there is another connection by now.
    pub fn send_over(
        &self,
        connection: ConnectionId,
        to: NodeId,
        frame: Frame,
    ) -> Result<(), SendError> {
        self.send_by(to, frame, Some(connection), Writer::Any)
    }

    /// Queues `frame` as [`Self::send_over`] does, but leaves it to [`Self::flush_all`], which the caller has to call soon. So
    /// the frames of many senders share a system call.
    ///
    /// # Errors
    /// As there.
    pub fn queue(
        &self,
        connection: ConnectionId,
        to: NodeId,
        frame: Frame,
    ) -> Result<(), SendError> {
        self.send_by(to, frame, Some(connection), Writer::Flush)
    }

    /// Calls [`Self::flush`] for every lane in which frames wait.
    pub fn flush_all(&self) {
        for peer in self.shared.peers() {
            let outboxes = Lane::ALL.map(|lane| &peer.lane(lane).outbox);
            for outbox in outboxes.into_iter().filter(|outbox| outbox.is_writing()) {
                outbox.flush();
            }
        }
    }

    /// Writes the frames that wait in this lane on the caller's thread, as far as the connection takes them. Never waits.
    ///
    /// The lane's task does this by itself. This call is for a thread that has to send while that task cannot run.
    pub fn flush(&self, to: NodeId, lane: Lane) {
        if let Some(peer) = self.shared.peer(to) {
            peer.lane(lane).outbox.flush();
        }
    }

    fn send_by(
        &self,
        to: NodeId,
        frame: Frame,
        only: Option<ConnectionId>,
        writer: Writer,
    ) -> Result<(), SendError> {
        let Some(peer) = self.shared.peer(to) else {
            return Err(SendError::NoSuchPeer(to));
        };
        let passage = self.shared.faults.passage(to, TrafficDirection::Out);
        peer.lane(frame.lane)
            .outbox
            .send(frame, only, passage, writer)
    }

    /// Adds the peer `id` at `address`, or changes its address, which drops the frames queued for the old one.
    ///
    /// With an empty address, the peer is dialled at the address that it announces, once it has connected.
    pub fn set_peer(&self, id: NodeId, address: impl Into<String>) {
        self.shared.set_peer(id, address.into());
    }

    /// Sets a second address of a listed peer. It is dialled in turn with the first, until one of
    /// them answers.
    pub fn set_second_address(&self, id: NodeId, address: impl Into<String>) {
        if let Some(peer) = self.shared.peer(id) {
            peer.readdress(|all| all.set_second(address.into()));
        }
    }

    /// Adds the peer `id`, or replaces all its addresses. They are dialled in turn, until one of them answers. An empty one
    /// stands for the address that the peer announces.
    ///
    /// A connection stays as long as its address is among them, unless the first one is new.
    pub fn set_addresses(&self, id: NodeId, addresses: Vec<String>) {
        self.shared.list_peer(id, |all| all.set_all(addresses));
    }

    /// Carries out a decision that the [`CredentialVerifier`] makes without a peer.
    /// Blocks until its other calls have returned.
    pub fn verify(&self, decide: impl FnOnce() -> Verdict) {
        self.shared.verify(None, decide);
    }

    /// Removes a peer and closes its connections in both directions. Queued frames are lost.
    pub fn remove_peer(&self, id: NodeId) {
        self.shared.remove_peer(id);
    }

    /// Returns the address on which this member listens. Port 0 is replaced by the actual port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the state of every lane of every peer.
    pub fn links(&self) -> Vec<LaneStatus> {
        self.shared
            .peers()
            .iter()
            .flat_map(|peer| peer.status())
            .collect()
    }

    /// Describes up to 16 handshakes that keep failing because of a certificate, a version or a
    /// [refusal](Verdict::refusal) of the verifier. Each is listed until 3 s after its last attempt.
    pub fn refusals(&self) -> Vec<String> {
        self.shared.refusals.lasting()
    }

    /// Returns `true` if the connection to `peer` on `lane` is open.
    pub fn is_connected(&self, peer: NodeId, lane: Lane) -> bool {
        self.shared
            .peer(peer)
            .is_some_and(|peer| peer.lane(lane).outbox.is_open())
    }

    /// Returns the connection to `peer` on `lane`, or the last one.
    pub fn connection(&self, peer: NodeId, lane: Lane) -> ConnectionId {
        let peer = self.shared.peer(peer);
        peer.map_or_else(ConnectionId::default, |peer| {
            peer.lane(lane).outbox.connection()
        })
    }

    /// Returns the number of times that `event` has happened.
    pub fn count(&self, event: TransportEvent) -> u64 {
        self.shared.events.get(event)
    }

    /// Returns the handle for injecting faults into the links of this member.
    pub fn faults(&self) -> &Faults {
        &self.shared.faults
    }

    /// Stops the transport: rejects new frames, writes the queued ones, and closes all connections in order. Returns
    /// the number of lost frames.
    ///
    /// After `within`, the remaining connections are closed at once. Payloads that arrive meanwhile are still
    /// delivered. Further calls, also on clones, wait for the same end.
    pub async fn shutdown(&self, within: Duration) -> u64 {
        let before = self.frames_lost();
        self.shared.stop();
        self.shared.links.close();
        self.shared.readers.close();
        // After a timeout, the next step ends the rest.
        let _ = timeout(within, self.shared.links.wait()).await;
        self.shared.killed.cancel();
        self.shared.links.wait().await;
        self.shared.readers.wait().await;
        self.shared.sink.on_stop();
        self.frames_lost().saturating_sub(before)
    }

    fn frames_lost(&self) -> u64 {
        self.links().iter().map(|link| link.frames_lost).sum()
    }
}

impl MemoryNetwork {
    /// Starts a transport in this network as [`Transport::bind`] does, under the name `config.listen`.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind(&self, config: TransportConfig) -> Result<(Transport, Incoming), BindError> {
        Transport::bind(self.named(config)).await
    }

    /// Starts a transport in this network as [`Transport::bind_with`] does, under the name `config.listen`.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind_with(
        &self,
        config: TransportConfig,
        sink: Arc<dyn Sink>,
    ) -> Result<Transport, BindError> {
        Transport::bind_with(self.named(config), sink).await
    }

    fn named(&self, config: TransportConfig) -> TransportConfig {
        let network = Network::Memory(self.clone());
        TransportConfig { network, ..config }
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("node", &self.shared.config.node)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
