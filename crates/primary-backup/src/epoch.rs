//! Epochs, and log positions with their epochs.
//!
//! The operator appoints a *member* as primary with a *round*. After a restart, a primary does not know which messages it
//! had sent for entries that were not on disk yet. So it must not reuse its epoch: each start of an appointment is a new
//! one. [`Epoch::round`] is the round times one million plus the number of the start, so that people can read it.
//! `2000003.7` is the third restart of member 7 in round 2.
//!
//! Epochs are ordered by round, then start, then member. The highest wins.

use core::fmt;

use quorate_core::parts::EntryId;
use quorate_core::{Epoch, NodeId, Position, SnapshotMeta};
use serde::{Deserialize, Serialize};

/// Number of starts that one appointment can have, with the first.
pub const STARTS: u64 = 1_000_000;

/// The last possible round.
pub const ROUND_MAX: u64 = u64::MAX / 4 / STARTS;

/// The last possible position. It is far enough from overflow that adding a batch to it is harmless.
pub(crate) const POSITION_MAX: Position = Position(u64::MAX / 4);

/// Returns the first start of the appointment of `node` by `round`. `None` if there is no such round.
pub const fn appoint(round: u64, node: NodeId) -> Option<Epoch> {
    if round == 0 || round > ROUND_MAX {
        return None;
    }
    let round = round * STARTS;
    Some(Epoch { round, node })
}

/// Returns the round of the appointment that an epoch belongs to. Zero if there is none.
pub const fn appointment(epoch: Epoch) -> u64 {
    epoch.round / STARTS
}

/// Returns `true` if two epochs are starts of one appointment.
pub(crate) fn is_same_appointment(one: Epoch, other: Epoch) -> bool {
    one.node == other.node && appointment(one) == appointment(other)
}

/// Returns the next start of the same appointment. `None` if it has had too many: then the operator has to give another
/// round.
pub(crate) const fn again(epoch: Epoch) -> Option<Epoch> {
    let Epoch { round, node } = epoch;
    if (round + 1).is_multiple_of(STARTS) {
        return None;
    }
    Some(Epoch {
        round: round + 1,
        node,
    })
}

/// Epoch before the first appointment.
pub(crate) const NOBODY: Epoch = Epoch {
    round: 0,
    node: NodeId::ZERO,
};

/// Epoch of a restored state. It names no member, because a restore need not know the founders.
pub(crate) const RESTORED: Epoch = Epoch {
    round: STARTS,
    node: NodeId(u64::MAX),
};

/// Returns `true` if no primary has served up to this epoch, so that the configured one begins.
pub(crate) fn is_unappointed(epoch: Epoch) -> bool {
    epoch == NOBODY || epoch == RESTORED
}

/// Returns `true` if an epoch is before all appointments, or one that [`appoint`] and later starts can give.
pub(crate) fn is_sane(epoch: Epoch) -> bool {
    let round = appointment(epoch);
    epoch == NOBODY || (round > 0 && round <= ROUND_MAX && epoch.node != NodeId::ZERO)
}

/// A position and the epoch of the entry there, written `position@epoch`. Only one member appends in an epoch, so two logs
/// that agree in a point agree in everything before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Point {
    /// Log index.
    pub position: Position,
    /// Epoch in which the entry was proposed.
    pub epoch: Epoch,
}

impl Point {
    /// Point before the first entry.
    pub const START: Self = Self {
        position: Position::ZERO,
        epoch: NOBODY,
    };

    /// Returns `true` if a log that ends here may have entries that one ending at `other` does not have. The later epoch
    /// wins, then the longer log, as in section 5.4.1 of the Raft paper.
    pub fn is_ahead_of(self, other: Self) -> bool {
        (self.epoch, self.position) > (other.epoch, other.position)
    }

    /// Returns `true` if a log may have such a point.
    pub(crate) fn is_sane(self) -> bool {
        self.position <= POSITION_MAX
            && is_sane(self.epoch)
            && (self.position == Position::ZERO) == (self.epoch == NOBODY)
    }
}

impl From<SnapshotMeta> for Point {
    /// Returns the last entry that the snapshot includes.
    fn from(snapshot: SnapshotMeta) -> Self {
        Self {
            position: snapshot.position,
            epoch: snapshot.epoch,
        }
    }
}

impl From<EntryId> for Point {
    fn from(entry: EntryId) -> Self {
        let EntryId { position, epoch } = entry;
        Self { position, epoch }
    }
}

impl From<Point> for EntryId {
    fn from(point: Point) -> Self {
        let Point { position, epoch } = point;
        Self { position, epoch }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.position, Named(self.epoch))
    }
}

/// An epoch for people: `round.member`, with `+n` for the nth restart.
pub struct Named(pub Epoch);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(epoch) = self;
        if *epoch == NOBODY {
            return f.write_str("0");
        }
        write!(f, "{}.{}", appointment(*epoch), epoch.node)?;
        match epoch.round % STARTS {
            0 => Ok(()),
            starts => write!(f, "+{starts}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    fn named(round: u64, node: u64, starts: u64) -> Epoch {
        let mut epoch = appoint(round, NodeId(node)).expect("a round");
        for _ in 0..starts {
            epoch = again(epoch).expect("few starts");
        }
        epoch
    }

    #[test]
    fn a_later_appointment_is_above_every_start_of_an_earlier() {
        assert!(named(1, 9, 3) < named(2, 1, 0));
        assert!(named(1, 1, 0) < named(1, 2, 0));
        assert!(named(1, 2, 0) < named(1, 2, 1));
        assert_eq!(appointment(named(7, 2, 5)), 7);
    }

    #[test]
    fn rounds_and_starts_end() {
        assert_eq!(
            (appoint(0, NodeId(1)), appoint(u64::MAX, NodeId(1))),
            (None, None)
        );
        let last = Epoch {
            round: 3 * STARTS - 1,
            node: NodeId(1),
        };
        assert_eq!((appointment(last), again(last)), (2, None));
    }

    #[test]
    fn epochs_are_written_for_people() {
        let texts = [NOBODY, named(2, 7, 0), named(2, 7, 3)].map(|epoch| Named(epoch).to_string());
        assert_eq!(texts, ["0", "2.7", "2.7+3"]);
    }
}
