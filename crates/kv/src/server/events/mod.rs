//! Keyspace events: clients learn which keys have changed, on any member.
//!
//! While a client is subscribed, the state is compared with the one a moment before. Both share all unchanged entries,
//! so a comparison only takes time for the changes. Without subscribers, nothing is compared.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, ReadLevel};
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::sleep;

use crate::server::commands::answer::Answer;
use crate::server::shard::Member;
use crate::store::{KeyChange, View, matches};

/// Shortest time between two comparisons. Several writes to a key within it are one event.
const PAUSE: Duration = Duration::from_millis(5);
/// Bytes of the channels and patterns of one client.
const CHANNEL_BYTES_MAX: usize = 1 << 20;
/// Bytes of the events that wait for one client.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// Approximate overhead of a channel or an event, in bytes.
const ITEM_BYTES: usize = 128;

/// Channels with the events of one key.
pub(crate) const KEYSPACE: &str = "__keyspace@0__:";
/// Channels with the keys of one event.
pub(crate) const KEYEVENT: &str = "__keyevent@0__:";

/// Last message to a client that reads its events too slowly.
const UNREAD: &str = "OVERLOADED events are not read: some are lost, and the connection is closed";
/// Last message of a member without a leader, which learns of no changes.
const LEADERLESS: &str = "LOADING NOTLEADER this member has heard no leader for 2 s and learns of no changes. \
                          Connect to another member";

/// State and its log index.
pub(crate) type Moment = (View, Position);

/// Subscribed clients, and the last state that they know.
#[derive(Debug, Default)]
pub(crate) struct Events {
    listeners: Mutex<BTreeMap<u64, Arc<Listener>>>,
    /// State up to which all changes were sent.
    told: AsyncMutex<Option<Moment>>,
    joined: Notify,
}

/// Subscribed client.
#[derive(Debug, Default)]
pub(crate) struct Listener {
    inner: Mutex<Listening>,
    /// Notified when there are events for the client.
    woken: Notify,
}

#[derive(Debug, Default)]
struct Listening {
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
    channel_bytes: usize,
    queue: VecDeque<Answer>,
    queue_bytes: usize,
    /// Reason for which the connection has to end.
    end: Option<&'static str>,
}

