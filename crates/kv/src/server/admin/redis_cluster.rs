//! `CLUSTER`, as far as clients need it to find the shards.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;

use bytes::Bytes;
use quorate_core::NodeId;

use crate::server::commands::answer::Answer;
use crate::server::shard::Shard;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::Map;
use crate::server::shard::topology::{Role, Topology};
use crate::store::{Slots, slot_of};

/// Data set and port for which a client asks where to go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Viewpoint {
    pub(crate) database: u16,
    /// Distance of its port from the client port.
    pub(crate) offset: u16,
    /// Address at which it has reached this host.
    pub(crate) reached: Option<SocketAddr>,
}

/// Hosts of a data set, as one client is told them.
struct Nodes<'a, M> {
    topology: Topology<'a, M>,
    roles: BTreeMap<NodeId, Role>,
    client: Viewpoint,
}

/// Returns `true` if these words behind `CLUSTER` ask for the map.
pub(crate) fn asks_for_map(words: &[Bytes]) -> bool {
    let names: [&[u8]; 3] = [b"slots", b"shards", b"nodes"];
    names.iter().any(|it| words[0].eq_ignore_ascii_case(it))
}

/// Returns the answer to `CLUSTER …` in a data set that does not speak Redis Cluster.
pub(crate) fn disabled(database: u16) -> Answer {
    Answer::err(format_args!(
        "This instance has cluster support disabled: order QUORATE DATABASE {database} CLUSTER"
    ))
}

/// Answers `CLUSTER …`. A host that `is_cut_off` does not say who has which slots.
pub(crate) fn answer<M: Shard>(
    map: &Map<M>,
    words: &[Bytes],
    client: Viewpoint,
    is_cut_off: bool,
) -> Answer {
    let nodes = || {
        let topology = Topology::new(map, client.database);
        Nodes {
            roles: topology.roles(),
            topology,
            client,
        }
    };
    match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"keyslot", [key]) => Answer::Integer(slot_of(key).into()),
        (b"myid", []) => Answer::text(name(map.own)),
        (b"slots" | b"shards", []) if is_cut_off => nodes().refusal(),
        (b"slots", []) => nodes().slots(),
        (b"shards", []) => nodes().shards(),
        (b"nodes", []) => Answer::text(nodes().lines(!is_cut_off)),
        (b"info", []) => Answer::text(nodes().info()),
        _ => Answer::err(
            "of CLUSTER, only INFO, KEYSLOT, MYID, NODES, SHARDS and SLOTS are offered: try QUORATE HELP",
        ),
    }
}

/// Returns the id of a host in the form that clients expect.
fn name(id: NodeId) -> String {
    format!("{:040}", id.get())
}

fn bounds(slots: Slots) -> [Answer; 2] {
    [slots.start(), slots.end() - 1].map(|slot| Answer::Integer(slot.into()))
}

fn fields<const N: usize>(fields: [(&str, Answer); N]) -> Answer {
    Answer::Map(fields.map(|(name, it)| (Answer::text(name), it)).into())
}

