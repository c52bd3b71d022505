//! Calls of one connection to shards, within the time limit of its round.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Position, ReadOptions, ReadStamp, RequestError, Timestamp};
use quorate_node::Applied;
use quorate_node::tasks::spawn_blocking;
use tokio::time::timeout_at;

use super::Shared;
use super::timer::Timer;
use crate::catalog::ShardId;
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, failure};
use crate::server::shard::Shard;
use crate::server::shard::router::Route;
use crate::server::shard::turns::Writer;
use crate::server::support::Deadline;
use crate::store::{Command, KvStore, PAGE_BYTES, Reply};

/// Future of the outcome of a proposed command.
pub(super) trait Proposal: Future<Output = Result<Applied<Reply>, RequestError>> {}

impl<F: Future<Output = Result<Applied<Reply>, RequestError>>> Proposal for F {}

/// Log index of a shard, as clients see it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogIndex {
    shard: ShardId,
    pub(super) index: u64,
}

impl LogIndex {
    /// Returns the index before the first entry of a shard.
    pub(super) const fn base<M>(route: &Route<M>) -> Self {
        let (shard, index) = (route.id, route.index_base);
        Self { shard, index }
    }

    pub(super) const fn plus(self, position: Position) -> Self {
        let index = self.index + position.get();
        Self { index, ..self }
    }
}

/// Time limit of the round, and how far the calls have seen.
pub(super) struct Calls {
    pub(super) deadline: Deadline,
    /// Last log index that writes and reads have included, in the shard of the last one.
    pub(super) seen: LogIndex,
    pub(super) shared: Arc<Shared>,
    timer: Timer,
}

impl Calls {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            deadline: Deadline::after(shared.answer_max),
            seen: LogIndex::default(),
            shared,
            timer: Timer::new(),
        }
    }

    /// Notes that an answer includes this log index.
    pub(super) fn note(&mut self, at: LogIndex) {
        if at.shard != self.seen.shard || at.index > self.seen.index {
            self.seen = at;
        }
    }

    /// Runs `query` on the state of a shard.
    pub(super) async fn read<R: Send + 'static>(
        &mut self,
        route: &Route<impl Shard>,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> Result<(R, ReadStamp), RequestError> {
        let read = route.member.read(call, query);
        let read = self.timer.limit(self.deadline.at, read).await;
        let (found, stamp) = read.unwrap_or(Err(NO_ANSWER))?;
        self.note(LogIndex::base(route).plus(stamp.applied));
        Ok((found, stamp))
    }

    /// Proposes a command to a shard, and waits for its reply.
    pub(super) async fn write(
        &mut self,
        route: &Route<impl Shard>,
        command: Bytes,
    ) -> Result<Reply, RequestError> {
        let applied = self.outcome(route.member.propose(None, command)).await?;
        self.note(LogIndex::base(route).plus(applied.position));
        Ok(applied.reply)
    }

    /// Waits for the outcome of a command. The caller notes its log index.
    pub(super) async fn outcome(
        &mut self,
        proposal: impl Proposal,
    ) -> Result<Applied<Reply>, RequestError> {
        // The member answers in time unless it is blocked. Then the outcome is unknown.
        let outcome = self.timer.limit(self.deadline.at, proposal).await;
        outcome.unwrap_or(Err(RequestError::Unknown))
    }

    /// Calculates an answer on another thread, unless none is free in time.
    pub(super) async fn on_thread(
        &self,
        answer: impl FnOnce() -> Answer + Send + 'static,
    ) -> Answer {
        let permit = Arc::clone(&self.shared.slow_reads).acquire_owned();
        let Ok(permit) = timeout_at(self.deadline.at, permit).await else {
            return Answer::Error(LATE.into());
        };
        // Boxed, so that tokio's task is compiled once for all kinds of answers.
        let answer: Box<dyn FnOnce() -> Answer + Send> = Box::new(move || {
            let _permit = permit;
            answer()
        });
        let answer = spawn_blocking(answer).await;
        answer.unwrap_or_else(|_| failure(RequestError::Stopped))
    }

    /// Returns the version of commands that may be proposed, as far as it is known without waiting
    /// for the other members.
    pub(super) async fn ask_version(&self, route: &Route<impl Shard>) -> u16 {
        let asked = timeout_at(self.deadline.at, route.state.ask_version(&route.member));
        asked.await.ok().and_then(Result::ok).unwrap_or(1)
    }

    pub(super) async fn await_version(
        &self,
        route: &Route<impl Shard>,
    ) -> Result<u16, RequestError> {
        let known = timeout_at(self.deadline.at, route.state.await_version(&route.member));
        known.await.unwrap_or(Err(NO_ANSWER))
    }

    /// Waits while scripts have claimed keys that these encoded commands write.
    pub(super) async fn await_turn(&self, route: &Route<impl Shard>, commands: &[&Bytes]) {
        let keys = commands.iter().map(|it| Command::decode(it)?.keys());
        let keys = keys.collect::<Option<Vec<_>>>();
        let writer = Writer::new(None, keys.map(|keys| keys.concat()).as_deref());
        let turn = route.state.turns.wait(&writer);
        let _ = timeout_at(self.deadline.latest_start(), turn).await;
    }

    /// Does what has to precede a write. Most need nothing.
    pub(super) async fn before_write(&self, route: &Route<impl Shard>, command: &Bytes) {
        let version = &route.state.version;
        if command.len() > PAGE_BYTES {
            version.on_large_value();
        }
        // Before version 3, these hash the whole value on every member.
        if version.is_costly()
            && let Some(Command::Append { .. } | Command::Expire { .. } | Command::Persist { .. }) =
                Command::decode(command)
        {
            Box::pin(self.ask_version(route)).await;
        }
        if route.state.turns.has_claims() {
            Box::pin(self.await_turn(route, &[command])).await;
        }
    }
}
