//! Repetition of writes that a shard has refused because their keys move.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{Position, RequestError};

use super::Connection;
use super::calls::{LogIndex, Proposal};
use super::routing::HOPS_MAX;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, MOVING};
use crate::store::{NOT_SERVED, Reply};

/// Command that was proposed to a shard.
pub(super) struct Sent {
    /// Index of its answer.
    pub(super) index: usize,
    /// Beginning of the log indexes of its shard.
    pub(super) base: LogIndex,
    pub(super) slot: u16,
    /// Log index at which a shard has applied or refused it.
    pub(super) position: Position,
    /// `None` if it belongs to a session, and so to this shard.
    pub(super) command: Option<Bytes>,
}

/// Outcome of a command, or the answer if no shard has taken it.
pub(super) type Decision = Result<Result<Reply, RequestError>, Answer>;

impl<M: Member> Connection<M> {
    /// Waits for the outcomes of commands, in their order, and proposes the refused ones again.
    pub(super) async fn decisions(
        &mut self,
        sent: &mut [Sent],
        proposals: Vec<impl Proposal>,
    ) -> Vec<Decision> {
        let mut decisions = Vec::with_capacity(sent.len());
        for (one, proposal) in sent.iter_mut().zip(proposals) {
            decisions.push(self.decision(one, proposal).await);
        }
        for _ in 0..HOPS_MAX {
            let again = repeatable(sent, &mut decisions);
            if again.is_empty() {
                break;
            }
            Box::pin(self.repeat(again, sent, &mut decisions)).await;
        }
        // In the order of the requests, whichever were repeated: the last one decides whose index the client gets.
        for one in sent {
            self.calls.note(one.base.plus(one.position));
        }
        decisions
    }

    async fn decision(&mut self, one: &mut Sent, proposal: impl Proposal) -> Decision {
        let outcome = self.calls.outcome(proposal).await;
        one.position = outcome.as_ref().map_or(Position::ZERO, |it| it.position);
        Ok(outcome.map(|it| it.reply))
    }

    async fn repeat(&mut self, again: Vec<usize>, sent: &mut [Sent], decisions: &mut [Decision]) {
        let (mut proposals, mut serving) = (Vec::new(), None);
        for at in again {
            let one = &mut sent[at];
            // Only the first of consecutive commands for one shard waits until that serves.
            let is_served = serving
                .take()
                .is_some_and(|id| self.routing.owner(one.slot) == Some(id));
            let refusals = usize::from(!is_served);
            match self
                .routing
                .route(one.slot, refusals, self.calls.deadline)
                .await
            {
                Ok(route) => {
                    (one.base, serving) = (LogIndex::base(route), Some(route.id));
                    let command = one.command.clone();
                    let command = command.expect("those of sessions are not repeated");
                    proposals.push((at, route.member.propose(None, command)));
                }
                Err(answer) => decisions[at] = Err(answer),
            }
        }
        for (at, proposal) in proposals {
            decisions[at] = self.decision(&mut sent[at], proposal).await;
        }
    }
}

/// Returns the refused commands that can be repeated without overtaking a later one of their slot. The others have failed.
fn repeatable(sent: &[Sent], decisions: &mut [Decision]) -> Vec<usize> {
    let is_refused = |decision: &Decision| *decision == Ok(Ok(NOT_SERVED));
    if !decisions.iter().any(is_refused) {
        return Vec::new();
    }
    let (mut again, mut taken) = (Vec::new(), BTreeSet::new());
    for (at, (one, decision)) in sent.iter().zip(decisions).enumerate().rev() {
        if !is_refused(decision) {
            taken.extend(decision.is_ok().then_some(one.slot));
        } else if taken.contains(&one.slot) && one.command.is_some() {
            *decision = Err(Answer::Error(MOVING.into()));
        } else if one.command.is_some() {
            again.push(at);
        }
    }
    again.reverse();
    again
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_is_not_repeated_behind_a_later_one_of_its_slot() {
        let (refused, applied) = (Ok(Ok(NOT_SERVED)), Ok(Ok(Reply::Ok)));
        let sent = [7, 8, 9, 7, 9, 8, 7].map(|slot| Sent {
            index: 0,
            position: Position::ZERO,
            base: LogIndex::default(),
            slot,
            command: Some(Bytes::new()),
        });
        let mut decisions = vec![refused; 7];
        (decisions[3], decisions[4]) = (applied, Ok(Err(RequestError::Unknown)));
        assert_eq!(repeatable(&sent, &mut decisions), [1, 5, 6]);
        assert!(decisions[0].is_err() && decisions[2].is_err());
    }
}
