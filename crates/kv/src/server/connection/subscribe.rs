//! Subscriptions of clients to keyspace events.

use std::future::pending;
use std::io;
use std::sync::Arc;

use tokio::task::yield_now;

use super::Connection;
use crate::server::commands::answer::{Answer, Protocol, refused};
use crate::server::commands::subscription::Subscription;
use crate::server::commands::{Alone, Request};
use crate::server::events::{Subscriber, Topic, is_about_keys};
use crate::server::shard::Member;

/// Number of events that are written before other tasks run.
const EVENTS_AT_ONCE: usize = 1024;

/// Waits until there are events for the client. Never returns if it has no subscription.
pub(super) async fn woken(subscriber: Option<&Subscriber>) {
    match subscriber {
        Some(subscriber) => subscriber.listener.woken.notified().await,
        None => pending().await,
    }
}

impl<M: Member> Connection<M> {
    /// Executes `SUBSCRIBE`, `UNSUBSCRIBE` and the like.
    pub(crate) async fn subscribe(&mut self, mut order: Subscription) -> io::Result<()> {
        let shard = Arc::clone(&self.shard);
        let (events, topic) = (&shard.events, order.topic);
        let about_keys =
            topic == Topic::Pattern || order.channels.iter().any(|it| is_about_keys(it));
        if !order.ends && about_keys {
            // Writes that were acknowledged before must not look like news.
            let level = self.shared.config.policy.read_level;
            let caught_up = self.read(level.into(), |_, _| ()).await;
            if let Err(cause) = caught_up.and(shard.attach(&self.member).await) {
                return self.say(refused(cause));
            }
        }
        let id = self.caller.id;
        let client = self.subscriber.get_or_insert_with(|| events.subscriber(id));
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
        self.subscriber.take_if(|client| client.count() == 0);
        for answer in answers {
            self.reply(answer).await?;
        }
        Ok(())
    }

    /// Ends all subscriptions of the client.
    pub(crate) async fn unsubscribe(&mut self) {
        if let Some(mut client) = self.subscriber.take() {
            for topic in [Topic::Channel, Topic::Pattern] {
                for name in client.names(topic) {
                    self.shard
                        .events
                        .unsubscribe(&mut client, topic, &name)
                        .await;
                }
            }
        }
    }

    /// Writes waiting events while the client reads them. Returns `false` if the connection has to end.
    pub(crate) async fn say_events(&mut self) -> io::Result<bool> {
        let Some(listener) = self.subscriber.as_ref().map(|it| Arc::clone(&it.listener)) else {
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
        if self.subscriber.is_none() || self.caller.protocol != Protocol::Resp2 {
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
