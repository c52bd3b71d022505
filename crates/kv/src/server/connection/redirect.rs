//! Repetition of writes that a shard has refused because their keys move.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{Position, RequestError};
use quorate_node::Applied;

use super::Connection;
use super::routing::{HOPS_MAX, Place};
use crate::server::commands::answer::{Answer, MOVING};
use crate::server::shard::Member;
use crate::store::{NOT_SERVED, Reply};

/// Command that was proposed to a shard.
pub(super) struct Sent {
    /// Index of its answer.
    pub(super) index: usize,
    pub(super) place: Place,
    pub(super) slot: u16,
    /// Log index at which a shard has applied or refused it.
    pub(super) position: Position,
    /// `None` if it belongs to a session, and so to this shard.
    pub(super) command: Option<Bytes>,
}

/// Outcome of a command, or the answer if no shard has taken it.
pub(super) type Fate = Result<Result<Reply, RequestError>, Answer>;

impl<M: Member> Connection<M> {
    /// Waits for the outcomes of commands, in their order, and proposes the refused ones again.
    pub(super) async fn fates<F>(&mut self, sent: &mut [Sent], outcomes: Vec<F>) -> Vec<Fate>
    where
        F: Future<Output = Result<Applied<Reply>, RequestError>>,
    {
        let mut fates = Vec::with_capacity(sent.len());
        for (one, outcome) in sent.iter_mut().zip(outcomes) {
            fates.push(self.fate(one, outcome).await);
        }
        for _ in 0..HOPS_MAX {
            let again = repeatable(sent, &mut fates);
            if again.is_empty() {
                break;
            }
            Box::pin(self.repeat(again, sent, &mut fates)).await;
        }
        // In the order of the requests, whichever were repeated: the last one decides whose index the client gets.
        for one in sent {
            self.seen.note(one.place, one.position);
        }
        fates
    }

    async fn fate(
        &mut self,
        one: &mut Sent,
        outcome: impl Future<Output = Result<Applied<Reply>, RequestError>>,
    ) -> Fate {
        let outcome = self.outcome(outcome).await;
        one.position = outcome.as_ref().map_or(Position::ZERO, |it| it.position);
        Ok(outcome.map(|it| it.reply))
    }

    async fn repeat(&mut self, again: Vec<usize>, sent: &mut [Sent], fates: &mut [Fate]) {
        let (mut outcomes, mut checked) = (Vec::new(), None);
        for at in again {
            let one = &mut sent[at];
            let is_ready = checked == Some(self.route.id) && self.is_at(one.slot);
            if !is_ready && let Err(answer) = self.follow(one.slot).await {
                fates[at] = Err(answer);
                continue;
            }
            (one.place, checked) = (self.place, Some(self.route.id));
            let command = one
                .command
                .clone()
                .expect("those of sessions are not repeated");
            outcomes.push((at, self.route.member.propose(None, command)));
        }
        for (at, outcome) in outcomes {
            fates[at] = self.fate(&mut sent[at], outcome).await;
        }
    }
}

/// Returns the refused commands that can be repeated without overtaking a later one of their slot. The others have failed.
fn repeatable(sent: &[Sent], fates: &mut [Fate]) -> Vec<usize> {
    let is_refused = |fate: &Fate| *fate == Ok(Ok(NOT_SERVED));
    if !fates.iter().any(is_refused) {
        return Vec::new();
    }
    let (mut again, mut taken) = (Vec::new(), BTreeSet::new());
    for (at, (one, fate)) in sent.iter().zip(fates).enumerate().rev() {
        if !is_refused(fate) {
            taken.extend(fate.is_ok().then_some(one.slot));
        } else if taken.contains(&one.slot) && one.command.is_some() {
            *fate = Err(Answer::Error(MOVING.into()));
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
            place: Place::default(),
            slot,
            command: Some(Bytes::new()),
        });
        let mut fates = vec![refused; 7];
        (fates[3], fates[4]) = (applied, Ok(Err(RequestError::Unknown)));
        assert_eq!(repeatable(&sent, &mut fates), [1, 5, 6]);
        assert!(fates[0].is_err() && fates[2].is_err());
    }
}
