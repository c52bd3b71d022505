//! The members that found a cluster, and which lists of members a later start may name.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{Configuration, NodeId};

/// The members with which a log begins, until the log itself names others.
///
/// A member takes them from its config at its first start and records them. Started on the same disk with another list, it
/// would count other quorums than before, and found a second cluster on old data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Founders {
    /// Voters, sorted.
    pub voters: Vec<NodeId>,
    /// Learners, sorted. A member that joins a running cluster is one of these in its own list.
    pub learners: Vec<NodeId>,
}

impl Founders {
    /// Sorts both lists.
    pub fn new(voters: &[NodeId], learners: &[NodeId]) -> Self {
        let sorted = |ids: &[NodeId]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids.dedup();
            ids
        };
        Self {
            voters: sorted(voters),
            learners: sorted(learners),
        }
    }

    /// Returns the founders in these fields of a config, and replaces them by `instead` if it differs. Most logs need
    /// nothing else for [`ReplicatedLog::founders`](crate::ReplicatedLog::founders).
    pub fn exchange(
        voters: &mut Vec<NodeId>,
        learners: &mut Vec<NodeId>,
        instead: Option<&Self>,
    ) -> Self {
        let named = Self::new(voters, learners);
        if let Some(founders) = instead.filter(|founders| **founders != named) {
            voters.clone_from(&founders.voters);
            learners.clone_from(&founders.learners);
        }
        named
    }

    /// Returns voters and learners, ascending.
    pub fn members(&self) -> Vec<NodeId> {
        Self::new(&[&self.voters[..], &self.learners].concat(), &[]).voters
    }
}

impl fmt::Display for Founders {
    /// Writes `members 1, 2, 3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Members(&self.members()).fmt(f)
    }
}

/// The members that a starting member knows of. [`Self::confirm`] decides whether it may go on.
#[derive(Clone, Copy, Debug)]
pub struct KnownMembers<'a> {
    /// This member.
    pub id: NodeId,
    /// Founders recorded at its first start, if there is a record.
    pub recorded: Option<&'a Founders>,
    /// Configuration in its log, if it holds one.
    pub in_force: Option<&'a Configuration>,
    /// Other members that it has met.
    pub met: &'a [NodeId],
}

impl KnownMembers<'_> {
    /// Returns the founders to go on with if the member is now started with the list `given`.
    ///
    /// The recorded founders always win. `given` may repeat them or name the members in force, so that an operator may keep
    /// either list. The list of a member that joined is no founding list: it only says whom to ask, and may change.
    ///
    /// # Errors
    /// [`FoundersError`] for any other list.
    pub fn confirm(&self, given: &Founders) -> Result<Founders, FoundersError> {
        let joined = |list: &Founders| list.learners.contains(&self.id);
        let Some(recorded) = self.recorded else {
            let missing = self.met.iter().filter(|id| !given.members().contains(id));
            let missing: Vec<_> = missing.copied().collect();
            if self.in_force.is_some() || joined(given) || missing.is_empty() {
                return Ok(given.clone());
            }
            let given = given.clone();
            return Err(FoundersError::Missing { given, missing });
        };
        if given == recorded || self.is_in_force(given) || (joined(given) && joined(recorded)) {
            return Ok(recorded.clone());
        }
        Err(FoundersError::Other {
            given: given.clone(),
            recorded: recorded.clone(),
            in_force: self.in_force.map(ids),
        })
    }

    /// Returns `true` if `given` names all members in force or all that vote, with or without this one.
    pub fn is_in_force(&self, given: &Founders) -> bool {
        let others = |ids: &[NodeId]| -> Vec<_> {
            let others = ids.iter().filter(|id| **id != self.id);
            others.copied().collect()
        };
        self.in_force.is_some_and(|configuration| {
            others(&given.members()) == others(&ids(configuration))
                || others(&given.voters) == others(&configuration.voters())
        })
    }
}

fn ids(configuration: &Configuration) -> Vec<NodeId> {
    let members = configuration.members().iter();
    members.map(|member| member.id).collect()
}

/// Error of a start with a list of members that does not fit the data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FoundersError {
    /// The list names neither the founders nor the members in force.
    #[error(
        "started with {}, but this data belongs to a cluster founded by {}{}{}: another list would found a second cluster \
         on old data, so name these (`voters` in the config of the log)",
        given,
        Members(&recorded.voters),
        Learners(&recorded.learners),
        Now(in_force.as_deref())
    )]
    Other {
        /// The list that was given.
        given: Founders,
        /// The recorded founders.
        recorded: Founders,
        /// The members in the log's configuration, if it holds one.
        in_force: Option<Vec<NodeId>>,
    },
    /// There is no record, and the list lacks members that this one has met.
    #[error(
        "started with {}, but this data was written in a cluster with {}: another list would found a second cluster on old \
         data, so name all founders (`voters` in the config of the log)",
        given,
        Members(missing)
    )]
    Missing {
        /// The list that was given.
        given: Founders,
        /// The members that it lacks.
        missing: Vec<NodeId>,
    },
}

