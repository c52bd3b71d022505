//! Subscriptions of clients to keyspace events.

use std::future::pending;
use std::io;
use std::sync::Arc;

use tokio::task::yield_now;

use super::Connection;
use crate::catalog::ShardId;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, Protocol, refused};
use crate::server::commands::subscription::{Subscription, Topic, database_of, slot_of_events};
use crate::server::commands::{Alone, Request};
use crate::server::events::{Audience, Subscriber};
use crate::server::shard::ShardState;

/// Number of events that are written before other tasks run.
const EVENTS_AT_ONCE: usize = 1024;

/// Subscriptions of a client, and the state of the data set that has them.
pub(super) struct Listening {
    client: Subscriber,
    state: Arc<ShardState>,
}

/// Waits until there are events for the client. Never returns if it has no subscription.
pub(super) async fn woken(listening: Option<&Listening>) {
    match listening {
        Some(listening) => listening.client.listener.woken.notified().await,
        None => pending().await,
    }
}

impl<M: Member> Connection<M> {
    /// Executes `SUBSCRIBE`, `UNSUBSCRIBE` and the like.
    pub(crate) async fn subscribe(&mut self, mut order: Subscription) -> io::Result<()> {
        let topic = order.topic;
        let mut databases = order.channels.iter().filter_map(|it| database_of(it));
        let about_keys = topic == Topic::Pattern || databases.clone().next().is_some();
        if let Some(other) = databases.find(|it| *it != self.routing.database && !order.ends) {
            return self.say(Answer::err(format_args!(
                "SELECT {other} first to get its events"
            )));
        }
        let mut held = Vec::new();
        if !order.ends && about_keys {
            match self.catch_up(&order).await {
                Ok(shards) => held = shards,
                Err(refusal) => return self.say(refusal),
            }
        }
        let (state, id) = (Arc::clone(self.events_state()), self.caller.id);
        let audience = Audience {
            database: self.routing.database,
            offset: self.routing.entrance.offset,
        };
        let Listening { client, state } = self.listening.get_or_insert_with(|| Listening {
            client: state.events.subscriber(id, audience),
            state,
        });
        let events = &state.events;
        if order.channels.is_empty() {
            order.channels = client.names(topic);
        }
        let mut answers = Vec::with_capacity(order.channels.len());
        for name in &order.channels {
            if order.ends {
                events.unsubscribe(client, topic, name).await;
            } else if !events.subscribe(client, topic, name).await {
                answers.push(Answer::Error("OVERLOADED too many channels".into()));
                continue;
            }
            answers.push(order.confirm(Some(name.clone()), client.count()));
        }
        if answers.is_empty() {
            answers.push(order.confirm(None, client.count()));
        }
        self.listening.take_if(|it| it.client.count() == 0);
        // A shard that has left this host meanwhile has ended only the earlier subscriptions.
        self.routing.refresh();
        if let Some(Listening { client, .. }) = &self.listening
            && !held.iter().all(|id| self.is_held(*id))
        {
            client.on_gap();
        }
        for answer in answers {
            self.reply(answer).await?;
        }
        Ok(())
    }

    /// Waits until this host has applied all acknowledged writes to the data set, so that they do
    /// not look like news. Returns its shards of the data set.
    ///
    /// # Errors
    /// The answer to `order`, also if this host would never have an event for one of its names.
    async fn catch_up(&mut self, order: &Subscription) -> Result<Vec<ShardId>, Answer> {
        self.routing.await_catalog(self.calls.deadline).await?;
        for name in &order.channels {
            let slot = slot_of_events(order.topic, name);
            if let Some(slot) = slot {
                self.routing.route(slot, 0, self.calls.deadline).await?;
            }
        }
        let map = &self.routing.map;
        let shards = map
            .shards(self.routing.database)
            .filter(|it| map.holds(it.1));
        let held: Vec<_> = shards.map(|(id, it)| (id, it.slots.start())).collect();
        if held.is_empty() {
            return Err(Answer::err(
                "this host has no shard of this database, and so no events",
            ));
        }
        for (_, slot) in &held {
            let route = self.routing.route(*slot, 0, self.calls.deadline).await?;
            let read = self
                .calls
                .read(route, route.policy.read_level.into(), |_, _| ());
            read.await.map_err(refused)?;
        }
        if self.events_state().events.database != self.routing.database {
            return Err(Answer::err(
                "this host has got its shard of this database after the first subscription: unsubscribe first",
            ));
        }
        let first = &self.routing.router.first;
        first.state.attach(&first.member).await.map_err(refused)?;
        Ok(held.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns `true` if this host serves a shard.
    fn is_held(&self, id: ShardId) -> bool {
        let map = &self.routing.map;
        let mut shards = map.shards(self.routing.database);
        map.routes.contains_key(&id) && shards.any(|it| it.0 == id && map.holds(it.1))
    }

    /// Returns the state that has the client's subscriptions, or is to get them.
    fn events_state(&self) -> &Arc<ShardState> {
        if let Some(listening) = &self.listening {
            return &listening.state;
        }
        let mut states = self.routing.map.routes.values().map(|route| &route.state);
        let own = states.find(|state| state.events.database == self.routing.database);
        own.unwrap_or(&self.routing.router.first.state)
    }

    /// Ends all subscriptions of the client.
    pub(crate) async fn unsubscribe(&mut self) {
        if let Some(Listening { mut client, state }) = self.listening.take() {
            for topic in [Topic::Channel, Topic::Pattern] {
                for name in client.names(topic) {
                    state.events.unsubscribe(&mut client, topic, &name).await;
                }
            }
        }
    }

    /// Writes waiting events while the client reads them. Returns `false` if the connection has to end.
    pub(crate) async fn say_events(&mut self) -> io::Result<bool> {
        let Some(listener) = self
            .listening
            .as_ref()
            .map(|it| Arc::clone(&it.client.listener))
        else {
            return Ok(true);
        };
        let mut left = EVENTS_AT_ONCE;
        while self.output.is_idle() && left > 0 {
            match listener.next() {
                Ok(Some(event)) => self.say(event)?,
                Ok(None) => break,
                Err(reason) => {
                    self.say(Answer::Error(reason.into()))?;
                    return Ok(false);
                }
            }
            left -= 1;
        }
        self.output.send(&mut self.stream)?;
        if left == 0 {
            listener.woken.notify_one();
            yield_now().await;
        }
        Ok(true)
    }

    /// Returns the error for commands that a subscribed client of protocol version 2 may not send, because it could not
    /// tell answers from events.
    pub(crate) fn while_listening(&self, request: &Request) -> Option<Answer> {
        if self.listening.is_none() || self.caller.protocol != Protocol::Resp2 {
            return None;
        }
        let pong = |text| Some(Answer::Array(vec![Answer::text("pong"), text]));
        match request {
            Request::Ready(Answer::Simple("PONG")) => pong(Answer::text("")),
            Request::Ready(Answer::Bulk(text)) => pong(Answer::Bulk(text.clone())),
            Request::Unfit(_)
            | Request::Alone(Alone::Subscribe(_) | Alone::Quit | Alone::Reset | Alone::Http) => {
                None
            }
            _ => Some(Answer::err(
                "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            )),
        }
    }
}
