//! Events that wait for one subscriber.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::server::commands::answer::Answer;
use crate::server::commands::subscription::{AFTER_DATABASE, KEYEVENT, KEYSPACE};
use crate::server::support::lock;
use crate::store::KeyChange;

/// Size of the events that may wait for one client, in bytes.
const BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 32 << 20 };
/// Size of the events for all clients from which on each may only hold a 128th of that.
const ALL_BYTES_MAX: usize = 8 * BYTES_MAX;
/// Bytes that count for an event besides its key.
const EVENT_BYTES: usize = 64;

/// Last message to a client that reads its events too slowly.
pub(super) const UNREAD: &str =
    "OVERLOADED events are not read: some are lost, and the connection is closed";

/// Channel of an event. Its text is only put together when it is sent.
#[derive(Clone, Copy, Debug)]
pub(super) enum Channel {
    /// That of the key, which gets the name of the change.
    Keyspace(u16, KeyChange),
    /// That of the change, which gets the key.
    Keyevent(u16, KeyChange),
    SwitchMaster,
}

impl Channel {
    /// Appends the name of the channel for `subject`, a key or a text.
    pub(super) fn write(self, subject: &[u8], name: &mut Vec<u8>) {
        let (header, database, rest) = match self {
            Self::Keyspace(database, _) => (KEYSPACE, database, subject),
            Self::Keyevent(database, change) => (KEYEVENT, database, change.name().as_bytes()),
            Self::SwitchMaster => return name.extend_from_slice(b"+switch-master"),
        };
        write!(name, "{header}{database}{AFTER_DATABASE}").expect("a vector takes all");
        name.extend_from_slice(rest);
    }
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) channel: Channel,
    pub(super) subject: Arc<[u8]>,
    pub(super) pattern: Option<Arc<[u8]>>,
}

impl Event {
    fn bytes(&self) -> usize {
        self.subject.len() + EVENT_BYTES
    }

    fn into_message(self) -> Answer {
        let mut name = Vec::new();
        self.channel.write(&self.subject, &mut name);
        let text = match self.channel {
            Channel::Keyspace(_, change) => change.name().into(),
            _ => Bytes::from_owner(self.subject),
        };
        let kind = if self.pattern.is_some() {
            "pmessage"
        } else {
            "message"
        };
        let words = [
            Some(kind.into()),
            self.pattern.map(Bytes::from_owner),
            Some(name.into()),
            Some(text),
        ];
        Answer::Push(words.into_iter().flatten().map(Answer::Bulk).collect())
    }
}

/// Data set whose primary a client follows, and the distance of its port from the client port.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Audience {
    pub(crate) database: u16,
    pub(crate) offset: u16,
}

/// Subscribed client.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(super) id: u64,
    pub(super) audience: Audience,
    queue: Mutex<Queue>,
    /// Size of the events for all clients, in bytes.
    all_bytes: Arc<AtomicUsize>,
    /// Notified when there are events for the client.
    pub(crate) woken: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    events: VecDeque<Event>,
    bytes: usize,
    /// Reason for which the connection has to end.
    end: Option<&'static str>,
}

impl Listener {
    pub(super) fn new(id: u64, audience: Audience, all_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            id,
            audience,
            queue: Mutex::default(),
            all_bytes,
            woken: Notify::new(),
        }
    }

    /// Removes and returns the next message for the client.
    ///
    /// # Errors
    /// The reason for which the connection has to end, after the last message.
    pub(crate) fn next(&self) -> Result<Option<Answer>, &'static str> {
        let mut queue = lock(&self.queue);
        let Some(event) = queue.events.pop_front() else {
            queue.events.shrink_to(64);
            return queue.end.map_or(Ok(None), Err);
        };
        queue.bytes -= event.bytes();
        self.all_bytes.fetch_sub(event.bytes(), Ordering::Relaxed);
        Ok(Some(event.into_message()))
    }

    fn bytes_max(&self) -> usize {
        let is_tight = self.all_bytes.load(Ordering::Relaxed) > ALL_BYTES_MAX;
        if is_tight { BYTES_MAX / 128 } else { BYTES_MAX }
    }

    /// Queues an event, or ends the connection if too many wait.
    pub(super) fn push(&self, event: Event) {
        let mut queue = lock(&self.queue);
        if queue.end.is_some() {
            return;
        }
        if queue.bytes > self.bytes_max() {
            drop(queue);
            return self.overflow();
        }
        queue.bytes += event.bytes();
        self.all_bytes.fetch_add(event.bytes(), Ordering::Relaxed);
        queue.events.push_back(event);
        if queue.events.len() == 1 {
            self.woken.notify_one();
        }
    }

    /// Returns the bytes that wait, if further events should not be queued now.
    pub(super) fn crowding(&self) -> Option<usize> {
        let bytes = lock(&self.queue).bytes;
        let is_tight = self.all_bytes.load(Ordering::Relaxed) > ALL_BYTES_MAX / 8 * 7;
        (bytes
            > if is_tight {
                BYTES_MAX / 256
            } else {
                BYTES_MAX / 4 * 3
            })
        .then_some(bytes)
    }

    /// Drops the waiting events and ends the connection, because the client is too slow.
    pub(super) fn overflow(&self) {
        let former = std::mem::replace(
            &mut *lock(&self.queue),
            Queue {
                end: Some(UNREAD),
                ..Queue::default()
            },
        );
        self.all_bytes.fetch_sub(former.bytes, Ordering::Relaxed);
        self.woken.notify_one();
    }

    /// Ends the connection after the waiting events.
    pub(super) fn end(&self, reason: &'static str) {
        lock(&self.queue).end.get_or_insert(reason);
        self.woken.notify_one();
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.all_bytes
            .fetch_sub(lock(&self.queue).bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_take_no_events_cost_a_limited_number_of_bytes() {
        let all = Arc::<AtomicUsize>::default();
        let listeners: Vec<_> = (0..20)
            .map(|id| Listener::new(id, Audience::default(), Arc::clone(&all)))
            .collect();
        let subject: Arc<[u8]> = [b'k'; 1000].into();
        for _ in 0..2 * BYTES_MAX / 1000 {
            for listener in &listeners {
                let (channel, subject) = (Channel::Keyevent(0, KeyChange::Set), subject.clone());
                listener.push(Event {
                    channel,
                    subject,
                    pattern: None,
                });
                assert!(all.load(Ordering::Relaxed) < ALL_BYTES_MAX + 2000);
            }
        }
        assert!(
            listeners
                .iter()
                .all(|listener| listener.next() == Err(UNREAD))
        );
        assert_eq!(all.load(Ordering::Relaxed), 0);
    }
}
