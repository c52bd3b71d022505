//! Way of a request to the shard of its keys, also while they move.
//!
//! A shard refuses keys that it does not serve, without effect. The connection then waits until a shard serves
//! them again, and repeats the request there, or answers `MOVED` if that shard is on other hosts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Position, ReadLevel};
use tokio::time::{Instant, timeout_at};

use super::{Connection, End};
use crate::catalog::ShardId;
use crate::server::commands::answer::{Answer, MOVING, NO_ANSWER, NO_DATABASE, refused};
use crate::server::commands::keys::Aim;
use crate::server::commands::{Alone, Request};
use crate::server::shard::Member;
use crate::server::shard::router::{Map, Route};
use crate::store::KvStore;

/// Number of times that a request follows its keys to another shard.
pub(super) const HOPS_MAX: usize = 4;
/// Longest time between two looks at a slot that no shard serves.
const LOOK_EVERY: Duration = Duration::from_millis(50);

const OTHER_DATABASE: &str = "the session belongs to another database";

/// Port at which a client has connected.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Entrance {
    /// Data set that its connections begin with.
    pub(crate) database: u16,
    /// Distance from the client port.
    pub(crate) offset: u16,
}

/// Shard, and the number that is added to its log indexes for clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) shard: ShardId,
    pub(super) base: u64,
}

/// Last log index that a connection's writes and reads have included, in the shard that it has used last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    shard: ShardId,
    pub(super) index: u64,
}

impl Seen {
    pub(super) fn note(&mut self, Place { shard, base }: Place, position: Position) {
        let before = if shard == self.shard { self.index } else { 0 };
        (self.shard, self.index) = (shard, before.max(base + position.get()));
    }
}

impl<M: Member> Connection<M> {
    /// Takes the latest map. That happens only between rounds and after a refusal, so that writes keep their order.
    pub(crate) fn refresh_map(&mut self) {
        if self.maps.has_changed().unwrap_or(false) {
            self.map.clone_from(&self.maps.borrow_and_update());
            if self.listed.is_none() {
                self.listed = self.map.as_ref().map(|map| Arc::clone(&map.catalog));
            }
        }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        (self.map.as_ref()).is_some_and(|map| map.is_cluster(self.database))
    }

    /// Returns the slot that a request needs, and refuses it if it is for another host.
    pub(super) fn aim(&mut self, request: Request) -> (Request, Aim) {
        let Some(map) = &self.map else {
            return (request, Aim::Nothing);
        };
        let is_exec = matches!(request, Request::Alone(Alone::Exec)) && self.multi.is_open();
        let is_watch = matches!(request, Request::Alone(Alone::Watch(_)));
        let aim = match Aim::of(&request, map.is_cluster(self.database)) {
            _ if is_exec => Ok(self.multi.aim),
            Ok(aim) if self.multi.is_open() || is_watch => self.multi.aim.with(aim),
            aim => aim,
        };
        let checked = aim.and_then(|aim| match (aim, &request) {
            // The shard of the session may have a stored reply, wherever the key is now.
            (_, Request::Write(write)) if write.place.is_some() => Ok(aim),
            (Aim::Slot(slot), _) => self.locate(map, slot).map(|_| aim),
            _ => Ok(aim),
        });
        match checked {
            Ok(aim) => {
                if self.multi.is_open() || is_watch {
                    self.multi.aim = aim;
                }
                (request, aim)
            }
            Err(refusal) => {
                if is_exec {
                    self.multi.end(&self.shared.large_requests);
                } else if is_watch {
                    self.multi.break_watch();
                }
                (Request::Unfit(refusal), Aim::Nothing)
            }
        }
    }

    /// Returns the shard of a slot if this host serves it, and otherwise the answer that says where it is.
    pub(super) fn locate(&self, map: &Map<M>, slot: u16) -> Result<ShardId, Answer> {
        let owner = map.owner(self.database, slot);
        let (id, shard) = owner.ok_or_else(|| Answer::err(NO_DATABASE))?;
        if map.holds(shard) {
            return Ok(id);
        }
        Err(self.moved(map, id, slot))
    }

