//! Event loop of a run.

mod clients;
mod damage;
mod disks;
mod effects;
mod extras;
mod faults;
mod feed;
mod old_disk;
mod operator;
mod orders;
mod outages;
mod phase;
mod phases;
mod programs;
mod turns;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Effects, Event, NodeId, ReplicaMessage, ReplicatedLog, RequestError, Rng, decode_with_info,
};

use crate::agenda::Agenda;
use crate::checker::{Checkers, Freshness, LogTimes, Verdict, Violation, fingerprint};
use crate::client::Crowd;
use crate::clock::MemberClock;
use crate::disk::{SimDisk, Survival};
use crate::host::{Errand, Host, Process};
use crate::network::Network;
use crate::tap::{TappedLog, TappedMachine};
use crate::trace::Trace;
use crate::{Cluster, ExtendedPlan, ExtraFault, Moment, Plan, Protocol, Rules, Workload};

use old_disk::OldDisk;
use operator::Operator;
use orders::Orders;
use phase::Phase;

/// Number of events after which a run counts as endless.
const EVENTS_MAX: u64 = 10_000_000;
/// Largest number of consecutive ticks after which the deadline is still in the past.
const IDLE_TICKS_MAX: u32 = 1_000;

type Message<P> = <<P as Protocol>::Log as ReplicatedLog>::Message;
type Machine<W> = <W as Workload>::Machine;
type Member<P, W> = Host<<P as Protocol>::Log, Machine<W>>;
type Running<P, W> = Process<<P as Protocol>::Log, Machine<W>>;
type Todo<P, W> = Effects<TappedLog<<P as Protocol>::Log>, TappedMachine<Machine<W>>>;

pub(crate) struct World<'a, P: Protocol, W: Workload> {
    protocol: &'a P,
    plan: &'a Plan,
    /// Additional faults. Their indices follow those of the plan.
    extra: &'a [ExtraFault],
    now: Moment,
    agenda: Agenda<Happening<Message<P>, W::Output>>,
    hosts: Vec<Member<P, W>>,
    network: Network,
    crowd: Crowd<'a, W>,
    checkers: Checkers,
    freshness: Freshness,
    log_times: LogTimes,
    rules: Rules,
    /// Settings of each member as its own config names them. `None` for hosts that have not been added yet.
    clusters: Vec<Option<Cluster>>,
    /// Members that are healed, one bit each. The others stay down.
    core: u16,
    /// Pending requests of operators.
    orders: Orders,
    /// Notes of the protocol for rare states.
    notes: P::Notes,
    pub(crate) trace: Trace,
    /// Operator that promotes leaders, if the protocol needs one.
    operator: Option<Operator>,
    /// Unsynced data that survives the next loss of power, for each host.
    survival: Vec<Survival>,
    rng: Rng,
    /// Leaders that current faults affect, by fault.
    struck: BTreeMap<usize, usize>,
    /// Copies of directories to revert to, by fault.
    old_disks: BTreeMap<usize, OldDisk>,
    phase: Phase,
    /// Time of the last configuration change or automatic leadership transfer, after which leadership may move without a
    /// fault.
    ///
    /// At the end of the run, this also includes no-ops that advance log time and must still reach all members.
    moved: Moment,
    /// `true` if an operator has left the cluster without a quorum of intact disks, by a request that was based on an old
    /// configuration. The cluster may then stop forever.
    stranded: bool,
    /// Digest of the final state machine.
    pub(crate) state: Option<u64>,
    pub(crate) events: u64,
    effects: Todo<P, W>,
    /// `true` if the current member has committed something in this event.
    committed: bool,
}

