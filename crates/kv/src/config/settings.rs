//! Complete and checked settings, as configs of the parts.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use quorate_core::{ByteBudget, ClusterId, Durability, NodeId, Policy, Protocol, WriteAck};
use quorate_journal::{FileDisk, inspect_remains};
use quorate_node::NodeConfig;
use quorate_paxos::{Lease as PaxosLease, PaxosConfig};
use quorate_primary_backup::PrimaryBackupConfig;
use quorate_raft::{Lease as RaftLease, RaftConfig};

use super::members::{InitialMembers, MEMBER_ID_MAX, is_address, members};
use super::{ConfigError, Options};
use crate::server::{Limits, ServerConfig};

/// Default time limit of a request. With the time for the answer it is below the 2 s after which some clients give up and
/// send the command again, which would apply it twice.
const REQUEST_TIMEOUT_MS: u64 = 1700;
/// Largest size of an encoded command beyond the bytes of its request.
const ROOM_AROUND: u64 = 4096;
/// Size of a request without its largest value, in bytes.
const AROUND_VALUE: usize = 4096;
/// Smallest default for the largest request. Smaller budgets and segments are rejected.
const DEFAULT_REQUEST_MIN: u64 = 8 << 20;

/// Config of the protocol.
#[derive(Clone, Debug)]
pub enum LogConfig {
    /// Raft.
    Raft(RaftConfig),
    /// Multi-Paxos.
    Paxos(PaxosConfig),
    /// Primary-backup.
    PrimaryBackup(PrimaryBackupConfig),
}

/// Settings for a start.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The member.
    pub node: NodeConfig,
    /// Its log.
    pub log: LogConfig,
    /// Members at the first start.
    pub founding: InitialMembers,
    /// The server.
    pub server: ServerConfig,
    /// Address for clients.
    pub client_addr: String,
    /// Threads that serve clients and the log.
    pub threads: usize,
}

/// Returns the number of threads for a host with this number of `cores`.
///
/// Threads that compete for a core cost more than they give, and the journal, snapshots and the kernel need cores as well. With
/// more than eight, the member's one task is the limit.
fn default_threads(cores: usize) -> u64 {
    (cores as u64 / 2).clamp(1, 8)
}

impl Settings {
    /// Interprets these options.
    ///
    /// # Errors
    /// [`ConfigError`] if a setting is missing or invalid.
    pub fn new(options: &Options) -> Result<Self, ConfigError> {
        let id = options.id.ok_or(ConfigError::Missing("id"))?;
        within("id", id, 1, MEMBER_ID_MAX)?;
        let peer_addr = address("peer-addr", options.peer_addr.as_ref(), 18_000, id)?;
        let client_addr = address("client-addr", options.client_addr.as_ref(), 17_000, id)?;
        if peer_addr == client_addr && !client_addr.ends_with(":0") {
            return absurd("client-addr", &client_addr, "is also the peer-addr");
        }
        let (peers, founding) = members(options, NodeId(id), &peer_addr)?;
        let limits = limits(options)?;
        let policy = policy(options)?;
        let durability = policy.durability;
        let mut node = node(
            options,
            (NodeId(id), durability),
            peer_addr,
            &peers,
            &limits,
        )?;
        node.client_listen.clone_from(&client_addr);
        let log = log(options, policy, NodeId(id), &founding)?;
        let server = ServerConfig {
            policy,
            limits,
            allow_faults: options.allow_faults.unwrap_or(false),
        };
        let threads = options.threads.unwrap_or_else(|| {
            default_threads(std::thread::available_parallelism().map_or(1, usize::from))
        });
        within("threads", threads, 1, 256)?;
        Ok(Self {
            node,
            log,
            founding,
            server,
            client_addr,
            threads: threads as usize,
        })
    }
}

impl LogConfig {
    /// Returns the config of a shard with this policy and these voters. Timeouts and leases are those of `self`.
    pub fn for_shard(&self, policy: Policy, voters: &[NodeId]) -> Self {
        let (election_timeout, heartbeat_interval, drift_ppm) = match self {
            Self::Raft(it) => (
                it.election_timeout,
                it.heartbeat_interval,
                it.lease.map(|it| it.drift_ppm),
            ),
            Self::Paxos(it) => (
                it.election_timeout,
                it.heartbeat_interval,
                it.lease.map(|it| it.drift_ppm),
            ),
            Self::PrimaryBackup(it) => (it.patience, it.heartbeat_interval, None),
        };
        match policy.protocol {
            Protocol::Raft => Self::Raft(RaftConfig {
                election_timeout,
                heartbeat_interval,
                lease: drift_ppm.map(|drift_ppm| RaftLease { drift_ppm }),
                ..RaftConfig::for_voters(voters)
            }),
            Protocol::Paxos => Self::Paxos(PaxosConfig {
                election_timeout,
                heartbeat_interval,
                lease: drift_ppm.map(|drift_ppm| PaxosLease { drift_ppm }),
                ..PaxosConfig::for_voters(voters)
            }),
            Protocol::PrimaryBackup => Self::PrimaryBackup(PrimaryBackupConfig {
                patience: election_timeout,
                heartbeat_interval,
                write_ack: policy.write_ack,
                ..PrimaryBackupConfig::for_voters(voters)
            }),
        }
    }
}

