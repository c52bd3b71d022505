//! Catalog of a cluster: its hosts, its logs, and the changes of them.
//!
//! It is the only opinion on who has what. Its types are stored in snapshots and commands, so their
//! fields and variants never change. `stored.rs` stores the fields that later versions add.

mod apply;
mod bans;
mod copies;
mod drops;
mod erasures;
mod order;
mod policy;
mod read_copies;
mod reserved;
mod restore;
mod spec;
mod stored;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use quorate_core::{
    ApplyContext, Durability, EncodingError, Epoch, Generation, MalformedSnapshot, NodeId, Policy,
    Position, Timestamp, TypedStateMachine, encode_command,
};
use serde::{Deserialize, Serialize};

pub use self::bans::Ban;
use self::drops::Drops;
use self::erasures::Erasures;
pub use self::order::{Order, Outcome};
pub use self::policy::Succession;
pub use self::read_copies::ReadCopies;
pub use self::spec::LogSpec;
use self::versions::Versions;

/// Number of a log. It is never used again.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LogId(u32);

impl LogId {
    /// The log that holds the catalog. Every host is a member of it.
    pub const CATALOG: Self = Self(0);

    /// Returns the log with this number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns its number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Name of the copies of a log on their hosts. Each founding has its own, so that its files and
/// messages cannot be taken for those of another.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[non_exhaustive]
pub struct CopyId {
    /// The log.
    pub log: LogId,
    /// Number of the foundings of that log before this one.
    pub birth: u32,
}

impl CopyId {
    /// Name of the copies of the catalog.
    pub const CATALOG: Self = Self::new(LogId::CATALOG, 0);

    /// Returns the name with these parts.
    pub const fn new(log: LogId, birth: u32) -> Self {
        Self { log, birth }
    }

    /// Reads what `Display` writes: `7`, or `7-2` after two earlier foundings.
    pub fn parse(text: &str) -> Option<Self> {
        let (log, birth) = text.split_once('-').unwrap_or((text, "0"));
        let this = Self::new(LogId(log.parse().ok()?), birth.parse().ok()?);
        (this.to_string() == text).then_some(this)
    }
}

impl fmt::Display for CopyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.birth {
            0 => self.log.fmt(f),
            birth => write!(f, "{}-{birth}", self.log),
        }
    }
}

/// Hosts, logs and changes. Clones share their records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Catalog {
    /// Number that rises with each order, apart from reports of progress.
    pub serial: u64,
    /// Hosts, also removed ones.
    pub hosts: BTreeMap<NodeId, Arc<HostEntry>>,
    /// Logs, apart from that of the catalog.
    pub logs: BTreeMap<LogId, Arc<Log>>,
    /// Open changes and the last ended ones, by their numbers.
    pub changes: BTreeMap<u32, Arc<Change>>,
    /// Number of the last log that was created.
    pub last_log: LogId,
    /// Number of the last change that was opened.
    pub last_change: u32,
    /// `true` if the cluster also does what nobody has ordered. Default: `true`.
    pub is_managed: bool,
    /// Wanted number of voters in the log of the catalog. Default: 3.
    pub voters: u8,
    /// `true` if it only describes the catalog of an older program, which still decides. Keepers
    /// open and delete their copies then, and move nothing.
    pub is_inherited: bool,
    /// `true` from [`Order::Upgrade`] on. Until then, each order has exactly the effect that it has
    /// in programs that know only version 1.
    pub is_upgraded: bool,
    /// `true` in version 3, which lists the former policies of each name.
    pub(crate) remembers_policies: bool,
    /// `true` in version 4. Every host then runs 0.2.0 or later, and none can go back.
    #[doc(hidden)]
    pub is_fourth: bool,
    /// Names of the archived logs that the cluster was founded for, until each is restored or dropped.
    pub(crate) reserved: Arc<BTreeSet<String>>,
    /// Versions of the kinds of state machine.
    pub(crate) versions: BTreeMap<String, Versions>,
    /// Record of the logs that were dropped.
    pub(crate) drops: Arc<Drops>,
    /// Logs whose hosts have to erase their past.
    pub(crate) erasures: Erasures,
    /// Commands that each log refuses.
    pub(crate) bans: Arc<BTreeMap<LogId, Vec<Ban>>>,
}