    /// Returns the answer that sends a request for `slot` to a host of shard `id`.
    fn moved(&self, map: &Map<M>, id: ShardId, slot: u16) -> Answer {
        Answer::Error(match map.servers(&map.catalog.shards[&id]).first() {
            Some((_, address)) => {
                let address = address.with_offset(self.entrance.offset);
                format!("MOVED {slot} {}:{}", address.host, address.port)
            }
            None => format!("CLUSTERDOWN no host of shard {id} is known: nothing was done"),
        })
    }

    /// Returns the slot of a request. A script or a transaction without keys gets one of this host.
    pub(super) fn slot_for(&self, aim: Aim) -> u16 {
        if let Aim::Slot(slot) = aim {
            return slot;
        }
        let Some(map) = &self.map else { return 0 };
        let held = map.shards(self.database).filter(|it| map.holds(it.1));
        let best = held.min_by_key(|(_, shard)| shard.leader != Some(map.own));
        best.map_or(0, |(_, shard)| shard.slots.start())
    }

    /// Returns `true` if the shard in use is that of this slot.
    pub(super) fn is_at(&self, slot: u16) -> bool {
        let owner = self.map.as_ref().map(|map| map.owner(self.database, slot));
        owner.is_none_or(|owner| owner.is_some_and(|(id, _)| id == self.route.id))
    }

    /// Returns the route of a log that is open on this host.
    pub(crate) fn open_route(&self, id: ShardId) -> Option<&Route<M>> {
        match &self.map {
            Some(map) => map.routes.get(&id),
            None => (id == ShardId::FIRST).then_some(&self.router.first),
        }
    }

    /// Uses this shard from now on. Returns `false` if its log is not open here.
    pub(crate) fn switch(&mut self, id: ShardId) -> bool {
        let Some(route) = self.open_route(id) else {
            return false;
        };
        // A log that was opened again has a new route.
        if !Arc::ptr_eq(&route.evaluator, &self.route.evaluator) {
            self.route = route.clone();
        }
        let shard = self
            .map
            .as_ref()
            .and_then(|map| map.catalog.shards.get(&id));
        let base = shard.map_or(0, |shard| shard.index_base);
        self.place = Place { shard: id, base };
        true
    }

    /// Uses the shard of a slot from now on.
    ///
    /// # Errors
    /// The answer to the request, if this host does not serve it in time.
    pub(super) async fn enter(&mut self, slot: u16) -> Result<(), Answer> {
        self.slot = slot;
        let Some(map) = &self.map else {
            return Ok(());
        };
        let id = self.locate(map, slot)?;
        if self.switch(id) {
            return Ok(());
        }
        Box::pin(self.follow(slot)).await
    }

    /// Waits until a shard serves a slot that was refused, and uses it from then on.
    ///
    /// # Errors
    /// As [`Self::enter`].
    pub(super) async fn follow(&mut self, slot: u16) -> Result<(), Answer> {
        let mut news = self.router.news().subscribe();
        // The request itself needs time, too. Without it, its outcome would be unknown.
        let latest = self.deadline - self.shared.answer_max / 4;
        while Instant::now() < latest {
            self.refresh_map();
            if let Some(map) = &self.map
                && let id = self.locate(map, slot)?
                && self.switch(id)
            {
                let serves = move |store: &KvStore, _| {
                    let own = store.ownership();
                    own.serves(None) && own.serves_slot(slot)
                };
                let read = self.route.member.read(ReadLevel::Local.into(), serves);
                if let Ok(Ok((true, _))) = timeout_at(latest, read).await {
                    self.slot = slot;
                    return Ok(());
                }
            }
            let _ = timeout_at(latest.min(Instant::now() + LOOK_EVERY), news.changed()).await;
        }
        Err(Answer::Error(MOVING.into()))
    }

    /// Follows the `slot` of a request that was refused, or that of the last request, unless it has made too many `hops`.
    pub(super) async fn hop(&mut self, slot: Option<u16>, hops: &mut usize) -> Result<(), Answer> {
        *hops += 1;
        if *hops > HOPS_MAX {
            return Err(Answer::Error(MOVING.into()));
        }
        Box::pin(self.follow(slot.unwrap_or(self.slot))).await
    }

    /// Uses the shard of a session from now on, for a request with keys in `slot`.
    ///
    /// # Errors
    /// The answer to the request. It is `NOSESSION` only if no host has the shard.
    pub(super) async fn enter_session(
        &mut self,
        id: ShardId,
        slot: Option<u16>,
    ) -> Result<(), Answer> {
        if self.open_route(id).is_none() {
            Box::pin(self.await_session_shard(id, slot)).await?;
        }
        let shard = self
            .map
            .as_ref()
            .and_then(|map| map.catalog.shards.get(&id));
        if shard.is_some_and(|shard| shard.data_set != self.database) {
            return Err(Answer::err(OTHER_DATABASE));
        }
        self.switch(id);
        Ok(())
    }

