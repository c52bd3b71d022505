//! Keyspace events: clients learn which keys have changed, on any member.
//!
//! The store notes each change while a client is subscribed. Another thread finds the subscribers
//! of each, and queues an event for them. A client that would miss an event is disconnected.

mod changes;
mod index;
mod listener;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use quorate_node::tasks::spawn_blocking;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use self::changes::{Changes, Piece};
use self::index::Index;
pub(crate) use self::listener::Audience;
use self::listener::{Channel, Event, Listener};
use crate::server::commands::subscription::Topic;
use crate::store::KeyChange;

/// Bytes of the channels and patterns of one client.
const NAMES_BYTES_MAX: usize = 1 << 20;
/// Approximate overhead of a channel or a pattern, in bytes.
const NAME_BYTES: usize = 128;
/// Number of changes after which clients get a chance to subscribe.
const STEP: usize = 1024;
/// Time for which the events of `FLUSHALL` wait for a subscriber that takes none.
const STALL_MAX: Duration = Duration::from_secs(2);
/// Time for which they wait for slow subscribers in all, because the events of others wait, too.
const FLUSH_MAX: Duration = Duration::from_secs(60);

/// Last message of a member without a leader, which learns of no changes.
const LEADERLESS: &str = "LOADING NOTLEADER this member has heard no leader for 2 s and learns of no changes. \
                          Connect to another member";
/// Last message after changes that the member could not tell.
const GAP: &str = "OVERLOADED events are lost, because this member has lost a shard, loaded a snapshot or could not keep up. \
                   Subscribe again and read the keys";

/// Subscribers of a data set, and the changes that they are not told yet.
#[derive(Debug, Default)]
pub(crate) struct Events {
    pub(crate) database: u16,
    pub(crate) changes: Changes,
    index: Arc<Mutex<Index>>,
    queued_bytes: Arc<AtomicUsize>,
}

/// Subscriptions of one client.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) listener: Arc<Listener>,
    /// Its channels and its patterns.
    names: [BTreeSet<Bytes>; 2],
    bytes: usize,
}

impl Subscriber {
    pub(crate) fn names(&self, topic: Topic) -> Vec<Bytes> {
        self.names[topic as usize].iter().cloned().collect()
    }

    /// Disconnects it, because it would miss events.
    pub(crate) fn on_gap(&self) {
        self.listener.end(GAP);
    }

    /// Returns the number of its channels and patterns.
    pub(crate) fn count(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }
}

impl Events {
    /// Returns a client without subscriptions. All that it gets must be ended before it is dropped.
    pub(crate) fn subscriber(&self, id: u64, audience: Audience) -> Subscriber {
        Subscriber {
            listener: Arc::new(Listener::new(id, audience, Arc::clone(&self.queued_bytes))),
            names: Default::default(),
            bytes: 0,
        }
    }

    /// Subscribes to the changes from now on. Returns `false` if the client has too many names.
    pub(crate) async fn subscribe(
        &self,
        client: &mut Subscriber,
        topic: Topic,
        name: &Bytes,
    ) -> bool {
        let (names, bytes) = (&mut client.names[topic as usize], name.len() + NAME_BYTES);
        if names.contains(name) {
            return true;
        }
        if client.bytes + bytes > NAMES_BYTES_MAX {
            return false;
        }
        let mut index = self.index.lock().await;
        client.bytes += bytes;
        names.insert(name.clone());
        index.add(topic, name, &client.listener, self.changes.seal());
        self.changes.want(index.is_about_keys());
        true
    }

    pub(crate) async fn unsubscribe(&self, client: &mut Subscriber, topic: Topic, name: &Bytes) {
        if client.names[topic as usize].remove(name) {
            client.bytes -= name.len() + NAME_BYTES;
            let mut index = self.index.lock().await;
            index.remove(topic, name, client.listener.id);
            self.changes.want(index.is_about_keys());
        }
    }

    /// Calls `tell` for each subscription to `+switch-master` of a client of this data set.
    async fn followers(&self, database: u16, mut tell: impl FnMut(&Listener, Option<&Arc<[u8]>>)) {
        let mut name = Vec::new();
        Channel::SwitchMaster.write(&[], &mut name);
        let index = self.index.lock().await;
        index.find(&name, u64::MAX, |listener, pattern| {
            if listener.audience.database == database {
                tell(listener, pattern);
            }
        });
    }

    pub(crate) async fn follows_primary(&self, database: u16) -> bool {
        let mut is_followed = false;
        self.followers(database, |_, _| is_followed = true).await;
        is_followed
    }

    /// Tells `+switch-master`, with the `text` for the offset of each client's port. Without one,
    /// it disconnects the client, which then asks again.
    pub(crate) async fn announce_primary(
        &self,
        database: u16,
        text: impl Fn(u16) -> Option<String>,
    ) {
        let tell = |listener: &Listener, pattern: Option<&Arc<[u8]>>| {
            let Some(text) = text(listener.audience.offset) else {
                return listener
                    .end("TRYAGAIN the leader has changed: connect again and ask for it");
            };
            listener.push(Event {
                channel: Channel::SwitchMaster,
                subject: text.as_bytes().into(),
                pattern: pattern.cloned(),
            });
        };
        self.followers(database, tell).await;
    }

