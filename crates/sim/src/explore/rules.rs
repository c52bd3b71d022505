//! Bounds for the rules that are our own, and that no paper has proved.
//!
//! The number of states grows about tenfold with each event. So a rule has several searches, and
//! each leaves out something else.

use quorate_core::NodeId;

use super::space::search;
use super::{Bound, Found, Model, Seen};

/// A rule with bounds of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A follower commits what its own disk and the leader's hold.
    EarlyCommit,
    /// The question of a follower confirms the leader, so a read takes one round trip.
    FollowerReads,
    /// A member that has lost its disk counts again once the others have committed its no-op.
    Readmission,
    /// The voters change once.
    Members,
    /// The two phases of Multi-Paxos have quorums of different sizes.
    UnequalQuorums,
}

/// One search for a [`Rule`].
#[derive(Clone, Debug)]
pub struct Scenario {
    pub(super) name: &'static str,
    pub(super) rule: Option<Rule>,
    pub(super) bound: Bound,
    /// `true` to begin once member 1 leads, all have heard it, and the network is empty.
    pub(super) led: bool,
    /// `true` to deliver heartbeats and their answers.
    pub(super) heartbeats: bool,
    /// `true` if every write is durable before anything else happens.
    pub(super) prompt_disks: bool,
    /// Member whose replica takes the commands. With `None`, members have no replicas.
    pub(super) writer: Option<u64>,
    /// Members of which one takes a linearizable read.
    pub(super) readers: &'static [u64],
    /// Members of which one loses its disk.
    pub(super) losers: &'static [u64],
    /// Number of members, the last ones, that begin without a vote.
    pub(super) learners: u64,
    /// Voters after the one change. Empty if there is none.
    pub(super) change: &'static [u64],
    /// Sizes of the quorums of phase 1 and phase 2. `None` for majorities.
    pub(super) quorums: Option<(usize, usize)>,
}

impl Rule {
    /// Returns the searches for this rule. Each stops after `states` states.
    ///
    /// They are sized for models that deliver no refusals.
    pub fn scenarios(self, states: usize) -> Vec<Scenario> {
        let mut scenarios = match self {
            Self::EarlyCommit => early_commit(),
            Self::FollowerReads => follower_reads(),
            Self::Readmission => readmission(),
            Self::Members => members(),
            Self::UnequalQuorums => unequal_quorums(),
        };
        for scenario in &mut scenarios {
            (scenario.rule, scenario.bound.states) = (Some(self), states);
        }
        scenarios
    }
}

impl Scenario {
    /// Returns the search of [`explore`](super::explore): bids, commands and crashes only.
    pub(super) const fn plain(bound: Bound) -> Self {
        Self {
            name: "",
            rule: None,
            bound,
            led: false,
            heartbeats: false,
            prompt_disks: false,
            writer: None,
            readers: &[],
            losers: &[],
            learners: 0,
            change: &[],
            quorums: None,
        }
    }

    const fn of_four(mut self) -> Self {
        self.bound.members = 4;
        self
    }

    /// Returns a few words that tell this search from the others of its rule.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Explores all states, and calls `progress` from time to time. Returns the statistics, and the
    /// number of states in which the rule acted. The log must implement
    /// [`held`](quorate_core::ReplicatedLog::held).
    ///
    /// # Errors
    /// [`Found`] describes the first violation. It has no path if the search was cut, the rule
    /// never acted, or the model lacks [a setting](Model::config_with): that proves nothing.
    pub fn explore<M: Model>(
        &self,
        model: &M,
        progress: impl FnMut(&Seen),
    ) -> Result<(Seen, usize), Found> {
        let (seen, acted) = search(model, self, progress)?;
        let what = if seen.cut {
            format!("the search was cut after {} states", seen.states)
        } else if acted == 0 {
            format!("the rule never acted in {} states", seen.states)
        } else {
            return Ok((seen, acted));
        };
        let way = Vec::new();
        Err(Found { what, way })
    }
}

