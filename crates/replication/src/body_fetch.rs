//! Messages that wait for bodies, and the choice of members to ask.
//!
//! The member that was sent the body with the message is asked first, then the others in turn, and the sender last: it
//! certainly has the body, but also the most work. If no member has it, the message counts as lost, and the log sends
//! the entries again.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{Batch, Instant, Message, NodeId, Position, VisitBatches};
use smallvec::SmallVec;

use crate::frame::{BodyRequest, MissingBody};

/// Message that waits for bodies, or behind such a message.
#[derive(Clone, Debug)]
pub(crate) struct Waiting<M> {
    /// Number of the arrival at the [`Receiver`](crate::receiver::Receiver).
    pub(crate) arrival: Option<u64>,
    pub(crate) message: M,
    /// Size of all its bodies, in bytes.
    pub(crate) bytes: u64,
    needs: Vec<MissingPart>,
}

#[derive(Clone, Debug)]
struct MissingPart {
    void: MissingBody,
    found: Option<Batch>,
    /// Request in flight: its number, the member asked, and the end of its time.
    asked: Option<(u64, NodeId, Instant)>,
    tried: SmallVec<NodeId, 4>,
    patience: Duration,
}

/// Next action for a waiting message.
pub(crate) enum Step {
    /// Ask this member. `silent` did not answer in time.
    Ask {
        of: NodeId,
        want: BodyRequest,
        silent: Option<NodeId>,
    },
    /// No member has the body.
    GiveUp,
}

/// Returns the time to wait for a body of `bytes` bytes: `least`, and its time on a link of 1 MB/s.
pub(crate) fn timeout(least: Duration, bytes: u64) -> Duration {
    least.saturating_add(Duration::from_micros(bytes))
}

impl<M: Message> Waiting<M> {
    /// Returns the rest of the batch at log index `at`, if it has arrived with this message.
    pub(crate) fn held(&self, at: Position) -> Option<Batch> {
        let mut skip = at.get().checked_sub(self.message.first()?.get());
        let (mut index, mut found) = (0, None);
        let mut needs = self.needs.iter().peekable();
        self.message.batches(&mut |batch| {
            let need = needs.next_if(|need| need.void.index == index);
            let length = need.map_or(batch.len(), |need| need.void.hollow.len());
            if let Some(skip) = skip.filter(|skip| *skip < length && need.is_none()) {
                found = Some(batch.slice(skip, length));
            }
            skip = skip.and_then(|skip| skip.checked_sub(length));
            index += 1;
        });
        found
    }
}

impl<M: VisitBatches> Waiting<M> {
    pub(crate) fn new(
        arrival: Option<u64>,
        message: M,
        bytes: u64,
        voids: Vec<MissingBody>,
        patience: Duration,
    ) -> Self {
        let needs = voids.into_iter().map(|void| MissingPart {
            found: None,
            asked: None,
            tried: SmallVec::new(),
            patience: timeout(patience, void.hollow.bytes()),
            void,
        });
        Self {
            arrival,
            message,
            bytes,
            needs: needs.collect(),
        }
    }

    /// Adds every missing body that `find` returns.
    pub(crate) fn find(&mut self, find: impl Fn(&MissingBody) -> Option<Batch>) {
        for need in self.needs.iter_mut().filter(|need| need.found.is_none()) {
            need.found = find(&need.void);
        }
    }

    /// Processes the answer to request `number`. Returns `true` if it held the body, and `None` if the request is not
    /// of this message.
    pub(crate) fn on_lent(&mut self, number: u64, pieces: &[Batch]) -> Option<bool> {
        let asked = |need: &&mut MissingPart| need.asked.is_some_and(|(asked, ..)| asked == number);
        let need = self.needs.iter_mut().find(asked)?;
        need.asked = None;
        if need.found.is_none() {
            need.found = need.void.fill(pieces);
        }
        Some(need.found.is_some())
    }

