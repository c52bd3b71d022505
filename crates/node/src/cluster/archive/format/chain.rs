//! The objects of a log that count.
//!
//! A primary that was replaced may go on uploading entries that the log has lost. So the series of
//! the highest epoch counts, and of each earlier one only what a link takes over.

use std::collections::BTreeMap;

use quorate_core::Position;

use super::name::Object;
use crate::archive::{Point, Span};

/// Bases and pieces of one log, by the index at which they start. A base stands before a piece.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain(pub(crate) Vec<Object>);

/// Objects without a gap, of which the first needs no other. Pieces may overlap.
pub(crate) struct Stretch<'a> {
    pub(crate) span: Span,
    pub(crate) objects: &'a [Object],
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

    /// Returns its last entry, whether or not that can be restored.
    pub(crate) fn last(&self) -> Option<Point> {
        self.0.iter().map(|object| object.last).max()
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
