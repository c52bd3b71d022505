//! Way of a request to the shard of its keys, also while they move.
//!
//! A shard refuses keys that it does not serve, without effect. The connection then waits until a shard serves
//! them again, and repeats the request there, or answers `MOVED` if that shard is on other hosts.

use std::sync::Arc;

use quorate_core::ReadLevel;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::catalog::ShardId;
use crate::server::commands::answer::{Answer, MOVING, NO_ANSWER, refused};
use crate::server::shard::Shard;
use crate::server::shard::address::Entrance;
use crate::server::shard::router::{DOES_NOT_SERVE, LOOK_EVERY, Map, Route, Router};
use crate::server::support::Deadline;
use crate::store::KvStore;

/// Number of times that a request follows its keys to another shard.
pub(super) const HOPS_MAX: usize = 4;

const OTHER_DATABASE: &str = "the session belongs to another database";

/// Map by which one connection routes its requests, and the data set that they are for.
///
/// A route borrows from this, so it cannot outlive the map that it came from.
pub(super) struct Routing<M> {
    pub(super) router: Arc<Router<M>>,
    pub(super) map: Arc<Map<M>>,
    maps: watch::Receiver<Arc<Map<M>>>,
    pub(super) database: u16,
    pub(super) entrance: Entrance,
}

impl<M: Shard> Routing<M> {
    pub(super) fn new(router: Arc<Router<M>>, entrance: Entrance) -> Self {
        let mut maps = router.maps.subscribe();
        maps.mark_changed();
        Self {
            map: router.map(),
            router,
            maps,
            database: entrance.database,
            entrance,
        }
    }

    /// Takes the latest map. That happens only when no write is open and after a refusal, so that
    /// writes keep their order.
    pub(super) fn refresh(&mut self) {
        if self.maps.has_changed().unwrap_or(false) {
            self.map = Arc::clone(&self.maps.borrow_and_update());
        }
    }

    /// Returns `true` if other hosts may already send clients here for a slot, or with `None` for
    /// any, although this host's map does not.
    pub(super) fn is_in_doubt(&self, slot: Option<u16>) -> bool {
        self.router.is_unconfirmed() || self.map.is_arriving(self.database, slot)
    }

    /// Takes a map that has all that was ordered before.
    ///
    /// # Errors
    /// The answer to a request, if that fails and `is_needed`. Otherwise it waits only briefly,
    /// because shards go on while the catalog has no leader.
    pub(super) async fn confirm(&mut self, is_needed: bool, round: Deadline) -> Result<(), Answer> {
        let mut at = round.latest_start();
        if !is_needed {
            at = at.min(Instant::now() + round.span / 4);
        }
        let outcome = if self.router.map().is_first_leaderless() {
            Err(refused(NO_ANSWER))
        } else {
            self.router.update_map(Deadline { at, ..round }).await
        };
        self.refresh();
        if is_needed { outcome } else { Ok(()) }
    }

    /// Returns the answer for a slot whose copy on this host takes no requests: by the view, or
    /// because the host `is_stopping`.
    pub(super) fn refusal(&self, id: ShardId, slot: u16, is_stopping: bool) -> Answer {
        let (map, offset) = (&self.map, self.entrance.offset);
        let other = map.primary(id).filter(|host| *host != map.own);
        let is_elsewhere = map.substitute(id).is_some() || (is_stopping && map.is_served(id));
        // Cluster clients ask for the map again after these words, and others connect again after
        // `LOADING`.
        let word = match self.is_cluster() {
            true if is_elsewhere && other.is_some() => return map.moved(id, slot, offset),
            true => "CLUSTERDOWN",
            false => "LOADING",
        };
        let why = if is_stopping {
            "STOPPED this member is stopping"
        } else {
            "NOTLEADER this member has heard no leader for 2 s"
        };
        let outage = map.outage(id).filter(|_| map.is_stored);
        let outage = outage.map_or_else(String::new, |outage| format!(" ({outage})"));
        let other = other.and_then(|host| map.address(host, offset));
        let other = other.map_or_else(String::new, |address| format!(", such as {address}"));
        Answer::Error(format!(
            "{word} {why}{outage}: nothing was done. Connect to another member{other}"
        ))
    }

    /// Adds to an error why shards of the data set on this host do not serve, unless it says so.
    /// A log that has a leader, such as a sealed one, knows only that the request has timed out.
    pub(super) fn add_outages(&self, error: &mut String) {
        /// As many logs can be sealed at once.
        const OUTAGES_MAX: usize = 4;

        // The map of the round is as old as the request.
        let map = self.router.map();
        if !map.is_stored || error.contains(DOES_NOT_SERVE) {
            return;
        }
        let held = map
            .shards(self.database)
            .filter(|(_, shard)| map.holds(shard));
        for outage in held.filter_map(|(id, _)| map.outage(id)).take(OUTAGES_MAX) {
            error.extend([" (", &outage, ")"]);
        }
    }