    /// Returns the next action for a missing body that is not requested at the moment.
    ///
    /// A member named by the sender is asked only if it `answers`. A member that is `busy` is still sending requested
    /// bodies. `trip` returns the time that a question and its answer spend on the way.
    pub(crate) fn step(
        &mut self,
        now: Instant,
        (source, others): (NodeId, &[NodeId]),
        answers: impl Fn(NodeId) -> bool,
        busy: impl Fn(NodeId) -> bool,
        trip: impl Fn(NodeId) -> Duration,
        number: &mut u64,
    ) -> Option<Step> {
        let mut needs = self.needs.iter_mut();
        let need = needs.find_map(|need| need.is_due(now, &busy).then_some(need))?;
        let silent = need.asked.take().map(|(_, holder, _)| holder);
        let Some(holder) = need.next_holder((source, others), answers) else {
            return Some(Step::GiveUp);
        };
        *number += 1;
        need.tried.push(holder);
        need.asked = Some((*number, holder, now + need.patience + trip(holder)));
        // The timeout stops growing, because most of the other members may be down.
        if need.tried.len() <= 2 {
            need.patience *= 2;
        }
        Some(Step::Ask {
            of: holder,
            want: need.void.want(*number, Some(holder)),
            silent,
        })
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let open = self.needs.iter().filter(|need| need.found.is_none());
        open.filter_map(|need| need.asked.map(|(.., until)| until))
            .min()
    }

    /// Returns the message with all its bodies.
    pub(crate) fn complete(mut self) -> M {
        let mut index = 0;
        let needs = &mut self.needs;
        self.message.batches_mut(&mut |batch| {
            let need = needs.iter_mut().find(|need| need.void.index == index);
            if let Some(found) = need.and_then(|need| need.found.take()) {
                *batch = found;
            }
            index += 1;
        });
        self.message
    }
}

impl<M> Waiting<M> {
    pub(crate) fn is_complete(&self) -> bool {
        self.needs.iter().all(|need| need.found.is_some())
    }
}

impl MissingPart {
    /// Returns `true` if a member should be asked for the body. While the asked member is still sending other bodies,
    /// this one may wait behind them.
    fn is_due(&mut self, now: Instant, busy: impl Fn(NodeId) -> bool) -> bool {
        if self.found.is_some() {
            return false;
        }
        match &mut self.asked {
            Some((.., until)) if *until > now => false,
            Some((_, holder, until)) if busy(*holder) => {
                *until = now + self.patience;
                false
            }
            Some(_) | None => true,
        }
    }

    /// Returns the next member to ask, or `None` if all were asked.
    fn next_holder(
        &self,
        (source, others): (NodeId, &[NodeId]),
        answers: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let fresh = |id: &NodeId| !self.tried.contains(id);
        let turn = self.void.first.get() as usize % others.len().max(1);
        let hinted = self.void.holder.filter(|id| answers(*id));
        hinted
            .into_iter()
            .chain(others.iter().cycle().skip(turn).take(others.len()).copied())
            .chain([source])
            .find(fresh)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::CommandId;

    use super::*;

    #[test]
    fn the_wait_for_a_body_includes_the_round_trip() {
        let batch = Batch::one(CommandId::default(), Bytes::from_static(b"body"));
        let missing = MissingBody {
            index: 0,
            first: Position(1),
            hollow: batch.header(),
            fingerprint: 0,
            holder: None,
        };
        let (patience, trip) = (Duration::from_millis(20), Duration::from_millis(120));
        let mut waiting = Waiting::new(None, batch, 4, [missing].into(), patience);
        let mut step = |after| {
            let now = Instant::ZERO + after;
            waiting.step(now, (NodeId(1), &[]), |_| true, |_| false, |_| trip, &mut 0)
        };
        assert!(matches!(step(Duration::ZERO), Some(Step::Ask { .. })));
        assert!(step(trip).is_none(), "no answer can be here yet");
        assert!(matches!(step(trip + patience * 2), Some(Step::GiveUp)));
    }
}
