//! The simulated world and its event loop.
//!
//! A world has hosts, a host has logs, and a log is an [`Engine`](quorate_engine::Engine)
//! behind a trait object. So only `engine.rs` is compiled for each protocol. All decisions are those
//! of `quorate-engine`: the files here do what the tasks and threads of `quorate-node` do around them,
//! inject faults, and check the results.
//!
//! | file | content |
//! |---|---|
//! | `host.rs`, `log.rs` | hosts with their places for logs; logs with their histories |
//! | `engine.rs`, `io.rs`, `turns.rs` | an engine of any protocol, its I/O, and one iteration |
//! | `process.rs`, `directory.rs` | start and end of processes, and of the logs of a host |
//! | `journal.rs`, `snapshots.rs` | work of the threads that use the disk |
//! | `messages.rs`, `stragglers.rs`, `connections.rs`, `admission.rs` | the ways of a message, and who may send one |
//! | `heartbeats.rs` | heartbeats between hosts |
//! | `clients.rs`, `orders.rs`, `operator.rs`, `programs.rs` | clients and operators |
//! | `cluster/` | keepers that place the logs, with their own faults and invariants |
//! | `faults.rs`, `phases.rs`, `checks.rs` | faults, their end, and the invariants |

mod admission;
mod checks;
mod clients;
mod cluster;
mod connections;
mod directory;
mod engine;
mod faults;
mod folders;
mod heartbeats;
mod host;
mod io;
mod journal;
mod log;
mod messages;
mod operator;
mod orders;
mod phases;
mod process;
mod programs;
mod snapshots;
mod stragglers;
mod turns;

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use quorate_core::{NodeId, RequestError, Rng};
use quorate_engine::SnapshotTask;

use self::checks::LargeState;
use self::cluster::KeeperEvent;
pub(crate) use self::cluster::Managed;
use self::connections::{Connection, Packet};
use self::engine::Input;
#[cfg(all(feature = "protocols", not(test)))]
pub(crate) use self::engine::LogType;
use self::faults::Aside;
use self::host::{Host, Running, Slot};
use self::io::Output;
use self::journal::JournalStep;
use self::log::{History, Log};
pub(crate) use self::log::{Load, LogPlan};
use self::messages::Message;
use self::orders::Orders;
use self::phases::Phase;
use self::process::Exit;
use crate::agenda::Agenda;
use crate::checker::{Verdict, Violation};
use crate::client::Answer;
use crate::machine::AnySnapshot;
use crate::network::Network;
use crate::trace::Trace;
use crate::{ExtendedPlan, ExtraFault, Moment, Plan, Report, Survival};

/// Number of events after which a run counts as endless.
const EVENTS_MAX: u64 = 10_000_000;

/// Family of plans. It decides where records are stored, and how messages travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// One log with a journal of its own. Every message that the network delivers reaches it, also
    /// twice or out of order, and each member has one directory.
    Faults,
    /// One log with a journal of its own, and the handshake of the transport. Members start and are
    /// repaired as those of the server are.
    Histories,
    /// Several logs that share the journal, the memory and the connections of each host.
    #[allow(dead_code, reason = "unused without the protocols")]
    Hosts,
}

/// One log on one host, by their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct At {
    host: usize,
    log: usize,
}

impl At {
    /// Returns the place of the only log of a host.
    const fn only(host: usize) -> Self {
        Self { host, log: 0 }
    }
}

const fn id(member: usize) -> NodeId {
    NodeId(member as u64 + 1)
}

const fn index(id: NodeId) -> usize {
    id.0 as usize - 1
}

