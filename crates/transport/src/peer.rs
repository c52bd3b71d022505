//! State of another member: its address, and the connections in both directions.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Incarnation, Life, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::active_connections::ActiveConnections;
use crate::addresses::Addresses;
use crate::config::TransportConfig;
use crate::error::LinkError;
use crate::frame::Lane;
use crate::outbox::Outbox;
use crate::sync::lock;

#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) addresses: watch::Sender<Addresses>,
    /// Set if the peer is unlisted. It is then removed when it disconnects.
    pub(crate) stranger: AtomicBool,
    /// Cancelled when the peer is removed or the transport ends.
    pub(crate) gone: CancellationToken,
    pub(crate) connections: Arc<Mutex<ActiveConnections>>,
    lanes: [PeerLane; 2],
}

#[derive(Debug)]
pub(crate) struct PeerLane {
    pub(crate) outbox: Outbox,
    pub(crate) outgoing: End,
    pub(crate) incoming: End,
    /// Notified when the peer connects, so that it is dialled without further delay.
    pub(crate) seen: Notify,
    pub(crate) dials: AtomicU64,
    pub(crate) received: Received,
}

#[derive(Debug, Default)]
pub(crate) struct Received {
    pub(crate) frames: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) faulted: AtomicU64,
}

impl Peer {
    pub(crate) fn new(
        id: NodeId,
        config: &TransportConfig,
        gone: CancellationToken,
        connections: Arc<Mutex<ActiveConnections>>,
    ) -> Self {
        let lanes = Lane::ALL.map(|lane| PeerLane {
            outbox: Outbox::new(lane, *config.limits(lane), config.timing.direct_gap),
            outgoing: End::default(),
            incoming: End::default(),
            seen: Notify::new(),
            dials: AtomicU64::new(0),
            received: Received::default(),
        });
        Self {
            id,
            stranger: AtomicBool::new(false),
            addresses: watch::Sender::new(Addresses::new()),
            gone,
            connections,
            lanes,
        }
    }

    pub(crate) fn lane(&self, lane: Lane) -> &PeerLane {
        &self.lanes[lane.index()]
    }

    /// Changes the addresses, and wakes the links if they have to dial others.
    pub(crate) fn readdress(&self, change: impl FnOnce(&mut Addresses)) {
        self.addresses.send_if_modified(|addresses| {
            let before = addresses.all();
            change(addresses);
            addresses.all() != before
        });
    }

    /// Notes the address that the peer announces.
    pub(crate) fn on_told(&self, address: &str) {
        self.readdress(|addresses| addresses.on_told(address));
    }

    pub(crate) fn is_stranger(&self) -> bool {
        self.stranger.load(Ordering::Relaxed)
    }

    /// Returns `true` if the peer has an open connection to this member.
    pub(crate) fn comes_in(&self) -> bool {
        Lane::ALL
            .iter()
            .any(|lane| self.lane(*lane).incoming.is_connected())
    }

    /// Returns the status of both lanes.
    pub(crate) fn status(&self) -> impl Iterator<Item = LaneStatus> {
        Lane::ALL.into_iter().map(|lane| {
            let state = self.lane(lane);
            let tally = state.outbox.tally();
            LaneStatus {
                peer: self.id,
                lane,
                stranger: self.is_stranger(),
                address: self.addresses.borrow().get(0).unwrap_or_default(),
                outgoing: state.outgoing.status(),
                incoming: state.incoming.status(),
                frames_waiting: tally.frames_waiting,
                bytes_waiting: tally.bytes_waiting,
                frames_sent: tally.frames_sent,
                bytes_sent: tally.bytes_sent,
                frames_lost: tally.frames_lost,
                frames_received: state.received.frames.load(Ordering::Relaxed),
                bytes_received: state.received.bytes.load(Ordering::Relaxed),
                frames_faulted: tally.frames_faulted
                    + state.received.faulted.load(Ordering::Relaxed),
            }
        })
    }
}

/// One direction of a lane, across all its connections.
#[derive(Debug, Default)]
pub(crate) struct End(Mutex<EndState>);

#[derive(Debug, Default)]
struct EndState {
    connects: u64,
    current: Option<(Instant, Incarnation, Life)>,
    last_error: Option<LinkError>,
}

impl End {
    /// Notes a new connection, and returns its number for [`End::on_lost`].
    pub(crate) fn on_connected(&self, incarnation: Incarnation, life: Life) -> u64 {
        let mut state = lock(&self.0);
        state.connects += 1;
        state.current = Some((Instant::now(), incarnation, life));
        state.connects
    }

    /// Notes the end of a connection. A later one may be open already.
    pub(crate) fn on_lost(&self, connect: u64, error: &LinkError) {
        let mut state = lock(&self.0);
        if state.connects == connect {
            state.current = None;
        }
        state.last_error = Some(error.clone());
    }

    /// Notes a failed attempt. Returns `true` if the error differs from the last one.
    pub(crate) fn on_failed(&self, error: &LinkError) -> bool {
        let mut state = lock(&self.0);
        state.last_error.replace(error.clone()).as_ref() != Some(error)
    }

    /// Returns the start number of the process at the other end.
    pub(crate) fn life(&self) -> Option<Life> {
        lock(&self.0).current.map(|(_, _, life)| life)
    }

    fn is_connected(&self) -> bool {
        lock(&self.0).current.is_some()
    }

    fn status(&self) -> ConnectionStatus {
        let state = lock(&self.0);
        ConnectionStatus {
            connected_for: state.current.map(|(since, _, _)| since.elapsed()),
            incarnation: state.current.map(|(_, incarnation, _)| incarnation),
            life: state.current.map(|(_, _, life)| life),
            connects: state.connects,
            last_error: state.last_error.clone(),
        }
    }
}

/// Status of one lane to and from one peer. Counters start when the peer is added.
#[derive(Clone, Debug)]
pub struct LaneStatus {
    /// Id of the peer.
    pub peer: NodeId,
    /// The lane.
    pub lane: Lane,
    /// `true` if the peer is unlisted.
    pub stranger: bool,
    /// Address to dial. Empty if unknown.
    pub address: String,
    /// Connection that this member dialled.
    pub outgoing: ConnectionStatus,
    /// Connection that the peer dialled.
    pub incoming: ConnectionStatus,
    /// Frames that wait to be written.
    pub frames_waiting: usize,
    /// Bytes that wait to be written, headers included.
    pub bytes_waiting: usize,
    /// Frames written completely to the socket. They may still be lost.
    pub frames_sent: u64,
    /// Bytes written to the socket, headers and keepalives included.
    pub bytes_sent: u64,
    /// Frames rejected by [`Transport::send`](crate::Transport::send), or waiting when a connection ended.
    pub frames_lost: u64,
    /// Received payloads.
    pub frames_received: u64,
    /// Received payload bytes.
    pub bytes_received: u64,
    /// Payloads dropped by a [`LinkFault`](crate::LinkFault) on this side, in both directions.
    pub frames_faulted: u64,
}

/// Status of one direction of a lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStatus {
    /// Age of the connection. `None` if there is none.
    pub connected_for: Option<Duration>,
    /// Disk id of the peer.
    pub incarnation: Option<Incarnation>,
    /// Start number of the peer.
    pub life: Option<Life>,
    /// Number of connections so far.
    pub connects: u64,
    /// Reason for the end of the last connection, or for the failure of the last attempt.
    pub last_error: Option<LinkError>,
}