/// Addresses and zone of a host, as it reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostRecord {
    /// Address for the other hosts.
    pub address: String,
    /// Address for clients.
    pub client_address: String,
    /// Group of hosts that can fail together.
    pub zone: String,
}

impl HostRecord {
    /// Returns the record of a host of which only the address for other hosts is known.
    pub fn at(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            ..Self::default()
        }
    }
}

/// Host in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostEntry {
    /// Its addresses and its zone.
    pub record: HostRecord,
    /// Its state.
    pub state: HostState,
}

/// State of a host, as an operator has ordered it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum HostState {
    /// It gets copies.
    Active,
    /// Its copies and its vote go to other hosts.
    Draining,
    /// It is drained, and then removed.
    Leaving,
    /// It belongs to the cluster no more.
    Removed,
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        })
    }
}

/// Log in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Log {
    /// Name by which programs find it.
    pub name: String,
    /// Kind of its state machine.
    pub kind: String,
    /// Its policy.
    pub policy: Policy,
    /// Wanted number of copies.
    pub copies: u8,
    /// Hosts that serve it, in ascending order. None until it has founders.
    pub hosts: Vec<NodeId>,
    /// Hosts that an operator has named for it, until it is there. The first is to lead.
    pub wanted_hosts: Vec<NodeId>,
    /// `true` if its hosts were chosen by name, so that it moves only for a repair or a drain.
    pub is_pinned: bool,
    /// Host that should lead it.
    pub leader: Option<NodeId>,
    /// `true` if an operator has chosen that host.
    pub is_leader_named: bool,
    /// Zone in which it should be led.
    pub leader_zone: Option<String>,
    /// Number of its foundings before the present one.
    pub birth: u32,
    /// Hosts of the present founding. With primary-backup, the first is the first primary.
    pub founders: Vec<NodeId>,
    /// Id of its history, or [`Log::UNRECORDED`]. It serves nothing without one.
    pub history: Option<u64>,
    /// `true` while it begins from a backup. It serves once a majority has copies.
    pub is_restoring: bool,
    /// Number of its open change.
    pub change: Option<u32>,
    /// Number of its last change that has ended. Other `readers` take a number, too.
    pub placed: u32,
    /// Hosts that no longer serve it, and may still be members of it.
    pub leaving: Vec<NodeId>,
    /// Log index of a committed configuration in which only its `hosts` vote.
    pub settled: Position,
    /// Epoch of the leader that has last found it on its `hosts` alone.
    pub settled_in: Epoch,
    /// Hosts to which its only voter may have given a vote since then.
    pub heirs: Vec<NodeId>,
    /// Log time of its last move to even out the hosts.
    pub evened_at: Option<Timestamp>,
    /// `true` if nobody has chosen its number of copies. [`Self::copies`] is then three, or less
    /// while the cluster has fewer active hosts.
    #[serde(skip)]
    pub has_default_copies: bool,
    /// Log whose name it takes once it is restored.
    #[serde(skip)]
    pub replaces: Option<LogId>,
    /// Policy with which it was created, once an order has set another.
    #[serde(skip)]
    pub first_policy: Option<Policy>,
    /// Wanted copies without a vote. `None` if nobody has ever asked for any.
    #[serde(skip)]
    pub read_copies: Option<ReadCopies>,
    /// Hosts with such copies, in ascending order. None of them is among its other hosts.
    #[serde(skip)]
    pub readers: Vec<NodeId>,
    /// Policy that it gets with its next seal.
    #[serde(skip)]
    pub wanted_policy: Option<Policy>,
    /// Its latest generation, once it has changed its protocol or its acknowledgement.
    #[doc(hidden)]
    #[serde(skip)]
    pub generation: Option<Arc<Generation>>,
    /// Named version of its machine that was in force at its present founding, or zero.
    #[doc(hidden)]
    #[serde(skip)]
    pub first_version: u16,
    /// Policy of its first generation, once it has a later one.
    #[serde(skip)]
    pub(crate) founding_policy: Option<Policy>,
    /// Policies that its name has had or was to get, the latest last. Empty before version 3.
    #[serde(skip)]
    pub(crate) former_policies: Vec<Policy>,
    /// Log index behind which it has begun empty. Zero unless an earlier log may have had its name.
    #[doc(hidden)]
    #[serde(skip)]
    pub begins_behind: Position,
}

