//! Members of a cluster, as the log defines them, and changes of them.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Quorum, QuorumError};

/// Members of a cluster, with their votes and addresses.
///
/// A configuration is a log entry of one position ([`Batch::configuration`](crate::Batch::configuration)), so all members
/// agree on it at every position. While voters change, it may be *joint* (Raft, extended version, section 6): decisions then
/// need a quorum of the old and one of the new voters.
///
/// ```
/// use quorate_core::{Change, Configuration, Member, NodeId};
///
/// let three = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
/// let add = Change::Add(Member::learner(NodeId(4), "10.0.0.4:17000"));
/// let grown = three.changed(&add)?;
/// let four = grown.changed(&Change::Promote(NodeId(4)))?;
/// assert_eq!(four.voters(), [1, 2, 3, 4].map(NodeId));
/// assert!(four.changed(&Change::Remove(NodeId(9))).is_err());
/// # Ok::<(), quorate_core::ChangeError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Sorted by id.
    members: Vec<Member>,
    /// Voters of the old configuration, sorted. Empty if this one is not joint.
    outgoing: Vec<NodeId>,
}

/// One member of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id. A new disk needs a new one.
    pub id: NodeId,
    /// Voting role.
    pub standing: VotingRole,
    /// Address for the other members, as `host:port`. Empty if their settings name it.
    pub address: String,
    /// Priority as leader. Among members that can lead, the highest is preferred.
    pub priority: u8,
    /// Change that the leader orders once this learner is up to date.
    pub wish: Option<AutoPromotion>,
}

/// Voting role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VotingRole {
    /// It votes and counts.
    Voter,
    /// It receives the log and does not count.
    Learner,
    /// It votes only as long as the configuration is joint, and is then removed.
    Leaving,
}

/// Automatic promotion of a learner that is up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AutoPromotion {
    /// It gets a vote.
    Vote,
    /// It gets the vote of this member, which is removed.
    Replace(NodeId),
}

/// Membership change ordered by an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Add a member. It starts as a learner, even if it is to get a vote.
    Add(Member),
    /// Give a learner a vote.
    Promote(NodeId),
    /// Turn a voter into a learner.
    Demote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Replace a voter by a learner in one step.
    Replace {
        /// Voter to remove.
        old: NodeId,
        /// Learner that gets its vote.
        new: NodeId,
    },
    /// Set the priority of a member.
    Prefer(NodeId, u8),
    /// Replace all members by these voters and learners.
    Set(Vec<Member>),
}

/// Error for a rejected membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// Another change is not complete.
    #[error("another change is under way")]
    UnderWay,
    /// The leader has not committed an entry of its own term yet.
    #[error("the leader is too new: try again")]
    TooEarly,
    /// The member does not exist.
    #[error("{0} is not a member")]
    Unknown(NodeId),
    /// The member exists already.
    #[error("{0} is a member already")]
    Known(NodeId),
    /// The member is no voter.
    #[error("{0} is not a voter")]
    NotVoter(NodeId),
    /// The member is no learner.
    #[error("{0} is not a learner")]
    NotLearner(NodeId),
    /// No voter would be left.
    #[error("no voter would be left")]
    NoVoter,
    /// There would be more members than [`Configuration::MEMBERS_MAX`].
    #[error("more than {} members", Configuration::MEMBERS_MAX)]
    TooMany,
    /// An address is longer than [`Configuration::ADDRESS_MAX`].
    #[error("the address of {0} is too long")]
    Address(NodeId),
    /// The id is 0.
    #[error("0 names no member")]
    Nobody,
    /// The change has no effect.
    #[error("nothing would change")]
    Unchanged,
    /// The configured quorum sizes do not fit the new number of voters.
    #[error("the configured sizes of quorums do not fit so many voters")]
    Quorums,
    /// A future voter does not answer or is behind. The change might never complete, and it cannot be undone.
    #[error("{0} is to vote, but does not answer or is behind")]
    Behind(NodeId),
    /// Too few of the future voters answer. The change might never complete, and it cannot be undone.
    #[error("too few of the future voters answer")]
    Silent,
}

