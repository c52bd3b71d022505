//! Requests of a round that have been started, and the wait for their answers.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use quorate_core::{Position, RequestError, SessionId};

use super::Connection;
use super::calls::{LogIndex, Proposal};
use super::reads::Asking;
use super::redirect::Sent;
use super::transactions::Proposed;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, Shape, failure, refused};
use crate::server::commands::item::Item;
use crate::server::shard::evaluator::Items;
use crate::server::shard::router::Route;
use crate::store::{NOT_SERVED, Reply, slot_of};

/// Answer to a command of a session whose shard does not serve its keys. The session keeps it as the reply for that number.
const OTHER_SHARD: &str = "OTHERSHARD the shard of this session does not serve the key, or did not while it was copied: \
    nothing was applied. Send the command with a new number, in a session of the key's shard";

/// Request that waits for its answer.
pub(super) enum Pending<F> {
    Ready(Answer),
    Proposed(F, Then),
    /// It waited for its outcome together with the others, because shards may refuse them.
    Decided(Result<Reply, RequestError>, Then),
    Read,
    Evaluated,
}

/// Conversion of the outcome of a command.
pub(super) enum Then {
    /// That of a write, and `true` if it belongs to a session.
    Write(Shape, bool),
    /// That of a block, and `false` if it stands for a single read.
    Block(Box<Proposed>, bool),
}

/// Requests of this round that are not answered yet.
pub(super) struct Open<M, F> {
    pub(super) pending: Vec<Pending<F>>,
    pub(super) asking: Asking,
    pub(super) items: Vec<Item>,
    /// Slot of the last request. Reads and items that name no key go to its shard.
    pub(super) slot: u16,
    /// The proposed ones, if their keys can move.
    sent: Vec<Sent>,
    propose: Propose<M, F>,
}

/// [`Shard::propose`](crate::server::shard::Shard::propose), which gives a name to its future.
type Propose<M, F> = fn(&M, Option<(SessionId, u64)>, Bytes) -> F;

impl<M, F> Open<M, F> {
    pub(super) fn new(requests: usize, propose: Propose<M, F>) -> Self {
        Self {
            pending: Vec::with_capacity(requests),
            asking: Asking::default(),
            items: Vec::new(),
            slot: 0,
            sent: Vec::new(),
            propose,
        }
    }

    /// Proposes the command of the next request, and keeps it if it may have to be repeated.
    pub(super) fn propose(
        &mut self,
        route: &Route<M>,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> F {
        if route.keys_can_move {
            self.sent.push(Sent {
                index: self.pending.len(),
                base: LogIndex::base(route),
                slot: self.slot,
                position: Position::ZERO,
                command: place.is_none().then(|| command.clone()),
            });
        }
        (self.propose)(&route.member, place, command)
    }
}

impl<M: Member> Connection<M> {
    /// Waits for the open requests, and writes their answers. Reads and jobs start once the writes
    /// before them are applied, so that they see them.
    ///
    /// Returns `false` if the client reads no answers. Then nothing after the last answer was executed.
    pub(super) async fn settle(&mut self, open: &mut Open<M, impl Proposal>) -> io::Result<bool> {
        let (mut found, mut evaluated) = (VecDeque::new(), VecDeque::new());
        let mut items = (!open.items.is_empty()).then(|| Items {
            all: std::mem::take(&mut open.items).into(),
            done: 0,
            is_slow: false,
        });
        if !open.sent.is_empty() {
            self.decide(open).await;
        }
        for pending in open.pending.drain(..) {
            let answer = match pending {
                Pending::Ready(answer) => answer,
                // Only the first log of a cluster without a catalog gets here.
                Pending::Proposed(proposal, then) => {
                    let outcome = self.calls.outcome(proposal).await.map(|applied| {
                        self.calls.note(LogIndex::default().plus(applied.position));
                        applied.reply
                    });
                    self.conclude(outcome, then).await
                }
                Pending::Decided(outcome, then) => self.conclude(outcome, then).await,
                Pending::Read => {
                    if found.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        self.go_on()?;
                        found = self.ask(open.slot, &mut open.asking).await;
                    }
                    found.pop_front().expect("every read is answered")
                }
                Pending::Evaluated => {
                    let items = items.as_mut().expect("each of these requests has an item");
                    if evaluated.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        evaluated = self.evaluate(open.slot, items).await?.into();
                    }
                    evaluated.pop_front().expect("every item is answered")
                }
            };
            self.reply(answer).await?;
        }
        Ok(true)
    }

    /// Waits for all commands that were sent to shards.
    async fn decide(&mut self, open: &mut Open<M, impl Proposal>) {
        let take =
            |sent: &Sent| match std::mem::replace(&mut open.pending[sent.index], Pending::Read) {
                Pending::Proposed(outcome, then) => (outcome, then),
                _ => unreachable!("it was proposed"),
            };
        let (outcomes, thens): (_, Vec<_>) = open.sent.iter().map(take).unzip();
        let decisions = self.decisions(&mut open.sent, outcomes).await;
        for ((sent, decision), then) in open.sent.drain(..).zip(decisions).zip(thens) {
            open.pending[sent.index] =
                decision.map_or_else(Pending::Ready, |it| Pending::Decided(it, then));
        }
    }

    /// Returns the answer for the outcome of a command.
    async fn conclude(&mut self, outcome: Result<Reply, RequestError>, then: Then) -> Answer {
        match (outcome, then) {
            (Ok(NOT_SERVED), Then::Write(_, true)) => Answer::Error(OTHER_SHARD.into()),
            (Ok(reply), Then::Write(shape, _)) => shape.say(reply),
            (Ok(reply), Then::Block(block, is_exec)) => match self.answer(*block, reply).await {
                Answer::Array(mut one) if !is_exec => one.swap_remove(0),
                answer => answer,
            },
            (Err(cause), Then::Write(_, true)) => failure(cause),
            // A read has no effect, so its outcome is never unknown.
            (Err(RequestError::Unknown), Then::Block(_, false)) => refused(NO_ANSWER),
            (Err(cause), _) => refused(cause),
        }
    }

    /// Answers at least the next of these items. One without keys runs in the shard of `slot`.
    async fn evaluate(&mut self, mut slot: u16, items: &mut Items) -> io::Result<Vec<Answer>> {
        if !self.go_on()? {
            return Ok(vec![
                Answer::Error(LATE.into());
                items.all.len() - items.done
            ]);
        }
        let mut refusals = 0;
        loop {
            if self.routing.needs_slots(refusals) {
                items.all[items.done].all_keys(&mut |key| {
                    slot = key.map_or(slot, slot_of);
                    key.is_none()
                });
            }
            let deadline = self.calls.deadline;
            let route = match self.routing.route(slot, refusals, deadline).await {
                Ok(route) => route,
                Err(refusal) => {
                    items.done += 1;
                    return Ok(vec![refusal]);
                }
            };
            let done = route
                .evaluator
                .evaluate(&route.member, items, deadline.at)
                .await;
            (items.done, items.is_slow) = (items.done + done.answers.len(), done.is_slow);
            if !done.answers.is_empty() {
                self.calls.note(LogIndex::base(route).plus(done.position));
                return Ok(done.answers);
            }
            refusals += usize::from(done.has_moved);
        }
    }
}