/// Scheduled event.
enum Happening<M, O> {
    /// A message arrives. `run` identifies the process that sent it.
    Deliver {
        from: usize,
        to: usize,
        run: u64,
        sent: Moment,
        parcel: Bytes,
    },
    /// A timer of a member expires.
    Wake { host: usize },
    /// An internal event of a process, which is ignored if the process has ended.
    Own { host: usize, run: u64, what: Own<M> },
    /// A process starts.
    Start { host: usize },
    /// A fault starts.
    Begin(usize),
    /// A fault ends.
    End(usize),
    /// A client sends its next request.
    Client { client: u64 },
    /// A request arrives at its member.
    Request { request: usize },
    /// An answer arrives at its client.
    Heard {
        request: usize,
        what: Result<O, RequestError>,
    },
    /// A client stops waiting for an answer.
    GiveUp { request: usize },
    /// A client may repeat a request.
    Again { request: usize },
    /// The operator checks if there is a leader.
    Look,
    /// An operator promotes a member, possibly by force.
    Promote { host: usize, force: bool },
    /// The next phase of the run starts.
    Phase,
}

/// Internal event of a process.
enum Own<M> {
    /// The journal writes.
    Write,
    /// The journal syncs.
    Sync,
    /// An event for the replica.
    Event(Event<M>),
    /// A task for the snapshot files.
    Errand(Errand),
    /// Committed entries are applied.
    Apply,
}

impl<'a, P: Protocol, W: Workload> World<'a, P, W> {
    pub(crate) fn new(
        protocol: &'a P,
        workload: &'a W,
        extended: &'a ExtendedPlan,
        readable: bool,
    ) -> Self {
        let ExtendedPlan { plan, extra, .. } = extended;
        let mut rng = Rng::new(plan.seed);
        let cluster = extended.cluster();
        let rules = protocol.rules(&cluster);
        let guarantee = protocol.guarantee(&cluster);
        let mut host = |_| {
            let disk = SimDisk::new(rng.fork());
            disk.short_reads(plan.around.short_reads);
            disk.allow_direct(plan.seed % 2 == 1);
            let boot = rng.below(1 << 50);
            Host::new(
                disk,
                MemberClock::new(boot, rng.below(4_000).cast_signed() - 2_000),
            )
        };
        let hosts = (0..plan.hosts()).map(&mut host).collect();
        let everybody = (1u16 << plan.members) - 1;
        let founder = |host| (host < plan.members).then(|| cluster.clone());
        let clusters = (0..plan.hosts()).map(founder).collect();
        let mut world = Self {
            protocol,
            plan,
            extra,
            now: Moment::START,
            agenda: Agenda::new(),
            hosts,
            network: Network::new(plan.network, rng.fork()),
            crowd: Crowd::new(workload, plan.clients, rng.fork(), everybody),
            checkers: Checkers::new(
                (plan.hosts(), plan.members, plan.voters()),
                rules,
                guarantee,
            ),
            freshness: Freshness::default(),
            log_times: LogTimes::new(plan),
            rules,
            clusters,
            core: plan.core,
            orders: Orders::default(),
            notes: P::Notes::default(),
            trace: Trace::new(readable),
            operator: protocol
                .is_appointed()
                .then(|| Operator::new(plan, guarantee)),
            survival: vec![Survival::Sectors; plan.hosts()],
            rng,
            struck: BTreeMap::new(),
            old_disks: BTreeMap::new(),
            phase: Phase::Faults,
            moved: Moment::START,
            stranded: false,
            state: None,
            events: 0,
            effects: Vec::new(),
            committed: false,
        };
        world.set_up();
        world
    }

    fn set_up(&mut self) {
        for host in 0..self.plan.members {
            let at = if self.plan.around.in_step {
                0
            } else {
                self.rng.below(200_000_000)
            };
            self.agenda.put(Moment(at), Happening::Start { host });
        }
        for client in 0..self.plan.clients.count {
            let at = Moment(self.rng.below(1_000_000_000));
            self.agenda.put(at, Happening::Client { client });
        }
        let usual = self.plan.faults.iter().map(|planned| planned.at);
        let extra = self.extra.iter().map(|fault| fault.at);
        for (index, at) in usual.chain(extra).enumerate() {
            self.agenda.put(at, Happening::Begin(index));
        }
        self.agenda.put(self.plan.heals, Happening::Phase);
        if self.operator.is_some() {
            self.agenda.put(Moment::START, Happening::Look);
        }
    }

