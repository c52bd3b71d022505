//! Facts that members show each other before they exchange messages.

use quorate_core::{
    Configuration, Founders, Incarnation, Life, NodeId, Participation, Position, ReplicatedLog,
    StateMachine,
};
use quorate_replica::Replica;
use serde::{Deserialize, Serialize};

use super::record::Record;

/// State of a replica, as far as the admission of members depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub(super) configuration: Configuration,
    pub(super) configured: Position,
    pub(super) leader: Option<NodeId>,
    pub(super) is_excluded: bool,
    pub(super) later_start: Option<Life>,
}

impl View {
    /// Returns the present view of `replica`.
    pub fn of<L: ReplicatedLog, S: StateMachine>(replica: &Replica<L, S>) -> Self {
        Self {
            configuration: replica.configuration().clone(),
            configured: replica.status().configured,
            leader: replica.status().leader,
            is_excluded: replica.participation() == Participation::Excluded,
            later_start: replica.later_start(),
        }
    }

    /// Returns `true` if this is still the view of `replica`. Does not allocate.
    pub fn is_of<L: ReplicatedLog, S: StateMachine>(&self, replica: &Replica<L, S>) -> bool {
        self.has_status_of(replica) && self.configuration == *replica.configuration()
    }

    /// Does what [`Self::is_of`] does, for a caller that knows that the configuration is the same.
    pub fn has_status_of<L: ReplicatedLog, S: StateMachine>(
        &self,
        replica: &Replica<L, S>,
    ) -> bool {
        let status = replica.status();
        (self.configured, self.leader) == (status.configured, status.leader)
            && self.is_excluded == (replica.participation() == Participation::Excluded)
            && self.later_start == replica.later_start()
    }
}

/// Condition under which an empty member founds a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Founds {
    WithMajority,
    WithAll,
    /// It is known to have lost its data.
    Never,
}

/// Everything that a member tells a peer about itself. All of its record is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub(super) life: Life,
    /// Number that rises with each change within one start.
    pub(super) serial: u64,
    pub(super) record: Record,
    pub(super) view: View,
    /// List with which its directory began. That of a member that joined has it as a learner.
    pub(super) founders: Option<Founders>,
    pub(super) founds: Founds,
    /// `true` if an empty member may take its cluster number.
    pub(super) offers_cluster: bool,
    /// `true` unless it has founded alone a moment ago.
    pub(super) is_settled: bool,
    /// Start number of the process that is connected to the sender under the receiver's id.
    pub(super) answering: Option<Life>,
}

impl Credentials {
    /// Serial number with which a start begins. It shows that the sender understands drawn session
    /// ids, and peers refuse a lower one.
    pub(super) const FIRST_SERIAL: u64 = 1 << 32;
    /// Step that the serial number takes once the sender draws the ids of sessions.
    pub(super) const DRAWING_SERIAL: u64 = 1 << 48;

    /// Returns `true` if the sender has stored that sessions get random ids.
    pub(super) const fn draws_sessions(&self) -> bool {
        self.serial >= Self::DRAWING_SERIAL
    }

    /// Returns `true` if the sender knows session ids that depend on the history, and random ones.
    pub(super) const fn knows_drawn_sessions(&self) -> bool {
        self.serial >= Self::FIRST_SERIAL
    }

    /// Encodes the credentials.
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers and lists can be encoded")
    }

    /// Decodes the credentials of start `life` of member `from`. Returns `None` if they are
    /// malformed, or name another process. Bytes behind them are left to later versions.
    pub fn from_bytes(bytes: &[u8], from: NodeId, life: Life) -> Option<Self> {
        Self::take_from_bytes(bytes, from, life).map(|(this, _)| this)
    }

    /// Decodes credentials as [`Self::from_bytes`] does, and also returns the bytes behind them.
    pub fn take_from_bytes(bytes: &[u8], from: NodeId, life: Life) -> Option<(Self, &[u8])> {
        let (this, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        ((this.id(), this.life) == (from, life)).then_some((this, rest))
    }

    /// Returns the start number of the sender.
    pub const fn life(&self) -> Life {
        self.life
    }

    /// Returns the disk id of the sender.
    pub const fn disk(&self) -> Incarnation {
        self.record.disk
    }

    pub(super) const fn id(&self) -> NodeId {
        self.record.member
    }

    /// Returns the founders of the sender's cluster, if it knows them.
    pub(super) fn cluster_founders(&self) -> Option<&Founders> {
        let named = self.record.history.as_ref();
        let own = self.founders.as_ref();
        let own = own.filter(|own| !own.learners.contains(&self.id()));
        named.and_then(|history| history.founders.as_ref()).or(own)
    }

    /// Returns `true` if both belong to one history. Neither may be blank.
    pub(super) fn shares_history(&self, other: &Self) -> bool {
        self.record
            .shares_history(&other.record)
            .unwrap_or_else(|| {
                let both = self.cluster_founders().zip(other.cluster_founders());
                both.is_none_or(|(ours, theirs)| ours.voters == theirs.voters)
            })
    }
}