/// Returns the policy with the parts that have settings of their own.
fn policy(options: &Options) -> Result<Policy, ConfigError> {
    let given = options.policy.as_deref().unwrap_or_default();
    let mut policy = match options.policy.as_deref().map(str::parse) {
        None => Policy::default(),
        Some(Ok(policy)) => policy,
        Some(Err(error)) => return absurd::<Policy>("policy", given, error),
    };
    instead(
        "protocol",
        options.protocol.as_deref(),
        &mut policy.protocol,
    )?;
    instead(
        "durability",
        options.durability.as_deref(),
        &mut policy.durability,
    )?;
    instead(
        "read-level",
        options.read_level.as_deref(),
        &mut policy.read_level,
    )?;
    policy.checked().or_else(|error| {
        let acknowledges = policy.protocol.is_consensus() && policy.write_ack != WriteAck::Quorum;
        match (&options.read_level, &options.protocol) {
            (Some(level), _) if !acknowledges => absurd("read-level", level, error),
            (_, Some(protocol)) => absurd("protocol", protocol, error),
            _ => absurd("policy", policy, error),
        }
    })
}

fn instead<T: FromStr<Err: Display>>(
    name: &'static str,
    given: Option<&str>,
    part: &mut T,
) -> Result<(), ConfigError> {
    let Some(given) = given else { return Ok(()) };
    match given.parse() {
        Ok(parsed) => *part = parsed,
        Err(error) => return absurd(name, given, error),
    }
    Ok(())
}

fn node(
    options: &Options,
    (id, durability): (NodeId, Durability),
    listen: String,
    peers: &BTreeMap<NodeId, String>,
    limits: &Limits,
) -> Result<NodeConfig, ConfigError> {
    let data = directory(options, durability)?;
    let cluster = options.cluster.unwrap_or_else(|| recorded_cluster(&data));
    within("cluster", cluster, 1, u64::MAX)?;
    let mut node = NodeConfig::new(ClusterId(cluster), id, data);
    node.advertise = match &options.address {
        None => peers.get(&id).cloned().unwrap_or_default(),
        Some(address) if is_address(address) => address.clone(),
        Some(address) => return absurd("address", address, "is not host:port"),
    };
    node.listen = listen;
    node.peers = peers.clone();
    node.peers.remove(&id);
    node.may_create = !options.require_data.unwrap_or(false);
    node.repairs = options.repair.unwrap_or(true);
    // A first try with no word about other members serves at once.
    node.listens =
        options.peer_addr.is_some() || options.peers.is_some() || options.repair.is_some();
    node.journal.durability = durability;
    if let Some(bytes) = options.segment_bytes {
        within("segment-bytes", bytes, 64 << 10, 1 << 30)?;
        if !bytes.is_multiple_of(4096) {
            return absurd("segment-bytes", bytes, "is no multiple of 4096");
        }
        node.journal.segment_bytes = bytes;
        // The largest record must fit into a smaller segment. The check below tells if that is enough for a command.
        node.journal.record_bytes_max = node.journal.record_bytes_max.min(bytes / 2);
        node.journal.reserve_bytes = node.journal.reserve_bytes.min(bytes / 4);
    }
    let replica = &mut node.replica;
    replica.command_bytes_max = limits.request_bytes_max as u64 + ROOM_AROUND;
    replica.budget = budget(options)?;
    replica.snapshot_every_bytes = replica.budget.snapshot_every();
    if let Some(bytes) = options.snapshot_every_bytes {
        // Above an eighth of the budget, the log would be full before it can be compacted.
        within(
            "snapshot-every-bytes",
            bytes,
            64 << 10,
            replica.budget.log / 4,
        )?;
        replica.snapshot_every_bytes = bytes;
    }
    if let Some(count) = options.snapshot_receivers {
        within("snapshot-receivers", count, 1, 1000)?;
        replica.snapshot_receivers_max = count as usize;
    }
    replica.snapshot_bytes_per_second = options.snapshot_bytes_per_second.unwrap_or(0);
    let millis = options.request_timeout_ms.unwrap_or(REQUEST_TIMEOUT_MS);
    within("request-timeout-ms", millis, 10, 600_000)?;
    replica.request_timeout = Duration::from_millis(millis);
    check_sizes(&node, limits.request_bytes_max)?;
    node.check().map_err(|error| ConfigError::Absurd {
        name: "max-request-bytes",
        value: limits.request_bytes_max.to_string(),
        why: error.to_string(),
    })?;
    Ok(node)
}