    /// Tells subscribers of changes. Never returns.
    pub(crate) async fn deliver(&self, is_leaderless: impl Fn() -> bool) -> Infallible {
        let changes = async {
            loop {
                match self.changes.next().await {
                    (number, Piece::Gap) => self.end_all(number, GAP).await,
                    (number, piece) => self.deliver_piece(number, piece).await,
                }
            }
        };
        let leaderless = async {
            loop {
                sleep(Duration::from_millis(100)).await;
                if is_leaderless() {
                    self.end_all(u64::MAX, LEADERLESS).await;
                }
            }
        };
        tokio::select! {
            never = changes => never,
            never = leaderless => never,
        }
    }

    /// Disconnects the clients with a subscription that began by this piece.
    async fn end_all(&self, piece: u64, reason: &'static str) {
        let index = self.index.lock().await;
        let concerned = index.all().filter(|(_, from)| *from <= piece);
        concerned.for_each(|(listener, _)| listener.end(reason));
    }

    async fn deliver_piece(&self, number: u64, piece: Piece) {
        // Only `FLUSHALL` has any number of events without a client that sends as much.
        let waits = matches!(piece, Piece::Cleared(_));
        let (mut changes, latest) = (Some(piece.into_changes()), Instant::now() + FLUSH_MAX);
        while let Some(mut rest) = changes {
            let index = Arc::clone(&self.index).lock_owned().await;
            let database = self.database;
            let step = spawn_blocking(move || {
                let crowded = tell_some(&index, &mut rest, (database, number), waits);
                (
                    crowded.is_some().then_some(rest),
                    crowded.unwrap_or_default(),
                )
            });
            // It fails only if this process ends.
            let Ok((rest, crowded)) = step.await else {
                return;
            };
            changes = rest;
            self.wait_for_room(crowded, latest).await;
        }
    }

    /// Waits while these clients read their events, and disconnects those that do not.
    async fn wait_for_room(&self, crowded: Vec<Arc<Listener>>, latest: Instant) {
        let begin = |listener| (listener, usize::MAX, Instant::now());
        let mut crowded: Vec<_> = crowded.into_iter().map(begin).collect();
        while !crowded.is_empty() {
            sleep(Duration::from_millis(2)).await;
            let is_over = Instant::now() >= latest || self.changes.is_crowded();
            crowded.retain_mut(|(listener, least, since)| {
                let Some(bytes) = listener.crowding() else {
                    return false;
                };
                if bytes < *least {
                    (*least, *since) = (bytes, Instant::now());
                }
                let gives_up = is_over || since.elapsed() >= STALL_MAX;
                if gives_up {
                    listener.overflow();
                }
                !gives_up
            });
        }
    }
}

/// Tells the next changes. Returns `None` after the last one. Otherwise it returns the clients
/// that have to read first, if it `waits` for such.
fn tell_some(
    index: &Index,
    changes: &mut dyn Iterator<Item = (Bytes, KeyChange)>,
    (database, piece): (u16, u64),
    waits: bool,
) -> Option<Vec<Arc<Listener>>> {
    let mut told = Vec::new();
    for _ in 0..STEP {
        let (key, change) = changes.next()?;
        for channel in [
            Channel::Keyspace(database, change),
            Channel::Keyevent(database, change),
        ] {
            tell(index, channel, &key, piece, &mut told);
        }
        told.retain(|listener| waits && listener.crowding().is_some());
        if !told.is_empty() {
            break;
        }
    }
    Some(told)
}

/// Queues an event for the subscribers of its channel, and adds them to `told`.
fn tell(
    index: &Index,
    channel: Channel,
    subject: &[u8],
    piece: u64,
    told: &mut Vec<Arc<Listener>>,
) {
    let (mut name, mut shared) = (Vec::with_capacity(subject.len() + 32), None);
    channel.write(subject, &mut name);
    index.find(&name, piece, |listener, pattern| {
        let subject = Arc::clone(shared.get_or_insert_with(|| subject.into()));
        listener.push(Event {
            channel,
            subject,
            pattern: pattern.cloned(),
        });
        told.push(Arc::clone(listener));
    });
}

#[cfg(test)]
mod tests {
    use quorate_core::{ApplyContext, Position, StateMachine, Timestamp};

    use super::*;
    use crate::{Command, KvStore};

    #[tokio::test]
    async fn the_events_of_a_flush_wait_for_a_client_that_reads_late() {
        const KEYS: usize = 2500;
        let (mut store, events) = (KvStore::new(), Events::default());
        let at = ApplyContext {
            position: Position(1),
            time: Timestamp(1),
        };
        for number in 0..KEYS {
            store.apply(
                at,
                &Command::set(format!("{number:01000}").as_bytes(), b"").encode(),
            );
        }
        let mut client = events.subscriber(1, Audience::default());
        events
            .subscribe(&mut client, Topic::Channel, &"__keyevent@0__:del".into())
            .await;
        let read = async {
            let mut count = 0;
            while count < KEYS {
                // Without a wait, the events would exceed its queue in this time.
                sleep(Duration::from_millis(200)).await;
                while client
                    .listener
                    .next()
                    .expect("it stays connected")
                    .is_some()
                {
                    count += 1;
                }
            }
        };
        tokio::join!(events.deliver_piece(0, Piece::Cleared(store.view())), read);
    }
}