impl Member {
    /// Creates a learner with this address.
    pub fn learner(id: NodeId, address: impl Into<String>) -> Self {
        Self {
            id,
            standing: VotingRole::Learner,
            address: address.into(),
            priority: 0,
            wish: None,
        }
    }

    /// Creates a voter with this address.
    pub fn voter(id: NodeId, address: impl Into<String>) -> Self {
        Self {
            standing: VotingRole::Voter,
            ..Self::learner(id, address)
        }
    }

    /// Sets the automatic promotion of this learner.
    pub fn with_auto_promotion(self, wish: AutoPromotion) -> Self {
        Self {
            wish: Some(wish),
            ..self
        }
    }
}

impl Configuration {
    /// Returns `true` if both have the same members with the same votes, whatever their addresses are.
    #[doc(hidden)]
    #[inline]
    pub fn has_roles_of(&self, other: &Self) -> bool {
        let role = |member: &Member| (member.id, member.standing);
        self.members
            .iter()
            .map(role)
            .eq(other.members.iter().map(role))
            && self.outgoing.iter().eq(&other.outgoing)
    }

    /// Largest number of members.
    pub const MEMBERS_MAX: usize = 64;
    /// Longest address in bytes.
    pub const ADDRESS_MAX: usize = 256;

    /// Returns the configuration before the first entry of the log, which comes from each member's settings. It has no
    /// addresses.
    pub fn founding(voters: &[NodeId], learners: &[NodeId]) -> Self {
        let voters = voters.iter().map(|id| Member::voter(*id, ""));
        let learners = learners.iter().map(|id| Member::learner(*id, ""));
        Self::of(voters.chain(learners).collect())
    }

    fn of(mut members: Vec<Member>) -> Self {
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        Self {
            members,
            outgoing: Vec::new(),
        }
    }

