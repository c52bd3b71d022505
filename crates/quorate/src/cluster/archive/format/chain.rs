//! The objects of a log that count.
//!
//! A primary that was replaced may go on uploading entries that the log has lost. So the series of
//! the highest epoch counts, and of each earlier one only what a link takes over.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Position, Timestamp};

use super::name::{Content, Object};
use crate::archive::{Point, Span};

/// Bases and pieces of one log, by the index at which they start. A base stands before a piece.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain(pub(crate) Vec<Object>);

/// Objects without a gap, of which the first needs no other. Pieces may overlap.
pub(crate) struct Stretch<'a> {
    pub(crate) span: Span,
    pub(crate) objects: &'a [Object],
}

/// Entries that a chain lacks.
pub(crate) struct Gap {
    /// `None` if the chain begins with a piece whose base is missing.
    pub(crate) after: Option<Point>,
    pub(crate) before: Point,
    /// `false` if they were never uploaded.
    pub(crate) is_loss: bool,
}

impl Chain {
    pub(crate) fn of(listed: &[Object]) -> Self {
        let mut all = BTreeMap::<_, Vec<Object>>::new();
        for object in listed
            .iter()
            .filter(|object| object.is_piece() || object.base().is_some())
        {
            all.entry(object.series.id).or_default().push(*object);
        }
        let mut chain: Vec<Object> = Vec::new();
        let mut upto = u64::MAX;
        let mut wanted = all.keys().next_back().copied();
        for (id, objects) in all.into_iter().rev() {
            if Some(id) > wanted {
                continue;
            }
            if Some(id) < wanted {
                // The linked series is missing. Nobody has compared this one with the later ones, so
                // it must not reach them.
                upto = upto.saturating_sub(1);
            }
            chain.extend(
                objects
                    .iter()
                    .filter(|object| object.last.position.0 <= upto),
            );
            let Some(link) = objects[0].series.link else {
                break;
            };
            wanted = Some(link.series);
            upto = upto.min(link.upto.0);
        }
        chain.sort_by_key(|object| (object.start().position, object.last.position));
        Self(chain)
    }

    /// Removes the bases of which `listed` lacks a part, and returns them.
    pub(crate) fn remove_incomplete(&mut self, listed: &[Object]) -> Vec<Object> {
        let key = |object: &Object| match object.content {
            Content::Part { attempt, number } => Some((object.last, attempt, number)),
            _ => None,
        };
        let parts: BTreeSet<_> = listed.iter().filter_map(key).collect();
        let lacks_part = |object: &mut Object| {
            let mut needed = object.parts().filter_map(|part| key(&part));
            needed.any(|part| !parts.contains(&part))
        };
        self.0.extract_if(.., lacks_part).collect()
    }

    pub(crate) fn gaps(&self) -> Vec<Gap> {
        let mut gaps = Vec::new();
        let mut after = None::<Point>;
        for object in &self.0 {
            let before = object.start();
            let is_first_base = after.is_none() && !object.is_piece();
            if before.position > after.unwrap_or_default().position
                && !is_first_base
                && !object.is_saved()
            {
                gaps.push(Gap {
                    after,
                    before,
                    is_loss: !object.base().is_some_and(|base| base.follows_gap),
                });
            }
            after = after.max(Some(object.last));
        }
        gaps
    }

    /// Returns its newest base up to this log time. No later moment needs an object before that.
    pub(crate) fn base_at(&self, time: Timestamp) -> Option<Object> {
        let is_old = |object: &&Object| !object.is_piece() && object.last.time <= time;
        self.0.iter().rfind(is_old).copied()
    }

    /// Returns its last entry, whether or not that can be restored.
    pub(crate) fn last(&self) -> Option<Point> {
        self.0.iter().map(|object| object.last).max()
    }

    /// Returns the earliest log time at which the log is known to have existed.
    pub(crate) fn began(&self) -> Option<Timestamp> {
        let first = self.0.first()?;
        if first.start().time != Timestamp::ZERO {
            return Some(first.start().time);
        }
        // The first entry of a leader has no time, and may be all that the first piece has.
        let starts = self.0.iter().map(|object| object.start().time);
        starts
            .chain([Timestamp(first.series.id.since)])
            .filter(|time| *time != Timestamp::ZERO)
            .min()
    }

    /// Returns what can be restored, in order.
    pub(crate) fn stretches(&self) -> Vec<Stretch<'_>> {
        let mut stretches = Vec::new();
        let mut rest = &self.0[..];
        // The first entries of a log are applied to an empty state.
        let is_whole =
            |object: &Object| !object.is_piece() || object.start().position == Position::ZERO;
        while let Some(skipped) = rest.iter().position(is_whole) {
            rest = &rest[skipped..];
            let mut span = Span {
                first: rest[0].start(),
                last: rest[0].last,
            };
            if span.first.time == Timestamp::ZERO {
                span.first.time = self.began().unwrap_or_default();
            }
            let mut count = 1;
            while let Some(next) = rest
                .get(count)
                .filter(|next| next.start().position <= span.last.position)
            {
                span.last = span.last.max(next.last);
                count += 1;
            }
            stretches.push(Stretch {
                span,
                objects: &rest[..count],
            });
            rest = &rest[count..];
        }
        stretches
    }

    pub(crate) fn spans(&self) -> Vec<Span> {
        self.stretches()
            .iter()
            .map(|stretch| stretch.span)
            .collect()
    }
}
