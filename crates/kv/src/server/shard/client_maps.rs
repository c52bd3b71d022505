//! The maps that cluster clients have got, from any host.
//!
//! Any host of a shard serves it, so no `MOVED` tells a client that its map lacks a new primary. It
//! would ask the primaries that it knows for all keys, and miss some. Its request looks like that of
//! a client with the present map, and most clients fetch the map on another connection, from any
//! host. So the hosts tell each other which map they have last given to each machine. They also
//! repeat all that they know, for hosts that were down or cut off, and keep it in a file, because
//! clients outlive a restart of all hosts. A machine without a known map may have got one from a
//! host that is silent, so it then gets all keys or a refusal. A host that could tell none of the
//! primaries gives no map.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_node::embedded::Format;
use quorate_node::tasks::spawn_blocking;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::Shard;
use super::topology::{Role, Topology, covers, unix_millis};
use crate::store::Slots;

/// Name and kind of the file in the directory of a host. Its head is one message with all maps.
const FILE: (&str, Format) = ("client-maps", Format::new(b"QRTCLMAP"));
/// Number of maps at which a host forgets the older half.
const MAPS_MAX: usize = 10_000;
/// Time between two messages in which a host repeats what it knows.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_millis(400);
/// Number of the machines and shards from which on such a message takes no more.
const REPEAT_MAX: usize = 2_000;
/// Time for which a request waits for the news that its client has got a later map elsewhere. It
/// suffices for a detour over a third host.
const NEWS_WAIT: Duration = Duration::from_secs(1);
/// Time for which a new map waits for the disk.
const FILE_WAIT: Duration = Duration::from_millis(200);
/// Time after a change of primaries in which hosts may differ on it, or a client may have asked some
/// of them before it, in milliseconds.
const ROUND_MILLIS: u64 = 5_000;

/// Slots of each shard of a data set with its primary, in the order of the slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientMap(Vec<(Slots, NodeId)>);

/// Machine of a client, and the number of a data set.
pub(crate) type Reader = (IpAddr, u16);

/// Message between hosts. New variants go to the end.
#[derive(Serialize, Deserialize)]
enum News {
    /// Maps, each with its readers and the version of each reading, and whether others are forgotten.
    Told(Vec<(ClientMap, Vec<(Reader, u64)>)>, bool),
}

/// Last map of each machine.
#[derive(Debug, Default)]
pub(crate) struct ClientMaps {
    known: watch::Sender<Known>,
    /// Queue of the messages to all other hosts. Set once the keeper runs.
    pub(crate) outbox: OnceLock<mpsc::Sender<Bytes>>,
}

#[derive(Debug, Default)]
struct Known {
    /// Each with its version: the time of the reading in milliseconds, or more than the version
    /// before it.
    maps: BTreeMap<Reader, (u64, Arc<ClientMap>)>,
    /// Last map of each data set, so that machines with equal maps share one.
    last: HashMap<u16, Arc<ClientMap>>,
    /// Lowest version that is kept.
    floor: u64,
    /// `true` if any host has forgotten maps, or has lost them with its file.
    has_forgotten: bool,
    /// Number of the changes that the file has to hold.
    changes: u64,
    /// Value of `changes` at the last attempt to write the file. `None` without a directory.
    written: Option<u64>,
    /// Time of the last message of each other host, in milliseconds.
    heard_at: HashMap<NodeId, u64>,
    /// Last reader that this host has repeated, unless it begins with the first.
    repeated: Option<Reader>,
}

/// Keys that one host is about to cover for a request about all keys.
pub(crate) struct Coverage<'a> {
    own: NodeId,
    present: ClientMap,
    slots: &'a [Slots],
    /// `true` if other hosts may cover the same keys.
    may_repeat: bool,
    is_primary: bool,
    /// Time of the last change that this host has seen, and the present time, in milliseconds.
    changed_at: u64,
    now: u64,
    /// All other hosts, which may know more.
    peers: Vec<NodeId>,
    /// `true` unless the view says that one of them is silent.
    hears_all: bool,
}