/// Message to a subscribed client.
#[derive(Debug, PartialEq)]
pub(crate) enum Told {
    Event(Answer),
    /// The connection ends for this reason.
    End(&'static str),
}

impl Events {
    fn listeners(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Listener>>> {
        self.listeners
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `subscribe`, so that the client receives all changes after `now` and none before.
    pub(crate) async fn join<R>(
        &self,
        (id, listener): (u64, &Arc<Listener>),
        now: Moment,
        subscribe: impl FnOnce(&Listener) -> R,
    ) -> R {
        let mut told = self.told.lock().await;
        self.tell(&mut told, now).await;
        self.listeners().insert(id, Arc::clone(listener));
        self.joined.notify_one();
        subscribe(listener)
    }

    /// Removes a client.
    pub(crate) fn leave(&self, id: u64) {
        self.listeners().remove(&id);
    }

    /// Follows the state of `member` while there are subscribers. Never returns.
    pub(crate) async fn follow<M: Member>(&self, member: M) -> Infallible {
        loop {
            let Some(next) = self.next().await else {
                self.joined.notified().await;
                continue;
            };
            // The member answers once it has applied something more.
            let read = member.read(ReadLevel::Local.after(next), |store, _| store.view());
            match read.await {
                Ok((view, stamp)) => {
                    let mut told = self.told.lock().await;
                    self.tell(&mut told, (view, stamp.applied)).await;
                }
                Err(_) if member.is_leaderless() => {
                    for listener in self.listeners().values() {
                        listener.end(LEADERLESS);
                    }
                }
                Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the first position whose changes were not sent. `None` if there are no subscribers.
    async fn next(&self) -> Option<Position> {
        let mut told = self.told.lock().await;
        if self.listeners().is_empty() {
            *told = None;
        }
        told.as_ref().map(|(_, position)| position.next())
    }

    /// Sends the changes since the last call to all clients.
    async fn tell(&self, told: &mut Option<Moment>, now: Moment) {
        if told.as_ref().is_some_and(|(_, told)| now.1 <= *told) {
            return;
        }
        let view = now.0.clone();
        let Some((former, _)) = told.replace(now) else {
            return;
        };
        let listeners: Vec<_> = self.listeners().values().cloned().collect();
        // A snapshot of another member shares nothing with the former state: all keys are compared.
        let compared = tokio::task::spawn_blocking(move || {
            for (key, change) in view.changes_since(&former) {
                let event = Event::new(key, change);
                for listener in &listeners {
                    listener.tell(&event);
                }
            }
        });
        // It fails only if this process ends.
        let _ = compared.await;
    }
}

/// The two messages about a change, each with its channel.
struct Event([(Bytes, Bytes); 2]);

impl Event {
    fn new(key: &[u8], change: KeyChange) -> Self {
        let (key, name) = (Bytes::copy_from_slice(key), change.name());
        let keyspace = [KEYSPACE.as_bytes(), &key].concat().into();
        let keyevent = [KEYEVENT, name].concat().into();
        Self([(keyspace, name.into()), (keyevent, key)])
    }
}

/// Waits until there are events for the client. Never returns if it has no subscription.
pub(crate) async fn woken(listener: Option<&Listener>) {
    match listener {
        Some(listener) => listener.woken.notified().await,
        None => pending().await,
    }
}

impl Listener {
    fn inner(&self) -> MutexGuard<'_, Listening> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a channel or a pattern. Returns the number of both, or `None` if there are too many.
    pub(crate) fn add(&self, name: &Bytes, is_pattern: bool) -> Option<usize> {
        let mut inner = self.inner();
        let bytes = inner.channel_bytes + name.len() + ITEM_BYTES;
        if !inner.names(is_pattern).contains(name) {
            if bytes > CHANNEL_BYTES_MAX {
                return None;
            }
            inner.channel_bytes = bytes;
            inner.names(is_pattern).insert(Bytes::copy_from_slice(name));
        }
        Some(inner.count())
    }

    /// Removes a channel or a pattern, and returns the number of those that are left.
    pub(crate) fn remove(&self, name: &Bytes, is_pattern: bool) -> usize {
        let mut inner = self.inner();
        if inner.names(is_pattern).remove(name) {
            inner.channel_bytes -= name.len() + ITEM_BYTES;
        }
        inner.count()
    }

    /// Returns the channels, or the patterns.
    pub(crate) fn names(&self, is_pattern: bool) -> Vec<Bytes> {
        self.inner().names(is_pattern).iter().cloned().collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.inner().count()
    }

    /// Removes and returns the next message for the client.
    pub(crate) fn next(&self) -> Option<Told> {
        let mut inner = self.inner();
        if let Some(event) = inner.queue.pop_front() {
            inner.queue_bytes -= event.weight() + ITEM_BYTES;
            return Some(Told::Event(event));
        }
        inner.end.map(Told::End)
    }

    fn tell(&self, Event(messages): &Event) {
        let mut inner = self.inner();
        for (channel, message) in messages {
            let rest = [channel, message].map(|words| Answer::Bulk(words.clone()));
            if inner.channels.contains(channel) {
                let [channel, message] = rest.clone();
                inner.push(vec![Answer::text("message"), channel, message]);
            }
            let patterns = inner.patterns.iter();
            let matching = patterns.filter(|pattern| matches(pattern, channel));
            for pattern in matching.cloned().collect::<Vec<_>>() {
                let [channel, message] = rest.clone();
                let pattern = Answer::Bulk(pattern);
                inner.push(vec![Answer::text("pmessage"), pattern, channel, message]);
            }
        }
        if !inner.queue.is_empty() || inner.end.is_some() {
            self.woken.notify_one();
        }
    }

    fn end(&self, reason: &'static str) {
        self.inner().end = Some(reason);
        self.woken.notify_one();
    }
}

impl Listening {
    fn names(&mut self, is_pattern: bool) -> &mut BTreeSet<Bytes> {
        if is_pattern {
            &mut self.patterns
        } else {
            &mut self.channels
        }
    }

    fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    fn push(&mut self, words: Vec<Answer>) {
        let event = Answer::Push(words);
        let bytes = self.queue_bytes + event.weight() + ITEM_BYTES;
        if self.end.is_none() && bytes <= QUEUE_BYTES_MAX {
            self.queue_bytes = bytes;
            self.queue.push_back(event);
        } else {
            self.end = self.end.or(Some(UNREAD));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_takes_no_events_costs_a_limited_number_of_bytes() {
        let listener = Listener::default();
        let pattern = Bytes::from_static(b"__key*__:*");
        assert_eq!(listener.add(&pattern, true), Some(1));
        let event = Event::new(&[b'k'; 1000], KeyChange::Set);
        for _ in 0..10_000 {
            listener.tell(&event);
        }
        let mut events = 0;
        let end = loop {
            match listener.next() {
                Some(Told::Event(_)) => events += 1,
                end => break end,
            }
        };
        assert_eq!(end, Some(Told::End(UNREAD)));
        assert!((1000..4000).contains(&events), "{events}");
        let long = |number: u64| Bytes::from(format!("{number:0>60000}"));
        let added = (0..100).take_while(|number| listener.add(&long(*number), false).is_some());
        assert_eq!(added.count(), 17);
    }
}
