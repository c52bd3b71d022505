//! Requests of a round that have been started, and the wait for their answers.

use std::collections::VecDeque;
use std::io;

use quorate_core::RequestError;
use quorate_node::Applied;

use super::Connection;
use super::reads::Asking;
use super::redirect::Sent;
use super::routing::Place;
use super::transactions::Proposed;
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, Shape, failure, refused};
use crate::server::commands::item::Item;
use crate::server::shard::Member;
use crate::server::shard::evaluator::Items;
use crate::server::shard::router::Route;
use crate::store::{NOT_SERVED, Reply, slot_of};

/// Answer to a command of a session whose shard does not serve its keys. The session keeps it as the reply for that number.
const OTHER_SHARD: &str = "OTHERSHARD the shard of this session does not serve the key, or did not while it was copied: \
    nothing was applied. Send the command with a new number, in a session of the key's shard";

/// Request that waits for its answer.
pub(super) enum Slot<F> {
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
pub(super) struct Open<F> {
    pub(super) slots: Vec<Slot<F>>,
    pub(super) asking: Asking,
    pub(super) items: Vec<Item>,
    /// The proposed ones, if there is a catalog.
    pub(super) sent: Vec<Sent>,
}

impl<F> Open<F> {
    pub(super) fn with_capacity(requests: usize) -> Self {
        Self {
            slots: Vec::with_capacity(requests),
            asking: Asking::default(),
            items: Vec::new(),
            sent: Vec::new(),
        }
    }
}

impl<M: Member> Connection<M> {
    /// Waits for the open requests, and writes their answers. Reads and jobs start once the writes
    /// before them are applied, so that they see them.
    ///
    /// Returns `false` if the client reads no answers. Then nothing after the last answer was executed.
    pub(super) async fn settle<F>(&mut self, open: &mut Open<F>) -> io::Result<bool>
    where
        F: Future<Output = Result<Applied<Reply>, RequestError>>,
    {
        let (mut found, mut evaluated) = (VecDeque::new(), VecDeque::new());
        let mut items = (!open.items.is_empty()).then(|| Items {
            all: std::mem::take(&mut open.items).into(),
            done: 0,
            is_slow: false,
        });
        if !open.sent.is_empty() {
            self.decide(open).await;
        }
        for slot in open.slots.drain(..) {
            let answer = match slot {
                Slot::Ready(answer) => answer,
                Slot::Proposed(outcome, then) => {
                    let outcome = self.applied(Place::default(), outcome).await;
                    self.conclude(outcome, then).await
                }
                Slot::Decided(outcome, then) => self.conclude(outcome, then).await,
                Slot::Read => {
                    if found.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        self.go_on()?;
                        found = self.ask(&mut open.asking).await;
                    }
                    found.pop_front().expect("every read is answered")
                }
                Slot::Evaluated => {
                    let items = items.as_mut().expect("each of these slots has an item");
                    if evaluated.is_empty() {
                        if !self.make_way().await? {
                            return Ok(false);
                        }
                        evaluated = self.evaluate(items).await?.into();
                    }
                    evaluated.pop_front().expect("every item is answered")
                }
            };
            self.reply(answer).await?;
        }
        Ok(true)
    }

    /// Waits for all commands that were sent to shards.
    async fn decide<F>(&mut self, open: &mut Open<F>)
    where
        F: Future<Output = Result<Applied<Reply>, RequestError>>,
    {
        let take = |sent: &Sent| match std::mem::replace(&mut open.slots[sent.index], Slot::Read) {
            Slot::Proposed(outcome, then) => (outcome, then),
            _ => unreachable!("it was proposed"),
        };
        let (outcomes, thens): (_, Vec<_>) = open.sent.iter().map(take).unzip();
        let fates = self.fates(&mut open.sent, outcomes).await;
        for ((sent, fate), then) in open.sent.drain(..).zip(fates).zip(thens) {
            open.slots[sent.index] = fate.map_or_else(Slot::Ready, |it| Slot::Decided(it, then));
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

    /// Answers at least the next of these items.
    async fn evaluate(&mut self, items: &mut Items) -> io::Result<Vec<Answer>> {
        if !self.go_on()? {
            return Ok(vec![
                Answer::Error(LATE.into());
                items.all.len() - items.done
            ]);
        }
        let mut hops = 0;
        loop {
            let Route {
                evaluator, member, ..
            } = &self.route;
            let done = evaluator.evaluate(member, items, self.deadline).await;
            (items.done, items.is_slow) = (items.done + done.answers.len(), done.is_slow);
            if !done.answers.is_empty() {
                self.seen.note(self.place, done.position);
                return Ok(done.answers);
            } else if done.has_moved {
                let mut key = None;
                items.all[items.done].all_keys(&mut |first| {
                    key = first.map(slot_of);
                    key.is_none()
                });
                if let Err(refusal) = self.hop(key, &mut hops).await {
                    items.done += 1;
                    return Ok(vec![refusal]);
                }
            }
        }
    }

    /// Waits for the outcome of a command, but no longer than this round may take.
    pub(super) async fn applied(
        &mut self,
        place: Place,
        outcome: impl Future<Output = Result<Applied<Reply>, RequestError>>,
    ) -> Result<Reply, RequestError> {
        let applied = self.outcome(outcome).await?;
        self.seen.note(place, applied.position);
        Ok(applied.reply)
    }

    /// Does the same, but leaves it to the caller to note the log index.
    pub(super) async fn outcome(
        &mut self,
        outcome: impl Future<Output = Result<Applied<Reply>, RequestError>>,
    ) -> Result<Applied<Reply>, RequestError> {
        // The member answers in time unless it is blocked. Then the outcome is unknown.
        let outcome = self.timer.limit(self.deadline, outcome).await;
        outcome.unwrap_or(Err(RequestError::Unknown))
    }
}
