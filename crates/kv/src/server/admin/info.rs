//! `INFO`, `ROLE` and `WAIT`, which clients and tools of Redis use to learn the state of a server.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use quorate_core::{Policy, RoleKind, WriteAck};

use super::status::{Status, StoreStatus};
use crate::server::commands::answer::Answer;
use crate::server::memory::resident;
use crate::server::shared::Shared;

/// Version of Redis whose commands this server follows. Clients decide by it which commands to use.
const REDIS_VERSION: &str = "7.4.0";

pub(super) const fn mode(is_cluster: bool) -> &'static str {
    if is_cluster { "cluster" } else { "standalone" }
}

/// Keys on this host, by data set.
pub(super) type Keyspace = BTreeMap<u16, StoreStatus>;

/// Returns `true` if the arguments of `INFO` ask for this section.
pub(super) fn is_wanted(sections: &[Bytes], name: &str) -> bool {
    let names = [name, "default", "all", "everything"];
    let is = |section: &Bytes, name: &str| section.eq_ignore_ascii_case(name.as_bytes());
    sections.is_empty()
        || sections
            .iter()
            .any(|it| names.iter().any(|name| is(it, name)))
}

/// Returns the requested sections of `INFO`.
pub(super) fn info(
    sections: &[Bytes],
    status: &Status,
    keyspace: &Keyspace,
    shared: &Shared,
    is_cluster: bool,
) -> Answer {
    let role = if status.node.log.role == RoleKind::Leader {
        "master"
    } else {
        "slave"
    };
    let mut keys = String::new();
    for (database, store) in keyspace.iter().filter(|(_, store)| store.keys > 0) {
        let (count, expires) = (store.keys, store.expiring);
        write!(
            keys,
            "db{database}:keys={count},expires={expires},avg_ttl=0\r\n"
        )
        .expect("a string takes all");
    }
    let mut own = format!("quorate_version:{}\r\n", env!("CARGO_PKG_VERSION"));
    for (name, value) in status.fields() {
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
            format!("connected_clients:{}\r\n", shared.clients.count()),
        ),
        (
            "Memory",
            format!(
                "used_memory:{}\r\nmaxmemory:{}\r\n",
                resident().unwrap_or(0),
                shared.memory_max.unwrap_or(0)
            ),
        ),
        ("Persistence", "loading:0\r\n".to_owned()),
        (
            "Replication",
            format!("role:{role}\r\nmaster_repl_offset:{}\r\n", status.commit()),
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

/// Answers `ROLE`. The leader is the master, although every member takes writes.
pub(crate) fn role(status: &Status) -> Answer {
    let (log, offset) = (&status.node.log, Answer::count(status.commit().get()));
    if log.role == RoleKind::Leader {
        return Answer::Array(vec![
            Answer::text("master"),
            offset,
            Answer::Array(Vec::new()),
        ]);
    }
    let leader = log
        .leader
        .and_then(|id| status.addresses.get(&id)?.1.as_ref());
    let state = if log.leader.is_none() {
        "connect"
    } else {
        "connected"
    };
    Answer::Array(vec![
        Answer::text("slave"),
        Answer::text(leader.map_or("", |address| &address.host)),
        Answer::Integer(leader.map_or(0, |address| address.port.into())),
        Answer::text(state),
        offset,
    ])
}

/// Returns the number of voters besides the leader that have each acknowledged write, for `WAIT`. No
/// write is acknowledged earlier.
pub(super) fn acknowledged(policy: Policy, voters: usize) -> u64 {
    (match policy.write_ack {
        WriteAck::Quorum => voters / 2,
        WriteAck::All => voters.saturating_sub(1),
        _ => 0,
    }) as u64
}
