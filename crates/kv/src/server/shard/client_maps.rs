//! The maps that cluster clients have got, from any host.
//!
//! Any host of a shard serves it, so no `MOVED` tells a client that its map lacks a new primary. It
//! would ask the primaries that it knows for all keys, and miss some. Its request looks like that of
//! a client with the present map, and most clients fetch the map on another connection, from any
//! host. So the hosts tell each other which map they have last given to each machine. They also
//! repeat all that they know, for hosts that have restarted or were cut off.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::Shard;
use super::topology::{Role, Topology, covers, unix_millis};
use crate::store::Slots;

/// Number of maps at which a host forgets the older half.
const MAPS_MAX: usize = 10_000;
/// Time between two messages in which a host repeats what it knows.
pub(crate) const REPEAT_EVERY: Duration = Duration::from_millis(400);
/// Number of the machines and shards from which on such a message takes no more.
const REPEAT_MAX: usize = 2_000;
/// Time for which a request waits for the news that its client has got a later map elsewhere. It
/// suffices for a detour over a third host.
const NEWS_WAIT: Duration = Duration::from_millis(600);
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
    /// Maps, each with its readers and the version of each reading.
    Told(Vec<(ClientMap, Vec<(Reader, u64)>)>),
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
    /// `true` once another host has repeated what it knows.
    is_informed: bool,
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
    /// `true` if another host is up, which may know more.
    has_peers: bool,
}

impl News {
    fn encode(&self) -> Bytes {
        let bytes = postcard::to_extend(self, Vec::new());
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
            has_peers: map.hosts.keys().any(|it| *it != own && map.is_up(*it)),
        }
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
        self.maps.insert(reader, (version, map));
        if self.maps.len() >= MAPS_MAX {
            let mut versions: Vec<_> = self.maps.values().map(|it| it.0).collect();
            let floor = (versions.select_nth_unstable(MAPS_MAX / 2).1).saturating_add(1);
            self.maps.retain(|_, it| it.0 >= floor);
            self.floor = floor;
        }
    }

    /// Returns the next part of all maps.
    fn repeat(&mut self) -> News {
        let from = self.repeated.take().map_or(Unbounded, Excluded);
        let (mut told, mut size) = (Vec::<(ClientMap, Vec<_>)>::new(), 0);
        for (reader, (version, map)) in self.maps.range((from, Unbounded)) {
            if let Some((_, readers)) = told.iter_mut().find(|it| it.0 == **map) {
                readers.push((*reader, *version));
            } else {
                size += map.0.len();
                told.push(((**map).clone(), vec![(*reader, *version)]));
            }
            size += 1;
            if size >= REPEAT_MAX {
                self.repeated = Some(*reader);
                break;
            }
        }
        News::Told(told)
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
            let _ = outbox.try_send(News::Told(vec![(map, vec![(reader, version)])]).encode());
        }
        shared
    }

    /// Returns the message that is due after each [`REPEAT_EVERY`].
    pub(crate) fn repeat(&self) -> Bytes {
        let mut message = Bytes::new();
        self.known.send_if_modified(|known| {
            message = known.repeat().encode();
            false
        });
        message
    }

    /// Takes a message of another host.
    pub(crate) fn receive(&self, message: &[u8]) {
        let Ok((News::Told(told), _)) = postcard::take_from_bytes(message) else {
            return;
        };
        self.known.send_modify(|known| {
            known.is_informed = true;
            for (map, readers) in &told {
                for &(reader, version) in readers {
                    if version >= known.next_version(reader) {
                        let shared = known.share(reader.1, map);
                        known.insert(reader, version, shared);
                    }
                }
            }
        });
    }

    /// Returns `true` if the answer suits the last map of a machine, or if that has got none.
    pub(crate) async fn allow(&self, reader: Reader, coverage: &Coverage<'_>) -> bool {
        let suits = |known: &Known| {
            known
                .maps
                .get(&reader)
                .map(|it| coverage.suits(&it.1, it.0))
        };
        let is_clear = |it: &Known| suits(it).unwrap_or(it.is_informed || !coverage.has_peers);
        let mut known = self.known.subscribe();
        let news = async { known.wait_for(is_clear).await.is_ok() };
        timeout(NEWS_WAIT, news).await == Ok(true) || suits(&self.known.borrow()) != Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a map with one slot for each of these primaries.
    fn map(primaries: &[u64]) -> ClientMap {
        let shards = (0..).zip(primaries);
        let shards = shards.map(|(slot, host)| (Slots::new(slot, slot + 1), NodeId(*host)));
        ClientMap(shards.collect())
    }

    fn reader(number: usize) -> Reader {
        (std::net::Ipv4Addr::from(number as u32).into(), 2)
    }

    /// Hosts of all later versions must read these.
    #[test]
    fn news_have_these_bytes() {
        let news = News::Told(vec![(map(&[5]), vec![(reader(7), 9)])]).encode();
        assert_eq!(news[..], [0, 1, 1, 0, 1, 5, 1, 0, 0, 0, 0, 7, 2, 9]);
    }

    #[test]
    fn a_host_that_has_missed_all_news_learns_the_latest_maps_from_repetitions() {
        let [first, second, third] = [(); 3].map(|()| ClientMaps::default());
        let count = 2 * REPEAT_MAX;
        for number in 0..count {
            first.on_told(reader(number), map(&[1]));
        }
        let old = first.repeat();
        second.receive(&old);
        second.on_told(reader(0), map(&[2]));
        third.receive(&second.repeat());
        for _ in 0..3 {
            third.receive(&first.repeat());
        }
        let known = &third.known.borrow().maps;
        assert_eq!((known.len(), &*known[&reader(0)].1), (count, &map(&[2])));
    }

    #[test]
    fn forgotten_maps_do_not_come_back() {
        let maps = ClientMaps::default();
        let all = (0..MAPS_MAX).map(|it| (reader(it), it as u64)).collect();
        let news = News::Told(vec![(map(&[1]), all)]).encode();
        for _ in 0..2 {
            maps.receive(&news);
            assert_eq!(maps.known.borrow().maps.len(), MAPS_MAX / 2 - 1);
        }
    }

    #[test]
    fn a_count_by_swapped_primaries_is_refused_only_while_the_swap_may_fall_into_the_round() {
        let led = [Slots::new(1, 2)];
        let suits = |told: &[u64], changed_at, read_at| {
            let coverage = Coverage {
                own: NodeId(1),
                present: map(&[2, 1]),
                slots: &led,
                may_repeat: false,
                is_primary: true,
                changed_at,
                now: 2 * ROUND_MILLIS,
                has_peers: true,
            };
            coverage.suits(&map(told), read_at)
        };
        let recent = ROUND_MILLIS;
        assert!(suits(&[2, 1], recent, recent) && suits(&[2, 3], recent, 0));
        assert!(suits(&[1, 2], 0, 0) && !suits(&[1, 3], 0, 0));
        assert!(!suits(&[1, 2], recent, 0) && !suits(&[1, 2], 0, recent));
    }
}