/// Members in a sentence.
struct Members<'a>(&'a [NodeId]);

impl fmt::Display for Members<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.len() == 1 {
            "member"
        } else {
            "members"
        })?;
        for (at, id) in self.0.iter().enumerate() {
            write!(f, "{} {id}", if at == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// The learners of a recorded list, if it has any. A member that joined is one, and no founder.
struct Learners<'a>(&'a [NodeId]);

impl fmt::Display for Learners<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [] => Ok(()),
            ids => write!(f, " and joined by {}", Members(ids)),
        }
    }
}

/// The members in force, if the log names any.
struct Now<'a>(Option<&'a [NodeId]>);

impl fmt::Display for Now<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .map_or(Ok(()), |ids| write!(f, ", now {}", Members(ids)))
    }
}

#[cfg(test)]
mod tests {
    use std::string::ToString;

    use super::*;
    use crate::{Change, Member};

    fn list(voters: &[u64], learners: &[u64]) -> Founders {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Founders::new(&ids(voters), &ids(learners))
    }

    /// Member 1, founded by 1, 2, 3.
    const KNOWN: KnownMembers<'static> = KnownMembers {
        id: NodeId(1),
        recorded: None,
        in_force: None,
        met: &[],
    };

    #[test]
    fn only_the_founders_may_be_named_until_the_log_names_members() {
        let three = list(&[1, 2, 3], &[]);
        let known = KnownMembers {
            recorded: Some(&three),
            ..KNOWN
        };
        assert_eq!(known.confirm(&list(&[3, 1, 2], &[])), Ok(three.clone()));
        let others = [
            list(&[1], &[]),
            list(&[1, 2], &[]),
            list(&[1, 2, 4], &[]),
            list(&[1, 2, 3, 4], &[]),
            list(&[1, 2, 3], &[4]),
            list(&[2, 3], &[1]),
            list(&[], &[]),
        ];
        for other in others {
            let refused = known.confirm(&other).expect_err("another cluster");
            let text = refused.to_string();
            assert!(text.contains("founded by members 1, 2, 3:"), "{text}");
        }
        let alone = known.confirm(&list(&[1], &[])).expect_err("one alone");
        assert!(alone.to_string().starts_with("started with member 1, but"));
    }

    #[test]
    fn the_members_in_force_may_be_named_and_the_record_still_counts() {
        let three = list(&[1, 2, 3], &[]);
        let founded = Configuration::founding(&three.voters, &[]);
        let grown = founded.changed(&Change::Add(Member::learner(NodeId(4), "h:4")));
        let grown = grown.expect("a new member");
        let known = KnownMembers {
            recorded: Some(&three),
            in_force: Some(&grown),
            ..KNOWN
        };
        for given in [&three, &list(&[1, 2, 3, 4], &[]), &list(&[1, 2, 3], &[4])] {
            assert_eq!(known.confirm(given), Ok(three.clone()));
        }
        let refused = known.confirm(&list(&[1, 4], &[])).expect_err("neither");
        let text = refused.to_string();
        assert!(text.contains("now members 1, 2, 3, 4"), "{text}");
    }

    #[test]
    fn a_member_that_joined_may_be_told_to_ask_others() {
        let joined = list(&[2, 3], &[1]);
        let known = KnownMembers {
            recorded: Some(&joined),
            ..KNOWN
        };
        assert_eq!(known.confirm(&list(&[3, 5], &[1])), Ok(joined.clone()));
        let refused = known.confirm(&list(&[1], &[])).expect_err("it founds");
        let text = refused.to_string();
        assert!(
            text.contains("by members 2, 3 and joined by member 1:"),
            "{text}"
        );
        assert!(known.confirm(&list(&[1, 2, 3], &[])).is_err(), "no founder");
    }

    #[test]
    fn without_a_record_whoever_was_met_has_to_be_named() {
        let met = [2, 3].map(NodeId);
        let known = KnownMembers { met: &met, ..KNOWN };
        let three = list(&[1, 2, 3], &[]);
        assert_eq!(known.confirm(&three), Ok(three.clone()));
        let refused = known.confirm(&list(&[1, 2], &[])).expect_err("3 was met");
        assert!(refused.to_string().contains("with member 3:"), "{refused}");
        let configuration = Configuration::founding(&three.voters, &[]);
        let known = KnownMembers {
            in_force: Some(&configuration),
            ..known
        };
        let two = list(&[1, 2], &[]);
        assert_eq!(known.confirm(&two), Ok(two.clone()), "the log decides");
    }
}
