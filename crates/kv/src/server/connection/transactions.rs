//! `WATCH`, and transactions that are one command of the log.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::RequestError;
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::Connection;
use crate::server::commands::answer::{Answer, MOVING, NO_ANSWER, refused};
use crate::server::commands::arguments::Sizes;
use crate::server::commands::block::{Block, Watched};
use crate::server::commands::item::Item;
use crate::server::commands::multi::WATCHED_MAX;
use crate::server::commands::read::Work;
use crate::server::shard::Member;
use crate::server::shard::readers::Reader;
use crate::server::shard::turns::Writer;
use crate::server::shard::version::TOO_OLD;
use crate::store::{Command, KvStore, NOT_SERVED, Outcomes, Raw, Reply, Update, Watch};

/// Block that is proposed, and the receiver of its reads.
pub(super) struct Proposed {
    block: Block,
    reader: Option<Reader>,
}

impl<M: Member> Connection<M> {
    /// Returns the version of commands that may be proposed, as far as it is known without waiting
    /// for the other members.
    pub(super) async fn ask_version(&mut self) -> u16 {
        let asked = timeout_at(
            self.deadline,
            self.route.state.ask_version(&self.route.member),
        );
        asked.await.ok().and_then(Result::ok).unwrap_or(1)
    }

    async fn await_version(&mut self) -> Result<u16, RequestError> {
        let known = timeout_at(
            self.deadline,
            self.route.state.await_version(&self.route.member),
        );
        known.await.unwrap_or(Err(NO_ANSWER))
    }

    /// Waits while scripts have claimed keys that these encoded commands write.
    pub(super) async fn await_turn<'c>(&mut self, commands: impl Iterator<Item = &'c Bytes>) {
        let keys = |command: &'c Bytes| Command::decode(command)?.keys();
        let keys = commands.map(keys).collect::<Option<Vec<_>>>();
        let writer = Writer::new(None, keys.map(|keys| keys.concat()).as_deref());
        let turns = &self.route.state.turns;
        // The write itself needs time, too.
        let latest = self.deadline - self.shared.answer_max / 4;
        let _ = timeout_at(latest, turns.wait(&writer)).await;
    }

    /// `WATCH`
    pub(super) async fn watch(&mut self, keys: Vec<Bytes>) -> Answer {
        if keys.len() > WATCHED_MAX {
            return self.multi.too_many_keys();
        }
        let sizes = Sizes::new(&self.shared.config.limits);
        if let Some(refusal) = keys.iter().find_map(|key| sizes.key(key).err()) {
            self.multi.break_watch();
            return refusal;
        }
        let mut hops = 0;
        let refusal = loop {
            match self.note(keys.clone()).await {
                Ok(Some(watched)) => return self.multi.watch(watched, &self.shared.large_requests),
                Ok(None) => {}
                Err(cause) => break refused(cause),
            }
            if let Err(refusal) = self.hop(None, &mut hops).await {
                break refusal;
            }
        };
        // A client that sends a whole transaction at once relies on the watch.
        self.multi.break_watch();
        refusal
    }

    /// Returns `None` if the shard does not serve the keys.
    async fn note(&mut self, keys: Vec<Bytes>) -> Result<Option<Watched>, RequestError> {
        if self.await_version().await? >= Update::VERSION {
            let command = Update::watch(keys.iter().map(|key| Raw(key)).collect()).encode();
            let outcome = self.route.member.propose(None, command);
            let tokens = match self.applied(self.place, outcome).await {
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
        let level = self.route.policy.read_level;
        Ok(Some(self.read(level.into(), query).await?.0))
    }

    /// Returns the command for a block, once it may be proposed.
    ///
    /// # Errors
    /// The answer to the block.
    pub(super) async fn encode(&mut self, block: Block) -> Result<(Bytes, Proposed), Answer> {
        let version = self.await_version().await.map_err(refused)?;
        if version == 1 {
            return Err(Answer::err(TOO_OLD));
        }
        if self.route.state.turns.has_claims() {
            let commands = block.items.iter().filter_map(|item| match item {
                Item::Write(command, _) => Some(command),
                _ => None,
            });
            let commands: Vec<_> = commands.collect();
            if !commands.is_empty() {
                self.await_turn(commands.into_iter()).await;
            }
        }
        let reader = (version >= Update::VERSION).then(|| self.route.state.readers.register());
        let bytes_max = self.shared.config.limits.answer_bytes_max;
        let command = block.encode(reader.as_ref().map(|reader| reader.tag), bytes_max);
        Ok((command, Proposed { block, reader }))
    }

    /// Returns the answer to a block for the store's reply.
    pub(super) async fn answer(&mut self, proposed: Proposed, reply: Reply) -> Answer {
        let Proposed { block, reader } = proposed;
        let (taken, bytes) = match &reply {
            Reply::Bulk(bytes) => (reader.map(Reader::take).unwrap_or_default(), bytes.len()),
            Reply::Refused(_) if self.route.state.version.has_updates() => {
                return Answer::Error(MOVING.into());
            }
            Reply::Refused(_) => return Answer::err(TOO_OLD),
            _ => return Answer::NilArray,
        };
        let bytes_max = self.shared.config.limits.answer_bytes_max;
        let answer = move |mut work: Work| {
            work.spend(bytes)?;
            block.answer(&Outcomes::of(&reply)?, &taken, bytes_max, work)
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