impl News {
    fn encode(&self) -> Bytes {
        let bytes = postcard::to_vec(self);
        bytes.expect("numbers and lists can be encoded").into()
    }
}

impl ClientMap {
    pub(crate) fn of(topology: &Topology<'_, impl Shard>) -> Self {
        let ranges = topology.ranges.iter();
        let named = ranges.filter_map(|it| Some((it.slots, it.primary?)));
        Self(named.collect())
    }

    fn primary_of(&self, slot: u16) -> Option<NodeId> {
        let at = self.0.partition_point(|it| it.0.end() <= slot);
        let (slots, primary) = self.0.get(at)?;
        slots.contains(slot).then_some(*primary)
    }
}

impl<'a> Coverage<'a> {
    /// Describes a request that covers these `slots`. With `may_repeat`, other hosts may, too.
    pub(crate) fn new(
        topology: &Topology<'_, impl Shard>,
        slots: &'a [Slots],
        may_repeat: bool,
    ) -> Self {
        let (map, own) = (topology.map, topology.map.own);

        Self {
            own,
            present: ClientMap::of(topology),
            slots,
            may_repeat,
            is_primary: topology.role(own) == Role::Primary,
            changed_at: map.history.epoch,
            now: unix_millis(),
            hears_all: map.hosts.keys().all(|host| map.hears(*host)),
            peers: map.hosts.keys().copied().filter(|it| *it != own).collect(),
        }
    }

    fn has_all_keys(&self) -> bool {
        covers(self.slots, &[Slots::ALL])
    }

    /// Returns `false` if a client that asks each primary of this map would miss keys or count some
    /// twice, because of this host. The client has fetched it at the time `read_at`.
    pub(crate) fn suits(&self, map: &ClientMap, read_at: u64) -> bool {
        // A recent map may show a change that has not reached this host.
        let is_settled = self.now.saturating_sub(self.changed_at.max(read_at)) > ROUND_MILLIS;
        let asked: BTreeSet<_> = map.0.iter().map(|it| it.1).collect();
        let is_right = |&(slots, primary): &(Slots, NodeId)| {
            // The present primary stands in for the one in the map, if the client asks it, too.
            let heir = Some(primary).filter(|it| is_settled && asked.contains(it));
            let is_due = heir.or_else(|| map.primary_of(slots.start())) == Some(self.own);
            // A primary also covers shards that do not serve, and then fails with their reason.
            let may_exceed = self.may_repeat || (self.is_primary && primary != self.own);
            match (is_due, covers(self.slots, &[slots])) {
                (true, is_covered) => is_covered,
                (false, is_covered) => !is_covered || may_exceed,
            }
        };
        !asked.contains(&self.own) || self.present.0.iter().all(is_right)
    }
}

impl Known {
    fn share(&mut self, database: u16, map: &ClientMap) -> Arc<ClientMap> {
        let last = self.last.entry(database).or_default();
        if **last != *map {
            *last = Arc::new(map.clone());
        }
        Arc::clone(last)
    }

    /// Returns the lowest version that is news about a reader.
    fn next_version(&self, reader: Reader) -> u64 {
        let known = self.maps.get(&reader);
        known.map_or(self.floor, |it| it.0.saturating_add(1))
    }

    fn insert(&mut self, reader: Reader, version: u64, map: Arc<ClientMap>) {
        self.changes += u64::from(self.maps.get(&reader).is_none_or(|it| it.1 != map));
        self.maps.insert(reader, (version, map));
        if self.maps.len() >= MAPS_MAX {
            let mut versions: Vec<_> = self.maps.values().map(|it| it.0).collect();
            let floor = (versions.select_nth_unstable(MAPS_MAX / 2).1).saturating_add(1);
            self.maps.retain(|_, it| it.0 >= floor);
            (self.floor, self.has_forgotten) = (floor, true);
        }
    }

