//! Disks that lost records which their members had confirmed.

use quorate_core::{Mark, Position};

use super::DiskView;
use crate::checker::choices::Choices;
use crate::checker::value::Value;
use crate::checker::{Verdict, Violation};

impl DiskView {
    /// Handles a disk that lost records.
    ///
    /// Its former content counts as that of a member that crashed for good, because earlier answers can still be in flight.
    /// New confirmations do not count until the member is readmitted.
    pub(in crate::checker) fn on_loss(&mut self) {
        let mut before = Self::new(self.member, self.chained);
        std::mem::swap(&mut before, self);
        self.marks.append(&mut before.marks);
        self.uncounted = std::mem::take(&mut before.uncounted);
        self.former = std::mem::take(&mut before.former);
        // A second, different vote in an epoch would be wrong even while the member is excluded.
        let votes = before.votes.iter().map(|(epoch, vote)| (*epoch, *vote));
        self.votes.extend(votes);
        self.former.push(before);
    }

    /// Excludes the member. What it has confirmed since its start, before it noticed the loss, can be in flight, too.
    pub(in crate::checker) fn on_excluded(&mut self) {
        if !self.excluded {
            self.excluded = true;
            let mut now = self.clone();
            now.former.clear();
            self.former.push(now);
        }
    }

    /// Returns `false` if a durable record does not count, because the member was excluded when it wrote that.
    pub(super) fn counts(&mut self, mark: Mark, payload: u64) -> bool {
        if self.excluded {
            self.uncounted.insert((mark, payload));
        }
        !self.uncounted.contains(&(mark, payload))
    }

    /// Checks that a disk which was damaged holds its promise again.
    ///
    /// A leader may have replaced entries meanwhile. Other checks show if one of them was committed.
    pub(in crate::checker) fn judge_taken_back(&self) -> Verdict {
        let (epoch, vote) = (self.epoch, self.vote);
        let mut former = self.former.iter().filter(|former| !former.excluded);
        let lost = former.find(|former| {
            let is_given = former.vote.is_none_or(|former| vote == Some(former));
            former.epoch > epoch || (former.epoch == epoch && !is_given)
        });
        let Some(lost) = lost else {
            return Ok(());
        };
        let what = format!(
            "member {} had voted for {:?} in {}, and knows of {vote:?} in {epoch}",
            self.member + 1,
            lost.vote,
            lost.epoch
        );
        Err(Violation::new("a promise is taken back after damage", what))
    }

    /// Readmits the member.
    pub(in crate::checker) fn on_readmitted(&mut self, choices: &mut Choices) -> Verdict {
        self.excluded = false;
        self.former.clear();
        let epoch = self.epoch;
        self.votes.retain(|voted, _| *voted <= epoch);
        if let Some(vote) = self.vote {
            self.votes.insert(epoch, vote);
        }
        let slots: Vec<_> = self.slots.iter().copied().zip(self.base.0 + 1..).collect();
        for (held, at) in slots {
            if let Some(held) = held {
                choices.on_stored(self.member, Position(at), held)?;
            }
        }
        Ok(())
    }

    /// Returns `true` if this disk counts as holding `value` at `at`.
    pub(in crate::checker) fn has(&self, at: Position, value: Value) -> bool {
        let formerly = self.former.iter().any(|former| former.holds(at, value));
        formerly || (!self.excluded && self.holds(at, value))
    }
}
