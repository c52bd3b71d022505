//! Settings of a host for its cluster: seeds, zone, and what the cluster does by itself.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use quorate_cluster::{Catalog, HostRecord};
use quorate_core::{Durability, NodeId};

use super::members::peers;
use super::settings::{absurd, within};
use super::{ConfigError, ProcessOptions, Settings};
use crate::server::ClusterOptions;

impl ProcessOptions {
    /// Turns `--seeds` into the settings with which the first log founds or joins.
    pub(super) fn with_seeds(mut self) -> Result<Self, ConfigError> {
        let (Some(given), Some(id)) = (&self.seeds, self.member.id) else {
            return Ok(self);
        };
        let (seeds, member) = (peers("seeds", given)?, &mut self.member);
        if member.peers.is_some() || member.join.is_some() {
            return absurd("seeds", given, "does not go with --peers or --join");
        } else if member.repair.replace(true) == Some(false) {
            return absurd(
                "seeds",
                given,
                "needs --repair, because an empty host may have lost its disk",
            );
        } else if seeds.len() > Catalog::COPIES_MAX {
            return absurd(
                "seeds",
                given,
                format_args!("are at most {}", Catalog::COPIES_MAX),
            );
        }
        let own = seeds.get(&NodeId(id)).cloned();
        let list = if own.is_some() {
            &mut member.peers
        } else {
            &mut member.join
        };
        *list = Some(given.clone());
        if member.peer_addr.is_none() {
            let port = u16::try_from(id.saturating_add(18_000)).unwrap_or_default();
            let near = || {
                Some(
                    SocketAddr::new(seeds.values().find_map(|it| source_for(it))?, port)
                        .to_string(),
                )
            };
            member.peer_addr = member.address.clone().or(own).or_else(near);
        }
        Ok(self)
    }

    /// Returns the settings for a cluster with data sets and shards. `settings` are those of `member`.
    ///
    /// # Errors
    /// [`ConfigError`] if one is invalid.
    pub fn cluster(&self, settings: &Settings) -> Result<ClusterOptions, ConfigError> {
        let (node, policy, default) = (
            &settings.node,
            settings.server.policy,
            ClusterOptions::default(),
        );
        let options = ClusterOptions {
            seeds: node.peers.clone(),
            joins: !settings.founding.learners.is_empty(),
            manages: self.seeds.is_some(),
            is_redis_cluster: self.redis_cluster.unwrap_or(false),
            address: node.advertise.clone(),
            zone: self.zone.clone().unwrap_or_default(),
            name: self.cluster_name.clone(),
            has_certificates: self.member.peer_tls_cert.is_some(),
            replace_after: self
                .replace_after_ms
                .map_or(default.replace_after, Duration::from_millis),
            shard_bytes_max: self.max_shard_bytes.unwrap_or(default.shard_bytes_max),
        };
        within("max-shard-bytes", options.shard_bytes_max, 1 << 20, 1 << 50)?;
        within(
            "replace-after-ms",
            self.replace_after_ms.unwrap_or(1),
            1,
            1 << 40,
        )?;
        for (flag, name) in [("zone", &self.zone), ("cluster-name", &self.cluster_name)] {
            let mut record = HostRecord::default();
            record.zone = name.clone().unwrap_or_default();
            if record.check().is_err() || name.as_deref() == Some("") {
                let why = format!(
                    "has 1 to {} bytes, and no control character",
                    Catalog::NAME_BYTES_MAX
                );
                return absurd(flag, record.zone.escape_debug(), why);
            }
        }
        let is_everywhere = node
            .listen
            .parse::<SocketAddr>()
            .is_ok_and(|it| it.ip().is_unspecified());
        match &self.seeds {
            None if options.is_redis_cluster => absurd(
                "redis-cluster",
                true,
                "needs --seeds: otherwise order QUORATE DATABASE 0 CLUSTER",
            ),
            Some(seeds)
                if !policy.protocol.is_consensus() || policy.durability != Durability::Fsync =>
            {
                let why =
                    "need raft or paxos, and fsync, for the catalog: give data sets other policies";
                absurd("seeds", seeds, why)
            }
            Some(_) if is_everywhere && node.advertise.is_empty() => absurd(
                "peer-addr",
                &node.listen,
                "needs --address, at which the others reach this host",
            ),
            _ => Ok(options),
        }
    }
}

/// Returns the address of this machine from which it would reach `address`. It sends nothing.
fn source_for(address: &str) -> Option<IpAddr> {
    let to = address.to_socket_addrs().ok()?.next()?;
    let any = if to.is_ipv4() {
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