pub(crate) struct World<'a> {
    family: Family,
    plan: &'a Plan,
    /// Additional faults. Their indices follow those of the plan.
    extra: &'a [ExtraFault],
    now: Moment,
    agenda: Agenda<Event>,
    /// One for each member at first. Each disk that replaces another one adds a host.
    hosts: Vec<Host<'a>>,
    /// Host that belongs at the address of each member.
    places: Vec<usize>,
    logs: Vec<Log<'a>>,
    histories: Vec<History>,
    /// Set if keepers decide which logs the hosts run.
    managed: Option<Managed<'a>>,
    network: Network,
    connections: Vec<Connection>,
    /// Members that are healed, one bit each. The others stay down.
    core: u16,
    /// Pending requests of operators.
    orders: Orders,
    /// Hosts and copies that the current faults remember until their ends, by fault.
    aside: BTreeMap<usize, Aside>,
    /// `true` while [`HostFault::Aimed`](crate::HostFault::Aimed) lasts.
    is_aiming: bool,
    phase: Phase,
    /// Time of the last configuration change or automatic leadership transfer, after which
    /// leadership may move without a fault.
    ///
    /// At the end of the run, this also includes no-ops that advance log time and must still reach
    /// all members.
    moved: Moment,
    /// `true` if an operator has left the cluster without a quorum of intact disks, by a request
    /// that was based on an old configuration. The cluster may then stop forever.
    is_stranded: bool,
    large_state: Option<LargeState>,
    /// Time that applying one command takes.
    command_time: Duration,
    /// Set if the machines are on disk.
    folders: Option<folders::Folders>,
    /// Digest of the final state machine.
    state: Option<u64>,
    /// Last number that a process or a run of a log has got.
    runs: u64,
    events: u64,
    /// Keeps its capacity between turns.
    outputs: Vec<Output>,
    rng: Rng,
    trace: Trace,
}

/// Scheduled event.
enum Event {
    /// A message arrives at a host. A frame counts only for the `process` that it was sent to.
    Deliver {
        to: usize,
        process: u64,
        message: Message,
    },
    /// A packet arrives over this connection.
    Packet(usize, Packet),
    /// One end of this connection notices that the other one is gone.
    Close(usize),
    /// The process of this host starts.
    Start(usize),
    /// A step of the journal in this process of this host.
    Journal(usize, u64, JournalStep),
    /// An event of the keeper in this process of this host.
    Keeper(usize, u64, KeeperEvent),
    /// This process of this host sends its heartbeats.
    HostTick(usize, u64),
    /// The heartbeat of another host arrives there.
    HostHeartbeat(usize, u64, heartbeats::HostHeartbeat),
    /// The host goes on with its task for a log.
    Tend(At),
    /// An event of this run of a log.
    Log(At, u64, LogEvent),
    /// This fault starts.
    Begin(usize),
    /// This fault ends.
    End(usize),
    /// This host loses power and all that it has not synced.
    Blackout(usize),
    /// A client sends its next request.
    Client { log: usize, client: u64 },
    /// A request arrives at its member.
    Request { at: At, request: usize },
    /// An answer arrives at its client.
    Answer {
        log: usize,
        request: usize,
        outcome: Result<Answer, RequestError>,
    },
    /// A client stops waiting for an answer.
    GiveUp { log: usize, request: usize },
    /// A client may repeat a request.
    Again { log: usize, request: usize },
    /// The operator of this history checks if there is a leader.
    Operate(usize),
    /// An operator promotes a member, possibly by force.
    Promote { at: At, force: bool },
    /// The bounds of hosts are checked, and an ordered founding goes on.
    Look,
    /// The phase of the run may end.
    Phase,
}

/// Event of a running log.
enum LogEvent {
    /// Its timer expires.
    Wake,
    /// Its engine has work left, or the space on the disk has changed.
    Turn,
    Input(Input),
    Snapshot(SnapshotTask<AnySnapshot>),
    /// The snapshot that it has begun is written.
    WriteSnapshot,
    /// Its admission gets a tick.
    Tick,
    /// Its admission gets the greetings that have arrived.
    Meet,
    /// It connects to the peers that it lacks, and with `repeats` does so again later.
    Dial {
        repeats: bool,
    },
}

/// Reason for which the work on a log ends early.
enum Stop {
    Violation(Violation),
    Exit(Exit),
    /// The journal has failed, which ends all logs of the host.
    Journal(Exit),
}

