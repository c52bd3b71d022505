//! Directories and ports of a cluster on this host, and the command line of each member.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use clap::ValueEnum;
use quorate_core::{Durability, Policy, Protocol};
use serde::{Deserialize, Serialize};

use super::process::OutputFiles;

/// Peers listen this far above the clients' port.
const PEER_OFFSET: u16 = 1000;
/// The members of a lasting cluster serve HTTP this far above the clients' port.
const HTTP_OFFSET: u16 = 2000;
/// Distance to the next block of ports that is tried when one is taken.
const STRIDE: u16 = 100;
/// Linux gives ports from here on to outgoing connections: a member that is restarted could find its own taken.
const FIRST_EPHEMERAL: u16 = 32_768;

/// Default of the clients' port of member 1. Member 2 has the next one.
pub(crate) const BASE_PORT: u16 = 17_001;
/// Largest number of members at the start.
pub(crate) const MAX_NODES: u16 = 9;

/// Flags that choose the policy.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Choice {
    /// Policy: `protocol/mode/write_ack/read_level/durability`, where parts at the end may be left out
    /// [default: raft/push/quorum/linearizable/fsync].
    #[arg(long)]
    policy: Option<Policy>,
    /// Protocol: raft, paxos or primary-backup. Replaces that of --policy.
    #[arg(long)]
    protocol: Option<Protocol>,
    /// Durability: fsync, buffered or memory. Replaces that of --policy.
    #[arg(long)]
    durability: Option<Durability>,
}

impl Choice {
    /// Returns the policy that the flags choose.
    pub(crate) fn policy(self) -> Result<Policy> {
        let policy = self.policy.unwrap_or_default();
        let meant = Policy {
            protocol: self.protocol.unwrap_or(policy.protocol),
            durability: self.durability.unwrap_or(policy.durability),
            ..policy
        };
        Ok(meant.checked()?)
    }

    /// Returns the policy that the flags choose, unless that may lose acknowledged writes.
    pub(crate) fn safe_policy(self) -> Result<Policy> {
        let policy = self.policy()?;
        if !policy.keeps_acknowledged() {
            bail!(
                "policy {policy} may lose acknowledged writes, so there is nothing to check; choose another"
            );
        }
        Ok(policy)
    }
}

/// Returns the value of an option as people type it.
pub(crate) fn typed<T: ValueEnum>(value: &T) -> String {
    value
        .to_possible_value()
        .expect("no variant is skipped")
        .get_name()
        .to_owned()
}

/// Cluster on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) binary: PathBuf,
    /// The directory that holds a directory for each member, and their output.
    pub(crate) dir: PathBuf,
    /// The number of members at the start. Their ids are 1 to `nodes`.
    pub(crate) nodes: u16,
    /// The clients' port of member 1.
    pub(crate) base_port: u16,
    /// The policy of all members.
    pub(crate) policy: Policy,
    /// `true` if members accept `QUORATE FAULT`.
    pub(crate) allow_faults: bool,
    /// `true` if each member runs in its own network [`namespace`], and not on loopback.
    #[serde(skip)]
    pub(crate) has_namespaces: bool,
}

/// Returns the name of the network namespace of member `id`.
pub(crate) fn namespace(id: u16) -> String {
    format!("member{id}")
}

/// Returns the address of member `id` in its namespace.
pub(crate) const fn member_ip(id: u16) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, id as u8, 2)
}

/// Returns the address at the other end of that member's link.
pub(crate) const fn router_ip(id: u16) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, id as u8, 1)
}

impl Layout {
    /// Returns `nodes` members that accept faults, at the first block of free ports that has room
    /// for `most` members.
    pub(crate) fn new(
        binary: &Path,
        dir: &Path,
        nodes: u16,
        most: u16,
        policy: Policy,
    ) -> Result<Self> {
        Ok(Self {
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            nodes,
            base_port: free_ports(BASE_PORT, most)?,
            policy,
            allow_faults: true,
            has_namespaces: false,
        })
    }