    /// Returns `true` if an answer suits the last map of a machine, or if that has got none.
    fn allows(&self, reader: Reader, coverage: &Coverage<'_>) -> bool {
        if let Some((read_at, map)) = self.maps.get(&reader) {
            return coverage.suits(map, *read_at);
        }
        // A host that is cut off just before a change goes on giving the old map.
        let since = coverage.changed_at.min(coverage.now);
        let has_told = |host| self.heard_at.get(host).is_some_and(|at| *at >= since);
        let knows_all = coverage.hears_all && coverage.peers.iter().all(has_told);
        coverage.has_all_keys() || (!self.has_forgotten && knows_all)
    }

    fn learn(&mut self, News::Told(told, has_forgotten): &News) {
        self.changes += u64::from(*has_forgotten && !self.has_forgotten);
        self.has_forgotten |= has_forgotten;
        for (map, readers) in told {
            for &(reader, version) in readers {
                if version >= self.next_version(reader) {
                    let shared = self.share(reader.1, map);
                    self.insert(reader, version, shared);
                }
            }
        }
    }

    /// Returns the maps of the readers behind `after`, up to about `size_max` machines and shards.
    /// If that may leave some out, also returns the last reader.
    fn tell(&self, after: Option<Reader>, size_max: usize) -> (News, Option<Reader>) {
        let (from, mut last) = (after.map_or(Unbounded, Excluded), None);
        let (mut told, mut size) = (Vec::<(ClientMap, Vec<_>)>::new(), 0);
        for (reader, (version, map)) in self.maps.range((from, Unbounded)) {
            if let Some((_, readers)) = told.iter_mut().find(|it| it.0 == **map) {
                readers.push((*reader, *version));
            } else {
                size += map.0.len();
                told.push(((**map).clone(), vec![(*reader, *version)]));
            }
            size += 1;
            if size >= size_max {
                last = Some(*reader);
                break;
            }
        }
        (News::Told(told, self.has_forgotten), last)
    }
}

impl ClientMaps {
    /// Notes that this host gives a client this map. Tells the other hosts if it is another one.
    pub(crate) fn on_told(&self, reader: Reader, map: ClientMap) -> Arc<ClientMap> {
        let (mut shared, mut version, mut is_new) = (Arc::default(), 0, false);
        self.known.send_modify(|known| {
            is_new = known.maps.get(&reader).is_none_or(|it| *it.1 != map);
            version = known.next_version(reader).max(unix_millis());
            shared = known.share(reader.1, &map);
            known.insert(reader, version, Arc::clone(&shared));
        });
        if let Some(outbox) = self.outbox.get().filter(|_| is_new) {
            let news = News::Told(vec![(map, vec![(reader, version)])], false);
            let _ = outbox.try_send(news.encode());
        }
        shared
    }

    /// Waits until the file has all maps so far. A slow or full disk does not keep clients from
    /// their map, which the other hosts store, too.
    pub(crate) async fn await_file(&self) {
        let mut known = self.known.subscribe();
        let due = known.borrow().changes;
        let written = known.wait_for(|it| it.written.is_none_or(|it| it >= due));
        let _ = timeout(FILE_WAIT, async { written.await.is_ok() }).await;
    }