    /// Runs to the end or to the first violation.
    pub(crate) fn run(&mut self) -> Verdict {
        while self.phase != Phase::Done {
            let Some((now, happening)) = self.agenda.next() else {
                return Err(Violation::new("a run ends", "nothing is on the agenda"));
            };
            self.now = now;
            self.events += 1;
            if self.events > EVENTS_MAX {
                let what = format!("{} events and no end", self.events);
                return Err(Violation::new("no growth (L5)", what));
            }
            self.on_happening(happening)?;
        }
        Ok(())
    }

    fn on_happening(&mut self, happening: Happening<Message<P>, W::Output>) -> Verdict {
        if let Some(host) = happening.host(&self.crowd)
            && self.hosts[host].paused > self.now
        {
            let until = self.hosts[host].paused;
            // A process that continues may serve a client before it notices timers and messages. That is hardest on leases.
            if matches!(happening, Happening::Request { request } if self.is_lease_read(request)) {
                self.agenda.put_first(until, happening);
            } else {
                self.agenda.put(until, happening);
            }
            return Ok(());
        }
        match happening {
            Happening::Deliver {
                from,
                to,
                run,
                sent,
                parcel,
            } => self.on_deliver((from, run, sent), to, &parcel),
            Happening::Wake { host } => self.on_wake(host),
            Happening::Own { host, run, what } => self.on_own(host, run, what),
            Happening::Start { host } => self.on_start(host),
            Happening::Begin(index) => self.on_begin(index),
            Happening::End(index) => {
                self.on_end(index);
                Ok(())
            }
            Happening::Client { client } => {
                self.on_client(client);
                self.change_programs()
            }
            Happening::Request { request } => self.on_request(request),
            Happening::Heard { request, what } => {
                self.on_heard(request, what);
                Ok(())
            }
            Happening::GiveUp { request } => {
                let next = self.crowd.give_up(request);
                self.on_next(request, next);
                Ok(())
            }
            Happening::Again { request } => {
                self.on_again(request);
                Ok(())
            }
            Happening::Look => {
                self.on_look();
                Ok(())
            }
            Happening::Promote { host, force } => self.on_promote(host, force),
            Happening::Phase => self.on_phase(),
        }
    }

    fn on_deliver(&mut self, from: (usize, u64, Moment), to: usize, parcel: &Bytes) -> Verdict {
        let (from, run, sent) = from;
        if self.hosts[to].process.is_none() {
            return Ok(());
        }
        // Links deliver nothing that was meant for a process with another disk (`Transport::send_over`).
        let returns = &self.hosts[to].returns;
        let other_disk = Some(sent) < returns.changed.max(returns.put_back);
        if other_disk || self.network.is_lost(from, to, sent) {
            self.trace
                .mark("what was under way was lost with its connection");
            return Ok(());
        }
        self.trace
            .hash([self.now.0, (from * 16 + to) as u64, fingerprint(0, parcel)]);
        if run != self.hosts[from].run {
            self.trace.mark("a message of a past life arrived");
        }
        let decoded = decode_with_info::<ReplicaMessage<Message<P>>>(parcel.clone());
        let (parcel, info) = decoded.map_err(|error| {
            Violation::new("what is encoded is decoded", format!("a parcel: {error}"))
        })?;
        let healing = sent < self.plan.heals && self.plan.heals <= self.now;
        if self.plan.bare && healing && matches!(parcel, ReplicaMessage::Order { .. }) {
            // The hosts that stay down were chosen from the present members. With other members, the rest might be no
            // quorum.
            self.trace.mark("an order that was under way was lost");
            return Ok(());
        }
        let protocol = self.protocol;
        self.trace
            .arrival(self.now, to, (from, sent), || describe(protocol, &parcel));
        let from = NodeId(from as u64 + 1);
        self.turn(to, |process, clock, out| {
            process.replica.receive(clock, from, (parcel, info), out);
        })
    }

