//! Requests that wait for all earlier ones of their connection: about the connection or the member.

use std::convert::identity;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::caller::Caller;
use super::calls::LogIndex;
use super::{Connection, End};
use crate::server::admin::log::LogCommand;
use crate::server::admin::member::Member;
use crate::server::admin::redis_cluster::Viewpoint;
use crate::server::admin::{self, backup, catalog, info, redis_cluster, sentinel};
use crate::server::commands::Alone;
use crate::server::commands::answer::{Answer, NO_DATABASE, failure};
use crate::server::commands::session::{self, SessionOrder};
use crate::server::shard::router::Map;

impl<M: Member> Connection<M> {
    /// Answers a request about the connection or the member.
    pub(super) async fn attend(&mut self, alone: Alone) -> io::Result<Option<End>> {
        let (router, database) = (&*self.routing.router, self.routing.database);
        let answer = match alone {
            Alone::Select(database) => return self.select(database).await,
            Alone::Cluster(words) => Box::pin(self.cluster(&words)).await,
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
            Alone::Config(words) => {
                admin::config(&words, &self.shared.config, &router.map().catalog)
            }
            Alone::Info(sections) => {
                info::info(router, &sections, self.viewpoint(), self.process()).await
            }
            Alone::Role => info::role(router, self.viewpoint()).await,
            Alone::Wait => info::acknowledged(router, database).await,
            Alone::Quorate(words) => Box::pin(self.quorate(&words))
                .await
                .unwrap_or_else(identity),
            Alone::Script(words) => {
                let scripts = Arc::clone(&router.first.evaluator.scripts);
                self.calls.on_thread(move || scripts.order(&words)).await
            }
            Alone::Sentinel(words) => Box::pin(self.sentinel(&words)).await,
            Alone::Subscribe(order) => return self.subscribe(order).await.map(|()| None),
            Alone::Multi | Alone::Discard | Alone::Unwatch | Alone::Exec | Alone::Watch(_) => {
                unreachable!("they wait for nothing, or go to the shard of their keys")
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
                self.routing.database = self.routing.entrance.database;
                self.describe();
                Answer::Simple("RESET")
            }
            Alone::Quit => return self.say(Answer::OK).map(|()| Some(End::Asked)),
        };
        // The next request should see what this one has ordered or learnt.
        self.routing.refresh();
        self.reply(answer).await?;
        Ok(None)
    }

    fn viewpoint(&self) -> Viewpoint {
        let is_announced = self.routing.router.announced.is_some();
        Viewpoint {
            database: self.routing.database,
            offset: self.routing.entrance.offset,
            reached: self.stream.local_addr().ok().filter(|_| !is_announced),
        }
    }

    /// Tries to confirm a map that may be outdated, before a client is told where to go.
    async fn check_map(&mut self) {
        if self.routing.is_in_doubt(None) {
            let _ = self.routing.confirm(false, self.calls.deadline).await;
        }
    }

    async fn cluster(&mut self, words: &[Bytes]) -> Answer {
        self.check_map().await;
        let (router, database) = (&self.routing.router, self.routing.database);
        let map = router.map_with(|map| map.is_cluster(database), self.calls.deadline);
        let (mut map, mut is_cut_off) = match map.await {
            Ok(map) if map.is_cluster(database) => (map, false),
            Ok(_) => return redis_cluster::disabled(database),
            Err(refusal) => return refusal,
        };
        if redis_cluster::asks_for_map(words) {
            match self.tell_map().await {
                Some(told) => map = told,
                None => is_cut_off = true,
            }
        }
        redis_cluster::answer(&map, words, self.viewpoint(), is_cut_off)
    }

    async fn sentinel(&mut self, words: &[Bytes]) -> Answer {
        if self.routing.router.first.member.knows_leader() {
            self.check_map().await;
        }
        sentinel::answer(words, &self.routing.router, self.viewpoint()).await
    }

    /// Answers `SELECT`.
    ///
    /// Redis refuses it only for a database that does not exist, so clients such as ioredis go on
    /// after an error. If this host cannot tell now, the connection ends before their commands run
    /// in the former data set.
    async fn select(&mut self, database: u16) -> io::Result<Option<End>> {
        let exists = |map: &Map<M>| map.catalog.data_sets.contains_key(&database);
        if self.listening.is_some() {
            let refusal = Answer::err("events are those of one database: unsubscribe first");
            return self.reply(refusal).await.map(|()| None);
        }
        let router = &self.routing.router;
        if let Err(refusal) = router.map_with(exists, self.calls.deadline).await {
            return self.say(refusal).map(|()| Some(End::Unselected));
        }
        self.routing.refresh();
        if !exists(&self.routing.map) {
            return self.reply(Answer::err(NO_DATABASE)).await.map(|()| None);
        }
        // A token means nothing in another log.
        if self.multi.watches() {
            self.multi.break_watch();
        }
        self.routing.database = database;
        self.describe();
        self.reply(Answer::OK).await.map(|()| None)
    }

    /// Answers `QUORATE …`.
    async fn quorate(&mut self, words: &[Bytes]) -> Result<Answer, Answer> {
        let (router, deadline) = (&*self.routing.router, self.calls.deadline);
        if let Some(answer) = catalog::answer(router, words, deadline).await? {
            return Ok(answer);
        }
        let command = LogCommand::parse(router, words)?;
        match (&command.verb[..], command.rest) {
            (b"index", []) => Ok(Answer::count(self.calls.seen.index)),
            (b"session", _) => self.session(&command).await,
            (b"backup", rest) => {
                let answer = backup::answer(router, &command, &mut self.backup, deadline).await?;
                if let (Some(backup), []) = (&self.backup, rest) {
                    self.calls
                        .note(LogIndex::base(&command.route).plus(backup.position()));
                }
                Ok(answer)
            }
            _ => command.execute(router, deadline).await,
        }
    }

    /// Opens or closes a session.
    async fn session(&mut self, command: &LogCommand<'_, M>) -> Result<Answer, Answer> {
        let (routing, deadline) = (&mut self.routing, self.calls.deadline);
        let (route, ttl) = match session::parse_order(command.rest)? {
            SessionOrder::Close(shard, id) => {
                let route = routing.route_session(shard, None, deadline).await?;
                route.member.close_session(id).await.map_err(failure)?;
                return Ok(Answer::OK);
            }
            SessionOrder::Open(ttl) if command.is_chosen => (&*command.route, ttl),
            SessionOrder::Open(ttl) => {
                routing.await_catalog(deadline).await?;
                if routing.map.shards(routing.database).count() > 1 {
                    return Err(Answer::err(
                        "a session belongs to one shard: say QUORATE SHARD <n> SESSION OPEN",
                    ));
                }
                (routing.route(0, 0, deadline).await?, ttl)
            }
        };
        let id = route.member.open_session(ttl).await.map_err(failure)?;
        Ok(session::name(route.id, id))
    }

    fn process(&self) -> info::Process {
        info::Process {
            clients: self.shared.clients.count(),
            memory_max: self.shared.memory_max,
        }
    }

    /// Updates what `CLIENT LIST` shows of this client.
    pub(super) fn describe(&self) {
        let Caller {
            id, name, protocol, ..
        } = &self.caller;
        self.shared
            .clients
            .describe(*id, name, (*protocol, self.routing.database));
    }
}
