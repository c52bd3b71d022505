//! `INFO`, `ROLE` and `WAIT`, which clients and tools of Redis use to learn the state of a server.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use quorate_core::{Policy, ReadLevel, RoleKind, WriteAck};
use tokio::time::timeout_at;

use super::member::Member;
use super::redis_cluster::Viewpoint;
use super::status::{Status, StoreStatus};
use crate::catalog::{ClusterCatalog, ShardId};
use crate::server::commands::answer::Answer;
use crate::server::memory::resident;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::{Map, Router};
use crate::server::shard::topology::{Role, Topology};
use crate::server::support::Deadline;

/// Version of Redis whose commands this server follows. Clients decide by it which commands to use.
const REDIS_VERSION: &str = "7.4.0";

pub(crate) const fn mode(is_cluster: bool) -> &'static str {
    if is_cluster { "cluster" } else { "standalone" }
}

/// Figures of the process that `INFO` shows.
pub(crate) struct Process {
    /// Number of connected clients.
    pub(crate) clients: usize,
    /// Limit for its memory, in bytes.
    pub(crate) memory_max: Option<u64>,
}

/// Returns `true` if the arguments of `INFO` ask for this section.
fn is_wanted(sections: &[Bytes], name: &str) -> bool {
    let names = [name, "default", "all", "everything"];
    let is = |section: &Bytes, name: &str| section.eq_ignore_ascii_case(name.as_bytes());
    sections.is_empty()
        || sections
            .iter()
            .any(|it| names.iter().any(|name| is(it, name)))
}

/// Returns the lines of `INFO` that count the keys in the shards that this host serves.
async fn keyspace<M: Member>(map: &Map<M>) -> String {
    let mut sums = BTreeMap::<u16, StoreStatus>::new();
    for (id, shard) in map.catalog.serving() {
        if let Some(route) = map.routes.get(&id).filter(|_| map.holds(shard))
            && let Some(store) = route.member.store().await
        {
            let sum = sums.entry(shard.data_set).or_default();
            sum.keys += store.keys;
            sum.expiring += store.expiring;
        }
    }
    let mut lines = String::new();
    for (database, sum) in sums.iter().filter(|(_, sum)| sum.keys > 0) {
        let (keys, expires) = (sum.keys, sum.expiring);
        write!(
            lines,
            "db{database}:keys={keys},expires={expires},avg_ttl=0\r\n"
        )
        .expect("a string takes all");
    }
    lines
}

/// Returns the section of `INFO` about memory. The resident size beyond the data is taken by logs,
/// buffers and fragmentation.
async fn memory<M: Member>(map: &Map<M>, limit: Option<u64>) -> String {
    let mut data = 0;
    for route in map.routes.values() {
        let store = route.member.store().await;
        data += store.map_or(0, |store| store.memory_bytes);
    }
    format!(
        "used_memory:{}\r\nused_memory_dataset:{data}\r\nmaxmemory:{}\r\n",
        resident().unwrap_or(0),
        limit.unwrap_or(0)
    )
}

/// Answers `INFO`.
pub(crate) async fn info<M: Member>(
    router: &Router<M>,
    sections: &[Bytes],
    client: Viewpoint,
    process: Process,
) -> Answer {
    let (status, map) = (router.first.member.status().await, router.map());
    let is_cluster = map.is_cluster(client.database);
    let role = Replication::of(&map, &status, client).lines();
    let mut keys = String::new();
    if is_wanted(sections, "keyspace") {
        keys = keyspace(&map).await;
    }
    let mut sizes = String::new();
    if is_wanted(sections, "memory") {
        sizes = memory(&map, process.memory_max).await;
    }
    let mut own = format!("quorate_version:{}\r\n", env!("CARGO_PKG_VERSION"));
    for (name, value) in status.fields(&router.view.health()) {
        write!(own, "{name}:{value}\r\n").expect("a string takes all");
    }
    // The section of this server comes first. Clients that read names without sections use the last one, which must be
    // that of Redis.
    let all = [
        ("Quorate", own),
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION}\r\nredis_mode:{}\r\nprocess_id:{}\r\n",
                mode(is_cluster),
                std::process::id()
            ),
        ),
        (
            "Clients",
            format!("connected_clients:{}\r\n", process.clients),
        ),
        ("Memory", sizes),
        ("Persistence", "loading:0\r\n".to_owned()),
        (
            "Replication",
            format!("{role}master_repl_offset:{}\r\n", status.commit()),
        ),
        (
            "Cluster",
            format!("cluster_enabled:{}\r\n", u8::from(is_cluster)),
        ),
        ("Keyspace", keys),
    ];
    let shown = all.iter().filter(|(name, _)| is_wanted(sections, name));
    let shown = shown.map(|(name, lines)| format!("# {name}\r\n{lines}"));
    Answer::text(shown.collect::<Vec<_>>().join("\r\n"))
}

/// Part of this host in the data set of a client. Every host of a shard takes writes all the same.
enum Replication {
    Master {
        replicas: Vec<ClientAddress>,
    },
    Slave {
        master: Option<ClientAddress>,
        is_connected: bool,
    },
}