    /// Returns all members sorted by id, including those that are leaving.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        let index = self.members.binary_search_by_key(&id, |member| member.id);
        index.ok().map(|index| &self.members[index])
    }

    /// Returns `true` if `id` is a member, also if it is leaving.
    pub fn contains(&self, id: NodeId) -> bool {
        self.member(id).is_some()
    }

    /// Returns the new voters, sorted.
    pub fn voters(&self) -> Vec<NodeId> {
        self.with(VotingRole::Voter).collect()
    }

    /// Returns the learners, sorted.
    pub fn learners(&self) -> Vec<NodeId> {
        self.with(VotingRole::Learner).collect()
    }

    /// Returns the old voters if the configuration is joint.
    pub fn outgoing(&self) -> &[NodeId] {
        &self.outgoing
    }

    /// Returns `true` if decisions need quorums of the old and the new voters.
    pub const fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns `true` if `id` counts in any quorum.
    pub fn votes(&self, id: NodeId) -> bool {
        let voter = self.member(id).map(|member| member.standing) == Some(VotingRole::Voter);
        voter || self.outgoing.contains(&id)
    }

    /// Returns the quorum of this configuration: a majority of the voters, or of both halves.
    ///
    /// # Errors
    /// [`QuorumError::Empty`] if there is no voter.
    pub fn quorum(&self) -> Result<Quorum, QuorumError> {
        if self.is_joint() {
            Quorum::joint(&self.outgoing, &self.voters())
        } else {
            Quorum::majority(&self.voters())
        }
    }

    /// Returns the configuration after `change`, which is never joint.
    ///
    /// # Errors
    /// [`ChangeError`] with the reason; [`ChangeError::UnderWay`] if this configuration is joint.
    pub fn changed(&self, change: &Change) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::UnderWay);
        }
        let mut members = self.members.clone();
        match change {
            Change::Add(new) => {
                if self.contains(new.id) {
                    return Err(ChangeError::Known(new.id));
                }
                members.push(Member {
                    standing: VotingRole::Learner,
                    ..new.clone()
                });
            }
            Change::Promote(id) => find_learner(&mut members, *id)?.become_voter(),
            Change::Demote(id) => {
                let member = find(&mut members, *id)?;
                if member.standing != VotingRole::Voter {
                    return Err(ChangeError::NotVoter(*id));
                }
                member.standing = VotingRole::Learner;
            }
            Change::Remove(id) => {
                find(&mut members, *id)?;
                members.retain(|member| member.id != *id);
            }
            Change::Replace { old, new } => {
                find(&mut members, *old)?;
                find_learner(&mut members, *new)?.become_voter();
                members.retain(|member| member.id != *old);
            }
            Change::Prefer(id, priority) => find(&mut members, *id)?.priority = *priority,
            Change::Set(all) => members.clone_from(all),
        }
        self.checked(Self::of(members))
    }

    fn checked(&self, next: Self) -> Result<Self, ChangeError> {
        if next.members.len() > Self::MEMBERS_MAX {
            return Err(ChangeError::TooMany);
        }
        if let Some(member) = next
            .members
            .iter()
            .find(|m| m.standing == VotingRole::Leaving)
        {
            return Err(ChangeError::NotVoter(member.id));
        }
        if next.contains(NodeId::ZERO) {
            return Err(ChangeError::Nobody);
        }
        let long = |member: &&Member| member.address.len() > Self::ADDRESS_MAX;
        if let Some(member) = next.members.iter().find(long) {
            return Err(ChangeError::Address(member.id));
        }
        if next.with(VotingRole::Voter).next().is_none() {
            return Err(ChangeError::NoVoter);
        }
        if next == *self {
            return Err(ChangeError::Unchanged);
        }
        Ok(next)
    }

    /// Returns the joint configuration between this one and `target`, or `None` if the voters stay the same and one step is
    /// enough.
    pub fn joint(&self, target: &Self) -> Option<Self> {
        let outgoing = self.voters();
        if outgoing == target.voters() {
            return None;
        }
        let gone = self
            .members
            .iter()
            .filter(|member| member.standing == VotingRole::Voter && !target.contains(member.id));
        let leaving = gone.map(|member| Member {
            standing: VotingRole::Leaving,
            ..member.clone()
        });
        let mut joint = Self::of(target.members.iter().cloned().chain(leaving).collect());
        joint.outgoing = outgoing;
        Some(joint)
    }

    /// Returns the final configuration of a joint one.
    pub fn settled(&self) -> Self {
        let stays = |member: &&Member| member.standing != VotingRole::Leaving;
        Self::of(self.members.iter().filter(stays).cloned().collect())
    }

    fn with(&self, standing: VotingRole) -> impl Iterator<Item = NodeId> {
        let all = self.members.iter();
        all.filter(move |member| member.standing == standing)
            .map(|member| member.id)
    }

    /// Returns `true` if the configuration is valid: sorted, without duplicates, with a voter. Check this for configurations
    /// that a peer sends outside of a batch.
    pub fn is_sane(&self) -> bool {
        let ascending = |ids: &mut dyn Iterator<Item = NodeId>| ids.is_sorted_by(|a, b| a < b);
        let leaving = self
            .members
            .iter()
            .filter(|m| m.standing == VotingRole::Leaving);
        self.members.len() <= Self::MEMBERS_MAX * 2
            && self.outgoing.len() <= Self::MEMBERS_MAX
            && ascending(&mut self.members.iter().map(|member| member.id))
            && ascending(&mut self.outgoing.iter().copied())
            && self
                .members
                .iter()
                .all(|m| m.address.len() <= Self::ADDRESS_MAX)
            && self.with(VotingRole::Voter).next().is_some()
            && leaving.map(|m| m.id).all(|id| self.outgoing.contains(&id))
            && self.outgoing.iter().all(|id| self.contains(*id))
    }
}

impl Member {
    const fn become_voter(&mut self) {
        self.standing = VotingRole::Voter;
        self.wish = None;
    }
}

fn find_learner(members: &mut [Member], id: NodeId) -> Result<&mut Member, ChangeError> {
    let member = find(members, id)?;
    if member.standing == VotingRole::Learner {
        Ok(member)
    } else {
        Err(ChangeError::NotLearner(id))
    }
}

