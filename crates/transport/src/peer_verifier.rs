//! Verification of peers beyond the fields of their handshake.

use bytes::Bytes;
use quorate_core::{Incarnation, Life, NodeId};

/// Verifies the disk ids of peers.
///
/// A member that lost its disk has forgotten its votes and acknowledgements, so it must not continue under its old id.
/// Only members that knew the old disk can notice that.
pub trait PeerVerifier: Send + Sync + 'static {
    /// Accepts or refuses member `id`, which connects with this disk.
    ///
    /// Called before the first frame of a connection is delivered. The disk id of an accepted member must be recorded
    /// durably, so that no other disk is accepted later. May block, because it runs on a blocking thread.
    ///
    /// # Errors
    /// [`PeerRefused`]. The connection is refused.
    fn admit(&self, id: NodeId, incarnation: Incarnation) -> Result<(), PeerRefused>;

    /// Accepts or refuses member `id`, which was dialled and answers with this disk. Nothing needs to be recorded. Must
    /// not block.
    ///
    /// # Errors
    /// [`PeerRefused`]. The connection is closed before a frame is sent.
    fn recognise(&self, id: NodeId, incarnation: Incarnation) -> Result<(), PeerRefused>;

    /// Handles a refusal by member `by`, which knows this member with another disk.
    fn on_disowned(&self, by: NodeId);

    /// Returns the introduction of this member. Every peer of wire version 2 receives it before the first frame.
    fn introduce(&self) -> Introduction {
        Introduction::default()
    }

    /// Returns the introduction for member `id`. Called after [`Self::accepts`] if this member has dialled.
    fn introduce_to(&self, id: NodeId) -> Introduction {
        let _ = id;
        self.introduce()
    }

    /// Returns `true` if member `id`, with this introduction, may belong to the same cluster.
    ///
    /// Both sides call it, before [`Self::admit`] and [`Self::recognise`]. If one returns `false`, the connection is
    /// closed. Must not block.
    fn accepts(&self, id: NodeId, introduction: &Introduction) -> bool {
        let _ = (id, introduction);
        true
    }

    /// Returns the verifier for peers of wire version 3, for which no other method is called. The
    /// default returns `None`, and that version is not offered.
    fn credentials(&self) -> Option<&dyn CredentialVerifier> {
        None
    }
}

/// Verifies peers by credentials of its own format, in place of their cluster numbers and disk ids.
///
/// Its methods may block. The transport calls one at a time.
pub trait CredentialVerifier: Send + Sync {
    /// Returns the credentials of this member, at most 256 KiB. `answering` is as in [`Encounter`].
    fn show(&self, answering: Option<Life>) -> Bytes;

    /// Judges the credentials of a start of a peer: in the handshake, and whenever they change. No
    /// later frame of the connection is delivered before this returns.
    fn check(&self, peer: Encounter, credentials: &[u8]) -> Verdict;

    /// Records a peer of an earlier wire version, before [`PeerVerifier::admit`] is asked.
    fn check_older(&self, id: NodeId, incarnation: Incarnation) -> Verdict;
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

/// Facts that a member tells its peers before the first frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Introduction {
    /// Voters that founded the cluster, ascending. Empty if unknown.
    pub founders: Vec<NodeId>,
    /// Set if the member joined a running cluster. `founders` are then the voters of that time.
    pub joined: bool,
    /// Set if the member has run for a while without meeting a member with other founders.
    pub settled: bool,
    /// Number of other members with the same founders that this one has met since its start. Larger numbers are sent as
    /// 255.
    pub agreeing: u8,
    /// Disk id that the member knows of the receiver.
    pub known: Option<Incarnation>,
    /// Disk ids that the member's present one replaces, because it was repaired, followed by the present one.
    pub former: Vec<Incarnation>,
}

/// Reason for refusing a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRefused {
    /// The peer had another disk before.
    OtherDisk {
        /// Disk id that it had.
        known: Incarnation,
    },
    /// The disk id cannot be recorded.
    Unable,
}

/// Accepts every peer.
pub(crate) struct Open;

impl PeerVerifier for Open {
    fn admit(&self, _: NodeId, _: Incarnation) -> Result<(), PeerRefused> {
        Ok(())
    }

    fn recognise(&self, _: NodeId, _: Incarnation) -> Result<(), PeerRefused> {
        Ok(())
    }

    fn on_disowned(&self, _: NodeId) {}
}