    fn on_wake(&mut self, host: usize) -> Verdict {
        let now = self.now;
        let machine = &mut self.hosts[host];
        if machine.wake != Some(now) && machine.wake.is_none_or(|wake| wake > now) {
            return Ok(());
        }
        machine.wake = None;
        let Some(process) = &machine.process else {
            return Ok(());
        };
        let local = machine.clock.monotonic(now);
        if process
            .replica
            .deadline()
            .is_none_or(|deadline| deadline > local)
        {
            self.set_wake(host);
            return Ok(());
        }
        self.trace.hash([now.0, host as u64, 0]);
        self.turn(host, |process, clock, out| {
            process.replica.step(clock, Event::Tick, out);
        })?;
        self.judge_deadline(host)
    }

    /// Checks that a tick moves the deadline into the future. Otherwise a driver would spin.
    fn judge_deadline(&mut self, host: usize) -> Verdict {
        let machine = &mut self.hosts[host];
        let local = machine.clock.monotonic(self.now);
        let deadline = machine
            .process
            .as_ref()
            .and_then(|process| process.replica.deadline());
        let passed = deadline.is_some_and(|deadline| deadline <= local);
        machine.idle_ticks = if passed { machine.idle_ticks + 1 } else { 0 };
        if machine.idle_ticks > IDLE_TICKS_MAX {
            let what = format!("member {}: deadline {deadline:?} at {local}", host + 1);
            return Err(Violation::new("a tick serves its deadline", what));
        }
        Ok(())
    }

    fn on_own(&mut self, host: usize, run: u64, what: Own<Message<P>>) -> Verdict {
        if self.hosts[host].run != run {
            return Ok(());
        }
        match what {
            Own::Write => self.on_write(host),
            Own::Sync => self.on_sync(host),
            Own::Event(event) => self.on_event(host, event),
            Own::Errand(errand) => self.on_errand(host, errand),
            Own::Apply => {
                if let Some(process) = &mut self.hosts[host].process {
                    process.applying = false;
                }
                self.turn(host, |_, _, _| {})
            }
        }
    }

    fn own(&mut self, host: usize, after: Duration, what: Own<Message<P>>) {
        let run = self.hosts[host].run;
        self.agenda
            .put(self.now.after(after), Happening::Own { host, run, what });
    }

    pub(crate) fn figures(&self) -> (Moment, u64, usize) {
        (self.now, self.checkers.committed(), self.crowd.count())
    }

    /// Ends the run and returns its trace.
    pub(crate) fn finish(mut self) -> Trace {
        for mark in self.checkers.marks() {
            self.trace.mark(mark);
        }
        self.trace
    }

    /// Checks the results of all clients and returns the trace.
    pub(crate) fn judge(mut self) -> (Trace, Verdict) {
        for mark in self.checkers.marks() {
            self.trace.mark(mark);
        }
        if self.checkers.is_lossy() {
            // Committed writes may be lost, so the clients' results cannot be checked.
            return (self.trace, Ok(()));
        }
        let verdict = self.crowd.judge(&self.checkers.applied());
        (self.trace, verdict)
    }
}

impl<M, O> Happening<M, O> {
    /// Returns the member that must be running for this event.
    fn host<W: Workload>(&self, crowd: &Crowd<'_, W>) -> Option<usize> {
        match self {
            Self::Deliver { to, .. } => Some(*to),
            Self::Wake { host } | Self::Own { host, .. } | Self::Promote { host, .. } => {
                Some(*host)
            }
            Self::Request { request } => Some(crowd.member_of(*request)),
            _ => None,
        }
    }
}

fn describe<P: Protocol>(protocol: &P, parcel: &ReplicaMessage<Message<P>>) -> String {
    match parcel {
        ReplicaMessage::Log(message) => protocol.describe(message),
        ReplicaMessage::Forward {
            epoch,
            attempt,
            batch,
        } => {
            format!(
                "Forward t{epoch} attempt {attempt}: {} commands",
                batch.len()
            )
        }
        ReplicaMessage::Chunk {
            snapshot,
            offset,
            data,
        } => {
            let bytes = data.as_ref().map_or(0, quorate_core::Batch::bytes);
            format!("Chunk {}[{offset}..+{bytes}]", snapshot.position)
        }
        ReplicaMessage::ChunkRequest {
            snapshot,
            offset,
            length,
        } => {
            format!("ChunkRequest {}[{offset}..+{length}]", snapshot.position)
        }
        other => format!("{other:?}"),
    }
}