impl<M: Shard> Nodes<'_, M> {
    fn address(&self, id: NodeId) -> Option<ClientAddress> {
        let map = self.topology.map;
        let reached = self.client.reached.filter(|_| id == map.own);
        (map.address(id, self.client.offset)).or_else(|| reached.map(ClientAddress::from))
    }

    /// Returns `true` if a host is heard, or if it is known to serve although its link is down.
    fn is_alive(&self, id: NodeId) -> bool {
        let map = self.topology.map;
        map.hears(id) || self.topology.led_by(id).any(|it| map.is_served(it.id))
    }

    fn refusal(&self) -> Answer {
        let mut primaries = self.topology.ranges.iter().filter_map(|it| it.primary);
        let other = primaries.find_map(|it| self.address(it));
        let other = other.map_or_else(String::new, |it| format!(", such as {it}"));
        Answer::Error(format!(
            "CLUSTERDOWN this host hears no primary, so its map may be old. Ask another host{other}"
        ))
    }

    fn slots(&self) -> Answer {
        let node = |id| {
            let ClientAddress { host, port } = self.address(id)?;
            let (host, port) = (Answer::text(host), Answer::Integer(port.into()));
            Some(Answer::Array(vec![host, port, Answer::text(name(id))]))
        };
        let ranges = self.topology.ranges.iter().filter_map(|range| {
            let primary = range.primary?;
            let replicas = (self.roles.iter()).filter(|(_, role)| **role == Role::Replica(primary));
            let replicas = replicas.filter_map(|(id, _)| node(*id));
            let all = bounds(range.slots).into_iter().chain([node(primary)?]);
            Some(Answer::Array(all.chain(replicas).collect()))
        });
        Answer::Array(ranges.collect())
    }

    fn shards(&self) -> Answer {
        let node = |id| {
            let (ClientAddress { host, port }, role) = (self.address(id)?, self.roles[&id]);
            let health = match role {
                _ if !self.is_alive(id) => "failed",
                // Clients do not read at such a replica.
                Role::Bystander(_) => "loading",
                _ => "online",
            };
            let role = role.follows().map_or("master", |_| "replica");
            Some(fields([
                ("id", Answer::text(name(id))),
                ("port", Answer::Integer(port.into())),
                ("ip", Answer::text(host.clone())),
                ("endpoint", Answer::text(host)),
                ("role", Answer::text(role)),
                ("replication-offset", Answer::Integer(0)),
                ("health", Answer::text(health)),
            ]))
        };
        let shard = |primary: NodeId| {
            let others = (self.roles.iter()).filter(|(_, role)| role.follows() == Some(primary));
            let others = others.filter_map(|(id, _)| node(*id));
            let nodes = [node(primary)?].into_iter().chain(others).collect();
            let slots = self.topology.led_by(primary);
            let slots = slots.flat_map(|it| bounds(it.slots)).collect();
            Some(fields([
                ("slots", Answer::Array(slots)),
                ("nodes", Answer::Array(nodes)),
            ]))
        };
        let primaries = (self.roles.iter()).filter(|(_, role)| role.follows().is_none());
        Answer::Array(primaries.filter_map(|(id, _)| shard(*id)).collect())
    }

    fn lines(&self, has_slots: bool) -> String {
        let mut text = String::new();
        for (&id, role) in &self.roles {
            let (address, is_alive) = (self.address(id), self.is_alive(id));
            let flags = [
                (id == self.topology.map.own).then_some("myself"),
                Some(role.follows().map_or("master", |_| "slave")),
                (!is_alive).then_some("fail"),
                address.is_none().then_some("noaddr"),
            ];
            let flags = flags.into_iter().flatten().collect::<Vec<_>>().join(",");
            let (host, port) = address.map_or_else(Default::default, |it| (it.host, it.port));
            let primary = role.follows().map_or_else(|| "-".to_owned(), name);
            let link = if is_alive { "" } else { "dis" };
            let (name, epoch) = (name(id), self.topology.epoch(id));
            let _ = write!(
                text,
                "{name} {host}:{port}@0 {flags} {primary} 0 0 {epoch} {link}connected"
            );
            for range in self.topology.led_by(id).filter(|_| has_slots) {
                let _ = write!(text, " {}", range.slots);
            }
            text.push('\n');
        }
        text
    }

    fn info(&self) -> String {
        let Topology { map, ranges, .. } = &self.topology;
        let named = || ranges.iter().filter(|it| it.primary.is_some());
        let assigned = named().map(|it| it.slots.len()).sum::<u16>();
        let served = named().filter(|it| map.is_served(it.id));
        let ok = served.map(|it| it.slots.len()).sum::<u16>();
        let state = if ok == Slots::COUNT { "ok" } else { "fail" };
        let size = self.roles.values().filter(|it| **it == Role::Primary);
        let outage = ranges.iter().find_map(|range| map.outage(range.id));
        // Clients split a line at each colon.
        let line = |why: String| format!("cluster_fail_reason:{}\r\n", why.replace(':', ";"));
        let reason = outage.map_or_default(line);
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{ok}\r\n\
             cluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\ncluster_known_nodes:{}\r\ncluster_size:{}\r\n\
             cluster_current_epoch:{}\r\ncluster_my_epoch:{}\r\n{reason}",
            assigned - ok,
            self.roles.len(),
            size.count(),
            map.history.epoch,
            self.topology.epoch(map.own),
        )
    }
}
