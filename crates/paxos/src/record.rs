//! Journal records of a member.

use core::fmt;

use quorate_core::{Batch, Position, VisitBatches};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ballot::{Span, slots, write_values};
use crate::{Ballot, Value};

/// Journal record. Replaying all records in order, or those since the last [`Output::Reclaim`], restores the acceptor's
/// promise and its accepted values.
///
/// `chosen` is the last slot that the writer had delivered. It spares a restarted member the question for slots that were
/// chosen long ago. It never exceeds the slots in the same journal.
///
/// [`Output::Reclaim`]: quorate_core::Output::Reclaim
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Promise: lower ballots are neither promised nor accepted any more.
    Promise {
        /// Promised ballot, higher than all before.
        ballot: Ballot,
        /// Last delivered slot.
        chosen: Position,
    },
    /// Accepted values, which replace earlier ones in their slots.
    Accept {
        /// Promised ballot.
        ballot: Ballot,
        /// Last delivered slot.
        chosen: Position,
        /// Slot of the first value.
        first: Position,
        /// Values of consecutive slots.
        values: SmallVec<Value, 1>,
    },
    /// Slots up to `base` are deleted, because a snapshot covers them. Later slots stay.
    ///
    /// The record repeats the promise, so that the journal can delete all records before the oldest remaining slot.
    Checkpoint {
        /// Promised ballot, or zero if there is none.
        promised: Ballot,
        /// Last deleted slot.
        base: Position,
    },
}

impl quorate_core::Record for Record {}

impl VisitBatches for Record {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Accept { values, .. } = self {
            values.iter().for_each(|value| visit(&value.batch));
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Accept { values, .. } = self {
            values.iter_mut().for_each(|value| visit(&mut value.batch));
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promise { ballot, chosen } => write!(f, "promise {ballot} chosen {chosen}"),
            Self::Accept {
                ballot,
                chosen,
                first,
                values,
            } => {
                let last = first.plus(slots(values)).prev();
                write!(f, "accept {} in {ballot}: ", Span(*first, last))?;
                write_values(f, *first, values)?;
                write!(f, " chosen {chosen}")
            }
            Self::Checkpoint { promised, base } => {
                write!(f, "checkpoint {base} promised {promised}")
            }
        }
    }
}
