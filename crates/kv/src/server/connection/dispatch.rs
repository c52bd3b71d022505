//! Requests that wait for all earlier ones of their connection: about the connection or the member.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::{Connection, End};
use crate::catalog::ShardId;
use crate::server::admin::{self, Caller, fault, info, members, order, sentinel};
use crate::server::commands::Alone;
use crate::server::commands::answer::{Answer, failure};
use crate::server::commands::arguments::{integer, is_one_of};
use crate::server::commands::session::{self, SessionOrder};
use crate::server::shard::Member;

/// Subcommands of `QUORATE` that each shard takes. The catalog decides on its members.
const OF_SHARDS: [&str; 10] = [
    "status", "members", "policy", "found", "promote", "transfer", "snapshot", "backup", "session",
    "fault",
];

impl<M: Member> Connection<M> {
    /// Answers a request about the connection or the member.
    pub(crate) async fn attend(&mut self, alone: Alone) -> io::Result<Option<End>> {
        if !matches!(alone, Alone::Watch(_)) {
            self.switch(ShardId::FIRST);
        }
        let answer = match alone {
            Alone::Select(database) => return self.select(database).await,
            Alone::Cluster(words) => self.cluster(&words).await,
            Alone::Hello(words) => {
                let answer = self.hello(words).await;
                self.describe();
                answer
            }
            Alone::Auth(words) => self.authenticate(&words).await,
            Alone::Client(words) => {
                let answer = self.caller.client(&words, &self.shared.clients);
                self.describe();
                answer
            }
            Alone::Config(words) => admin::config(&words, &self.shared.config),
            Alone::Info(sections) => self.info(&sections).await,
            Alone::Role => info::role(&self.route.member.status().await),
            Alone::Wait => self.acknowledged().await,
            Alone::Quorate(words) => Box::pin(self.quorate(&words)).await,
            Alone::Watch(keys) => self.watch(keys).await,
            Alone::Script(words) => {
                let scripts = Arc::clone(&self.route.evaluator.scripts);
                self.on_thread(move || scripts.order(&words)).await
            }
            Alone::Sentinel(words) => {
                let own = self.stream.local_addr().ok();
                sentinel::answer(&words, &self.route.member, own).await
            }
            Alone::Subscribe(order) => {
                self.subscribe(order).await?;
                return Ok(None);
            }
            Alone::Multi | Alone::Discard | Alone::Unwatch | Alone::Exec => {
                unreachable!("they wait for nothing, or take their place among the writes")
            }
            Alone::Http => {
                tracing::warn!(
                    client = self.caller.id,
                    address = self.caller.address,
                    "connection closed: it sent an HTTP request, maybe from a web page that means to send commands"
                );
                return Ok(Some(End::Asked));
            }
            Alone::Reset => {
                self.multi.end(&self.shared.large_requests);
                self.unsubscribe().await;
                self.caller.reset();
                self.database = self.entrance.database;
                self.describe();
                Answer::Simple("RESET")
            }
            Alone::Quit => {
                self.say(Answer::OK)?;
                return Ok(Some(End::Asked));
            }
        };
        self.reply(answer).await?;
        Ok(None)
    }

    /// Handles `QUORATE` commands. `SHARD <n>` before one about a log chooses another than the first.
    async fn quorate(&mut self, words: &[Bytes]) -> Answer {
        if let Some(answer) = self.about_shards(words).await {
            return answer;
        } else if !words[0].eq_ignore_ascii_case(b"shard") {
            return self.about_log(words, false).await;
        }
        let number = |word| integer(word).ok().and_then(|it| u32::try_from(it).ok());
        let (Some(id), Some(verb)) = (words.get(1).and_then(number), words.get(2)) else {
            return Answer::err("usage: QUORATE SHARD <n> <subcommand …>");
        };
        if !is_one_of(verb, &OF_SHARDS) {
            let all = OF_SHARDS.join(", ").to_uppercase();
            return Answer::err(format_args!("a shard takes SPLIT, HOSTS, {all}"));
        } else if !self.switch(ShardId::new(id)) {
            return self.not_running(ShardId::new(id));
        }
        self.about_log(&words[2..], true).await
    }