type Step<T = ()> = Result<T, Stop>;

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

impl<E: Into<Exit>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Exit(error.into())
    }
}

impl<'a> Index<At> for World<'a> {
    type Output = Slot<'a>;

    fn index(&self, at: At) -> &Slot<'a> {
        &self.hosts[at.host].slots[at.log]
    }
}

impl IndexMut<At> for World<'_> {
    fn index_mut(&mut self, at: At) -> &mut Self::Output {
        &mut self.hosts[at.host].slots[at.log]
    }
}

impl<'a> World<'a> {
    pub(crate) fn new(
        extended: &'a ExtendedPlan,
        family: Family,
        logs: Vec<LogPlan<'a>>,
        readable: bool,
    ) -> Self {
        let ExtendedPlan { plan, extra, .. } = extended;
        let mut rng = Rng::new(plan.seed);
        let logs = logs.into_iter().map(|log| Log::new(log, plan, rng.fork()));
        Self {
            family,
            plan,
            extra,
            now: Moment::START,
            agenda: Agenda::new(),
            hosts: Vec::new(),
            places: (0..plan.hosts()).collect(),
            logs: logs.collect(),
            histories: Vec::new(),
            managed: None,
            network: Network::new(plan.network, rng.fork()),
            connections: Vec::new(),
            core: if family == Family::Faults {
                plan.core
            } else {
                u16::MAX
            },
            orders: Orders::default(),
            aside: BTreeMap::new(),
            is_aiming: false,
            phase: Phase::Faults,
            moved: Moment::START,
            is_stranded: false,
            large_state: LargeState::of(extra),
            command_time: Duration::ZERO,
            folders: folders::Folders::of_run(plan.seed).filter(|_| family == Family::Hosts),
            state: None,
            runs: 0,
            events: 0,
            outputs: Vec::new(),
            rng,
            trace: Trace::new(readable),
        }
    }

