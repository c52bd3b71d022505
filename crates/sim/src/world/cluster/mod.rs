//! Hosts that each run a [`Keeper`](quorate_placement::Keeper), which opens, moves and deletes their
//! logs. The first log is that of the catalog. Each founding of another one adds a log to the world.
//!
//! | file | content |
//! |---|---|
//! | `driver.rs`, `copies.rs` | what `quorate-node` does for a keeper, and for its copies |
//! | `delays.rs` | the time that a keeper's actions and their results take |
//! | `operator.rs` | orders, and faults that only a cluster has |
//! | `readers.rs` | read copies, and changes of the mode |
//! | `switches.rs` | changes of the protocol, with their faults and invariants |
//! | `reuse.rs` | removed hosts that start again under their ids |
//! | `restores.rs` | restores, with their faults and invariants |
//! | `scenes.rs` | events in a cluster that has healed, each with what has to follow |
//! | `script.rs` | takes the cues of a scene in order |
//! | `overlap.rs`, `operations.rs` | scenes that begin while others are under way |
//! | `races.rs` | coverage of the rules on two operations at once |
//! | `machines.rs`, `stalls.rs`, `stops.rs` | slow and hanging state machines, crash loops, planned stops |
//! | `probe.rs` | the comparison of the view with real writes |
//! | `checks.rs`, `goals.rs` | the invariants, and the goals as the simulator sees them |

mod advice;
mod checks;
mod copies;
mod delays;
mod driver;
mod goals;
mod gray;
mod machines;
mod operations;
mod operator;
mod overlap;
mod probe;
mod races;
mod readers;
mod restores;
mod reuse;
mod scenes;
mod script;
mod stalls;
mod stops;
mod switches;
mod versions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Configuration, Durability, NodeId, Policy, Position, Rng, WriteAck};
use quorate_placement::{Catalog, CopyId, Outcome};

pub(super) use self::copies::Copy;
use self::delays::Delays;
pub(super) use self::driver::{Driver, KeeperEvent, is_keepers};
use self::overlap::Overlap;
use self::probe::Probe;
use self::restores::Restores;
use self::script::Script;
use self::switches::Switches;
use super::engine::LogType;
use super::host::Slot;
use super::log::Log;
use super::{At, Event, Load, LogPlan, World, id};
use crate::client::Typed;
use crate::linearizability::Operation;
use crate::{Clients, Cluster, ExtendedPlan, Ledger, Moment, Plan, Workload};

/// State of a cluster that the keepers do not know.
pub(crate) struct Managed<'a> {
    protocol_of: fn(Policy) -> &'static dyn LogType,
    ledger: &'a Ledger,
    /// Number of seeds, which are the first members, and of zones.
    seeds: usize,
    zones: usize,
    replace_after: Duration,
    /// `true` if hosts join by the name of the cluster, which the last one does not know.
    has_name: bool,
    places: Vec<Place>,
    /// Latest catalog on any host, and its log index.
    truth: Arc<Catalog>,
    truth_at: Position,
    /// Facts about each log of the world.
    logs: Vec<LogFacts>,
    indexes: BTreeMap<CopyId, usize>,
    /// Seeds of the orders that wait for a host which takes them, with `true` for a new log.
    orders: Vec<(u64, bool)>,
    /// Number of requests that keepers and the operator have made.
    requests: u32,
    /// Hosts with copies of disks.
    images: Vec<usize>,
    restores: Restores,
    switches: Switches,
    /// `true` if clients send so many requests that some of them meet each seal.
    is_busy: bool,
    versions: versions::Versions,
    /// Time that a host needs to store a chunk of a snapshot.
    pub(super) slow: Duration,
    script: Script,
    overlap: Overlap,
    /// `None` if the actions of keepers begin at once.
    delays: Option<Delays>,
    probe: Probe,
}

