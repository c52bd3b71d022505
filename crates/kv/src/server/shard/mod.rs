//! One replicated store: how commands reach its log, and what this server knows about it.

pub(crate) mod address;
pub(crate) mod client_maps;
pub(crate) mod evaluator;
pub(crate) mod joining;
pub(crate) mod keeper;
pub(crate) mod node;
pub(crate) mod readers;
pub(crate) mod router;
pub(crate) mod space;
pub(crate) mod topology;
pub(crate) mod turns;
pub(crate) mod version;
pub(crate) mod view;

use std::convert::Infallible;
use std::future::{Future, pending};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ReadOptions, ReadStamp, RequestError, SessionId, Timestamp};
use quorate_node::Applied;
use quorate_placement::pause_after;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::readers::Readers;
use self::turns::Turns;
use self::version::KnownVersion;
use crate::server::events::Events;
use crate::server::support::lock;
use crate::store::{
    Entry, KeyChange, KvStore, Note, Observer, Ownership, Reply, Slots, Update, View,
};

/// Log and state of a store. Tests have their own.
pub(crate) trait Shard: Clone + Send + Sync + 'static {
    /// Proposes a command. The order of the calls is the order in the log. With a place in a session, it is applied
    /// once, however often it is proposed.
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<Self>;

    /// Opens a session. It expires after `ttl` of log time without a command.
    fn open_session(
        &self,
        ttl: Duration,
    ) -> impl Future<Output = Result<SessionId, RequestError>> + Send;

    /// Ends a session.
    fn close_session(
        &self,
        session: SessionId,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Runs `query` on a state that is recent enough, with the log time of the read.
    fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> impl Future<Output = Result<(R, ReadStamp), RequestError>> + Send;

    /// Returns `true` if the member knows a leader now.
    fn knows_leader(&self) -> bool;

    /// Returns `true` if the disk of the member is full.
    fn is_disk_full(&self) -> bool;

    /// Returns how many bytes of commands can be proposed at once without a rejection.
    fn burst_bytes(&self) -> usize;

    /// Adds an observer to the state.
    fn observe(
        &self,
        observer: Arc<dyn Observer>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;
}

/// State of the shards of one data set that all connections share. It observes their stores.
#[derive(Debug, Default)]
pub(crate) struct ShardState {
    pub(crate) version: KnownVersion,
    pub(crate) events: Events,
    pub(crate) turns: Turns,
    pub(crate) readers: Readers,
    /// Tells all data sets that the catalog or the slots of a store may have changed.
    pub(crate) news: watch::Sender<()>,
    /// Slots that a store on this host has frozen, and that no other one has taken over.
    frozen: Mutex<Vec<Slots>>,
    observes: AtomicBool,
}

impl ShardState {
    /// Creates the state of a further data set. Its shards know all versions, and are observed when they are opened.
    pub(crate) fn of_data_set(database: u16, news: watch::Sender<()>) -> Self {
        let mut this = Self {
            news,
            observes: AtomicBool::new(true),
            ..Self::default()
        };
        this.events.database = database;
        this.version.on_update();
        this
    }

    /// Becomes an observer of the store, unless it is one.
    pub(crate) async fn attach(self: &Arc<Self>, shard: &impl Shard) -> Result<(), RequestError> {
        if !self.observes.load(Ordering::Acquire) {
            shard.observe(self.clone()).await?;
            self.observes.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Attaches as soon as the member has a state, so that the claims of others are heard.
    pub(crate) async fn stay_attached(self: &Arc<Self>, shard: &impl Shard) -> Infallible {
        let begun = Instant::now();
        while self.attach(shard).await.is_err() {
            sleep(pause_after(begun.elapsed())).await;
        }
        pending().await
    }
}

impl Observer for ShardState {
    fn on_change(&self, key: &[u8], change: KeyChange) {
        self.events.changes.on_change(key, change);
    }

    fn on_clear(&self, former: View) {
        self.events.changes.on_clear(former);
    }

    fn on_gap(&self) {
        self.events.changes.on_gap();
        self.on_sharding();
    }

    fn on_slots(&self, before: &Ownership, after: &Ownership) {
        let mut frozen = lock(&self.frozen);
        let mut take = |slots| {
            frozen
                .iter()
                .position(|it| *it == slots)
                .map(|at| frozen.swap_remove(at))
        };
        if before.is_filling() && before.chunks > 0 {
            // If the old shard is behind on this host, its last events would come late, or never.
            if take(after.owned).is_none() {
                self.events.changes.on_gap();
            }
        } else if !after.frozen.is_empty() {
            frozen.push(after.frozen);
        } else if before.owned == after.owned {
            take(before.frozen);
        }
    }

    fn on_sharding(&self) {
        self.news.send_replace(());
    }

    fn on_flat_digests(&self) {
        self.version.on_large_value();
    }

    fn on_update(&self, update: &Update<'_>, applied: bool) {
        self.version.on_update();
        match update.note {
            Note::None | Note::Reader(_) => {}
            Note::Claim { tag, .. } if applied => self.turns.release(tag),
            Note::Claim { tag, millis } => self.turns.claim(tag, millis, &update.conditions),
        }
    }

    fn on_read(&self, tag: u64, read: &dyn Fn() -> Vec<Entry>) {
        self.readers.on_read(tag, read);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ApplyContext, Position, StateMachine};

    use super::*;
    use crate::store::{Command, Expiry, Raw, SetCondition, ShardCommand};

    fn apply(store: &mut KvStore, millis: u64, command: &[u8]) {
        let (position, time) = (Position(millis), Timestamp(millis));
        store.apply(ApplyContext { position, time }, command);
    }

    /// Moves all slots between two stores, and returns the pieces of events from the freeze on.
    fn events_of_a_move(source_is_behind: bool) -> u64 {
        let state = Arc::new(ShardState::default());
        let (mut source, mut target) = (KvStore::new(), KvStore::without_slots());
        let lock = Command::Set {
            key: Raw(b"lock"),
            value: Raw(b""),
            only: SetCondition::Always,
            expiry: Expiry::After(10),
            get: false,
        };
        apply(&mut source, 1, &lock.encode());
        source.observe(state.clone());
        target.observe(state.clone());
        state.events.changes.want(true);
        let (slots, time, keys) = (Slots::ALL, Timestamp::ZERO, Vec::new());
        let freeze = ShardCommand::Freeze {
            generation: 0,
            slots,
            not_before: time,
        };
        if !source_is_behind {
            apply(&mut source, 2, &freeze.encode());
            // The new shard may have renewed the lock.
            source.advance(Timestamp(100));
        }
        apply(
            &mut target,
            3,
            &ShardCommand::Fill {
                number: 0,
                time,
                keys,
            }
            .encode(),
        );
        apply(
            &mut target,
            4,
            &ShardCommand::Grant {
                generation: 1,
                slots,
            }
            .encode(),
        );
        state.events.changes.seal()
    }

    #[test]
    fn subscribers_hear_nothing_of_a_move_unless_their_host_is_behind_in_the_old_shard() {
        assert_eq!((events_of_a_move(false), events_of_a_move(true)), (0, 1));
    }
}