/// Member 2 forwards a command, and commits it.
fn early_commit() -> Vec<Scenario> {
    vec![
        Scenario {
            writer: Some(2),
            ..led("a crash", &[], 1, 1)
        },
        Scenario {
            writer: Some(2),
            ..led("the follower bids", &[2], 1, 0)
        },
        Scenario {
            writer: Some(2),
            ..led("the third member bids, a crash", &[3], 1, 1)
        },
    ]
}

/// Any member reads, while a follower commits early or a new leader takes over.
fn follower_reads() -> Vec<Scenario> {
    vec![
        Scenario {
            writer: Some(2),
            readers: &[1, 2, 3],
            heartbeats: true,
            ..led("a command", &[], 1, 0)
        },
        Scenario {
            writer: Some(2),
            readers: &[1, 2, 3],
            heartbeats: true,
            prompt_disks: true,
            ..led("a bid", &[2], 0, 0)
        },
        Scenario {
            writer: Some(2),
            readers: &[1, 2, 3],
            prompt_disks: true,
            ..led("a command and a bid", &[2], 1, 0)
        },
    ]
}

/// The member that loses its disk does not bid: the promise of a candidate to itself ends with its
/// process, and the checks would hold it to that promise.
fn readmission() -> Vec<Scenario> {
    vec![
        Scenario {
            writer: Some(1),
            losers: &[3],
            ..led("a follower's disk, a command", &[], 1, 0)
        },
        Scenario {
            writer: Some(1),
            losers: &[3],
            prompt_disks: true,
            ..led("a follower's disk, a command and a bid", &[2], 1, 0)
        },
        Scenario {
            writer: Some(1),
            losers: &[1],
            heartbeats: true,
            prompt_disks: true,
            ..led("the leader's disk, a bid", &[2], 0, 0)
        },
    ]
}

/// In each change, a majority of the old voters and one of the new ones can be disjoint.
fn members() -> Vec<Scenario> {
    vec![
        Scenario {
            learners: 2,
            change: &[1, 2, 3],
            ..led("one voter to three, a crash", &[], 0, 1)
        },
        Scenario {
            learners: 2,
            change: &[1, 2, 3],
            ..led("one voter to three, a command", &[], 1, 0)
        },
        Scenario {
            learners: 2,
            change: &[1, 2, 3],
            prompt_disks: true,
            ..led("one voter to three, a command and a bid", &[2], 1, 0)
        },
        Scenario {
            change: &[3],
            prompt_disks: true,
            ..led("three voters to one, a command and a bid", &[2], 1, 0)
        },
        Scenario {
            learners: 1,
            change: &[2, 3, 4],
            prompt_disks: true,
            ..led("the leader is replaced", &[], 0, 0).of_four()
        },
    ]
}

/// Two members bid from the start, because the quorum of phase 1 is part of the rule.
fn unequal_quorums() -> Vec<Scenario> {
    vec![
        Scenario {
            led: false,
            quorums: Some((3, 1)),
            ..led("3 and 1 of three, a command and a crash", &[1, 2], 1, 1)
        },
        Scenario {
            led: false,
            quorums: Some((3, 1)),
            prompt_disks: true,
            ..led("3 and 1 of three, two commands", &[1, 2], 2, 0)
        },
        Scenario {
            led: false,
            quorums: Some((1, 3)),
            heartbeats: true,
            prompt_disks: true,
            ..led("1 and 3 of three, a command", &[1, 2], 1, 0)
        },
        Scenario {
            led: false,
            quorums: Some((3, 2)),
            ..led("3 and 2 of four, a command", &[1, 2], 1, 0).of_four()
        },
    ]
}

/// Returns a search with three members, of which member 1 leads already.
fn led(name: &'static str, bids: &[u64], proposals: u32, crashes: u32) -> Scenario {
    let bound = Bound {
        members: 3,
        bids: bids.iter().copied().map(NodeId).collect(),
        proposals,
        crashes,
        states: 0,
    };
    Scenario {
        name,
        led: true,
        ..Scenario::plain(bound)
    }
}
