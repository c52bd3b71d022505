//! `DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY` and `FLUSHDB` in a data set that speaks Redis Cluster.
//!
//! Clients ask every host that their map names as a primary. That map may be old, because any host
//! of a shard serves it and so sends no client elsewhere. A command therefore covers all shards of
//! this host, unless it has to count each key once. It is refused if the answers to the map that the
//! client has got would not add up.

use std::sync::Arc;

use quorate_core::{ReadLevel, RequestError};

use super::Connection;
use super::reads::Asking;
use super::routing::HOPS_MAX;
use crate::server::admin::member::Member;
use crate::server::commands::answer::{Answer, MOVING, Shape, refused};
use crate::server::commands::level::Terms;
use crate::server::commands::read::Read;
use crate::server::commands::{Request, Write};
use crate::server::shard::client_maps::{ClientMap, Coverage};
use crate::server::shard::router::Map;
use crate::server::shard::topology::{Range, Role, Topology, covers};
use crate::store::{KvStore, NOT_SERVED, Slots};

const OLD_MAP: &str = "CLUSTERDOWN other hosts have keys that you may expect here: nothing was done. \
    Ask this host for CLUSTER SLOTS, and begin again on each host that it names first";

/// Scan that a connection has under way.
pub(super) struct Scan {
    /// Cursor of its next page.
    cursor: u64,
    /// Slots that all its pages have covered.
    covered: Vec<Slots>,
    /// Slots of which this host was the primary at its beginning.
    led: Vec<Slots>,
}

/// Returns `true` if a request is about all keys, and waits for a leader.
pub(super) fn needs_all_shards(request: &Request) -> bool {
    match request {
        Request::Read(read, terms) => !read.names_keys() && terms.is_plain(),
        Request::Write(write) => matches!(write.shape, Shape::Plain("flushall" | "flushdb")),
        _ => false,
    }
}

fn slots_of<'a>(ranges: impl Iterator<Item = &'a Range>) -> Vec<Slots> {
    ranges.map(|it| it.slots).collect()
}

/// Returns `true` if this host counts the keys of a shard, provided that it is a primary.
fn is_counted_here(topology: &Topology<'_, impl Member>, range: &Range) -> bool {
    let leader = topology.map.catalog.shards[&range.id].leader;
    [range.primary, leader].contains(&Some(topology.map.own))
}

/// Returns the shards that a read covers on this host. With `may_repeat`, other hosts may cover
/// them, too.
///
/// # Errors
/// The answer, if a client would take these keys for all that it does not get elsewhere.
fn scope(topology: &Topology<'_, impl Member>, may_repeat: bool) -> Result<Vec<Slots>, Answer> {
    let (map, own) = (topology.map, topology.map.own);
    if let Some(Range { id, .. }) = topology.ranges.iter().find(|it| it.primary.is_none()) {
        return Err(map.moved(*id, 0, 0));
    }
    // Hosts on the other side of a cut do not know which map this one has given the client.
    let is_beyond = |it: &&Range| !map.is_served(it.id) && !map.is_host(it.id, own);
    if let Some(Range { id, .. }) = topology.ranges.iter().find(is_beyond)
        && map.is_first_leaderless()
    {
        return Err(Answer::Error(format!(
            "CLUSTERDOWN this host hears neither shard {id} nor the catalog: nothing was done"
        )));
    }
    // With one cut link, a copy can be without a leader for long while the others serve.
    let is_out_of_reach = |range: &Range| map.substitute(range.id).is_some();
    let held = topology.held_by(own);
    let (role, last_led) = (topology.role(own), topology.last_led(own));
    Ok(match role {
        Role::Primary if may_repeat => slots_of(held.filter(|it| !is_out_of_reach(it))),
        // Hosts may differ on the primary of a shard that does not serve, so that none would count
        // it.
        Role::Primary => {
            slots_of(held.filter(|it| is_counted_here(topology, it) || !map.is_served(it.id)))
        }
        // For clients that still take it for the primary, it stands for the host that has taken
        // over.
        Role::Replica(heir)
            if !may_repeat
                && !last_led.is_empty()
                && covers(&slots_of(topology.led_by(heir)), last_led) =>
        {
            slots_of(topology.led_by(heir))
        }
        Role::Replica(_) | Role::Empty => slots_of(held),
        Role::Bystander(_) => {
            let held = slots_of(held);
            if held.is_empty() || !covers(&held, last_led) {
                return Err(Answer::Error(OLD_MAP.into()));
            }
            held
        }
    })
}

