//! `CLUSTER`, as far as clients need it to find the shards.
//!
//! In Redis Cluster, a node is a primary or a replica. So a host that leads one shard is never named as a replica of another.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use quorate_core::NodeId;

use crate::catalog::Catalog;
use crate::server::commands::answer::Answer;
use crate::server::shard::Shard;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::{Map, Router};
use crate::server::support::Deadline;
use crate::store::{Slots, slot_of};

/// Host to which clients are sent, with its slots, and the hosts that stand for its replicas.
struct Primary {
    id: NodeId,
    slots: Vec<Slots>,
    replicas: Vec<NodeId>,
}

/// Data set as clients see it.
struct Topology {
    own: NodeId,
    epoch: u64,
    /// Number of the slots that are served, as far as this host can tell.
    served: u16,
    primaries: Vec<Primary>,
    /// Other hosts that are up, as primaries without slots. Clients expect every node to list itself.
    spare: Vec<Primary>,
    /// Address of each host, and `true` if it is up.
    hosts: BTreeMap<NodeId, (ClientAddress, bool)>,
}

/// Answers `CLUSTER …` for a client that has selected `database`, at the port with this `offset`.
pub(crate) async fn answer<M: Shard>(
    router: &Router<M>,
    words: &[Bytes],
    database: u16,
    offset: u16,
    deadline: Deadline,
) -> Answer {
    let topology = match router
        .map_with(|map| map.is_cluster(database), deadline)
        .await
    {
        Ok(map) if map.is_cluster(database) => topology(&map, database, offset),
        Ok(_) => {
            return Answer::err(format_args!(
                "This instance has cluster support disabled: order QUORATE DATABASE {database} CLUSTER"
            ));
        }
        Err(refusal) => return refusal,
    };
    match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"keyslot", [key]) => Answer::Integer(slot_of(key).into()),
        (b"myid", []) => Answer::text(name(topology.own)),
        (b"slots", []) => topology.slots(),
        (b"shards", []) => topology.shards(),
        (b"nodes", []) => Answer::text(topology.nodes()),
        (b"info", []) => Answer::text(topology.info()),
        _ => Answer::err(
            "of CLUSTER, only INFO, KEYSLOT, MYID, NODES, SHARDS and SLOTS are offered: try QUORATE HELP",
        ),
    }
}

fn topology<M: Shard>(map: &Map<M>, database: u16, offset: u16) -> Topology {
    let (mut primaries, mut hosts) = (BTreeMap::new(), BTreeMap::new());
    let mut served = 0;
    for (id, shard) in map.shards(database) {
        let mut servers = map.servers(shard);
        if map.is_served(id) {
            served += shard.slots.len();
        } else {
            // This host may be the one that is cut off.
            servers.sort_by_key(|(host, _)| (!map.hosts[host].is_up, *host == map.own));
        }
        let Some((id, _)) = servers.first() else {
            continue;
        };
        let primary = primaries.entry(*id).or_insert_with(|| Primary {
            id: *id,
            slots: Vec::new(),
            replicas: servers.iter().map(|(id, _)| *id).collect(),
        });
        primary.slots.push(shard.slots);
        // A client may read at a replica, so that has to hold all shards of its primary.
        (primary.replicas).retain(|id| servers.iter().any(|(other, _)| other == id));
        for (id, address) in servers {
            let address = address.with_offset(offset);
            hosts.insert(id, (address, map.hosts[&id].is_up));
        }
    }
    let mut named: Vec<_> = primaries.keys().copied().collect();
    for primary in primaries.values_mut() {
        (primary.replicas).retain(|id| !named.contains(id) && hosts[id].1);
        named.extend(&primary.replicas);
    }
    let mut spare = Vec::new();
    for (&id, host) in &map.hosts {
        if let Some(address) = &host.address
            && host.is_up
            && !named.contains(&id)
        {
            hosts.insert(id, (address.with_offset(offset), true));
            spare.push(Primary {
                id,
                slots: Vec::new(),
                replicas: Vec::new(),
            });
        }
    }
    Topology {
        spare,
        own: map.own,
        epoch: epoch(&map.catalog),
        served,
        primaries: primaries.into_values().collect(),
        hosts,
    }
}