    /// Returns the ids of the members at the start, ascending.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.nodes
    }

    /// Returns the address of member `id` in the block of ports that begins at `offset`.
    fn address(&self, id: u16, offset: u16) -> String {
        let ip = if self.has_namespaces {
            member_ip(id)
        } else {
            Ipv4Addr::LOCALHOST
        };
        format!("{ip}:{}", self.base_port + offset + id - 1)
    }

    /// Returns the address of member `id` for clients.
    pub(crate) fn client_addr(&self, id: u16) -> String {
        self.address(id, 0)
    }

    /// Returns the address of member `id` for other members.
    pub(crate) fn peer_addr(&self, id: u16) -> String {
        self.address(id, PEER_OFFSET)
    }

    /// Returns the address of member `id` for its page, its metrics and its probes.
    pub(crate) fn http_addr(&self, id: u16) -> String {
        self.address(id, HTTP_OFFSET)
    }

    /// Returns the data directory of member `id`.
    pub(crate) fn data_dir(&self, id: u16) -> PathBuf {
        self.dir.join(format!("member-{id}"))
    }

    /// Returns the files that take the output of member `id`.
    pub(crate) fn output(&self, id: u16) -> OutputFiles {
        OutputFiles::named(&self.dir, &format!("member-{id}"))
    }

    /// Returns the command line of member `id`, which is told of `others` by `flag`, and listens for them at `listen`.
    ///
    /// A member that has been here `before` refuses to start if its data is gone: it could break promises that it no longer
    /// remembers.
    pub(crate) fn command(
        &self,
        id: u16,
        before: bool,
        listen: &str,
        (flag, others): (&str, &[u16]),
    ) -> Command {
        let peers: Vec<String> = others
            .iter()
            .map(|peer| format!("{peer}={}", self.peer_addr(*peer)))
            .collect();
        let mut command = Command::new(&self.binary);
        if self.has_namespaces {
            command = Command::new("ip");
            command
                .args(["netns", "exec", &namespace(id)])
                .arg(&self.binary)
                // No packet leaves these namespaces, and the other systems run without TLS, too.
                .arg("--insecure");
        }
        command
            .args(["--cluster", "1", "--id", &id.to_string()])
            .args(["--client-addr", &self.client_addr(id)])
            .args(["--peer-addr", listen])
            .args([flag, &peers.join(",")])
            .args(["--policy", &self.policy.to_string()]);
        if self.allow_faults {
            command.arg("--allow-faults");
        }
        if self.policy.durability != Durability::Memory {
            command.arg("--data").arg(self.data_dir(id));
            if before {
                command.arg("--require-data");
            }
        }
        command
    }
}

/// Finds the first block of free ports at or after `first`. Returns the clients' port of member 1.
pub(crate) fn free_ports(first: u16, nodes: u16) -> Result<u16> {
    let mut base = first;
    while base < FIRST_EPHEMERAL - HTTP_OFFSET - STRIDE {
        if all_free(base, nodes) {
            return Ok(base);
        }
        base += STRIDE;
    }
    bail!("no {nodes} free ports between {first} and {FIRST_EPHEMERAL}");
}

/// Returns `true` if all ports of `nodes` members from `base` on are free.
pub(crate) fn all_free(base: u16, nodes: u16) -> bool {
    let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let firsts = [base, base + PEER_OFFSET, base + HTTP_OFFSET];
    firsts
        .into_iter()
        .flat_map(|first| first..first + nodes)
        .all(free)
}

/// Returns `true` if `path` is a directory that is not empty.
pub(crate) fn is_occupied(path: &Path) -> bool {
    std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn a_taken_port_moves_the_whole_block() {
        let base = free_ports(21_001, 3).unwrap();
        let _taken = TcpListener::bind(("127.0.0.1", base + PEER_OFFSET + 2)).unwrap();
        assert!(!all_free(base, 3));
        let other = free_ports(base, 3).unwrap();
        assert!(
            other > base && (other - base).is_multiple_of(STRIDE),
            "{base} {other}"
        );
    }

    #[test]
    fn every_member_is_told_all_peers_and_its_own_addresses() {
        let layout = Layout {
            binary: "quorate-kv".into(),
            dir: "d".into(),
            nodes: 3,
            base_port: 17_001,
            policy: Policy::default(),
            allow_faults: true,
            has_namespaces: false,
        };
        let line: Vec<_> = layout
            .command(2, true, &layout.peer_addr(2), ("--peers", &[1, 2, 3]))
            .get_args()
            .map(|arg| arg.to_str().unwrap().to_owned())
            .collect();
        let line = line.join(" ");
        assert_eq!(
            line,
            "--cluster 1 --id 2 --client-addr 127.0.0.1:17002 \
             --peer-addr 127.0.0.1:18002 \
             --peers 1=127.0.0.1:18001,2=127.0.0.1:18002,3=127.0.0.1:18003 \
             --policy raft/push/quorum/linearizable/fsync --allow-faults --data d/member-2 --require-data"
        );
    }
}