    /// Lets the hosts form a cluster, whose catalog is the only log so far.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn managed_by(mut self, managed: Managed<'a>) -> Self {
        (self.managed, self.logs[0].may_have_changed) = (Some(managed), true);
        self
    }

    fn set_up(&mut self) {
        let usual = self.plan.faults.iter().map(|planned| planned.at);
        let extra = self.extra.iter().map(|fault| fault.at);
        for (index, at) in usual.chain(extra).enumerate() {
            self.agenda.put(at, Event::Begin(index));
        }
        self.agenda.put(self.plan.heals, Event::Phase);
        for member in 0..self.places.len() {
            let host = self.add_host(member);
            self.hosts[host].is_mounted = true;
            let longest = if self.plan.around.in_step { 0 } else { 200 };
            self.within(longest, Event::Start(host));
        }
        for log in 0..self.logs.len() {
            if self.managed.is_none() {
                self.set_up_log(log);
            }
        }
        if self.family == Family::Hosts {
            self.within(0, Event::Look);
        }
    }

    pub(crate) fn run(&mut self) -> Verdict {
        self.set_up();
        while self.phase != Phase::Done {
            let Some((now, event)) = self.agenda.next() else {
                return Err(Violation::new("a run ends", "nothing is on the agenda"));
            };
            (self.now, self.events) = (now, self.events + 1);
            if self.events > EVENTS_MAX {
                let what = format!("{} events and no end", self.events);
                return Err(Violation::new("no growth (L5)", what));
            }
            let actor = self.actor(&event);
            let paused = actor.map(|host| self.hosts[host].paused_until);
            match paused.filter(|until| *until > now) {
                // A process that continues may serve a client before it notices timers and
                // messages. That is hardest on leases.
                Some(until) if self.is_lease_read(&event) => self.agenda.put_first(until, event),
                Some(until) => self.agenda.put(until, event),
                None => self.handle(event)?,
            }
            for host in 0..self.hosts.len() {
                if self.hosts[host].disk.is_dead() {
                    self.on_dead_disk(host);
                }
            }
        }
        Ok(())
    }

    /// Returns the host whose process has to run for this event.
    fn actor(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Deliver { to: host, .. }
            | Event::HostTick(host, _)
            | Event::HostHeartbeat(host, ..)
            | Event::Journal(host, ..)
            | Event::Keeper(host, ..) => Some(*host),
            Event::Packet(connection, packet) => {
                Some(self.connections[*connection].receiver_of(packet))
            }
            Event::Tend(at)
            | Event::Log(at, ..)
            | Event::Request { at, .. }
            | Event::Promote { at, .. } => Some(at.host),
            _ => None,
        }
    }

    fn handle(&mut self, event: Event) -> Verdict {
        let has_faults = self.now < self.plan.heals;
        match event {
            Event::Deliver {
                to,
                process,
                message,
            } => self.on_deliver(to, process, message)?,
            Event::Packet(connection, packet) => self.on_packet(connection, packet)?,
            Event::Close(connection) => self.close_connection(connection),
            Event::Start(host) => self.on_start(host)?,
            Event::Journal(host, run, step) if self.hosts[host].run == run => {
                self.attempt(At::only(host), |this| this.on_journal(host, step))?;
            }
            Event::Keeper(host, run, event) if self.hosts[host].run == run => {
                self.on_keeper(host, event)?;
            }
            Event::HostTick(host, run) if self.hosts[host].run == run => self.on_host_tick(host)?,
            Event::HostHeartbeat(host, run, one) if self.hosts[host].run == run => {
                self.on_host_heartbeat(host, &one);
            }
            Event::Tend(at) => self.attempt(at, |this| this.tend(at))?,
            Event::Log(at, run, event) if self[at].run == run => {
                self.attempt(at, |this| this.on_log_event(at, event))?;
            }
            Event::Begin(index) if has_faults => self.on_begin(index)?,
            Event::End(index) if has_faults => self.on_end(index),
            Event::Blackout(host) if has_faults => self.crash(host, Some(Survival::Nothing)),
            Event::Client { log, client } => {
                self.on_client(log, client);
                self.change_programs(log)?;
            }
            Event::Request { at, request } => self.on_request(at, request)?,
            Event::Answer {
                log,
                request,
                outcome,
            } => self.on_answer(log, request, outcome),
            Event::GiveUp { log, request } => {
                let next = self.logs[log].crowd.give_up(request);
                self.on_next(log, request, next);
            }
            Event::Again { log, request } => self.on_again(log, request),
            Event::Operate(history) => self.on_operate(history),
            Event::Promote { at, force } => self.on_promote(at, force)?,
            Event::Look => self.on_look()?,
            Event::Phase => self.on_phase()?,
            // Their process has ended, or the faults have.
            Event::Journal(..)
            | Event::HostTick(..)
            | Event::HostHeartbeat(..)
            | Event::Keeper(..)
            | Event::Log(..)
            | Event::Begin(_)
            | Event::End(_)
            | Event::Blackout(_) => {}
        }
        Ok(())
    }

    fn on_log_event(&mut self, at: At, event: LogEvent) -> Step {
        match event {
            LogEvent::Wake => self.on_wake(at),
            LogEvent::Turn => {
                self.running_mut(at).has_turn = false;
                self.turn(at)
            }
            LogEvent::Input(input) => self.input(at, input),
            LogEvent::Snapshot(task) => self.on_snapshot_task(at, task),
            LogEvent::WriteSnapshot => self.write_snapshot(at),
            LogEvent::Tick => self.on_tick(at),
            LogEvent::Meet => self.meet_greeters(at),
            LogEvent::Dial { repeats } => {
                self.dial(at.host, repeats);
                Ok(())
            }
        }
    }

    /// Works on a log, and ends it if that fails.
    fn attempt(&mut self, at: At, work: impl FnOnce(&mut Self) -> Step) -> Verdict {
        work(self).or_else(|stop| self.on_stop(at, stop))
    }

    /// Fails if the disk has ended the process during a call, so that nobody uses its result.
    fn survive(&self, host: usize) -> Step {
        if self.hosts[host].disk.is_dead() {
            return Err(Exit::Disk("the machine lost power".to_owned()).into());
        }
        Ok(())
    }

    /// Returns a random time that is at most `millis` ahead.
    fn soon(&mut self, millis: u64) -> Moment {
        Moment(self.now.0 + self.rng.below(millis * 1_000_000 + 1))
    }

    fn within(&mut self, millis: u64, event: Event) {
        let at = self.soon(millis);
        self.agenda.put(at, event);
    }

    fn after(&mut self, wait: Duration, event: Event) {
        self.agenda.put(self.now.after(wait), event);
    }

    /// Schedules an event for the present run of a log.
    fn schedule(&mut self, at: At, wait: Duration, event: LogEvent) {
        self.after(wait, Event::Log(at, self[at].run, event));
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    /// Returns the places of a log on all hosts, also on those that were replaced.
    fn all_of(&self, log: usize) -> impl Iterator<Item = At> + Clone + use<> {
        (0..self.hosts.len()).map(move |host| At { host, log })
    }

    /// Returns the place of a log at the address of a member.
    fn place(&self, member: usize, log: usize) -> At {
        let host = self.places[member];
        At { host, log }
    }

    /// Returns the places of a log at the addresses of all members.
    fn places_of(&self, log: usize) -> Vec<At> {
        self.places.iter().map(|&host| At { host, log }).collect()
    }

    /// Returns the places of all logs on a host.
    fn logs_of(&self, host: usize) -> impl Iterator<Item = At> + use<> {
        (0..self.logs.len()).map(move |log| At { host, log })
    }

    fn id_of(&self, at: At) -> NodeId {
        id(self.hosts[at.host].member)
    }

    fn running(&self, at: At) -> &Running<'a> {
        self[at].running.as_ref().expect("the log is open")
    }

    fn running_mut(&mut self, at: At) -> &mut Running<'a> {
        self[at].running.as_mut().expect("the log is open")
    }

    /// Returns `true` if the log is open, and its host not paused.
    fn is_active(&self, at: At) -> bool {
        self[at].running.is_some() && self.hosts[at.host].paused_until <= self.now
    }

    /// Returns the history that a directory belongs to, if it has founded or joined one.
    fn history(&self, at: At) -> Option<&History> {
        Some(&self.histories[self[at].facts.history?])
    }

    fn history_mut(&mut self, at: At) -> Option<&mut History> {
        let history = self[at].facts.history?;
        Some(&mut self.histories[history])
    }

    /// Returns the words that tell a place from others of its member.
    fn label(&self, at: At) -> String {
        let host = (at.host >= self.places.len()).then(|| format!("directory {}: ", at.host));
        let log =
            (self.family == Family::Hosts).then(|| format!("log {}: ", self.logs[at.log].name));
        host.into_iter().chain(log).collect()
    }

    fn line(&mut self, at: At, text: impl FnOnce(&Self) -> String) {
        if self.trace.is_readable() {
            let (member, text) = (self.hosts[at.host].member, self.label(at) + &text(self));
            self.trace.line(self.now, Some(member), || text);
        }
    }

    fn hash(&mut self, at: At, word: u64) {
        let place = (at.host << 8 | at.log) as u64;
        self.trace.hash([self.now.0, place, word]);
    }

    /// Ends the run.
    pub(crate) fn report(mut self, violation: Option<Violation>) -> Report {
        let checkers = self.histories.iter().map(|history| &history.checkers);
        for mark in checkers.clone().flat_map(crate::checker::Checkers::marks) {
            self.trace.mark(mark);
        }
        let (hash, lines, marks) = self.trace.finish();
        Report {
            seed: self.plan.seed,
            violation,
            state: self.state,
            hash,
            simulated: Duration::from_nanos(self.now.0),
            events: self.events,
            committed: checkers.map(crate::checker::Checkers::committed).sum(),
            requests: self.logs.iter().map(|log| log.crowd.count() as u64).sum(),
            marks,
            lines,
        }
    }
}