impl<M: Member> Connection<M> {
    /// Reads the catalog after a start, or refuses the requests that need it. The first log would
    /// answer them for its own keys, although database 0 may have further shards.
    pub(super) async fn await_all_shards(&mut self, requests: &mut [Request]) {
        let first = &self.routing.router.first;
        if self.routing.is_cluster()
            || self.routing.database > 0
            || self.routing.map.is_first_leaderless()
        {
            return;
        }
        let is_needed = first.policy.read_level != ReadLevel::Local;
        if let Err(refusal) = self.routing.confirm(is_needed, self.calls.deadline).await {
            for request in requests.iter_mut().filter(|it| needs_all_shards(it)) {
                *request = Request::Unfit(refusal.clone());
            }
        }
    }

    /// Answers a request about all keys.
    pub(super) async fn on_all_keys(&mut self, request: Request) -> Result<Answer, Answer> {
        // The client may have its map from a host that knows more.
        let is_arriving = self.routing.map.is_arriving(self.routing.database, None);
        (self.routing.confirm(is_arriving, self.calls.deadline)).await?;
        match request {
            Request::Read(_, terms) if !terms.is_plain() => Err(Answer::err(
                "a log index belongs to one shard: read all keys without a level",
            )),
            Request::Read(read, _) => self.read_all(read).await,
            Request::Write(write) => self.flush_all(&write).await,
            _ => unreachable!("only these are about all keys"),
        }
    }

