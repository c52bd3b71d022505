//! Ballots, and the values accepted in them.

use core::fmt;

use quorate_core::{Batch, BatchKind, CommandId, Configuration, Epoch, NodeId, Position};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Highest valid slot. Sums of two positions cannot overflow.
pub(crate) const POSITION_MAX: Position = Position(1 << 62);

/// Number of a leadership attempt. Ballots are totally ordered, and unique because they contain the proposer's id.
///
/// A member writes its promise of a ballot to disk before it uses it, and always chooses a higher round than any it has
/// promised. So it never uses a ballot twice, even across restarts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Round, compared first.
    pub round: u64,
    /// Proposer of this ballot, which decides between equal rounds.
    pub node: NodeId,
}

impl Ballot {
    /// Lower than every ballot in use.
    pub const ZERO: Self = Self {
        round: 0,
        node: NodeId::ZERO,
    };
    /// Highest round.
    pub const ROUND_MAX: u64 = 1 << 62;

    /// Converts the ballot to an epoch, which is independent of the protocol.
    pub const fn epoch(self) -> Epoch {
        Epoch {
            round: self.round,
            node: self.node,
        }
    }

    /// Returns `true` if a member can use this ballot.
    pub(crate) fn is_used(self) -> bool {
        (1..=Self::ROUND_MAX).contains(&self.round) && self.node != NodeId::ZERO
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.epoch().fmt(f)
    }
}

/// Value of one or more consecutive slots.
///
/// `born` stays with the batch in every later ballot. So all members report the same epoch for a chosen value. It also
/// identifies the value: two values of a slot with the same `born` are equal, and nobody has to compare their bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// Ballot in which the value was first proposed.
    pub born: Ballot,
    /// Commands, one for each slot.
    pub batch: Batch,
}

impl Value {
    /// Returns the number of slots.
    pub(crate) const fn slots(&self) -> u64 {
        self.batch.len()
    }

    /// Returns the slots `from..to`, counted from the first one of this value.
    pub(crate) fn part(&self, from: u64, to: u64) -> Self {
        let whole = from == 0 && to == self.slots();
        Self {
            born: self.born,
            batch: if whole {
                self.batch.clone()
            } else {
                self.batch.slice(from, to)
            },
        }
    }

    /// Returns `true` if a member can have proposed this value in `ballot`, for the first time or again.
    pub(crate) fn is_sane(&self, ballot: Ballot) -> bool {
        let sequence = self.batch.label().sequence;
        let whole = || self.slots() == 1 && self.batch.configured().is_some();
        self.born.is_used()
            && self.born <= ballot
            && sequence.checked_add(self.slots()).is_some()
            && (!self.is_configuration() || whole())
    }

    /// Returns a configuration as a value. `after` is the position of the configuration that it changes.
    ///
    /// That position is stored as the sequence number of the label. A proposer that finds the value in phase 1 can tell from
    /// it whether another configuration came in between. Then it must not propose the value again.
    pub(crate) fn configuration(
        born: Ballot,
        configuration: &Configuration,
        after: Position,
    ) -> Self {
        let label = CommandId {
            sequence: after.get(),
            ..CommandId::default()
        };
        let body = Batch::configuration(configuration).body();
        Self {
            born,
            batch: Batch::one(label, body).of_kind(BatchKind::Configuration),
        }
    }

    /// Returns `true` if the value is a configuration.
    pub(crate) fn is_configuration(&self) -> bool {
        self.batch.kind() == BatchKind::Configuration
    }

    /// Returns `true` if the value is a configuration that changes the one at `configured`.
    pub(crate) fn follows(&self, configured: Position) -> bool {
        self.is_configuration() && self.batch.label().sequence == configured.get()
    }
}

/// Consecutive slots of an acceptor with one value, accepted in one ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// First slot.
    pub first: Position,
    /// Ballot in which the value was accepted.
    pub ballot: Ballot,
    /// Accepted value.
    pub value: Value,
}

impl Vote {
    /// Returns the slot after the last one.
    pub(crate) fn end(&self) -> Position {
        self.first.plus(self.value.slots())
    }
}

/// Returns the number of slots of consecutive values.
pub(crate) fn slots(values: &[Value]) -> u64 {
    values.iter().map(Value::slots).sum()
}

/// Returns the part of consecutive values in `low..=high`, and its first slot. The values begin at `first`.
pub(crate) fn clip(
    first: Position,
    values: SmallVec<Value, 1>,
    low: Position,
    high: Position,
) -> (Position, SmallVec<Value, 1>) {
    let end = first.plus(slots(&values));
    if first >= low && end.prev() <= high {
        return (first, values);
    }
    let mut at = first;
    let mut kept = SmallVec::new();
    for value in values {
        let end = at.plus(value.slots());
        let (from, to) = (at.max(low), end.min(high.next()));
        if from < to {
            kept.push(value.part(from.get() - at.get(), to.get() - at.get()));
        }
        at = end;
    }
    (first.max(low), kept)
}

/// Joins neighboring small batches that were first proposed in the same ballot.
pub(crate) fn join(values: SmallVec<Value, 1>) -> SmallVec<Value, 1> {
    if values.len() < 2 {
        return values;
    }
    let (mut joined, mut rest) = (SmallVec::new(), &values[..]);
    while let Some(Value { born, .. }) = rest.first() {
        let alike = rest.iter().take_while(|value| value.born == *born);
        let (batch, count) = Batch::join(alike.map(|value| &value.batch));
        let born = *born;
        joined.push(Value { born, batch });
        rest = &rest[count..];
    }
    joined
}

/// Writes values as `first..last@born`, with one range for each ballot of origin.
pub(crate) fn write_values(
    f: &mut fmt::Formatter<'_>,
    first: Position,
    values: &[Value],
) -> fmt::Result {
    if values.is_empty() {
        return f.write_str("nothing");
    }
    let mut at = first;
    let same = |a: &Value, b: &Value| (a.born, a.batch.kind()) == (b.born, b.batch.kind());
    for (index, group) in values.chunk_by(same).enumerate() {
        let last = at.plus(slots(group)).prev();
        let space = if index == 0 { "" } else { " " };
        write!(f, "{space}{}@{}", Span(at, last), group[0].born)?;
        write_kind(f, &group[0])?;
        at = last.next();
    }
    Ok(())
}

/// Writes the kind of a value, unless it holds commands.
pub(crate) fn write_kind(f: &mut fmt::Formatter<'_>, value: &Value) -> fmt::Result {
    match value.batch.configured() {
        Some(configuration) => write!(f, "({configuration})"),
        None if value.batch.is_noop() => f.write_str("(noop)"),
        None => Ok(()),
    }
}

/// Range of slots, written `first..last`, or as one number.
pub(crate) struct Span(pub(crate) Position, pub(crate) Position);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(first, last) = self;
        if first == last {
            write!(f, "{first}")
        } else {
            write!(f, "{first}..{last}")
        }
    }
}