    /// Handles those about the log in use, which the client has `chosen` or not.
    async fn about_log(&mut self, words: &[Bytes], chosen: bool) -> Answer {
        let rest = &words[1..];
        match &words[0].to_ascii_lowercase()[..] {
            b"backup" => self.back_up(words, chosen).await,
            b"status" if rest.is_empty() => self.status().await,
            b"policy" if rest.is_empty() => {
                admin::map(self.route.member.status().await.policy_fields())
            }
            b"policy" => match order::parse_direct(rest, &self.route.member.peers()) {
                Ok(order) => match self.route.member.direct(order) {
                    Ok(()) => Answer::OK,
                    Err(refused) => failure(refused),
                },
                Err(refusal) => refusal,
            },
            b"found" if rest.is_empty() => order::founded(self.route.member.found().await),
            b"promote" => match order::parse_promote(rest) {
                Ok(order) => {
                    tracing::warn!(?order, "promotion ordered by a client");
                    order::promoted(self.route.member.promote(order).await)
                }
                Err(refusal) => refusal,
            },
            b"session" => match session::parse_order(rest) {
                Ok(order) => self
                    .session(order, chosen)
                    .await
                    .unwrap_or_else(|refusal| refusal),
                Err(refusal) => refusal,
            },
            b"fault" if !self.shared.config.allow_faults => {
                Answer::err("faults are off: start this member with --allow-faults")
            }
            b"fault" => match fault::parse(rest, &self.route.member.peers()) {
                Ok(order) => {
                    tracing::warn!(?order, "fault ordered by a client");
                    self.route.member.fault(&order);
                    Answer::OK
                }
                Err(refusal) => refusal,
            },
            b"index" if rest.is_empty() => Answer::count(self.seen.index),
            b"members" if rest.is_empty() => Answer::Array(
                self.route
                    .member
                    .status()
                    .await
                    .members()
                    .map(admin::map)
                    .collect(),
            ),
            b"help" => members::help(),
            _ => self.order(words).await,
        }
    }

    /// Answers `QUORATE ADD …` and the other commands about members.
    async fn order(&mut self, words: &[Bytes]) -> Answer {
        match members::parse(words) {
            Some(Ok(order)) => {
                if let Err(refusal) = self.check_removal(&order).await {
                    return refusal;
                }
                tracing::warn!(?order, "ordered by a client");
                members::ordered(self.route.member.order(order).await)
            }
            Some(Err(refusal)) => refusal,
            None => Answer::err("unknown subcommand of 'quorate', try QUORATE HELP"),
        }
    }

    async fn session(&mut self, order: SessionOrder, chosen: bool) -> Result<Answer, Answer> {
        match order {
            SessionOrder::Open(ttl) => {
                if !chosen {
                    self.await_first_map().await?;
                }
                let shards = self
                    .map
                    .as_ref()
                    .map_or(1, |map| map.shards(self.database).count());
                if !chosen && shards > 1 {
                    return Err(Answer::err(
                        "a session belongs to one shard: say QUORATE SHARD <n> SESSION OPEN",
                    ));
                } else if !chosen {
                    self.enter(0).await?;
                }
                let id = self.route.member.open_session(ttl).await.map_err(failure)?;
                Ok(session::name(self.route.id, id))
            }
            SessionOrder::Close(shard, id) => {
                self.enter_session(shard, None).await?;
                self.route.member.close_session(id).await.map_err(failure)?;
                Ok(Answer::OK)
            }
        }
    }

    /// Updates what `CLIENT LIST` shows of this client.
    pub(super) fn describe(&self) {
        let Caller {
            id, name, protocol, ..
        } = &self.caller;
        self.shared
            .clients
            .describe(*id, name, (*protocol, self.database));
    }
}
