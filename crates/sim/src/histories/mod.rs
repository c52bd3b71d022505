//! Runs in which directories are lost, come back, are older or belong to another cluster.
//!
//! In other runs, each member has one directory and every message is delivered to it. Here an id can
//! have several directories and processes, and messages travel over connections that
//! [`Admission`](quorate_host::Admission) accepts. Members start and are repaired as those of the
//! server are: with `--repair` or, in runs that lose no disk, also without it.

mod checks;
mod connections;
mod faults;
mod plan;
mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Life, NodeId, Position, ReplicatedLog, Rng, Ticket};
use quorate_host::{HistoryId, Repairs};

use self::checks::Checks;
use self::connections::{Connection, Packet};
pub use self::plan::{HISTORY_SEEDS, HistoryFault};
use crate::agenda::Agenda;
use crate::checker::{Verdict, Violation};
use crate::clock::MemberClock;
use crate::disk::SimDisk;
use crate::host::{Errand, Host};
use crate::trace::Trace;
use crate::{Cluster, ExtendedPlan, ExtraFault, Moment, Plan, Protocol, Workload};

/// Time between two looks of the operator.
const LOOK: Duration = Duration::from_millis(500);
/// Time after the last fault within which a majority of whole disks has to go on.
const HEALING: Duration = Duration::from_secs(120);

/// One directory of a member, and the process that uses it.
struct Directory<L: ReplicatedLog, S: quorate_core::StateMachine> {
    id: NodeId,
    host: Host<L, S>,
    /// `true` while its process is started again whenever it ends.
    is_mounted: bool,
    repairs: Repairs,
    /// Outgoing connection for each peer and lane.
    outgoing: BTreeMap<(NodeId, bool), usize>,
    /// Incoming control connection of each peer.
    incoming: BTreeMap<NodeId, usize>,
    facts: Facts,
}

/// Facts about a directory, as the simulator knows them. The checks use this, not the member's records.
#[derive(Clone, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Facts {
    history: Option<HistoryId>,
    first_start: Option<Moment>,
    last_start: Moment,
    /// Last time at which it ran without a history.
    last_empty: Option<Moment>,
    /// Last time at which it was not admitted, because it was empty or retired.
    last_waiting: Option<Moment>,
    is_admitted: bool,
    /// `true` while it votes, or did when it stopped.
    is_voting: bool,
    /// `true` if it has ever voted.
    has_voted: bool,
    /// `true` if another directory has asked for its id since.
    is_contested: bool,
    /// Time at which it last asked for its id, and `true` if a peer has accepted it since.
    claim: (Moment, bool),
    /// If another directory has voted under its id since: the peers that still take its messages.
    retired: Option<Vec<NodeId>>,
    /// Position that the other directory had committed by then.
    retired_at: Option<Position>,
    /// Start after which it was copied, if it is a copy that was not readmitted since.
    copied_after: Option<Life>,
    is_damaged: bool,
    /// Latest start of each peer that it has accepted.
    met: BTreeMap<NodeId, Life>,
}

/// Scheduled event. Directories are named by their index.
enum Happening {
    Start(usize),
    /// An event of the process of that run of a directory.
    Own(usize, u64, Own),
    /// A packet arrives over a connection.
    Arrive(usize, Packet),
    /// One end of a connection notices that the other one is gone.
    Close(usize),
    Begin(usize),
    End(usize),
    Write,
    Look,
}

/// Internal event of a process.
enum Own {
    Wake,
    /// Its admission gets a tick, and with `dials`, it connects to the peers that it lacks.
    Tick {
        dials: bool,
    },
    Sync,
    Errand(Errand),
}