    /// Reads the file in `dir` at once. The returned future keeps it up to date.
    pub(crate) fn keep_in(&self, dir: &Path) -> impl Future<Output = Infallible> + use<> {
        let (path, known) = (Arc::new(dir.join(FILE.0)), self.known.clone());
        known.send_modify(|known| {
            match FILE.1.read(&path) {
                Ok((news, _)) => known.learn(&news),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    let effect = "clients have to fetch their maps again";
                    tracing::warn!(%error, "cannot read the file `{}`: {effect}", FILE.0);
                    known.has_forgotten = true;
                }
            }
            known.written = Some(known.changes);
        });
        async move {
            let (mut watcher, mut has_failed) = (known.subscribe(), false);
            loop {
                if has_failed {
                    sleep(REPEAT_EVERY).await;
                } else {
                    let is_due = |it: &Known| it.written < Some(it.changes);
                    let _ = watcher.wait_for(is_due).await.is_ok();
                }
                let ((news, _), changes) = {
                    let known = known.borrow();
                    (known.tell(None, usize::MAX), known.changes)
                };
                let path = Arc::clone(&path);
                let written = spawn_blocking(move || FILE.1.write(&path, &news, &[])).await;
                if let (Ok(Err(error)), false) = (&written, has_failed) {
                    tracing::warn!(%error, "cannot write the file `{}`", FILE.0);
                }
                has_failed = !matches!(written, Ok(Ok(())));
                known.send_modify(|it| it.written = Some(changes));
            }
        }
    }

    /// Returns the message that is due after each [`REPEAT_EVERY`].
    pub(crate) fn repeat(&self) -> Bytes {
        let mut message = Bytes::new();
        self.known.send_if_modified(|known| {
            let (news, last) = known.tell(known.repeated, REPEAT_MAX);
            (message, known.repeated) = (news.encode(), last);
            false
        });
        message
    }

    /// Notes that a host was heard at this time.
    #[cfg(test)]
    pub(crate) fn hear(&self, host: NodeId, at: u64) {
        self.known
            .send_modify(|it| it.heard_at.extend([(host, at)]));
    }

    /// Takes a message of another host.
    pub(crate) fn receive(&self, from: NodeId, message: &[u8]) {
        let Ok((news, _)) = postcard::take_from_bytes(message) else {
            return;
        };
        self.known.send_modify(|known| {
            known.heard_at.insert(from, unix_millis());
            known.learn(&news);
        });
    }

    /// Returns `true` if news of this host would reach a primary of a data set. Only messages that
    /// arrive from now on show that, because the links may have been cut a moment ago.
    pub(crate) async fn reach_a_primary(&self, topology: &Topology<'_, impl Shard>) -> bool {
        let (map, since) = (topology.map, unix_millis());
        let is_enough = |known: &Known| {
            let is_heard = |host: &NodeId| {
                *host == map.own || known.heard_at.get(host).is_some_and(|at| *at >= since)
            };
            // With one cut link, the others pass the news on.
            let has_detour =
                2 * map.hosts.keys().filter(|it| is_heard(it)).count() > map.hosts.len();
            let mut ranges = topology.ranges.iter();
            ranges.any(|it| {
                it.primary.as_ref().is_some_and(is_heard) || (has_detour && map.is_served(it.id))
            })
        };
        let mut known = self.known.subscribe();
        timeout(NEWS_WAIT, async { known.wait_for(is_enough).await.is_ok() }).await == Ok(true)
    }

    /// Returns `true` if the answer suits the last map of a machine, or if that is known to have
    /// got none.
    pub(crate) async fn allow(&self, reader: Reader, coverage: &Coverage<'_>) -> bool {
        let mut known = self.known.subscribe();
        let news = known.wait_for(|it| it.allows(reader, coverage));
        timeout(NEWS_WAIT, async { news.await.is_ok() }).await == Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    /// Returns a map with one slot for each of these primaries.
    fn map(primaries: &[u64]) -> ClientMap {
        let shards = (0..).zip(primaries);
        let shards = shards.map(|(slot, host)| (Slots::new(slot, slot + 1), NodeId(*host)));
        ClientMap(shards.collect())
    }

    fn reader(number: usize) -> Reader {
        (std::net::Ipv4Addr::from(number as u32).into(), 2)
    }

    /// Returns what host 1 covers, if it is the primary of the second slot.
    fn host_1_of(primaries: &[u64], changed_at: u64) -> Coverage<'static> {
        const LED: [Slots; 1] = [Slots::new(1, 2)];
        Coverage {
            own: NodeId(1),
            present: map(primaries),
            slots: &LED,
            may_repeat: false,
            is_primary: true,
            changed_at,
            now: 2 * ROUND_MILLIS,
            peers: vec![PEER],
            hears_all: true,
        }
    }

    /// Hosts of all later versions must read these.
    const NEWS: [u8; 15] = [0, 1, 1, 0, 1, 5, 1, 0, 0, 0, 0, 7, 2, 9, 1];

    #[test]
    fn news_have_these_bytes() {
        let news = News::Told(vec![(map(&[5]), vec![(reader(7), 9)])], true).encode();
        assert_eq!(news[..], NEWS);
    }

    #[tokio::test]
    async fn the_file_has_these_bytes_and_brings_the_maps_back() -> std::io::Result<()> {
        let (dir, maps) = (tempfile::tempdir()?, ClientMaps::default());
        let _keeping = tokio::spawn(maps.keep_in(dir.path()));
        maps.receive(PEER, &NEWS);
        let mut known = maps.known.subscribe();
        assert!(known.wait_for(|it| it.written > Some(0)).await.is_ok());
        let stored = std::fs::read(dir.path().join("client-maps"))?;
        let checksum = [229, 128, 193, 221];
        assert_eq!(stored, [&b"QRTCLMAP\x01"[..], &NEWS, &checksum].concat());

        let restarted = ClientMaps::default();
        drop(restarted.keep_in(dir.path()));
        assert_eq!(restarted.repeat()[..], NEWS);

        std::fs::write(dir.path().join("client-maps"), &stored[1..])?;
        let damaged = ClientMaps::default();
        drop(damaged.keep_in(dir.path()));
        assert!(damaged.known.borrow().has_forgotten);
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_machine_is_refused_while_a_host_is_silent_or_has_forgotten_maps() {
        let [full, other] = [(); 2].map(|()| ClientMaps::default());
        let coverage = host_1_of(&[2, 1], 0);
        assert!(!other.allow(reader(MAPS_MAX), &coverage).await);
        let now = coverage.now;
        other.hear(PEER, now - 100);
        for (hears_all, changed_at, is_allowed) in
            [(true, 0, true), (true, now, false), (false, 0, false)]
        {
            let coverage = Coverage {
                hears_all,
                ..host_1_of(&[2, 1], changed_at)
            };
            assert_eq!(other.allow(reader(MAPS_MAX), &coverage).await, is_allowed);
        }
        for number in 0..MAPS_MAX {
            full.on_told(reader(number), map(&[2, 1]));
        }
        other.receive(PEER, &full.repeat());
        assert!(!other.allow(reader(MAPS_MAX), &coverage).await);
        other.on_told(reader(MAPS_MAX), map(&[2, 1]));
        assert!(other.allow(reader(MAPS_MAX), &coverage).await);
    }

    #[test]
    fn a_host_that_has_missed_all_news_learns_the_latest_maps_from_repetitions() {
        let [first, second, third] = [(); 3].map(|()| ClientMaps::default());
        let count = 2 * REPEAT_MAX;
        for number in 0..count {
            first.on_told(reader(number), map(&[1]));
        }
        let old = first.repeat();
        second.receive(PEER, &old);
        second.on_told(reader(0), map(&[2]));
        third.receive(PEER, &second.repeat());
        for _ in 0..3 {
            third.receive(PEER, &first.repeat());
        }
        let known = &third.known.borrow().maps;
        assert_eq!((known.len(), &*known[&reader(0)].1), (count, &map(&[2])));
    }

    #[test]
    fn forgotten_maps_do_not_come_back() {
        let maps = ClientMaps::default();
        let all = (0..MAPS_MAX).map(|it| (reader(it), it as u64)).collect();
        let news = News::Told(vec![(map(&[1]), all)], false).encode();
        for _ in 0..2 {
            maps.receive(PEER, &news);
            assert_eq!(maps.known.borrow().maps.len(), MAPS_MAX / 2 - 1);
        }
    }

    #[test]
    fn a_count_by_swapped_primaries_is_refused_only_while_the_swap_may_fall_into_the_round() {
        let suits = |told: &[u64], changed_at, read_at| {
            host_1_of(&[2, 1], changed_at).suits(&map(told), read_at)
        };
        let recent = ROUND_MILLIS;
        assert!(suits(&[2, 1], recent, recent) && suits(&[2, 3], recent, 0));
        assert!(suits(&[1, 2], 0, 0) && !suits(&[1, 3], 0, 0));
        assert!(!suits(&[1, 2], recent, 0) && !suits(&[1, 2], 0, recent));
    }
}
