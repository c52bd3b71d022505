//! The maps that cluster clients have got, from any host.
//!
//! Any host of a shard serves it, so no `MOVED` tells a client that its map lacks a new primary. It
//! would ask the primaries that it knows for all keys, and miss some. Its request looks like that of
//! a client with the present map, and most clients fetch the map on another connection, from any
//! host. So the hosts tell each other which map they have last given to each machine.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::Shard;
use super::topology::{Role, Topology, covers};
use crate::store::Slots;

/// Number of maps from which on a host forgets them all.
const MAPS_MAX: usize = 10_000;
/// Time for which a request waits for the news that its client has got a later map elsewhere.
const NEWS_WAIT: Duration = Duration::from_millis(500);
/// Time after which the same news is sent again. It is shorter than [`NEWS_WAIT`], so a client that
/// fetches the map after a refusal makes up for lost news.
const RESEND_AFTER: Duration = Duration::from_millis(250);

/// Slots of each shard of a data set with its primary, in the order of the slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientMap(Vec<(Slots, NodeId)>);

/// Machine of a client, and the number of a data set.
pub(crate) type Reader = (IpAddr, u16);

/// Message between hosts. New variants go to the end.
#[derive(Serialize, Deserialize)]
enum News {
    Told(Reader, ClientMap),
}

/// Last map of each machine, as far as this host has heard since its start.
#[derive(Debug, Default)]
pub(crate) struct ClientMaps {
    known: watch::Sender<Known>,
    /// Queue of the messages to all other hosts. Set once the keeper runs.
    pub(crate) outbox: OnceLock<mpsc::Sender<Bytes>>,
}

#[derive(Debug, Default)]
struct Known {
    /// Each with the time at which this host has sent it to the others, if it has.
    maps: HashMap<Reader, (Arc<ClientMap>, Option<Instant>)>,
    /// Last map of each data set, so that machines with equal maps share one.
    last: HashMap<u16, Arc<ClientMap>>,
}

/// Keys that one host is about to cover for a request about all keys.
pub(crate) struct Coverage<'a> {
    own: NodeId,
    present: ClientMap,
    slots: &'a [Slots],
    /// `true` if it counts keys for another host, as a replica does.
    counts_for_others: bool,
}

impl ClientMap {
    pub(crate) fn of(topology: &Topology<'_, impl Shard>) -> Self {
        let ranges = topology.ranges.iter();
        let named = ranges.filter_map(|it| Some((it.slots, it.primary?)));
        Self(named.collect())
    }

    fn primary_of(&self, slot: u16) -> Option<NodeId> {
        let (slots, primary) = self
            .0
            .get(self.0.partition_point(|it| it.0.end() <= slot))?;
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
        let own = topology.map.own;
        Self {
            own,
            present: ClientMap::of(topology),
            slots,
            counts_for_others: !may_repeat && topology.role(own) != Role::Primary,
        }
    }

    /// Returns `false` if a client that asks each primary of this map would miss keys or count some
    /// twice, because of this host.
    pub(crate) fn suits(&self, map: &ClientMap) -> bool {
        let asked: BTreeSet<_> = map.0.iter().map(|it| it.1).collect();
        let is_right = |&(slots, primary): &(Slots, NodeId)| {
            // A shard falls to its primary if the client asks that, or else to its former one.
            let due = Some(primary).filter(|it| asked.contains(it));
            if due.or_else(|| map.primary_of(slots.start())) == Some(self.own) {
                covers(self.slots, &[slots])
            } else {
                !self.counts_for_others || !covers(self.slots, &[slots])
            }
        };
        !asked.contains(&self.own) || self.present.0.iter().all(is_right)
    }
}

impl Known {
    fn insert(&mut self, reader: Reader, map: ClientMap, sent: Option<Instant>) -> Arc<ClientMap> {
        if self.maps.len() >= MAPS_MAX && !self.maps.contains_key(&reader) {
            self.maps.clear();
        }
        let last = self.last.entry(reader.1).or_default();
        if **last != map {
            *last = Arc::new(map);
        }
        self.maps.insert(reader, (Arc::clone(last), sent));
        Arc::clone(last)
    }
}

impl ClientMaps {
    /// Notes that this host gives a client this map, and tells the other hosts.
    pub(crate) fn on_told(&self, reader: Reader, map: ClientMap) -> Arc<ClientMap> {
        if let Some((last, sent)) = self.known.borrow().maps.get(&reader)
            && **last == map
            && sent.is_some_and(|at| at.elapsed() < RESEND_AFTER)
        {
            return Arc::clone(last);
        }
        if let Some(outbox) = self.outbox.get() {
            let news = postcard::to_extend(&News::Told(reader, map.clone()), Vec::new());
            let _ = outbox.try_send(news.expect("numbers and lists can be encoded").into());
        }
        let mut shared = Arc::default();
        (self.known).send_modify(|it| shared = it.insert(reader, map, Some(Instant::now())));
        shared
    }

    /// Takes a message of another host.
    pub(crate) fn receive(&self, message: &[u8]) {
        if let Ok((News::Told(reader, map), _)) = postcard::take_from_bytes(message) {
            (self.known).send_modify(|it| drop(it.insert(reader, map, None)));
        }
    }

    /// Returns `true` if the answer suits the last map of a machine, or if that has got none.
    pub(crate) async fn allow(&self, reader: Reader, coverage: &Coverage<'_>) -> bool {
        let suits =
            |known: &Known| (known.maps.get(&reader)).is_none_or(|it| coverage.suits(&it.0));
        let mut known = self.known.subscribe();
        let news = async { known.wait_for(suits).await.is_ok() };
        timeout(NEWS_WAIT, news).await == Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hosts of all later versions must read these.
    #[test]
    fn news_have_these_bytes() {
        let (maps, (outbox, mut sent)) = (ClientMaps::default(), mpsc::channel(1));
        maps.outbox.get_or_init(|| outbox);
        let map = ClientMap(vec![(Slots::new(3, 4), NodeId(5))]);
        maps.on_told(([127, 0, 0, 1].into(), 2), map);
        assert_eq!(
            sent.try_recv().expect("news")[..],
            [0, 0, 127, 0, 0, 1, 2, 1, 3, 4, 5]
        );
    }
}
