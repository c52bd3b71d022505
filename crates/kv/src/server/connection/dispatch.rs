//! Requests that wait for all earlier ones of their connection: about the connection or the member.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::{Connection, End};
use crate::server::admin::{self, Caller, fault, info, members, order, sentinel};
use crate::server::commands::Alone;
use crate::server::commands::answer::{Answer, failure};
use crate::server::commands::session::{self, SessionOrder};
use crate::server::shard::Member;

impl<M: Member> Connection<M> {
    /// Answers a request about the connection or the member.
    pub(crate) async fn attend(&mut self, alone: Alone) -> io::Result<Option<End>> {
        let answer = match alone {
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
            Alone::Info(sections) => {
                let status = self.member.status().await;
                info::info(&sections, &status, self.shared.clients.count())
            }
            Alone::Role => info::role(&self.member.status().await),
            Alone::Wait => info::acknowledged(&self.member.status().await),
            Alone::Quorate(words) if words[0].eq_ignore_ascii_case(b"backup") => {
                self.back_up(&words).await
            }
            Alone::Quorate(words) => self.quorate(&words).await,
            Alone::Watch(keys) => self.watch(keys).await,
            Alone::Script(words) => {
                let scripts = Arc::clone(&self.evaluator.scripts);
                self.on_thread(move || scripts.order(&words)).await
            }
            Alone::Sentinel(words) => {
                let own = self.stream.local_addr().ok();
                sentinel::answer(&words, &self.member, own).await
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

    /// Handles `QUORATE` commands: about this member, the client's session, and the members.
    async fn quorate(&self, words: &[Bytes]) -> Answer {
        let rest = &words[1..];
        match &words[0].to_ascii_lowercase()[..] {
            b"status" if rest.is_empty() => admin::map(self.member.status().await.fields()),
            b"policy" if rest.is_empty() => admin::map(self.member.status().await.policy_fields()),
            b"policy" => match order::parse_direct(rest, &self.member.peers()) {
                Ok(order) => match self.member.direct(order) {
                    Ok(()) => Answer::OK,
                    Err(refused) => failure(refused),
                },
                Err(refusal) => refusal,
            },
            b"found" if rest.is_empty() => order::founded(self.member.found().await),
            b"promote" => match order::parse_promote(rest) {
                Ok(order) => {
                    tracing::warn!(?order, "promotion ordered by a client");
                    order::promoted(self.member.promote(order).await)
                }
                Err(refusal) => refusal,
            },
            b"session" => match session::parse_order(rest) {
                Ok(order) => self.session(order).await,
                Err(refusal) => refusal,
            },
            b"fault" if !self.shared.config.allow_faults => {
                Answer::err("faults are off: start this member with --allow-faults")
            }
            b"fault" => match fault::parse(rest, &self.member.peers()) {
                Ok(order) => {
                    tracing::warn!(?order, "fault ordered by a client");
                    self.member.fault(&order);
                    Answer::OK
                }
                Err(refusal) => refusal,
            },
            b"index" if rest.is_empty() => Answer::count(self.seen.get()),
            b"members" if rest.is_empty() => Answer::Array(
                self.member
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
    async fn order(&self, words: &[Bytes]) -> Answer {
        match members::parse(words) {
            Some(Ok(order)) => {
                tracing::warn!(?order, "ordered by a client");
                members::ordered(self.member.order(order).await)
            }
            Some(Err(refusal)) => refusal,
            None => Answer::err("unknown subcommand of 'quorate', try QUORATE HELP"),
        }
    }

    async fn session(&self, order: SessionOrder) -> Answer {
        let answer = match order {
            SessionOrder::Open(ttl) => {
                let opened = self.member.open_session(ttl).await;
                opened.map(|id| Answer::count(id.0))
            }
            SessionOrder::Close(id) => {
                let closed = self.member.close_session(id).await;
                closed.map(|()| Answer::OK)
            }
        };
        answer.unwrap_or_else(failure)
    }

    /// Updates what `CLIENT LIST` shows of this client.
    fn describe(&self) {
        let Caller {
            id, name, protocol, ..
        } = &self.caller;
        self.shared.clients.describe(*id, name, *protocol);
    }
}
