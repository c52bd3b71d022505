//! Exhaustive search: explores every order of a few events, beyond those that random runs find.
//!
//! [`explore`] visits all states that a small cluster of any [`ReplicatedLog`] can reach within a [`Bound`]: which members
//! campaign, how many commands are proposed, and how many members crash. The network keeps every message. Each can arrive
//! late, never or several times, in any order. Disks can be arbitrarily slow. A crash keeps synced records and any prefix of
//! the others.
//!
//! [`Model::votes`] reads from the disks which values are chosen, independently of the log. These checks run in every state:
//! - Each position has one value in an epoch, and one chosen value forever. Votes are never withdrawn.
//! - Members commit only chosen values, in order and without gaps, also after a restart.
//! - Each chosen value was proposed, or is a no-op.
//! - No assertion of the log fails.
//!
//! Every step advances the clock beyond all timeouts. So no member refuses a vote because it has just heard a leader; a lost
//! message has the same effect. Only a campaign uses a timer. States that differ only in [irrelevant](Model::irrelevant)
//! fields count as one. Snapshots, compaction, full disks and leases are not covered.
//! Retransmissions are not needed, because every message can arrive late anyway.
//!
//! Each [`Rule`] has bounds that add a read, a lost disk, a change of members or unequal quorums.
//! Every member runs a [`Replica`](quorate_replica::Replica) if the rule is in there. These bounds
//! check more:
//! - A read sees all that any member had committed before the read began.
//! - The votes of a lost disk still count. Those of its successor count unless they break its
//!   promise.
//! - A readmitted member has the chosen values of its lost disk on the new one.
//! - A leader has all that earlier epochs have chosen, unless members change.
//! - The voters that decide a position are those of the configurations that were chosen before it.
//!
//! A state is a few numbers, because members, messages and steps are stored once and steps are cached. The crate
//! `stateright` cannot do this: its states are whole values with their own hashes.

mod bare_log;
mod cast;
mod choice;
mod fingerprint;
mod replica;
mod rules;
mod sets;
mod space;

use std::fmt::Debug;
use std::time::Duration;

use quorate_core::{Epoch, NodeId, Position, ReplicatedLog, Status};

pub use choice::values;
pub use rules::{Rule, Scenario};
pub use space::explore;

/// Protocol for the explorer.
pub trait Model {
    /// Log under test.
    type Log: ReplicatedLog + Clone + Debug;

    /// Returns the config of one member.
    fn config(&self, id: NodeId, members: &[NodeId]) -> <Self::Log as ReplicatedLog>::Config;

    /// Returns the config of one member, with learners and with the sizes of the quorums of phase 1
    /// and phase 2. The default returns `None`: the protocol has no such settings.
    fn config_with(
        &self,
        id: NodeId,
        voters: &[NodeId],
        learners: &[NodeId],
        quorums: Option<(usize, usize)>,
    ) -> Option<<Self::Log as ReplicatedLog>::Config> {
        let _ = (id, voters, learners, quorums);
        None
    }

    /// Returns messages that a member has received before it campaigns. They must not promise anything.
    fn before_bid(&self, id: NodeId, members: &[NodeId]) -> Heard<Self::Log>;

    /// Returns messages that a member receives in answer to its first question in a campaign. They must not promise
    /// anything.
    fn after_bid(&self, id: NodeId, members: &[NodeId], status: Status) -> Heard<Self::Log>;

    /// Returns `true` if the explorer delivers `message`. Messages that only trigger campaigns or repeat others can be left
    /// out.
    fn carries(&self, message: &<Self::Log as ReplicatedLog>::Message) -> bool;

    /// Returns every vote that a journal with these records has ever cast.
    fn votes(&self, records: &[<Self::Log as ReplicatedLog>::Record]) -> Vec<Vote>;

    /// Returns names of fields, as `Debug` prints them, that have no influence within a bound, such as random timeouts.
    fn irrelevant(&self) -> &'static [&'static str];
}

/// Messages with their senders.
pub type Heard<L> = Vec<(NodeId, <L as ReplicatedLog>::Message)>;

/// A durable vote. A value is chosen once a quorum has cast equal votes for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    /// Position.
    pub position: Position,
    /// Epoch of the vote.
    pub epoch: Epoch,
    /// Value.
    pub value: Value,
}

/// A command, as the explorer identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value {
    /// Epoch that first proposed it.
    pub born: Epoch,
    /// Number of the proposal, from 1 on. Zero is a no-op. A configuration has the highest bit set.
    pub proposal: u64,
}

/// Limits of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bound {
    /// Number of members.
    pub members: u64,
    /// Members that campaign. Each entry is one campaign, at any time and in any order.
    pub bids: Vec<NodeId>,
    /// Number of commands, proposed by any leader.
    pub proposals: u32,
    /// Number of crashes of any members.
    pub crashes: u32,
    /// Number of states after which the search stops.
    pub states: usize,
}

/// Statistics of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Distinct states.
    pub states: usize,
    /// Steps between states.
    pub steps: u64,
    /// States that have not been explored yet.
    pub open: usize,
    /// Length of the longest path.
    pub depth: usize,
    /// Distinct states of single members.
    pub members: usize,
    /// Distinct messages.
    pub messages: usize,
    /// States in which a value is chosen.
    pub chosen: usize,
    /// States in which a value has votes of more than one epoch.
    pub carried: usize,
    /// States in which a member has committed a value.
    pub handed_out: usize,
    /// `true` if the search stopped at the limit, so that more states exist.
    pub cut: bool,
}

/// A violation and a path to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Description of the violation.
    pub what: String,
    /// Steps that lead there, one in each line.
    pub way: Vec<String>,
}

/// Advance of the clock in each step. Longer than any timeout.
const LEAP: Duration = Duration::from_secs(10);