fn find(members: &mut [Member], id: NodeId) -> Result<&mut Member, ChangeError> {
    let found = members.iter_mut().find(|member| member.id == id);
    found.ok_or(ChangeError::Unknown(id))
}

impl fmt::Display for Configuration {
    /// Writes `1 2 3`, `1 2 3 +4` with a learner, or `1 2 3 => 1 2 4 +5` while it is joint.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut gap = "";
        let mut write = |f: &mut fmt::Formatter<'_>, sign: &str, id: NodeId| {
            write!(f, "{gap}{sign}{id}")?;
            gap = " ";
            Ok(())
        };
        for id in &self.outgoing {
            write(f, "", *id)?;
        }
        if self.is_joint() {
            f.write_str(" =>")?;
        }
        for id in self.with(VotingRole::Voter) {
            write(f, "", id)?;
        }
        for id in self.with(VotingRole::Learner) {
            write(f, "+", id)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn three() -> Configuration {
        Configuration::founding(&[1, 2, 3].map(NodeId), &[NodeId(5)])
    }

    #[test]
    fn a_change_says_what_is_wrong_with_it() {
        let set = |members: Vec<Member>| Change::Set(members);
        let long = "x".repeat(Configuration::ADDRESS_MAX + 1);
        let many = (1..=65).map(|id| Member::voter(NodeId(id), "")).collect();
        let mut leaving = Member::voter(NodeId(1), "");
        leaving.standing = VotingRole::Leaving;
        let refused = [
            (Change::Promote(NodeId(9)), ChangeError::Unknown(NodeId(9))),
            (
                Change::Promote(NodeId(1)),
                ChangeError::NotLearner(NodeId(1)),
            ),
            (Change::Demote(NodeId(5)), ChangeError::NotVoter(NodeId(5))),
            (Change::Remove(NodeId(9)), ChangeError::Unknown(NodeId(9))),
            (
                Change::Add(Member::learner(NodeId(2), "")),
                ChangeError::Known(NodeId(2)),
            ),
            (Change::Prefer(NodeId(1), 0), ChangeError::Unchanged),
            (
                Change::Add(Member::learner(NodeId::ZERO, "")),
                ChangeError::Nobody,
            ),
            (set(Vec::new()), ChangeError::NoVoter),
            (
                Change::Add(Member::learner(NodeId(7), long)),
                ChangeError::Address(NodeId(7)),
            ),
            (set(many), ChangeError::TooMany),
            (set([leaving].into()), ChangeError::NotVoter(NodeId(1))),
        ];
        for (change, error) in refused {
            assert_eq!(three().changed(&change), Err(error), "{change:?}");
        }
    }

    #[test]
    fn a_replacement_goes_through_a_joint_configuration_that_keeps_who_leaves() {
        let change = Change::Replace {
            old: NodeId(2),
            new: NodeId(5),
        };
        let target = three().changed(&change).expect("5 is a learner");
        assert_eq!(target.to_string(), "1 3 5");
        let joint = three().joint(&target).expect("voters change");
        assert_eq!(joint.to_string(), "1 2 3 => 1 3 5");
        assert!(joint.votes(NodeId(2)) && joint.votes(NodeId(5)));
        assert_eq!(joint.settled(), target);
        assert_eq!(
            joint.changed(&Change::Remove(NodeId(1))),
            Err(ChangeError::UnderWay)
        );
        assert!(joint.is_sane() && target.is_sane());
    }

    #[test]
    fn a_change_of_learners_needs_no_joint_configuration() {
        let add =
            Change::Add(Member::learner(NodeId(6), "").with_auto_promotion(AutoPromotion::Vote));
        let target = three().changed(&add).expect("6 is new");
        assert_eq!(target.to_string(), "1 2 3 +5 +6");
        assert_eq!(three().joint(&target), None);
    }

    #[test]
    fn who_is_demoted_stays_a_learner() {
        let target = three()
            .changed(&Change::Demote(NodeId(1)))
            .expect("a voter");
        let joint = three().joint(&target).expect("voters change");
        assert_eq!(joint.to_string(), "1 2 3 => 2 3 +1 +5");
        assert_eq!(joint.settled(), target);
    }
}
