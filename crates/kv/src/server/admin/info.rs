//! `INFO`, `ROLE` and `WAIT`, which clients and tools of Redis use to learn the state of a server.

use std::fmt::Write;

use bytes::Bytes;
use quorate_core::{RoleKind, WriteAck};

use super::status::Status;
use crate::server::commands::answer::Answer;

/// Version of Redis whose commands this server follows. Clients decide by it which commands to use.
const REDIS_VERSION: &str = "7.4.0";

pub(super) const fn mode(is_cluster: bool) -> &'static str {
    if is_cluster { "cluster" } else { "standalone" }
}

/// Returns the requested sections of `INFO`.
pub(crate) fn info(
    sections: &[Bytes],
    status: &Status,
    (clients, is_cluster): (usize, bool),
) -> Answer {
    let role = if status.node.log.role == RoleKind::Leader {
        "master"
    } else {
        "slave"
    };
    let keys = status.store.filter(|store| store.keys > 0);
    let keys = keys.map(|it| format!("db0:keys={},expires={},avg_ttl=0\r\n", it.keys, it.expiring));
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
        ("Clients", format!("connected_clients:{clients}\r\n")),
        ("Memory", format!("used_memory:{}\r\n", used_memory())),
        ("Persistence", "loading:0\r\n".to_owned()),
        (
            "Replication",
            format!("role:{role}\r\nmaster_repl_offset:{}\r\n", status.commit()),
        ),
        (
            "Cluster",
            format!("cluster_enabled:{}\r\n", u8::from(is_cluster)),
        ),
        ("Keyspace", keys.unwrap_or_default()),
    ];
    let everything = ["default", "all", "everything"];
    let wanted = |name: &str| {
        let mut sections = sections.iter();
        let is = |section: &Bytes, word: &str| section.eq_ignore_ascii_case(word.as_bytes());
        sections.len() == 0
            || sections
                .any(|section| is(section, name) || everything.iter().any(|word| is(section, word)))
    };
    let shown = all.iter().filter(|(name, _)| wanted(name));
    let shown = shown.map(|(name, lines)| format!("# {name}\r\n{lines}"));
    Answer::text(shown.collect::<Vec<_>>().join("\r\n"))
}

/// Returns the memory of this process in bytes; 0 where the system does not say.
pub(super) fn used_memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.trim().split(' ').next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) * 1024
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

/// Answers `WAIT` with the number of members besides the leader that have each acknowledged write. No write is
/// acknowledged earlier.
pub(crate) fn acknowledged(status: &Status) -> Answer {
    let members = status.node.configuration.voters().len().max(1);
    Answer::count(match status.policy.write_ack {
        WriteAck::Quorum => members / 2,
        WriteAck::All => members - 1,
        _ => 0,
    } as u64)
}