/// Returns a number that rises when a change is ordered, and again when it ends, because hosts gain slots then.
///
/// A client that finds it unchanged after a scan takes all slots of that host for scanned.
fn epoch(catalog: &Catalog) -> u64 {
    2 * u64::from(catalog.last_change) - catalog.open_changes().count() as u64
}

/// Returns the id of a host in the form that clients expect.
fn name(id: NodeId) -> String {
    format!("{:040}", id.get())
}

fn bounds(slots: Slots) -> [Answer; 2] {
    [slots.start(), slots.end() - 1].map(|slot| Answer::Integer(slot.into()))
}

impl Primary {
    fn hosts(&self) -> impl Iterator<Item = NodeId> {
        [self.id].into_iter().chain(self.replicas.iter().copied())
    }
}

impl Topology {
    fn slots(&self) -> Answer {
        let node = |id| {
            let (ClientAddress { host, port }, _) = &self.hosts[&id];
            let port = Answer::Integer((*port).into());
            Answer::Array(vec![Answer::text(host), port, Answer::text(name(id))])
        };
        let mut ranges = BTreeMap::new();
        for primary in &self.primaries {
            for slots in &primary.slots {
                let range = bounds(*slots).into_iter().chain(primary.hosts().map(node));
                ranges.insert(slots.start(), Answer::Array(range.collect()));
            }
        }
        Answer::Array(ranges.into_values().collect())
    }

    fn shards(&self) -> Answer {
        let map = |fields: Vec<(&str, Answer)>| {
            let named = |(name, value)| (Answer::text(name), value);
            Answer::Map(fields.into_iter().map(named).collect())
        };
        let shard = |primary: &Primary| {
            let node = |id| {
                let (ClientAddress { host, port }, is_up) = &self.hosts[&id];
                let role = if id == primary.id {
                    "master"
                } else {
                    "replica"
                };
                map(vec![
                    ("id", Answer::text(name(id))),
                    ("port", Answer::Integer((*port).into())),
                    ("ip", Answer::text(host)),
                    ("endpoint", Answer::text(host)),
                    ("role", Answer::text(role)),
                    ("replication-offset", Answer::Integer(0)),
                    (
                        "health",
                        Answer::text(if *is_up { "online" } else { "failed" }),
                    ),
                ])
            };
            let slots = primary.slots.iter().copied().flat_map(bounds);
            map(vec![
                ("slots", Answer::Array(slots.collect())),
                ("nodes", Answer::Array(primary.hosts().map(node).collect())),
            ])
        };
        Answer::Array(self.primaries.iter().map(shard).collect())
    }

    fn nodes(&self) -> String {
        let mut text = String::new();
        for primary in self.primaries.iter().chain(&self.spare) {
            for id in primary.hosts() {
                let (ClientAddress { host, port }, is_up) = &self.hosts[&id];
                let own = if id == self.own { "myself," } else { "" };
                let link = if *is_up { "connected" } else { "disconnected" };
                let (role, of, slots) = if id == primary.id {
                    ("master", "-".to_owned(), &primary.slots[..])
                } else {
                    ("slave", name(primary.id), &[][..])
                };
                let (name, epoch) = (name(id), self.epoch);
                let _ = write!(
                    text,
                    "{name} {host}:{port}@0 {own}{role} {of} 0 0 {epoch} {link}"
                );
                for slots in slots {
                    let _ = write!(text, " {slots}");
                }
                text.push('\n');
            }
        }
        text
    }

    fn info(&self) -> String {
        let all = self.primaries.iter().flat_map(|it| &it.slots);
        let assigned = all.map(|slots| slots.len()).sum::<u16>();
        let (ok, epoch) = (self.served.min(assigned), self.epoch);
        let state = if ok == Slots::COUNT { "ok" } else { "fail" };
        let nodes = self.primaries.iter().flat_map(Primary::hosts).count() + self.spare.len();
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{ok}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\ncluster_known_nodes:{nodes}\r\ncluster_size:{}\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n",
            assigned - ok,
            self.primaries.len()
        )
    }
}
