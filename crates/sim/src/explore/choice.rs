//! Values that the disks have chosen. They are counted here, without the quorums of the log.

use std::collections::BTreeMap;

use quorate_core::{Batch, Epoch, NodeId, Position};

use super::rules::Scenario;
use super::{Value, Vote};

/// Marks a value that is a configuration. The lowest 16 bits are its voters.
const CONFIGURATION: u64 = 1 << 63;
/// Marks a configuration in which the former voters still decide, too.
const JOINT: u64 = 1 << 62;

/// Values that the disks have chosen.
pub(super) struct Choice {
    pub(super) chosen: BTreeMap<Position, Value>,
    /// Votes that a whole quorum has cast.
    pub(super) quorums: Vec<Vote>,
    /// `true` if a value has a vote of a later epoch than that of its proposal.
    pub(super) carried: bool,
    /// `true` if a value is chosen without the votes of a majority of all members.
    pub(super) by_minority: bool,
}

impl Value {
    /// Returns the voters as bits, if this is a configuration.
    pub(super) fn voters(self) -> Option<u16> {
        (self.proposal & CONFIGURATION != 0).then_some(self.proposal as u16)
    }

    pub(super) fn is_joint(self) -> bool {
        self.proposal & JOINT != 0
    }
}

/// Returns the commands of a batch, as the explorer identifies them.
pub fn values(born: Epoch, batch: &Batch) -> impl Iterator<Item = Value> {
    let label = batch.label();
    let first = if batch.is_noop() {
        0
    } else if let Some(configuration) = batch.configured() {
        let joint = if configuration.is_joint() { JOINT } else { 0 };
        CONFIGURATION | joint | u64::from(bits(configuration.voters()))
    } else {
        // A replica names itself as the origin, and counts its commands from zero.
        label.sequence + u64::from(label.origin != NodeId::ZERO)
    };
    (first..first + batch.len()).map(move |proposal| Value { born, proposal })
}

fn bits(ids: impl IntoIterator<Item = NodeId>) -> u16 {
    let bit = |id: NodeId| 1 << (id.get().wrapping_sub(1) % 16);
    ids.into_iter().fold(0, |bits, id| bits | bit(id))
}

/// Counts the votes of `disks`, which are in the order of the ids. Fails if a position has two
/// values in one epoch, or two chosen values.
pub(super) fn choose(scenario: &Scenario, disks: &[&[Vote]]) -> Result<Choice, String> {
    let mut tally = BTreeMap::new();
    for (id, votes) in (1..).map(NodeId).zip(disks) {
        for vote in *votes {
            let (position, epoch) = (vote.position, vote.epoch);
            let (value, ids) = (tally.entry((position, epoch))).or_insert((vote.value, Vec::new()));
            if *value != vote.value {
                return Err(format!("two values at {position} in {epoch}"));
            }
            ids.push(id);
        }
    }
    let carried = |((_, epoch), (value, _)): (&(_, _), &(Value, _))| value.born < *epoch;
    let mut choice = Choice {
        chosen: BTreeMap::new(),
        quorums: Vec::new(),
        carried: tally.iter().any(carried),
        by_minority: false,
    };
    for ((position, epoch), (value, ids)) in tally {
        if !is_chosen(scenario, &choice, position, value, &ids) {
            continue;
        }
        if *choice.chosen.entry(position).or_insert(value) != value {
            return Err(format!("two values are chosen at {position}"));
        }
        choice.quorums.push(Vote {
            position,
            epoch,
            value,
        });
        choice.by_minority |= ids.len() * 2 <= disks.len();
    }
    Ok(choice)
}

/// Returns `true` if the votes of `ids` choose `value`. `choice` has all earlier positions.
///
/// The voters of the last chosen configuration before a position decide it. A joint configuration
/// also needs a majority of its new voters, because these decide alone once it is chosen.
fn is_chosen(
    scenario: &Scenario,
    choice: &Choice,
    position: Position,
    value: Value,
    ids: &[NodeId],
) -> bool {
    if scenario.change.is_empty() {
        let majority = scenario.bound.members as usize / 2 + 1;
        return ids.len() >= scenario.quorums.map_or(majority, |(_, phase_2)| phase_2);
    }
    let before = choice.chosen.range(..position);
    if before.clone().count() as u64 != position.prev().get() {
        // The gap may get a configuration, so the voters are not known.
        return false;
    }
    let voted = bits(ids.iter().copied());
    let has_majority = |voters: u16| (voters & voted).count_ones() * 2 > voters.count_ones();
    let configured = before.rev().find_map(|(_, value)| value.voters());
    let founders = (1..=scenario.bound.members - scenario.learners).map(NodeId);
    let incoming = value.voters().filter(|_| value.is_joint());
    has_majority(configured.unwrap_or_else(|| bits(founders))) && incoming.is_none_or(has_majority)
}