/// One attempt to move a log, to change its policy, or to fill a new one. A log has at most one
/// open change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The log.
    pub log: LogId,
    /// Its hosts afterwards, in ascending order.
    pub hosts: Vec<NodeId>,
    /// Host that leads it at the end, if an operator has named one.
    pub leader: Option<NodeId>,
    /// Log from which the program fills it. Neither moves meanwhile. `None` for a move.
    pub source: Option<LogId>,
    /// Reason for the change.
    pub why: String,
    /// Its state.
    pub state: ChangeState,
    /// `true` if it only evens out the hosts, so that the log rests once it is done.
    #[serde(skip)]
    pub evens: bool,
    /// Policy that the log gets in place. `None` for other changes.
    #[serde(skip)]
    pub policy: Option<Policy>,
}

/// State of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeState {
    /// No host works on it yet.
    #[default]
    Waiting,
    /// A host works on it.
    Running {
        /// That host.
        host: NodeId,
        /// Part that is done.
        percent: u8,
        /// Number of its reports, which are its signs of life.
        reports: u32,
    },
    /// It is complete.
    Done,
    /// It was given up for this reason. The log has its former hosts.
    Undone(String),
}

impl Change {
    /// Returns `true` until it is done or undone.
    pub const fn is_open(&self) -> bool {
        matches!(
            self.state,
            ChangeState::Waiting | ChangeState::Running { .. }
        )
    }
}

impl Log {
    /// History of a log that an older program has founded. Its leader records the true one.
    pub const UNRECORDED: u64 = 0;

    /// Returns `true` if a copy with this history belongs to the log.
    pub(crate) fn has_history(&self, history: u64) -> bool {
        [Some(history), Some(Self::UNRECORDED)].contains(&self.history)
    }
    /// Returns `true` if its copies keep nothing over a restart.
    pub fn is_in_memory(&self) -> bool {
        self.policy.durability == Durability::Memory
    }
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            serial: 0,
            hosts: BTreeMap::new(),
            logs: BTreeMap::new(),
            changes: BTreeMap::new(),
            last_log: LogId::CATALOG,
            last_change: 0,
            is_managed: true,
            voters: 3,
            is_inherited: false,
            is_upgraded: false,
            remembers_policies: false,
            is_fourth: false,
            reserved: Arc::default(),
            versions: BTreeMap::new(),
            drops: Arc::default(),
            erasures: Erasures::default(),
            bans: Arc::default(),
        }
    }
}

impl Catalog {
    /// Largest number of hosts that are not removed.
    pub const HOSTS_MAX: usize = quorate_core::Configuration::MEMBERS_MAX;
    /// Largest number of ids that a cluster has ever had.
    pub const IDS_MAX: usize = 4096;
    /// Largest number of logs. A host has room for all, and for some that it is about to delete.
    pub const LOGS_MAX: usize = 4000;
    /// Largest number of copies of a log.
    pub const COPIES_MAX: usize = 16;
    /// Longest name of a log, a kind or a zone, in bytes.
    pub const NAME_BYTES_MAX: usize = 128;
    /// Number of ended changes that are kept.
    const ENDED_MAX: usize = 256;
    /// Number of moves that bring copies to one host at once.
    pub(crate) const MOVES_MAX: u64 = 8;

    /// Returns the log with this name.
    pub fn find(&self, name: &str) -> Option<(LogId, &Log)> {
        self.all_logs().find(|(_, log)| log.name == name)
    }

    /// Returns all logs, oldest first.
    pub fn all_logs(&self) -> impl Iterator<Item = (LogId, &Log)> + Clone {
        self.logs.iter().map(|(id, log)| (*id, &**log))
    }

    /// Returns the log to which a copy belongs, unless that was dropped or founded again.
    #[doc(hidden)]
    pub fn log_of(&self, copy: CopyId) -> Option<&Log> {
        let log = self.logs.get(&copy.log)?;
        (log.birth == copy.birth).then_some(log)
    }

    /// Returns the open change of a log, with its number.
    pub fn change_of(&self, log: &Log) -> Option<(u32, &Change)> {
        log.change.map(|number| (number, &*self.changes[&number]))
    }

    /// Returns the open changes, oldest first.
    pub fn open_changes(&self) -> impl Iterator<Item = (u32, &Change)> {
        let changes = self.changes.iter().map(|(id, change)| (*id, &**change));
        changes.filter(|(_, change)| change.is_open())
    }

