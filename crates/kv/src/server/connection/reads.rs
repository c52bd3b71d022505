//! Reads of one connection. The event loop answers quick ones, and another thread the others.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::{ReadOptions, ReadStamp, RequestError, Timestamp};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::Connection;
use super::input::ROUND_WEIGHT_MAX;
use crate::KvStore;
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, failure, refused};
use crate::server::commands::block::{Block, Watched};
use crate::server::commands::level::Terms;
use crate::server::commands::read::{Read, Work};
use crate::server::shard::Member;
use crate::store::slot_of;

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
    /// Runs `query` on the state, and waits no longer than this round may take.
    pub(crate) async fn read<R: Send + 'static>(
        &mut self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> Result<(R, ReadStamp), RequestError> {
        let answer = self
            .timer
            .limit(self.deadline, self.route.member.read(call, query))
            .await;
        let (found, stamp) = answer.unwrap_or(Err(NO_ANSWER))?;
        self.seen.note(self.place, stamp.applied);
        Ok((found, stamp))
    }

    /// Calculates an answer on another thread, unless none is free within the time of this round.
    pub(super) async fn on_thread(
        &mut self,
        answer: impl FnOnce() -> Answer + Send + 'static,
    ) -> Answer {
        let permit = Arc::clone(&self.shared.slow_reads).acquire_owned();
        let Ok(permit) = timeout_at(self.deadline, permit).await else {
            return Answer::Error(LATE.into());
        };
        let answer = spawn_blocking(move || {
            let _permit = permit;
            answer()
        });
        answer
            .await
            .unwrap_or_else(|_| failure(RequestError::Stopped))
    }

    /// Sends these reads as one request, and removes those that it answers: at least the first.
    pub(super) async fn ask(&mut self, asking: &mut Asking) -> VecDeque<Answer> {
        let mut hops = 0;
        loop {
            if let Some(answers) = self.ask_shard(asking).await {
                return answers;
            }
            let slot = asking.reads[0].keys().first().map(|key| slot_of(key));
            if let Err(refusal) = self.hop(slot, &mut hops).await {
                asking.reads.pop_front();
                return [refusal].into();
            }
        }
    }

    /// Does the same with the shard in use. Returns `None` if that does not serve the first read.
    async fn ask_shard(&mut self, asking: &mut Asking) -> Option<VecDeque<Answer>> {
        let (mut reads, terms) = (std::mem::take(&mut asking.reads), asking.terms);
        let (count, bytes_max) = (reads.len(), self.shared.config.limits.answer_bytes_max);
        let compared: Watched = self.multi.compared_keys();
        let query = move |store: &KvStore, now| {
            if !reads[0].is_served(store) {
                return (reads, Found::Moved, true);
            }
            let answers = answer_some(&mut reads, store, now, bytes_max);
            // A value that the client sees must count, even if it is changed back before `EXEC`.
            let is_unchanged = compared.iter().all(|(key, watch)| watch.holds(store, key));
            (reads, Found::or_copy(answers, store, now), is_unchanged)
        };
        let call = terms.call(self.route.policy.read_level, self.place.base);
        let ((reads, found, is_unchanged), stamp) = match self.read(call, query).await {
            Ok(read) => read,
            Err(cause) if terms.is_plain() => return Some(vec![refused(cause); count].into()),
            Err(cause) => return Some(vec![failure(cause); count].into()),
        };
        asking.reads = reads;
        if !is_unchanged {
            self.multi.break_watch();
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
        let say = |answer| terms.say(answer, stamp, self.place.base);
        Some(answers.into_iter().map(say).collect())
    }

    /// Answers a transaction that only reads.
    pub(super) async fn read_block(&mut self, mut block: Block) -> Answer {
        let (bytes_max, mut hops) = (self.shared.config.limits.answer_bytes_max, 0);
        loop {
            let query = move |store: &KvStore, now| {
                if !block.all_keys(&mut |key| store.ownership().serves(key)) {
                    return (block, Found::Moved);
                }
                let answer = block.read(store, now, bytes_max, Work::QUICK);
                (block, Found::or_copy(answer, store, now))
            };
            block = match self.read(self.route.policy.read_level.into(), query).await {
                Ok(((_, Found::Quick(answer)), _)) => return answer,
                Ok(((block, Found::Slow(store, now)), _)) => {
                    let answer = move || block.read(&store, now, bytes_max, Work::ANY);
                    let answer = move || answer().expect("the work has no limit");
                    return self.on_thread(answer).await;
                }
                Ok(((block, Found::Moved), _)) => block,
                Err(cause) => return refused(cause),
            };
            if let Err(refusal) = self.hop(None, &mut hops).await {
                return refusal;
            }
        }
    }
}