/// Machine at the address of a member.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Place {
    address: String,
    /// `true` while nobody starts its process.
    is_off: bool,
    is_dead: bool,
    /// `true` once an operator has ordered to add it, and once a catalog had it as removed.
    is_invited: bool,
    was_removed: bool,
    reuse: reuse::Reuse,
    /// Last start number of one of its copies in memory.
    life: u64,
    /// Time of the last turn of its keeper.
    ran: Moment,
    /// Time of the last such turn at which one of its links was cut.
    was_cut: Option<Moment>,
    /// Time of the last such turn that the others could notice: its links had had time to connect.
    was_audible: Moment,
}

#[derive(Default)]
struct LogFacts {
    copy: CopyId,
    policy: Policy,
    /// Policies of the generations before the latest.
    former_policies: Vec<Policy>,
    /// Time of the first order of its generation that needs a seal.
    switch_ordered: Option<Moment>,
    /// Last configuration that is committed, with its log index.
    committed: Option<(Position, Configuration)>,
    /// Each commit index, with the time at which it was first reached.
    commits: Vec<(Moment, Position)>,
    /// `true` once a fault has cost it a copy.
    is_hit: bool,
    /// Time at which the catalog has got its history.
    born: Option<Moment>,
    /// Last time at which it may have had a quorum.
    had_quorum: Moment,
    /// Last time at which a move of it was proposed.
    planned: Option<Moment>,
    /// Leaders that have given way for their slowness, although no fault was at work.
    slow_leaders: Vec<NodeId>,
}

impl<'a> Managed<'a> {
    /// Returns the state of a cluster before its start, and the log of its catalog.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn new(
        extended: &ExtendedPlan,
        protocol_of: fn(Policy) -> &'static dyn LogType,
        ledger: &'a Ledger,
    ) -> (Self, LogPlan<'a>) {
        let plan = &extended.plan;
        let mut rng = Rng::new(plan.seed ^ 0x6b65_6570);
        let place = |member| Place {
            address: format!("host-{}", id(member)),
            is_off: member >= plan.members,
            ..Place::default()
        };
        let seconds = if rng.one_in(100) {
            300
        } else {
            4 << rng.below(3)
        };
        let mut versions = versions::Versions::default();
        versions.outdated = plan.seed.is_multiple_of(2).then_some(id(0));
        let this = Self {
            protocol_of,
            ledger,
            seeds: plan.members.min(3),
            zones: [1, 2, 3, 3, 3, 4][rng.below(6) as usize],
            replace_after: Duration::from_secs(seconds),
            has_name: rng.one_in(4) && plan.spares > 0,
            places: (0..plan.hosts()).map(place).collect(),
            truth: Arc::default(),
            truth_at: Position::ZERO,
            logs: vec![LogFacts::default()],
            indexes: [(CopyId::CATALOG, 0)].into(),
            orders: Vec::new(),
            requests: 0,
            images: Vec::new(),
            restores: Restores::default(),
            switches: Switches::default(),
            is_busy: extended.has_busy_clients(),
            versions,
            slow: Duration::ZERO,
            script: Script::default(),
            overlap: Overlap::default(),
            delays: None,
            probe: Probe::default(),
        };
        let seeds = (0..this.seeds).map(id).collect();
        let mut log = this.log_plan(plan, CopyId::CATALOG, Policy::default(), seeds);
        (log.workload, log.clients.count) = (Box::new(Typed::new(&NoClients)), 0);
        (this, log)
    }

    fn log_plan(
        &self,
        plan: &Plan,
        copy: CopyId,
        policy: Policy,
        mut members: Vec<NodeId>,
    ) -> LogPlan<'a> {
        let number = u64::from(copy.log.get()) << 32 | u64::from(copy.birth);
        let mut rng = Rng::new(plan.seed ^ number.rotate_left(16));
        members.sort_unstable();
        let (clients, think) = if self.is_busy { (3, 400) } else { (2, 1_500) };
        let is_quiet =
            rng.one_in(if self.is_busy { 8 } else { 3 }) || plan.hosts() > crate::HOSTS_MAX;
        LogPlan {
            name: format!("log-{copy}"),
            kind: (self.protocol_of)(policy).for_log(),
            workload: Box::new(Typed::new(self.ledger)),
            cluster: Cluster {
                left: members.len(),
                members,
                learners: Vec::new(),
                changes: true,
                seed: rng.next(),
                limits: plan.limits,
                lease: plan.lease,
            },
            clients: Clients {
                count: if is_quiet { 1 } else { clients },
                think: Duration::from_millis(think),
                retries: 5,
                ..plan.clients
            },
            load: if is_quiet { Load::Quiet } else { Load::Steady },
        }
    }

    /// Returns `true` for the host that knows no name, until an operator adds it.
    fn lacks_name(&self, member: usize) -> bool {
        self.has_name && member + 1 == self.places.len()
    }
}