    /// Returns the open changes that have their turn. A host gets only some copies at once, and
    /// fills one log at a time, because that needs room for the data twice.
    pub fn due(&self) -> impl Iterator<Item = (u32, &Change)> {
        let (mut getting, mut filling) = (BTreeMap::<NodeId, u64>::new(), BTreeSet::new());
        self.open_changes().filter(move |(_, change)| {
            let (present, mut is_due) = (&self.logs[&change.log].hosts, true);
            for host in &change.hosts {
                if change.source.is_some() {
                    is_due &= filling.insert(*host);
                } else if !present.contains(host) {
                    let count = getting.entry(*host).or_default();
                    *count += 1;
                    is_due &= *count <= Self::MOVES_MAX;
                }
            }
            is_due
        })
    }

    /// Returns `true` while the program fills a log from another. It is removed if that fails.
    pub(crate) fn is_being_filled(&self, id: LogId, log: &Log) -> bool {
        let change = self.change_of(log);
        change.is_some_and(|(_, it)| it.source.is_some() && it.log == id)
    }

    /// Returns the hosts that a log has once its open change is done.
    pub fn next_hosts<'a>(&'a self, log: &'a Log) -> &'a [NodeId] {
        self.change_of(log).map_or(&log.hosts, |(_, it)| &it.hosts)
    }

    /// Returns `true` if `host` has to run a copy of the log.
    pub fn is_on(&self, log: &Log, host: NodeId) -> bool {
        let lists = [&log.hosts, &log.readers, &log.leaving, self.next_hosts(log)];
        lists.iter().any(|hosts| hosts.contains(&host))
    }

    /// Returns the state of a host. An unknown one counts as removed.
    pub fn state_of(&self, host: NodeId) -> HostState {
        let entry = self.hosts.get(&host);
        entry.map_or(HostState::Removed, |it| it.state)
    }

    /// Returns the zone of a host.
    pub fn zone_of(&self, host: NodeId) -> &str {
        // The pointer of an empty `String` dangles, which makes glibc's comparison slow.
        const NONE: &str = " ".split_at(0).0;
        let zone = self.hosts.get(&host).map(|it| it.record.zone.as_str());
        zone.filter(|zone| !zone.is_empty()).unwrap_or(NONE)
    }

    /// Returns the hosts that are not removed.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &HostEntry)> + Clone {
        let hosts = self.hosts.iter().map(|(id, host)| (*id, &**host));
        hosts.filter(|(_, host)| host.state != HostState::Removed)
    }

    /// Returns the hosts that may get copies.
    pub fn active(&self) -> impl Iterator<Item = NodeId> + Clone {
        let active = self.members().filter(|it| it.1.state == HostState::Active);
        active.map(|(id, _)| id)
    }
}

/// The orders of one entry are applied one after the other, each with its own outcome.
impl TypedStateMachine for Catalog {
    type Command = Vec<Order>;
    type Reply = Vec<Outcome>;

    const VERSION: u16 = 4;
    const KNOWS_CBOR: bool = false;
    const IS_HASHED: bool = false;
    // Releases of Quorate keep the bytes of the catalog, but not its names, and no order could
    // end a dispute over it.
    const COMPARED: bool = false;

    fn apply(&mut self, at: ApplyContext, orders: Vec<Order>) -> Vec<Outcome> {
        let apply = |order| Self::apply(self, at.time, order);
        orders.into_iter().map(apply).collect()
    }

    fn upgrade(version: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        match postcard::take_from_bytes(state) {
            Ok((catalog, [])) if matches!(version, 1..=3) => Ok(catalog),
            _ => Err(MalformedSnapshot("not a catalog of version 1, 2 or 3")),
        }
    }

    fn downgrade(&self) -> Result<Vec<u8>, EncodingError> {
        Ok(encode_command(self).into())
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.is_upgraded)
            + u16::from(self.remembers_policies)
            + u16::from(self.is_fourth)
    }

    // Keepers switch by an order, because that also reaches a catalog within another state machine.
    fn on_switch(&mut self, _: ApplyContext, version: u16) {
        self.is_upgraded = true;
        if version >= 3 && !self.remembers_policies {
            self.remember_policies();
        }
        self.is_fourth |= version >= 4;
    }
}

pub(crate) fn sorted(hosts: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut hosts: Vec<_> = hosts.into_iter().collect();
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}