impl Replication {
    fn of(map: &Map<impl Member>, status: &Status, client: Viewpoint) -> Self {
        let (log, offset) = (&status.node.log, client.offset);
        if map.is_first_log(client.database) {
            let master = (log.leader).and_then(|id| status.addresses.get(&id)?.1.as_ref());
            return match log.role {
                RoleKind::Leader => Self::Master { replicas: vec![] },
                _ => Self::Slave {
                    master: master.map(|it| it.with_offset(offset)),
                    is_connected: log.leader.is_some(),
                },
            };
        }
        let topology = Topology::new(map, client.database);
        if let Some(master) = topology.role(map.own).follows() {
            return Self::Slave {
                master: map.address(master, offset),
                is_connected: topology.led_by(master).all(|it| map.is_served(it.id)),
            };
        }
        let roles = topology.roles().into_iter();
        let replicas = roles.filter(|(_, role)| *role == Role::Replica(map.own));
        let replicas = replicas.filter_map(|(id, _)| map.address(id, offset));
        Self::Master {
            replicas: replicas.collect(),
        }
    }

    /// Returns the lines of `INFO`.
    fn lines(&self) -> String {
        match self {
            Self::Master { replicas } => {
                let mut lines = format!("role:master\r\nconnected_slaves:{}\r\n", replicas.len());
                for (at, ClientAddress { host, port }) in replicas.iter().enumerate() {
                    let _ = write!(
                        lines,
                        "slave{at}:ip={host},port={port},state=online,offset=0,lag=0\r\n"
                    );
                }
                lines
            }
            Self::Slave {
                master,
                is_connected,
            } => {
                let (host, port) = master.as_ref().map_or(("", 0), |it| (&it.host, it.port));
                let link = if *is_connected { "up" } else { "down" };
                format!(
                    "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:{link}\r\n"
                )
            }
        }
    }
}

/// Answers `ROLE`.
pub(crate) async fn role<M: Member>(router: &Router<M>, client: Viewpoint) -> Answer {
    let status = router.first.member.status().await;
    let offset = Answer::count(status.commit().get());
    Answer::Array(match Replication::of(&router.map(), &status, client) {
        Replication::Master { replicas } => {
            let replica = |ClientAddress { host, port }| {
                Answer::Array(
                    [host, port.to_string(), "0".into()]
                        .map(Answer::text)
                        .into(),
                )
            };
            let replicas = Answer::Array(replicas.into_iter().map(replica).collect());
            vec![Answer::text("master"), offset, replicas]
        }
        Replication::Slave {
            master,
            is_connected,
        } => {
            let (host, port) = master.map_or_else(Default::default, |it| (it.host, it.port));
            vec![
                Answer::text("slave"),
                Answer::text(host),
                Answer::Integer(port.into()),
                Answer::text(if is_connected { "connected" } else { "connect" }),
                offset,
            ]
        }
    })
}

/// Time for which `WAIT` waits for the catalog or the shards, while a data set changes its policy.
const CATALOG_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Returns `true` once the shards that have changed to `all` have committed anything under it. Until
/// then, a voter may lack the writes from before the change.
async fn have_settled<M: Member>(router: &Router<M>, map: &Map<M>, database: u16) -> bool {
    let catalog = router.keeping.catalog();
    let until = Deadline::after(CATALOG_WAIT).at;
    for (id, shard) in map.shards(database) {
        if shard.policy.write_ack == WriteAck::All
            && catalog.as_ref().is_some_and(|known| known.has_switched(id))
            && let Some(route) = map.routes.get(&id)
        {
            // A new primary answers no such read before its first commit.
            let read = route.member.read(ReadLevel::Linearizable.into(), |_, _| ());
            if !matches!(timeout_at(until, read).await, Ok(Ok(_))) {
                return false;
            }
        }
    }
    true
}

/// Answers `WAIT` with the number of voters besides the leader that have each acknowledged write,
/// in every shard of a data set. No write is acknowledged earlier.
pub(crate) async fn acknowledged<M: Member>(router: &Router<M>, database: u16) -> Answer {
    let count = |policy: Policy, voters: usize| match policy.write_ack {
        WriteAck::Quorum => voters / 2,
        WriteAck::All => voters.saturating_sub(1),
        _ => 0,
    };
    let is_switching = |known: ClusterCatalog| {
        router
            .map()
            .shards(database)
            .any(|(id, _)| known.wanted_policy(id).is_some())
    };
    // A log may have a weaker policy already, of which this host has not heard.
    if router.keeping.catalog().is_some_and(is_switching)
        && router
            .update_map(Deadline::after(CATALOG_WAIT))
            .await
            .is_err()
    {
        return Answer::count(0);
    }
    let (status, map) = (router.first.member.status().await, router.map());
    if !have_settled(router, &map, database).await {
        return Answer::count(0);
    }
    let first = count(status.policy, status.configuration.voters().len());
    let counts = map.shards(database).map(|(id, shard)| match id {
        ShardId::FIRST => first,
        _ => count(shard.policy, shard.hosts.len()),
    });
    Answer::count(counts.min().unwrap_or(first) as u64)
}
