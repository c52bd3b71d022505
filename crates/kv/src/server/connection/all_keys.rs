//! `DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY` and `FLUSHDB` in a data set that speaks Redis Cluster.
//!
//! Clients ask every host that their map names first for a shard. That map may be older than an election, which sends no
//! client elsewhere. So a command covers all shards of this host, unless it has to count each key once.

use std::sync::Arc;

use quorate_core::{ReadLevel, RequestError};

use super::Connection;
use super::reads::Asking;
use super::routing::HOPS_MAX;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, MOVING, refused};
use crate::server::commands::level::Terms;
use crate::server::commands::read::Read;
use crate::server::commands::{Request, Write};
use crate::store::{KvStore, NOT_SERVED, Slots};

const OLD_MAP: &str = "CLUSTERDOWN other hosts lead shards that you may expect here: nothing was done. \
    Ask for CLUSTER SLOTS, and then each host that it names first";

/// Shards that a command covers.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// Those for which the map names this host first.
    Primary,
    /// Those that this host serves.
    Held,
}

impl<M: Member> Connection<M> {
    /// Answers a request about all keys.
    pub(super) async fn on_all_keys(&mut self, request: Request) -> Answer {
        let scope = match &request {
            Request::Read(read, _) if !read.may_repeat_keys() => Scope::Primary,
            _ => Scope::Held,
        };
        let own = self.own_slots(scope);
        let lists = matches!(&request, Request::Read(read, _) if !read.is_dbsize());
        if self.has_lost_slots(scope, &own) || (lists && own.is_empty()) {
            return Answer::Error(OLD_MAP.into());
        }
        match request {
            Request::Read(read, terms) => self.read_all(&read, terms, scope).await,
            Request::Write(write) => self.flush_all(&write).await,
            _ => unreachable!("only these are about all keys"),
        }
    }

    /// Returns `true` if this host has led other slots than its `own` when the client connected, or last asked for this `scope`.
    ///
    /// With its old map, it would miss these slots without a sign.
    fn has_lost_slots(&mut self, scope: Scope, own: &[Slots]) -> bool {
        let (map, listed) = (&self.routing.map, &mut self.routing.listed[scope as usize]);
        let Some(former) = listed.replace(Arc::clone(&map.catalog)) else {
            return false;
        };
        let is_kept = |old: Slots| {
            let common = |new: &Slots| {
                Slots::new(old.start().max(new.start()), old.end().min(new.end())).len()
            };
            own.iter().map(common).sum::<u16>() == old.len()
        };
        former.serving().any(|(_, shard)| {
            shard.data_set == self.routing.database
                && shard.leader == Some(map.own)
                && !is_kept(shard.slots)
        })
    }

    /// Returns the slots of each shard in a scope.
    fn own_slots(&self, scope: Scope) -> Vec<Slots> {
        let map = &self.routing.map;
        let own = map
            .shards(self.routing.database)
            .filter(|(_, shard)| match scope {
                Scope::Primary => {
                    (map.servers(shard).first()).is_some_and(|(id, _)| *id == map.own)
                }
                Scope::Held => map.holds(shard),
            });
        own.map(|(_, shard)| shard.slots).collect()
    }

    /// Returns `true` if a shard has not been split since the map gave it these slots. Otherwise
    /// waits for the map with the split.
    async fn still_owns(&mut self, slots: Slots) -> bool {
        if let Ok(Some(route)) = self.routing.find(slots.start()) {
            let owns = move |store: &KvStore, _| store.ownership().owned == slots;
            if let Ok((true, _)) = self.calls.read(route, ReadLevel::Local.into(), owns).await {
                return true;
            }
        }
        let _ = self
            .routing
            .route(slots.end() - 1, 1, self.calls.deadline)
            .await;
        false
    }

    async fn read_all(&mut self, read: &Read, terms: Terms, scope: Scope) -> Answer {
        if !terms.is_plain() {
            return Answer::err("a log index belongs to one shard: read all keys without a level");
        }
        'again: for _ in 0..HOPS_MAX {
            let mut answers = Vec::new();
            for slots in self.own_slots(scope) {
                let reads = [read.clone()].into();
                for answer in self.ask(slots.start(), &mut Asking { terms, reads }).await {
                    match answer {
                        Answer::Error(_) => return without_redirection(answer),
                        answer => answers.push(answer),
                    }
                }
                if !self.still_owns(slots).await {
                    continue 'again;
                }
            }
            return read.merge(answers, self.shared.config.limits.answer_bytes_max);
        }
        Answer::Error(MOVING.into())
    }

    async fn flush_all(&mut self, write: &Write) -> Answer {
        if self.own_slots(Scope::Primary).is_empty() {
            return Answer::Error("READONLY this host leads no shard of this database".into());
        }
        let mut left = self.own_slots(Scope::Held);
        let (mut has_flushed, mut hops) = (false, 0);
        while let Some(slots) = left.pop() {
            let refusal = match self.flush_from(write, slots).await {
                Ok(Some(end)) => {
                    has_flushed = true;
                    left.extend(Some(Slots::new(end, slots.end())).filter(|it| !it.is_empty()));
                    continue;
                }
                Ok(None) if hops < HOPS_MAX => {
                    hops += 1;
                    left.push(slots);
                    continue;
                }
                Ok(None) => Answer::Error(MOVING.into()),
                Err(refusal) => without_redirection(refusal),
            };
            return if has_flushed {
                refused(RequestError::Unknown)
            } else {
                refusal
            };
        }
        Answer::OK
    }

    /// Empties the shard with the first of these slots. Returns the end of its slots, or `None` if it has refused.
    async fn flush_from(&mut self, write: &Write, slots: Slots) -> Result<Option<u16>, Answer> {
        // As after a refusal, so that it waits until the shard serves.
        let route = self
            .routing
            .route(slots.start(), 1, self.calls.deadline)
            .await?;
        let reply = self.calls.write(route, write.command.clone()).await;
        if reply.map_err(refused)? == NOT_SERVED {
            return Ok(None);
        }
        // It may have been split since the map was made. If that was after the flush, the rest is flushed twice.
        let end = |store: &KvStore, _| store.ownership().owned.end();
        let end = self.calls.read(route, ReadLevel::Local.into(), end).await;
        let end = end.map_err(|_| refused(RequestError::Unknown))?.0;
        Ok(Some(end).filter(|end| *end > slots.start()))
    }
}

/// Replaces `MOVED`, because the other host would answer for other shards.
fn without_redirection(refusal: Answer) -> Answer {
    match refusal {
        Answer::Error(text) if text.starts_with("MOVED ") => Answer::Error(MOVING.into()),
        refusal => refusal,
    }
}