impl<'a> World<'a> {
    fn cluster(&self) -> &Managed<'a> {
        self.managed.as_ref().expect("the hosts form a cluster")
    }

    fn cluster_mut(&mut self) -> &mut Managed<'a> {
        self.managed.as_mut().expect("the hosts form a cluster")
    }

    /// Returns `true` if nobody starts the process of this host.
    pub(super) fn is_off(&self, host: usize) -> bool {
        let member = self.hosts[host].member;
        (self.managed.as_ref()).is_some_and(|it| it.places[member].is_off)
    }

    /// Returns `true` if a log keeps nothing on disk. The checkers do not know such logs.
    pub(super) fn is_in_memory(&self, log: usize) -> bool {
        let is_memory = |it: &Managed<'_>| it.logs[log].policy.durability == Durability::Memory;
        self.managed.as_ref().is_some_and(is_memory)
    }

    /// Returns `true` if no keeper may promote a backup of a log.
    pub(super) fn needs_promotions(&self, log: usize) -> bool {
        (self.managed.as_ref()).is_none_or(|it| it.logs[log].policy.write_ack != WriteAck::Quorum)
    }

    /// Returns `true` if a log of a cluster runs primary-backup by now, and no copy leads it.
    pub(super) fn lacks_primary(&self, log: usize) -> bool {
        self.managed.as_ref().is_some_and(|cluster| {
            !cluster.logs[log].policy.protocol.is_consensus() && self.leader_of(log).is_none()
        })
    }

    fn at_of(&self, host: usize, copy: CopyId) -> Option<At> {
        let log = *self.cluster().indexes.get(&copy)?;
        Some(At { host, log })
    }

    /// Adds the log of a founding, and starts its clients.
    fn add_log(&mut self, copy: CopyId, entry: &quorate_placement::Log) -> usize {
        let (log, policy, founders) = (self.logs.len(), entry.policy, entry.founders.clone());
        let mut settings = self.cluster().log_plan(self.plan, copy, policy, founders);
        if entry.is_in_memory() {
            settings.clients.count = 0;
        }
        for client in 0..settings.clients.count {
            self.within(1_000, Event::Client { log, client });
        }
        self.logs
            .push(Log::new(settings, self.plan, self.rng.fork()));
        self.logs[log].may_have_changed = true;
        for host in &mut self.hosts {
            host.slots.push(Slot::default());
        }
        let (had_quorum, cluster) = (self.now, self.cluster_mut());
        cluster.indexes.insert(copy, log);
        cluster.logs.push(LogFacts {
            copy,
            policy,
            had_quorum,
            ..LogFacts::default()
        });
        log
    }
}

/// Workload of the catalog: only keepers and the operator use it.
struct NoClients;

impl Workload for NoClients {
    type Machine = Catalog;
    type Input = ();
    type Output = ();

    fn machine(&self) -> Catalog {
        Catalog::default()
    }

    fn draw(&self, _: &mut Rng, _: u64) {}

    fn command(&self, (): &()) -> Option<Bytes> {
        None
    }

    fn answer(&self, (): &(), _: Vec<Outcome>) {}

    fn query(&self, _: &Catalog, (): &()) {}

    fn closing(&self, _: u64) -> Vec<()> {
        Vec::new()
    }

    fn judge(&self, _: &[Operation<(), ()>]) -> Result<(), String> {
        Ok(())
    }
}
