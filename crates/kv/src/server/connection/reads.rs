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
            .limit(self.deadline, self.member.read(call, query))
            .await;
        let (found, stamp) = answer.unwrap_or(Err(NO_ANSWER))?;
        self.seen = self.seen.max(stamp.applied);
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
        let (mut reads, terms) = (std::mem::take(&mut asking.reads), asking.terms);
        let (count, bytes_max) = (reads.len(), self.shared.config.limits.answer_bytes_max);
        let compared: Watched = self.multi.compared_keys();
        let query = move |store: &KvStore, now| {
            let answers = answer_some(&mut reads, store, now, bytes_max);
            // A value that the client sees must count, even if it is changed back before `EXEC`.
            let is_unchanged = compared.iter().all(|(key, watch)| watch.holds(store, key));
            (reads, Found::or_copy(answers, store, now), is_unchanged)
        };
        let call = terms.call(self.shared.config.policy.read_level);
        let ((reads, found, is_unchanged), stamp) = match self.read(call, query).await {
            Ok(read) => read,
            Err(cause) if terms.is_plain() => return vec![refused(cause); count].into(),
            Err(cause) => return vec![failure(cause); count].into(),
        };
        asking.reads = reads;
        if !is_unchanged {
            self.multi.break_watch();
        }
        let answers = match found {
            Found::Quick(answers) => answers,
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
            return answers;
        }
        answers
            .into_iter()
            .map(|answer| terms.say(answer, stamp))
            .collect()
    }

    /// Answers a transaction that only reads.
    pub(super) async fn read_block(&mut self, block: Block) -> Answer {
        let bytes_max = self.shared.config.limits.answer_bytes_max;
        let query = move |store: &KvStore, now| {
            let answer = block.read(store, now, bytes_max, Work::QUICK);
            (block, Found::or_copy(answer, store, now))
        };
        let level = self.shared.config.policy.read_level;
        match self.read(level.into(), query).await {
            Ok(((_, Found::Quick(answer)), _)) => answer,
            Ok(((block, Found::Slow(store, now)), _)) => {
                let answer = move || block.read(&store, now, bytes_max, Work::ANY);
                self.on_thread(move || answer().expect("the work has no limit"))
                    .await
            }
            Err(cause) => refused(cause),
        }
    }
}