/// Returns the directory for the member's data, or an empty path if nothing is written.
fn directory(options: &Options, durability: Durability) -> Result<PathBuf, ConfigError> {
    match (&options.data, durability) {
        (None, Durability::Memory) => Ok(PathBuf::new()),
        (None, _) => Err(ConfigError::Missing("data")),
        (Some(dir), Durability::Memory) => absurd(
            "data",
            dir.display(),
            "nothing is written with --durability memory",
        ),
        (Some(dir), _) => Ok(dir.clone()),
    }
}

/// Returns the cluster to which the directory belongs, or 1 if it belongs to none. A restored cluster has a number of its own.
fn recorded_cluster(dir: &Path) -> u64 {
    let found = inspect_remains(FileDisk::read_only(dir));
    found.map_or(1, |found| found.cluster.get())
}

/// Rejects segments and budgets that are too small for the largest request. With their defaults, every allowed request fits, so
/// the error names these settings.
fn check_sizes(node: &NodeConfig, request: usize) -> Result<(), ConfigError> {
    let NodeConfig {
        journal, replica, ..
    } = node;
    let needs = |least: u64| {
        format!("requests of up to {request} bytes (--max-request-bytes) need at least {least}")
    };
    let record = replica.command_bytes_max + ROOM_AROUND;
    if journal.record_bytes_max < record {
        let least = (2 * record).next_multiple_of(4096);
        return absurd("segment-bytes", journal.segment_bytes, needs(least));
    }
    let greatest = record.max(u64::from(replica.chunk_bytes) + ROOM_AROUND);
    if replica.budget.fits(greatest).is_err() {
        return absurd("budget-bytes", replica.budget.total, needs(16 * greatest));
    }
    Ok(())
}

/// Returns the budget of the member and its server.
fn budget(options: &Options) -> Result<ByteBudget, ConfigError> {
    let Some(bytes) = options.budget_bytes else {
        return Ok(ByteBudget::DEFAULT);
    };
    let budget = ByteBudget::of(bytes);
    budget
        .check()
        .or_else(|error| absurd("budget-bytes", bytes, error))?;
    Ok(budget)
}

fn log(
    options: &Options,
    policy: Policy,
    id: NodeId,
    InitialMembers { voters, learners }: &InitialMembers,
) -> Result<LogConfig, ConfigError> {
    if let Some(ppm) = options.lease_drift_ppm {
        within("lease-drift-ppm", ppm, 0, 900_000)?;
    }
    let drift_ppm = options.lease_drift_ppm.map(|ppm| ppm as u32);
    let log = match policy.protocol {
        Protocol::Raft => LogConfig::Raft(RaftConfig {
            lease: drift_ppm.map(|drift_ppm| RaftLease { drift_ppm }),
            learners: learners.clone(),
            ..RaftConfig::new(id, voters)
        }),
        Protocol::Paxos => LogConfig::Paxos(PaxosConfig {
            lease: drift_ppm.map(|drift_ppm| PaxosLease { drift_ppm }),
            learners: learners.clone(),
            ..PaxosConfig::new(id, voters)
        }),
        Protocol::PrimaryBackup if drift_ppm.is_some() => {
            let why = "primary-backup does not support leases";
            return absurd("lease-drift-ppm", drift_ppm.unwrap_or_default(), why);
        }
        Protocol::PrimaryBackup => LogConfig::PrimaryBackup(PrimaryBackupConfig {
            write_ack: policy.write_ack,
            learners: learners.clone(),
            ..PrimaryBackupConfig::new(id, voters)
        }),
    };
    timed(log, options, policy.protocol)
}