pub(crate) struct Histories<'a, P: Protocol, W: Workload> {
    protocol: &'a P,
    workload: &'a W,
    plan: &'a Plan,
    faults: &'a [ExtraFault],
    cluster: Cluster,
    /// `true` if members start with `--repair`.
    repairs: bool,
    now: Moment,
    agenda: Agenda<Happening>,
    directories: Vec<Directory<P::Log, W::Machine>>,
    /// Directory that belongs at the address of each member.
    places: Vec<usize>,
    connections: Vec<Connection>,
    /// Directory that each running fault has put aside.
    aside: BTreeMap<usize, usize>,
    /// Pairs of members that each running fault has cut off from each other.
    cuts: BTreeMap<usize, (NodeId, NodeId)>,
    checks: Checks,
    /// Number of requests so far.
    requests: u64,
    is_healed: bool,
    is_done: bool,
    events: u64,
    rng: Rng,
    trace: Trace,
}

impl<'a, P: Protocol, W: Workload> Histories<'a, P, W> {
    pub(crate) fn new(
        protocol: &'a P,
        workload: &'a W,
        extended: &'a ExtendedPlan,
        readable: bool,
    ) -> Self {
        let plan = &extended.plan;
        let mut this = Self {
            protocol,
            workload,
            plan,
            faults: &extended.extra,
            cluster: plan::cluster(plan),
            repairs: plan::repairs(plan.seed),
            now: Moment::START,
            agenda: Agenda::new(),
            directories: Vec::new(),
            places: Vec::new(),
            connections: Vec::new(),
            aside: BTreeMap::new(),
            cuts: BTreeMap::new(),
            checks: Checks::default(),
            requests: 0,
            is_healed: false,
            is_done: false,
            events: 0,
            rng: Rng::new(plan.seed),
            trace: Trace::new(readable),
        };
        for (index, fault) in this.faults.iter().enumerate() {
            this.agenda.put(fault.at, Happening::Begin(index));
        }
        for member in 0..plan.members {
            let empty = this.add_directory(NodeId(member as u64 + 1));
            this.places.push(empty);
            this.mount(empty);
        }
        this.after(LOOK, Happening::Look);
        this.after(LOOK, Happening::Write);
        this
    }

    /// Runs to the end or to the first violation.
    pub(crate) fn run(&mut self) -> Verdict {
        while !self.is_done {
            let (now, happening) = self.agenda.next().expect("the operator always looks again");
            (self.now, self.events) = (now, self.events + 1);
            let paused = self
                .actor(&happening)
                .map(|at| self.directories[at].host.paused);
            if let Some(until) = paused.filter(|until| *until > now) {
                self.agenda.put(until, happening);
                continue;
            }
            match happening {
                Happening::Start(at) => self.on_start(at)?,
                Happening::Own(at, run, own) if self.directories[at].host.run == run => {
                    self.on_own(at, own)?;
                }
                Happening::Arrive(connection, packet) => self.on_packet(connection, packet)?,
                Happening::Close(connection) => self.close(connection),
                Happening::Begin(index) if !self.is_healed => self.on_begin(index)?,
                Happening::End(index) if !self.is_healed => self.on_end(index),
                Happening::Own(..) | Happening::Begin(_) | Happening::End(_) => {}
                Happening::Write => self.on_write()?,
                Happening::Look => self.on_look()?,
            }
        }
        Ok(())
    }

    /// Returns the directory whose process has to run for this event.
    fn actor(&self, happening: &Happening) -> Option<usize> {
        match happening {
            Happening::Own(at, ..) => Some(*at),
            Happening::Arrive(connection, packet) => {
                Some(self.connections[*connection].receiver_of(packet))
            }
            _ => None,
        }
    }

    fn after(&mut self, wait: Duration, happening: Happening) {
        self.agenda.put(self.now.after(wait), happening);
    }

    fn own(&mut self, at: usize, wait: Duration, own: Own) {
        let run = self.directories[at].host.run;
        self.after(wait, Happening::Own(at, run, own));
    }