    pub(super) fn topology(&self) -> Topology<'_, M> {
        Topology::new(&self.routing.map, self.routing.database)
    }

    /// Returns the present map, and notes that the client gets it. Returns `None` if this host is cut
    /// off: the primaries would not learn that the client counts by that map, which may be old.
    pub(super) async fn tell_map(&mut self) -> Option<Arc<Map<M>>> {
        let (router, database) = (&self.routing.router, self.routing.database);
        let (map, maps) = (router.map(), &router.client_maps);
        let topology = Topology::new(&map, database);
        let may_confirm = !map.is_first_leaderless();
        tokio::select! {
            biased;
            is_heard = maps.reach_a_primary(&topology) => is_heard.then_some(())?,
            // That is faster than the next message of another host.
            Ok(()) = router.update_map(self.calls.deadline), if may_confirm => {}
        }
        let map = router.map();
        let told = ClientMap::of(&Topology::new(&map, database));
        self.told = Some((
            database,
            maps.on_told((self.caller.machine, database), told),
        ));
        maps.await_file().await;
        Some(map)
    }

    /// Returns the shards that a request covers on this host. With `may_repeat`, other hosts may
    /// cover them, too.
    ///
    /// # Errors
    /// The answer, if they do not suit the map that this connection or its machine has got.
    async fn checked_scope(&mut self, may_repeat: bool) -> Result<Vec<Slots>, Answer> {
        let shards = scope(&self.topology(), may_repeat)?;
        let coverage = Coverage::new(&self.topology(), &shards, may_repeat);
        let reader = (self.caller.machine, self.routing.database);
        // Another program of its machine may have fetched a later map. But so may this client, on
        // another connection, so its own map refuses only once.
        let is_old = |it: &mut (u16, Arc<ClientMap>)| it.0 == reader.1 && !coverage.suits(&it.1, 0);
        let maps = &self.routing.router.client_maps;
        if self.told.take_if(is_old).is_some() || !maps.allow(reader, &coverage).await {
            return Err(Answer::Error(OLD_MAP.into()));
        }
        Ok(shards)
    }

    /// Returns the scan that `read` begins or continues, if this host has these slots now. It
    /// begins anew if this host has become the primary of slots that its earlier pages lack.
    ///
    /// # Errors
    /// The answer, if slots that the client expects here have left. It may have scanned their new
    /// host already.
    fn continue_scan(&self, read: &mut Read, held: &[Slots]) -> Result<Option<Scan>, Answer> {
        let Some(cursor) = read.cursor() else {
            return Ok(None);
        };
        let led = slots_of(self.topology().led_by(self.routing.map.own));
        let mut scan = Scan {
            cursor: *cursor,
            covered: held.to_vec(),
            led,
        };
        if let Some(former) = self.scan.as_ref().filter(|it| it.cursor == *cursor) {
            if !covers(held, &former.led) {
                return Err(Answer::Error(OLD_MAP.into()));
            } else if covers(&former.covered, &scan.led) {
                scan.covered.retain(|it| covers(&former.covered, &[*it]));
                scan.led.clone_from(&former.led);
            } else {
                *cursor = 0;
            }
        }
        Ok(Some(scan))
    }

    /// Returns `true` if a shard has not been split since the map gave it these slots. Otherwise
    /// waits for the map with the split.
    async fn still_owns(&mut self, slots: Slots) -> bool {
        if let Ok(Some(route)) = self.routing.find(slots.start()) {
            let owns = move |store: &KvStore, _| store.ownership().owned == slots;
            if let Ok((true, _)) = self.calls.read(route, ReadLevel::Local.into(), owns).await {
                return true;
            }
        }
        let _ = self
            .routing
            .route(slots.end() - 1, 1, self.calls.deadline)
            .await;
        false
    }

    /// Returns the shards that a primary covers only to fail with the reason why they do not serve.
    fn counted_elsewhere(&self, read: &Read) -> Vec<Slots> {
        let topology = self.topology();
        if read.may_repeat_keys() || topology.role(topology.map.own) != Role::Primary {
            return Vec::new();
        }
        let ranges = topology.ranges.iter();
        slots_of(ranges.filter(|it| !is_counted_here(&topology, it)))
    }

    async fn read_all(&mut self, mut read: Read) -> Result<Answer, Answer> {
        'again: for _ in 0..HOPS_MAX {
            let shards = self.checked_scope(read.may_repeat_keys()).await?;
            let elsewhere = self.counted_elsewhere(&read);
            let scan = self.continue_scan(&mut read, &shards)?;
            let mut answers = Vec::new();
            for slots in shards {
                let (terms, reads) = (Terms::default(), [read.clone()].into());
                for answer in self.ask(slots.start(), &mut Asking { terms, reads }).await {
                    match answer {
                        Answer::Error(_) => return Err(without_redirection(answer)),
                        answer => answers.push(answer),
                    }
                }
                if !self.still_owns(slots).await {
                    continue 'again;
                } else if elsewhere.contains(&slots) {
                    // It serves again, so its primary counts it.
                    self.routing.refresh();
                    continue 'again;
                }
            }
            let bytes_max = self.shared.config.limits.answer_bytes_max;
            let (answer, next) = read.merge(answers, bytes_max);
            if let Some(scan) = scan {
                self.scan = next.map(|cursor| Scan { cursor, ..scan });
            }
            return Ok(answer);
        }
        Err(Answer::Error(MOVING.into()))
    }

    async fn flush_all(&mut self, write: &Write) -> Result<Answer, Answer> {
        let topology = self.topology();
        if topology.role(topology.map.own).follows().is_some() {
            let refusal = "READONLY this host is not the primary of any shard of this database";
            return Err(Answer::Error(refusal.into()));
        }
        let mut left = self.checked_scope(true).await?;
        let (mut has_flushed, mut hops) = (false, 0);
        while let Some(slots) = left.pop() {
            let refusal = match self.flush_from(write, slots).await {
                Ok(Some(end)) => {
                    has_flushed = true;
                    left.extend(Some(Slots::new(end, slots.end())).filter(|it| !it.is_empty()));
                    continue;
                }
                Ok(None) if hops < HOPS_MAX => {
                    hops += 1;
                    left.push(slots);
                    continue;
                }
                Ok(None) => Answer::Error(MOVING.into()),
                Err(refusal) => without_redirection(refusal),
            };
            return Err(if has_flushed {
                refused(RequestError::Unknown)
            } else {
                refusal
            });
        }
        Ok(Answer::OK)
    }

    /// Empties the shard with the first of these slots. Returns the end of its slots, or `None` if it has refused.
    async fn flush_from(&mut self, write: &Write, slots: Slots) -> Result<Option<u16>, Answer> {
        // As after a refusal, so that it waits until the shard serves.
        let route = self
            .routing
            .route(slots.start(), 1, self.calls.deadline)
            .await?;
        let reply = self.calls.write(route, write.command.clone()).await;
        if reply.map_err(refused)? == NOT_SERVED {
            return Ok(None);
        }
        // It may have been split since the map was made. If that was after the flush, the rest is flushed twice.
        let end = |store: &KvStore, _| store.ownership().owned.end();
        let end = self.calls.read(route, ReadLevel::Local.into(), end).await;
        let end = end.map_err(|_| refused(RequestError::Unknown))?.0;
        Ok(Some(end).filter(|end| *end > slots.start()))
    }
}

/// Replaces `MOVED`, because the other host would answer for other shards.
fn without_redirection(refusal: Answer) -> Answer {
    match refusal {
        Answer::Error(text) if text.starts_with("MOVED ") => Answer::Error(MOVING.into()),
        refusal => refusal,
    }
}
