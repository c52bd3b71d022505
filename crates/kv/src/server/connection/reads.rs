//! Reads of one connection. The event loop answers quick ones, and another thread the others.

use std::collections::VecDeque;

use quorate_core::Timestamp;

use super::Connection;
use super::calls::Calls;
use super::input::ROUND_WEIGHT_MAX;
use super::multi::Multi;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, failure, refused};
use crate::server::commands::block::{Block, Watched};
use crate::server::commands::level::Terms;
use crate::server::commands::read::{Read, Work};
use crate::server::shard::router::Route;
use crate::store::{KvStore, slot_of};

/// Reads that share one request to the member, with their options.
#[derive(Default)]
pub(super) struct Asking {
    pub(super) terms: Terms,
    pub(super) reads: VecDeque<Read>,
}

/// Result of a read on the event loop.
enum Found<T> {
    Quick(T),
    /// It takes too long there. This copy of the state is for another thread.
    Slow(Box<KvStore>, Timestamp),
    /// The shard does not serve its keys.
    Moved,
}

impl<T> Found<T> {
    fn or_copy(quick: Option<T>, store: &KvStore, now: Timestamp) -> Self {
        let copy = || Self::Slow(Box::new(store.copy(store.time())), now);
        quick.map_or_else(copy, Self::Quick)
    }
}

/// Answers and removes as many of the first reads as are quick. Returns `None` if none is.
fn answer_some(
    reads: &mut VecDeque<Read>,
    store: &KvStore,
    now: Timestamp,
    bytes_max: usize,
) -> Option<VecDeque<Answer>> {
    let (mut answers, mut weight) = (VecDeque::with_capacity(reads.len()), 0);
    let mut work = Work::QUICK;
    while weight < ROUND_WEIGHT_MAX
        && let Some(read) = reads.front()
        && read.is_served(store)
        && let Some(answer) = read.answer(store, now, bytes_max, &mut work)
    {
        weight += answer.weight();
        answers.push_back(answer);
        reads.pop_front();
    }
    (!answers.is_empty()).then_some(answers)
}

impl<M: Member> Connection<M> {
    /// Sends these reads as one request, and removes those that it answers: at least the first. If
    /// that names no key, they go to the shard of `slot`.
    pub(super) async fn ask(&mut self, mut slot: u16, asking: &mut Asking) -> VecDeque<Answer> {
        let mut refusals = 0;
        loop {
            if self.routing.needs_slots(refusals) {
                slot = asking.reads[0]
                    .keys()
                    .first()
                    .map_or(slot, |key| slot_of(key));
            }
            let route = match self
                .routing
                .route(slot, refusals, self.calls.deadline)
                .await
            {
                Ok(route) => route,
                Err(refusal) => {
                    asking.reads.pop_front();
                    return [refusal].into();
                }
            };
            if let Some(answers) = self.calls.ask(route, asking, &mut self.multi).await {
                return answers;
            }
            refusals += 1;
        }
    }

    /// Answers a transaction that only reads.
    pub(super) async fn read_block(
        &mut self,
        slot: u16,
        mut block: Block,
    ) -> Result<Answer, Answer> {
        let (bytes_max, mut refusals) = (self.shared.config.limits.answer_bytes_max, 0);
        loop {
            let route = self
                .routing
                .route(slot, refusals, self.calls.deadline)
                .await?;
            let query = move |store: &KvStore, now| {
                if !block.all_keys(&mut |key| store.ownership().serves(key)) {
                    return (block, Found::Moved);
                }
                let answer = block.read(store, now, bytes_max, Work::QUICK);
                (block, Found::or_copy(answer, store, now))
            };
            let read = self
                .calls
                .read(route, route.policy.read_level.into(), query);
            block = match read.await.map_err(refused)?.0 {
                (_, Found::Quick(answer)) => return Ok(answer),
                (block, Found::Slow(store, now)) => {
                    let answer = move || block.read(&store, now, bytes_max, Work::ANY);
                    let answer = move || answer().expect("the work has no limit");
                    return Ok(self.calls.on_thread(answer).await);
                }
                (block, Found::Moved) => block,
            };
            refusals += 1;
        }
    }
}

impl Calls {
    /// Asks one shard, as [`Connection::ask`] does. Returns `None` if it does not serve the first read.
    async fn ask(
        &mut self,
        route: &Route<impl Member>,
        asking: &mut Asking,
        multi: &mut Multi,
    ) -> Option<VecDeque<Answer>> {
        let (mut reads, terms) = (std::mem::take(&mut asking.reads), asking.terms);
        let (count, bytes_max) = (reads.len(), self.shared.config.limits.answer_bytes_max);
        let compared: Watched = multi.compared_keys();
        let query = move |store: &KvStore, now| {
            if !reads[0].is_served(store) {
                return (reads, Found::Moved, true);
            }
            let answers = answer_some(&mut reads, store, now, bytes_max);
            // A value that the client sees must count, even if it is changed back before `EXEC`.
            let is_unchanged = compared.iter().all(|(key, watch)| watch.holds(store, key));
            (reads, Found::or_copy(answers, store, now), is_unchanged)
        };
        let call = terms.call(route.policy.read_level, route.index_base);
        let ((reads, found, is_unchanged), stamp) = match self.read(route, call, query).await {
            Ok(read) => read,
            Err(cause) if terms.is_plain() => return Some(vec![refused(cause); count].into()),
            Err(cause) => return Some(vec![failure(cause); count].into()),
        };
        asking.reads = reads;
        if !is_unchanged {
            multi.break_watch();
        }
        let answers = match found {
            Found::Quick(answers) => answers,
            Found::Moved => return None,
            Found::Slow(store, now) => {
                let read = asking.reads.pop_front().expect("no read was answered");
                let answer = move || {
                    let answer = read.answer(&store, now, bytes_max, &mut { Work::ANY });
                    answer.expect("the work has no limit")
                };
                [self.on_thread(answer).await].into()
            }
        };
        if terms.is_plain() {
            return Some(answers);
        }
        let say = |answer| terms.say(answer, stamp, route.index_base);
        Some(answers.into_iter().map(say).collect())
    }
}