    /// Takes the latest map, and makes sure that there is no catalog if it has none.
    pub(super) async fn await_catalog(&mut self, deadline: Deadline) -> Result<(), Answer> {
        self.router.map_with(|map| map.is_stored, deadline).await?;
        self.refresh();
        Ok(())
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.map.is_cluster(self.database)
    }

    /// Returns `true` if the slot of a key can matter after so many `refusals`. Otherwise no key
    /// has to be hashed.
    pub(super) fn needs_slots(&self, refusals: usize) -> bool {
        refusals > 0 || self.is_cluster()
    }

    pub(super) fn owner(&self, slot: u16) -> Option<ShardId> {
        self.map.owner(self.database, slot)
    }

    /// Looks a slot up as [`Map::route`] does, without waiting.
    pub(super) fn find(&self, slot: u16) -> Result<Option<&Route<M>>, Answer> {
        self.map.route(self.database, slot, self.entrance.offset)
    }

    /// Does the same, but returns `None` for a redirection that might come back.
    pub(super) fn find_surely(&self, slot: u16) -> Result<Option<&Route<M>>, Answer> {
        match self.find(slot) {
            Err(_) if self.is_in_doubt(Some(slot)) => Ok(None),
            found => found,
        }
    }

    /// Returns the way for a request in `slot`, which shards have refused so many times. After a
    /// refusal, it first waits until a shard serves the slot.
    ///
    /// # Errors
    /// The answer to the request, if this host does not serve it in time.
    pub(super) async fn route(
        &mut self,
        slot: u16,
        refusals: usize,
        deadline: Deadline,
    ) -> Result<&Route<M>, Answer> {
        let moving = || Answer::Error(MOVING.into());
        let waits = refusals > 0 || self.find_surely(slot)?.is_none();
        if refusals > HOPS_MAX || (waits && !Box::pin(self.await_served(slot, deadline)).await?) {
            return Err(moving());
        }
        self.find(slot)?.ok_or_else(moving)
    }

    /// Waits until a shard of this host serves a slot. Returns `false` if none does in time.
    async fn await_served(&mut self, slot: u16, deadline: Deadline) -> Result<bool, Answer> {
        let (mut news, latest) = (self.router.news().subscribe(), deadline.latest_start());
        while Instant::now() < latest {
            self.refresh();
            if self.find(slot).is_err() && self.is_in_doubt(Some(slot)) {
                let is_arriving = self.map.is_arriving(self.database, Some(slot));
                self.confirm(is_arriving, deadline).await?;
            }
            if let Some(route) = self.find(slot)? {
                let serves = move |store: &KvStore, _| {
                    let own = store.ownership();
                    own.serves(None) && own.serves_slot(slot)
                };
                let read = route.member.read(ReadLevel::Local.into(), serves);
                if let Ok(Ok((true, _))) = timeout_at(latest, read).await {
                    return Ok(true);
                }
            } else if let Some(id) = self.owner(slot)
                && self.is_cluster()
                && self.map.substitute(id).is_some()
            {
                return Err(self.map.moved(id, slot, self.entrance.offset));
            }
            let _ = timeout_at(latest.min(Instant::now() + LOOK_EVERY), news.changed()).await;
        }
        Ok(false)
    }

    /// Returns the way to the shard of a session, for a request with keys in `slot`. That shard may
    /// have a stored reply, wherever the keys are now.
    ///
    /// # Errors
    /// The answer to the request. It is `NOSESSION` only if no host has the shard.
    pub(super) async fn route_session(
        &mut self,
        id: ShardId,
        slot: Option<u16>,
        deadline: Deadline,
    ) -> Result<&Route<M>, Answer> {
        if !self.map.routes.contains_key(&id) {
            Box::pin(self.await_session_shard(id, slot, deadline)).await?;
        }
        match self.map.catalog.shards.get(&id) {
            Some(shard) if shard.data_set != self.database => Err(Answer::err(OTHER_DATABASE)),
            _ => Ok(&self.map.routes[&id]),
        }
    }

    /// Waits until the log of a session is open on this host, unless it is elsewhere or gone.
    async fn await_session_shard(
        &mut self,
        id: ShardId,
        slot: Option<u16>,
        deadline: Deadline,
    ) -> Result<(), Answer> {
        let (mut news, latest) = (self.router.news().subscribe(), deadline.latest_start());
        let mut is_current = false;
        loop {
            self.refresh();
            if self.map.routes.contains_key(&id) {
                return Ok(());
            }
            match self.map.catalog.shards.get(&id) {
                Some(shard) if shard.data_set != self.database => {
                    return Err(Answer::err(OTHER_DATABASE));
                }
                Some(shard) if !self.map.holds(shard) && !shard.slots.is_empty() => {
                    // Clients update their map by the slot, so it has to be one of that shard.
                    let slot = slot.filter(|slot| shard.slots.contains(*slot));
                    let slot = slot.unwrap_or(shard.slots.start());
                    return Err(self.map.moved(id, slot, self.entrance.offset));
                }
                // The catalog of this host may be older than the session.
                None if !is_current => {
                    self.router.update_map(deadline).await?;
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
}
