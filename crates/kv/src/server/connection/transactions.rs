//! `WATCH`, and transactions that are one command of the log.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::RequestError;
use quorate_node::tasks::spawn_blocking;

use super::Connection;
use super::calls::Calls;
use super::multi::WATCHED_MAX;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, MOVING, NO_ANSWER, refused};
use crate::server::commands::arguments::Sizes;
use crate::server::commands::block::{Block, Watched};
use crate::server::commands::item::Item;
use crate::server::commands::read::Work;
use crate::server::shard::readers::Reader;
use crate::server::shard::router::Route;
use crate::server::shard::version::TOO_OLD;
use crate::store::{KvStore, NOT_SERVED, Outcomes, Raw, Reply, Update, Watch};

/// Block that is proposed, and the receiver of its reads.
pub(super) struct Proposed {
    block: Block,
    reader: Option<Reader>,
}

impl<M: Member> Connection<M> {
    /// `WATCH`
    pub(super) async fn watch(&mut self, slot: u16, keys: Vec<Bytes>) -> Answer {
        if keys.len() > WATCHED_MAX {
            return self.multi.too_many_keys();
        }
        match self.watched(slot, &keys).await {
            Ok(watched) => self.multi.watch(watched, &self.shared.large_requests),
            Err(refusal) => {
                // A client that sends a whole transaction at once relies on the watch.
                self.multi.break_watch();
                refusal
            }
        }
    }

    async fn watched(&mut self, slot: u16, keys: &[Bytes]) -> Result<Watched, Answer> {
        let (sizes, mut refusals) = (Sizes::new(&self.shared.config.limits), 0);
        keys.iter().try_for_each(|key| sizes.key(key).map(drop))?;
        loop {
            let route = self
                .routing
                .route(slot, refusals, self.calls.deadline)
                .await?;
            if let Some(watched) = self
                .calls
                .watch(route, keys.to_vec())
                .await
                .map_err(refused)?
            {
                return Ok(watched);
            }
            refusals += 1;
        }
    }

    /// Returns the answer to a block for the store's reply.
    pub(super) async fn answer(&mut self, proposed: Proposed, reply: Reply) -> Answer {
        let Proposed { block, reader } = proposed;
        let (taken, bytes) = match &reply {
            Reply::Bulk(bytes) => (reader.map(Reader::take), bytes.len()),
            Reply::Refused(_) if self.has_updates() => {
                return Answer::Error(MOVING.into());
            }
            Reply::Refused(_) => return Answer::err(TOO_OLD),
            _ => return Answer::NilArray,
        };
        let bytes_max = self.shared.config.limits.answer_bytes_max;
        let answer = move |mut work: Work| {
            work.spend(bytes)?;
            block.answer(&Outcomes::of(&reply)?, taken.as_deref(), bytes_max, work)
        };
        if let Some(answer) = answer(Work::QUICK) {
            return answer;
        }
        // It is applied, so it waits for a thread however long that takes.
        let permit = Arc::clone(&self.shared.slow_reads).acquire_owned().await;
        let answer = spawn_blocking(move || permit.ok().and_then(|_permit| answer(Work::ANY)));
        answer
            .await
            .ok()
            .flatten()
            .unwrap_or_else(|| refused(RequestError::Unknown))
    }
}

impl Calls {
    /// Notes the state of keys. Returns `None` if the shard does not serve them.
    async fn watch(
        &mut self,
        route: &Route<impl Member>,
        keys: Vec<Bytes>,
    ) -> Result<Option<Watched>, RequestError> {
        if self.await_version(route).await? >= Update::VERSION {
            let command = Update::watch(keys.iter().map(|key| Raw(key)).collect()).encode();
            let tokens = match self.write(route, command).await {
                Ok(NOT_SERVED) => return Ok(None),
                Ok(reply) => Update::tokens(&reply).ok_or(NO_ANSWER)?,
                // A watch changes no key, so its outcome does not matter.
                Err(RequestError::Unknown) => return Err(NO_ANSWER),
                Err(cause) => return Err(cause),
            };
            let tokens = tokens.into_iter().map(Watch::Token);
            return Ok(Some(keys.into_iter().zip(tokens).collect()));
        }
        let query = move |store: &KvStore, _| {
            let note = |key: Bytes| (key.clone(), Watch::Fingerprint(store.fingerprint(&key)));
            keys.into_iter().map(note).collect()
        };
        let level = route.policy.read_level;
        Ok(Some(self.read(route, level.into(), query).await?.0))
    }

    /// Returns the command for a block, once it may be proposed.
    ///
    /// # Errors
    /// The answer to the block.
    pub(super) async fn encode(
        &self,
        route: &Route<impl Member>,
        block: Block,
    ) -> Result<(Bytes, Proposed), Answer> {
        let version = self.await_version(route).await.map_err(refused)?;
        if version == 1 {
            return Err(Answer::err(TOO_OLD));
        }
        if route.state.turns.has_claims() {
            let commands = block.items.iter().filter_map(|item| match item {
                Item::Write(command, _) => Some(command),
                _ => None,
            });
            let commands: Vec<_> = commands.collect();
            if !commands.is_empty() {
                self.await_turn(route, &commands).await;
            }
        }
        let reader = (version >= Update::VERSION).then(|| route.state.readers.register());
        let bytes_max = self.shared.config.limits.answer_bytes_max;
        let command = block.encode(reader.as_ref().map(|reader| reader.tag), bytes_max);
        Ok((command, Proposed { block, reader }))
    }
}
