//! Verification of peers beyond the fields of their handshake.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_core::{ClusterId, Life, NodeId};

/// Verifies peers by credentials of its own format.
///
/// The transport does not compare cluster numbers itself, so the credentials have to show to which
/// cluster a peer belongs. The methods may block. The transport calls one at a time.
pub trait CredentialVerifier: Send + Sync {
    /// Returns the credentials of this member, at most 256 KiB. `answering` is as in [`Encounter`].
    fn show(&self, answering: Option<Life>) -> Bytes;

    /// Judges the credentials of a start of a peer: in the handshake, and whenever they change. No
    /// later frame of the connection is delivered before this returns.
    fn check(&self, peer: Encounter, credentials: &[u8]) -> Verdict;
}

/// Process whose credentials have arrived.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Encounter {
    /// Id of the peer.
    pub id: NodeId,
    /// Its start number.
    pub life: Life,
    /// `true` if it has dialled this member.
    pub is_incoming: bool,
    /// Start number of the process that is connected to this member under that id.
    pub answering: Option<Life>,
}

/// Decision of a [`CredentialVerifier`]. The default refuses the peer and changes nothing.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Verdict {
    /// `true` if the peer is accepted.
    pub accepted: bool,
    /// New credentials of this member. Every peer gets them before any frame that is sent later.
    pub renewed: Option<Bytes>,
    /// Peers whose present connections carry no further frame.
    pub disconnect: Vec<NodeId>,
    /// Reason for which either side refuses the other, for
    /// [`Transport::refusals`](crate::Transport::refusals).
    pub refusal: Option<String>,
}

/// Verifier of a transport that was given none. It accepts every peer with the same cluster number.
pub(crate) struct SameCluster {
    cluster: ClusterId,
    has_warned: AtomicBool,
}

impl SameCluster {
    pub(crate) const fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            has_warned: AtomicBool::new(false),
        }
    }
}

impl CredentialVerifier for SameCluster {
    fn show(&self, _: Option<Life>) -> Bytes {
        Bytes::copy_from_slice(&self.cluster.get().to_le_bytes())
    }

    fn check(&self, peer: Encounter, credentials: &[u8]) -> Verdict {
        if credentials.starts_with(&self.cluster.get().to_le_bytes()) {
            return Verdict {
                accepted: true,
                ..Verdict::default()
            };
        }
        let why = "it belongs to another cluster: check its address and `TransportConfig::cluster`";
        // A refused peer dials again and again. `Transport::refusals` lists it as long as it does.
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(peer = %peer.id, "peer refused: {why}");
        }
        Verdict {
            refusal: Some(why.to_owned()),
            ..Verdict::default()
        }
    }
}