    fn line(&mut self, at: usize, text: impl FnOnce() -> String) {
        let member = self.directories[at].id.0 as usize - 1;
        self.trace.hash([self.now.0, at as u64, self.events]);
        self.trace.line(self.now, Some(member), || {
            format!("directory {at}: {}", text())
        });
    }

    /// Adds an empty directory that no process uses yet.
    fn add_directory(&mut self, id: NodeId) -> usize {
        let clock = MemberClock::new(self.rng.below(1 << 50), 0);
        self.directories.push(Directory {
            id,
            host: Host::new(SimDisk::new(self.rng.fork()), clock),
            is_mounted: false,
            repairs: Repairs::new(self.repairs),
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            facts: Facts::default(),
        });
        self.directories.len() - 1
    }

    fn mount(&mut self, at: usize) {
        self.directories[at].is_mounted = true;
        let wait = self
            .rng
            .duration(Duration::ZERO, Duration::from_millis(200));
        self.after(wait, Happening::Start(at));
    }

    /// Returns the directories whose processes run and are not frozen.
    fn running(&self) -> Vec<usize> {
        let runs = |host: &Host<_, _>| host.process.is_some() && host.paused <= self.now;
        let all = 0..self.directories.len();
        all.filter(|at| runs(&self.directories[*at].host)).collect()
    }

    /// Sends a command to any process.
    fn on_write(&mut self) -> Verdict {
        let wait = self
            .rng
            .duration(Duration::ZERO, Duration::from_millis(200));
        self.after(wait, Happening::Write);
        let mut running = self.running();
        if self.is_healed {
            // Under load, a snapshot can arrive more slowly than the log fills (docs/operations.md).
            running.retain(|at| self.is_unserved(*at));
        }
        self.requests += 1;
        let input = self.workload.draw(&mut self.rng, self.requests);
        let at = running.get(self.rng.below(running.len() as u64) as usize);
        let (Some(at), Some(command)) = (at, self.workload.command(&input)) else {
            return Ok(());
        };
        let ticket = Ticket(self.requests);
        self.turn(*at, |replica, clock, out| {
            replica.submit(clock, ticket, command, out);
        })
    }

    /// Lets the operator appoint a primary, end the faults, and decide whether the run is over.
    fn on_look(&mut self) -> Verdict {
        self.after(LOOK, Happening::Look);
        let running = self.running();
        let at = running.get(self.rng.below(running.len() as u64) as usize);
        if let Some(at) = at.filter(|at| self.protocol.is_appointed() && self.needs_primary(**at)) {
            self.requests += 1;
            let ticket = Ticket(self.requests);
            self.turn(*at, |replica, clock, out| {
                replica.promote(clock, ticket, (None, false), out);
            })?;
        }
        if self.now < self.plan.heals {
            return Ok(());
        }
        if !self.is_healed {
            self.heal();
        }
        let late = self.now > self.plan.heals.after(HEALING);
        match self.outstanding() {
            Some(what) if late => Err(Violation::new(
                "a majority of whole disks goes on (H5)",
                what,
            )),
            Some(_) => Ok(()),
            None => {
                // Processes that must not vote get their time to try.
                self.is_done = self.now > self.plan.heals.after(Duration::from_secs(8));
                Ok(())
            }
        }
    }

    /// Returns `true` if no write has been committed in the history of a directory for a while.
    fn needs_primary(&self, at: usize) -> bool {
        let history = self.directories[at].facts.history;
        let patience = self.plan.patience() * 4 + Duration::from_secs(2);
        let is_wanted = !self.is_healed || self.outstanding().is_some();
        is_wanted
            && history.is_some_and(|id| self.checks.last_progress(id).after(patience) < self.now)
    }

    /// Returns the time, the events, the committed positions and the requests of the run.
    pub(crate) fn figures(&self) -> (Moment, u64, u64, u64) {
        (
            self.now,
            self.events,
            self.checks.committed(),
            self.requests,
        )
    }

    pub(crate) fn finish(self) -> Trace {
        self.trace
    }
}