    /// Waits until the log of a session is open on this host, unless it is elsewhere or gone.
    async fn await_session_shard(&mut self, id: ShardId, slot: Option<u16>) -> Result<(), Answer> {
        let mut news = self.router.news().subscribe();
        let latest = self.deadline - self.shared.answer_max / 4;
        let mut is_current = false;
        loop {
            self.refresh_map();
            if self.open_route(id).is_some() {
                return Ok(());
            }
            let known =
                (self.map.as_deref()).and_then(|map| Some((map, map.catalog.shards.get(&id)?)));
            match known {
                Some((_, shard)) if shard.data_set != self.database => {
                    return Err(Answer::err(OTHER_DATABASE));
                }
                Some((map, shard)) if !map.holds(shard) && !shard.slots.is_empty() => {
                    // Clients update their map by the slot, so it has to be one of that shard.
                    let slot = slot.filter(|slot| shard.slots.contains(*slot));
                    return Err(self.moved(map, id, slot.unwrap_or(shard.slots.start())));
                }
                // The catalog of this host may be older than the session.
                None if !is_current => {
                    self.update_map().await?;
                    is_current = true;
                }
                None => {
                    return Err(Answer::Error(format!(
                        "NOSESSION no such session: there is no shard {id}"
                    )));
                }
                Some(_) if Instant::now() >= latest => {
                    return Err(Answer::Error(format!(
                        "TRYAGAIN shard {id} of the session does not run on this host now: nothing was done"
                    )));
                }
                Some(_) => drop(timeout_at(latest, news.changed()).await),
            }
        }
    }

    /// Makes sure that there is no catalog if there is no map. After a start, it may not have been read yet.
    pub(super) async fn await_first_map(&mut self) -> Result<(), Answer> {
        if self.map.is_none() && self.can_shard().is_ok() {
            self.update_map().await?;
        }
        Ok(())
    }

    /// Waits until the map has all that was ordered before.
    pub(crate) async fn update_map(&mut self) -> Result<(), Answer> {
        if !self.router.has_host {
            return Ok(());
        }
        let (mut news, member) = (
            self.router.news().subscribe(),
            self.router.first.member.clone(),
        );
        let mut level = ReadLevel::Linearizable;
        let updated = timeout_at(self.deadline, async {
            loop {
                let catalog = |store: &KvStore, _| store.catalog().cloned();
                let (latest, _) = member.read(level.into(), catalog).await?;
                self.refresh_map();
                if self.map.as_ref().map(|map| Arc::as_ptr(&map.catalog))
                    == latest.as_ref().map(Arc::as_ptr)
                {
                    return Ok(());
                }
                let _ = tokio::time::timeout(LOOK_EVERY, news.changed()).await;
                level = ReadLevel::Local;
            }
        });
        updated.await.unwrap_or(Err(NO_ANSWER)).map_err(refused)
    }

    /// Answers `SELECT`.
    ///
    /// Redis refuses it only for a database that does not exist, so clients such as ioredis go on
    /// after an error. If this host cannot tell now, the connection ends before their commands run
    /// in the former data set.
    pub(super) async fn select(&mut self, database: u16) -> io::Result<Option<End>> {
        let exists = |this: &Self| {
            let catalog = this.map.as_ref().map(|map| &map.catalog);
            database == 0 || catalog.is_some_and(|it| it.data_sets.contains_key(&database))
        };
        let answer = if self.subscriber.is_some() {
            Answer::err("events are those of one database: unsubscribe first")
        } else if !exists(self)
            && self.can_shard().is_ok()
            && let Err(refusal) = self.update_map().await
        {
            self.say(refusal)?;
            return Ok(Some(End::Unselected));
        } else if exists(self) {
            // A token means nothing in another log.
            if self.multi.watches() {
                self.multi.break_watch();
            }
            self.database = database;
            self.describe();
            Answer::OK
        } else {
            Answer::err(NO_DATABASE)
        };
        self.reply(answer).await?;
        Ok(None)
    }
}
