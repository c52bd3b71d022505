//! Settings of a host for its cluster: seeds, zone, and what the cluster does by itself.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use quorate_core::{Durability, NodeId};
use quorate_placement::{Catalog, HostRecord};

use super::members::{is_address, peers};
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
        } else if member.repair == Some(false) {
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
            let near = || address_near(&seeds, id);
            member.peer_addr = member.address.clone().or(own).or_else(near);
        }
        Ok(self)
    }

    /// Waits up to `limit` for the names that a host with `--seeds` needs in order to listen. At a
    /// boot, the name server may come later than this process.
    ///
    /// # Errors
    /// A message that says what to set.
    #[doc(hidden)]
    pub fn await_names(&mut self, limit: Duration) -> Result<(), String> {
        let began = Instant::now();
        let Err(why) = self.resolve_peer_addr() else {
            return Ok(());
        };
        let _ = writeln!(
            std::io::stderr(),
            "quorate-kv: waiting up to {limit:?}, because {why}"
        );
        while began.elapsed() < limit {
            std::thread::sleep(Duration::from_millis(500));
            if self.resolve_peer_addr().is_ok() {
                return Ok(());
            }
        }
        Err(why)
    }

    fn resolve_peer_addr(&mut self) -> Result<(), String> {
        let (Some(seeds), Some(id)) = (&self.seeds, self.member.id) else {
            return Ok(());
        };
        match &self.member.peer_addr {
            Some(own) if is_address(own) && own.to_socket_addrs().is_err() => Err(format!(
                "the name in {own} is unknown: correct it, or set --peer-addr to an IP address"
            )),
            Some(_) => Ok(()),
            None => {
                let why = "no seed has a known name and a route, so this host cannot tell its own \
                           address: correct --seeds, or set --peer-addr";
                let seeds = peers("seeds", seeds).map_err(|error| error.to_string())?;
                self.member.peer_addr = Some(address_near(&seeds, id).ok_or(why)?);
                Ok(())
            }
        }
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
            awaits_init: node.awaits_init() || self.join_only.unwrap_or(false),
            reuses_id: self.reuse_id.unwrap_or(false),
            manages: self.seeds.is_some(),
            is_redis_cluster: self.redis_cluster.unwrap_or(false),
            address: node.advertise.clone(),
            zone: self.zone.clone().unwrap_or_default(),
            name: self.cluster_name.clone(),
            has_certificates: self.member.peer_tls_cert.is_some()
                || (self.secret.is_some() && self.insecure != Some(true)),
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
            None if options.reuses_id => absurd("reuse-id", true, "needs --seeds"),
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

/// Returns the default address of host `id`, which is no seed.
fn address_near(seeds: &BTreeMap<NodeId, String>, id: u64) -> Option<String> {
    let port = u16::try_from(id.saturating_add(18_000)).unwrap_or_default();
    let source = choose_source(seeds.values().map(|seed| source_for(seed)))?;
    Some(SocketAddr::new(source, port).to_string())
}

/// Chooses among the addresses from which this machine reaches each seed. Loopback serves only if
/// all seeds are known to be there.
fn choose_source(sources: impl Iterator<Item = Option<IpAddr>>) -> Option<IpAddr> {
    let mut loopback = None;
    let mut knows_all = true;
    for source in sources {
        match source {
            Some(ip) if ip.is_loopback() => loopback = loopback.or(source),
            Some(_) => return source,
            None => knows_all = false,
        }
    }
    loopback.filter(|_| knows_all)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_takes_loopback_only_if_all_seeds_are_there() {
        let local = Some(IpAddr::from([127, 0, 0, 1]));
        let outer = Some(IpAddr::from([192, 0, 2, 1]));
        assert_eq!(choose_source([local, local].into_iter()), local);
        assert_eq!(choose_source([local, None].into_iter()), None);
        assert_eq!(choose_source([local, None, outer].into_iter()), outer);
    }

    #[test]
    fn a_host_whose_names_stay_unknown_says_what_to_set() {
        for id in [1, 2] {
            let mut options = ProcessOptions::default();
            options.member.id = Some(id);
            // This name fails without a question to a name server.
            options.seeds = Some("1=\0:1".to_owned());
            let mut options = options.with_seeds().expect("valid seeds");
            let why = options.await_names(Duration::ZERO).expect_err("no address");
            assert!(why.contains("set --peer-addr"), "{why}");
        }
    }
}
