//! Subscriptions of clients to keyspace events.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::Connection;
use crate::server::commands::answer::{Answer, Protocol, refused};
use crate::server::commands::subscription::Subscription;
use crate::server::commands::{Alone, Request};
use crate::server::events::{KEYEVENT, KEYSPACE, Listener, Told};
use crate::server::shard::Member;
use crate::store::KvStore;

impl<M: Member> Connection<M> {
    /// Executes `SUBSCRIBE`, `UNSUBSCRIBE` and the like.
    pub(crate) async fn subscribe(&mut self, order: Subscription) -> io::Result<()> {
        let answers = if order.ends() {
            self.end_subscription(&order)
        } else {
            self.begin_subscription(&order).await
        };
        answers.into_iter().try_for_each(|answer| self.say(answer))
    }

    async fn begin_subscription(&mut self, order: &Subscription) -> Vec<Answer> {
        if let Some(channel) = order.silent() {
            let channel = channel[..channel.len().min(64)].escape_ascii();
            return vec![Answer::err(format_args!(
                "nothing is ever said on '{channel}': there are only {KEYSPACE}KEY and {KEYEVENT}EVENT"
            ))];
        }
        let level = self.shared.config.policy.read_level;
        let look = |store: &KvStore, _| store.view();
        let now = match self.read(level.into(), look).await {
            Ok((view, stamp)) => (view, stamp.applied),
            Err(cause) => return vec![refused(cause)],
        };
        let listener = Arc::clone(self.listener.get_or_insert_default());
        let subscribe = |listener: &Listener| {
            let one = |channel: &Bytes| match listener.add(channel, order.is_pattern()) {
                Some(count) => order.confirm(Some(channel.clone()), count),
                None => Answer::Error("OVERLOADED too many channels".into()),
            };
            order.channels.iter().map(one).collect()
        };
        let events = &self.shared.events;
        let joined = events.join((self.caller.id, &listener), now, subscribe);
        let answers = joined.await;
        if listener.count() == 0 {
            self.unsubscribe();
        }
        answers
    }

    fn end_subscription(&mut self, order: &Subscription) -> Vec<Answer> {
        let Some(listener) = &self.listener else {
            let channels = order.channels.iter().cloned().map(Some);
            let channels = channels.chain(order.channels.is_empty().then_some(None));
            return channels.map(|channel| order.confirm(channel, 0)).collect();
        };
        let channels = if order.channels.is_empty() {
            listener.names(order.is_pattern())
        } else {
            order.channels.clone()
        };
        let one = |channel: Bytes| {
            let count = listener.remove(&channel, order.is_pattern());
            order.confirm(Some(channel), count)
        };
        let mut answers: Vec<_> = channels.into_iter().map(one).collect();
        let count = listener.count();
        if answers.is_empty() {
            answers.push(order.confirm(None, count));
        }
        if count == 0 {
            self.unsubscribe();
        }
        answers
    }

    /// Ends all subscriptions of the client.
    pub(crate) fn unsubscribe(&mut self) {
        if self.listener.take().is_some() {
            self.shared.events.leave(self.caller.id);
        }
    }

    /// Writes waiting events while the client reads them. Returns `false` if the connection has to end.
    pub(crate) fn say_events(&mut self) -> io::Result<bool> {
        let Some(listener) = self.listener.clone() else {
            return Ok(true);
        };
        while self.output.is_idle() {
            match listener.next() {
                Some(Told::Event(event)) => self.say(event)?,
                Some(Told::End(reason)) => {
                    self.say(Answer::Error(reason.into()))?;
                    return Ok(false);
                }
                None => break,
            }
        }
        self.output.send(&mut self.stream)?;
        Ok(true)
    }

    /// Returns the error for commands that a subscribed client of protocol version 2 may not send, because it could not
    /// tell answers from events.
    pub(crate) fn while_listening(&self, request: &Request) -> Option<Answer> {
        if self.listener.is_none() || self.caller.protocol != Protocol::Resp2 {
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