/// Sets the timeouts of the log and checks its config.
fn timed(
    mut log: LogConfig,
    options: &Options,
    protocol: Protocol,
) -> Result<LogConfig, ConfigError> {
    // The seed only randomizes timeouts. Members may share one.
    let drawn = u64::from(std::process::id());
    let (patience, heartbeat) = match &mut log {
        LogConfig::Raft(raft) => {
            raft.seed = drawn;
            (&mut raft.election_timeout, &mut raft.heartbeat_interval)
        }
        LogConfig::Paxos(paxos) => {
            paxos.seed = drawn;
            (&mut paxos.election_timeout, &mut paxos.heartbeat_interval)
        }
        LogConfig::PrimaryBackup(plain) => (&mut plain.patience, &mut plain.heartbeat_interval),
    };
    if let Some(millis) = options.election_timeout_ms {
        *patience = Duration::from_millis(millis);
    }
    if let Some(millis) = options.heartbeat_ms {
        *heartbeat = Duration::from_millis(millis);
    }
    check_times(options, *patience, *heartbeat)?;
    let checked = match &log {
        LogConfig::Raft(raft) => raft.validate().map_err(|error| error.to_string()),
        LogConfig::Paxos(paxos) => paxos.validate().map_err(|error| error.to_string()),
        LogConfig::PrimaryBackup(plain) => plain.validate().map_err(|error| error.to_string()),
    };
    match checked {
        Ok(()) => Ok(log),
        Err(why) => absurd("protocol", protocol, why),
    }
}

/// Rejects timeouts that contradict each other. The error names the one that was given.
fn check_times(
    options: &Options,
    election: Duration,
    heartbeat: Duration,
) -> Result<(), ConfigError> {
    let (election, heartbeat) = (election.as_millis(), heartbeat.as_millis());
    if heartbeat == 0 {
        return absurd("heartbeat-ms", heartbeat, "allowed is 1 or more");
    }
    if election > 3_600_000 {
        let why = "allowed is up to an hour, 3600000";
        return absurd("election-timeout-ms", election, why);
    }
    if election >= heartbeat * 3 {
        return Ok(());
    }
    if options.election_timeout_ms.is_none() {
        let why = format!("three heartbeats have to fit into --election-timeout-ms, {election}");
        return absurd("heartbeat-ms", heartbeat, why);
    }
    let why = format!("must span three heartbeats of --heartbeat-ms, {heartbeat}");
    absurd("election-timeout-ms", election, why)
}

fn limits(options: &Options) -> Result<Limits, ConfigError> {
    let budget = budget(options)?;
    let mut limits = Limits {
        large_requests_bytes_max: usize::try_from(budget.requests).unwrap_or(usize::MAX),
        ..Limits::default()
    };
    if let Some(bytes) = options.max_request_bytes {
        within("max-request-bytes", bytes, 64 << 10, 24 << 20)?;
        limits.request_bytes_max = bytes as usize;
    } else {
        limits.request_bytes_max = default_request(options, &budget);
    }
    if let Some(bytes) = options.max_value_bytes {
        within("max-value-bytes", bytes, 1, 16 << 20)?;
        limits.value_bytes_max = bytes as usize;
    } else {
        let most = limits.request_bytes_max - AROUND_VALUE;
        limits.value_bytes_max = limits.value_bytes_max.min(most);
    }
    let needed = limits.value_bytes_max + AROUND_VALUE;
    if needed > limits.request_bytes_max && options.max_request_bytes.is_none() {
        let why = format!("needs --max-request-bytes of at least {needed}");
        return absurd("max-value-bytes", limits.value_bytes_max, why);
    }
    if needed > limits.request_bytes_max {
        let why = format!("a value of max-value-bytes and 4096 around it need {needed}");
        return absurd("max-request-bytes", limits.request_bytes_max, why);
    }
    if let Some(count) = options.max_connections {
        within("max-connections", count, 1, 1_000_000)?;
        limits.connections_max = count as usize;
    }
    Ok(limits)
}

/// Returns the largest request where none is given: less than usual if small segments or a small budget hold no more.
fn default_request(options: &Options, budget: &ByteBudget) -> usize {
    let usual = Limits::default().request_bytes_max as u64;
    let record = options.segment_bytes.map_or(u64::MAX, |bytes| bytes / 2);
    let fitting = record.min(budget.door).saturating_sub(2 * ROOM_AROUND);
    fitting.clamp(DEFAULT_REQUEST_MIN, usual) as usize
}

/// Returns the address to listen at. The default is on loopback, at a port that depends on the id.
fn address(
    name: &'static str,
    given: Option<&String>,
    base: u64,
    id: u64,
) -> Result<String, ConfigError> {
    let Some(given) = given else {
        return Ok(format!("127.0.0.1:{}", base + id));
    };
    if is_address(given) {
        return Ok(given.clone());
    }
    absurd(name, given, "is not host:port")
}

pub(super) fn within(
    name: &'static str,
    value: u64,
    least: u64,
    most: u64,
) -> Result<(), ConfigError> {
    if (least..=most).contains(&value) {
        return Ok(());
    }
    absurd(name, value, format_args!("allowed is {least} to {most}"))
}

pub(super) fn absurd<T>(
    name: &'static str,
    value: impl Display,
    why: impl Display,
) -> Result<T, ConfigError> {
    Err(ConfigError::Absurd {
        name,
        value: value.to_string(),
        why: why.to_string(),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]
mod tests;
