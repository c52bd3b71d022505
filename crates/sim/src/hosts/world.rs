//! Hosts, logs, and the loop over their events.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use quorate_core::{Incarnation, NodeId, Rng};
use quorate_host::{Environment, HistoryId, LogName};
use quorate_journal::Keep;

use super::checks::{Facts, History};
use super::directory::Task;
use super::faults::{Fault, Load};
use super::journal::{JournalStep, Process};
use super::member::{Hosted, Input};
use super::running::{Frame, Running};
use crate::agenda::Agenda;
use crate::checker::{Verdict, Violation};
use crate::clock::MemberClock;
use crate::disk::SimDisk;
use crate::host::Exit;
use crate::trace::Trace;
use crate::{Moment, Plan};

/// One log on one host, by their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct At {
    pub(super) host: usize,
    pub(super) log: usize,
}

pub(super) const fn id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

pub(super) const fn index(id: NodeId) -> usize {
    id.0 as usize - 1
}

pub(super) struct Host {
    pub(super) disk: SimDisk,
    pub(super) clock: MemberClock,
    pub(super) process: Option<Process>,
    /// Number that rises with each end of a process, so that its events are ignored.
    pub(super) run: u64,
    pub(super) paused_until: Moment,
    pub(super) down_until: Moment,
    /// End of the last time with a full disk.
    pub(super) full_until: Moment,
    /// Disk id of the shared journal at the last start, and `true` if a fault has damaged that one.
    pub(super) journal: (Option<Incarnation>, bool),
    pub(super) slots: Vec<Slot>,
}

/// Place of a log on a host.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) running: Option<Running>,
    /// Number that rises with each end of the log.
    pub(super) run: u64,
    pub(super) task: Task,
    pub(super) closed_until: Moment,
    /// Set if the next start needs a repair.
    pub(super) repair: Option<Keep>,
    pub(super) facts: Facts,
}

#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Log {
    pub(super) name: LogName,
    pub(super) protocol: &'static dyn Hosted,
    pub(super) founders: Vec<NodeId>,
    pub(super) load: Load,
    /// `true` once one of its directories was lost, damaged or removed.
    pub(super) has_lost: bool,
    /// `true` once an operator has tried to change its members.
    pub(super) may_have_changed: bool,
    /// `true` once an operator has ordered a founding with a majority.
    pub(super) is_ordered: bool,
    /// `true` if it stays closed on some hosts until the other logs have served.
    pub(super) is_stalled: bool,
    /// Time of the first command since the last reply or promotion.
    pub(super) waits_since: Option<Moment>,
    pub(super) histories: BTreeMap<HistoryId, History>,
}

/// Part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Faults,
    /// Floods and stalls go on, and the other logs have to serve.
    Beside,
    /// All logs have to serve.
    Healed,
    Done,
}

pub(super) enum Happening {
    Start(usize),
    /// A step of the journal in that process of a host.
    Journal(usize, u64, JournalStep),
    /// The host does the [`Task`] of a log.
    Tend(At),
    /// An event of that run of a log.
    Own(At, u64, Own),
    Arrive(Frame),
    Write(usize),
    Fault,
    /// The host loses power and all that it has not synced.
    Blackout(usize),
    Look,
}

pub(super) enum Own {
    Wake,
    /// The admission gets the greetings that have arrived.
    Meet,
    Input(Input),
}

/// Reason for which the work on a log ends early.
pub(super) enum Stop {
    Violation(Violation),
    Exit(Exit),
}

pub(super) type Step = Result<(), Stop>;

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

/// One direction between two hosts.
#[derive(Clone, Copy, Default)]
pub(super) struct Link {
    /// Arrival of the last frame on the control lane and on the bulk lane.
    pub(super) last: [Moment; 2],
    /// Latest process of the sender whose frame has arrived.
    pub(super) heard: u64,
    pub(super) cut_until: Moment,
    /// End of a time in which frames are lost and late.
    pub(super) bad_until: Moment,
}

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) hosts: Vec<Host>,
    pub(super) logs: Vec<Log>,
    /// For each sender and receiver.
    pub(super) links: Vec<Vec<Link>>,
    /// Kinds of faults in this run.
    pub(super) faults: Vec<Fault>,
    pub(super) stage: Stage,
    /// Begin of the stage.
    pub(super) since: Moment,
    pub(super) now: Moment,
    pub(super) agenda: Agenda<Happening>,
    pub(super) events: u64,
    pub(super) requests: u64,
    pub(super) rng: Rng,
    pub(super) trace: Trace,
}

impl Index<At> for World<'_> {
    type Output = Slot;

    fn index(&self, at: At) -> &Slot {
        &self.hosts[at.host].slots[at.log]
    }
}

impl IndexMut<At> for World<'_> {
    fn index_mut(&mut self, at: At) -> &mut Slot {
        &mut self.hosts[at.host].slots[at.log]
    }
}

impl<'a> World<'a> {
    pub(super) fn new(protocols: &[&'static dyn Hosted], plan: &'a Plan, readable: bool) -> Self {
        let mut rng = Rng::new(plan.seed);
        let (hosts, logs) = (plan.members, 2 + rng.below(3) as usize);
        // One name begins with another, and each sorts differently against the shared journal.
        let log = |(nth, name): (usize, &str)| {
            let first = rng.below(hosts as u64) as usize;
            let voters = [1, 2, 3, 3, 3, 3, 3, 3, 3, 5][rng.below(10) as usize].min(hosts);
            let mut founders: Vec<_> = (first..first + voters).map(|one| id(one % hosts)).collect();
            founders.sort_unstable();
            Log {
                name: name.parse().expect("a valid name"),
                protocol: protocols[rng.below(protocols.len() as u64) as usize],
                founders,
                load: [Load::Flood, Load::Quiet, Load::Steady, Load::Steady][nth],
                has_lost: false,
                may_have_changed: false,
                is_ordered: false,
                is_stalled: false,
                waits_since: None,
                histories: BTreeMap::new(),
            }
        };
        let names = ["a", "ab", "b", "0"].into_iter().take(logs);
        let logs: Vec<_> = names.enumerate().map(log).collect();
        let host = |_| Host {
            disk: SimDisk::new(rng.fork()),
            clock: MemberClock::new(rng.below(1 << 50), 0),
            process: None,
            run: 0,
            paused_until: Moment::START,
            down_until: Moment::START,
            full_until: Moment::START,
            journal: (None, false),
            slots: logs.iter().map(|_| Slot::default()).collect(),
        };
        Self {
            plan,
            hosts: (0..hosts).map(host).collect(),
            links: vec![vec![Link::default(); hosts]; hosts],
            logs,
            faults: Fault::draw(&mut rng),
            stage: Stage::Faults,
            since: Moment::START,
            now: Moment::START,
            agenda: Agenda::new(),
            events: 0,
            requests: 0,
            rng,
            trace: Trace::new(readable),
        }
    }

    /// Runs to the end or to the first violation.
    pub(super) fn run(&mut self) -> Verdict {
        for log in 0..self.logs.len() {
            let Log {
                name,
                protocol,
                founders,
                load,
                ..
            } = &self.logs[log];
            let text = || format!("log {name}: {}, {load:?}, {founders:?}", protocol.label());
            self.trace.line(self.now, None, text);
            for host in founders.clone().into_iter().map(index) {
                self[At { host, log }].task = Task::Run;
            }
            self.within(500, Happening::Write(log));
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].disk.allow_direct(self.rng.one_in(4));
            self.within(50, Happening::Start(host));
        }
        if !self.faults.is_empty() {
            self.within(2_000, Happening::Fault);
        }
        self.within(0, Happening::Look);
        while self.stage != Stage::Done {
            let (now, happening) = self.agenda.next().expect("the operator always looks again");
            (self.now, self.events) = (now, self.events + 1);
            self.handle(happening)?;
            for host in 0..self.hosts.len() {
                if self.hosts[host].disk.is_dead() {
                    self.crash(host, None);
                }
            }
        }
        Ok(())
    }

    fn handle(&mut self, happening: Happening) -> Verdict {
        let actor = match &happening {
            Happening::Journal(host, ..) => Some(*host),
            Happening::Tend(at) | Happening::Own(at, ..) => Some(at.host),
            Happening::Arrive(frame) => Some(frame.to),
            _ => None,
        };
        self.trace
            .hash([self.now.0, actor.unwrap_or(0) as u64, self.events]);
        let paused = actor.map(|host| self.hosts[host].paused_until);
        if let Some(until) = paused.filter(|until| *until > self.now) {
            self.agenda.put(until, happening);
            return Ok(());
        }
        match happening {
            Happening::Start(host) => self.on_start(host),
            Happening::Journal(host, run, step) if self.hosts[host].run == run => {
                self.on_journal(host, step);
                Ok(())
            }
            Happening::Tend(at) => self.attempt(at, |this| this.tend(at)),
            Happening::Own(at, run, own) if self[at].run == run => {
                self.attempt(at, |this| this.on_own(at, own))
            }
            Happening::Arrive(frame) => self.on_frame(frame),
            Happening::Write(log) => self.on_write(log),
            Happening::Fault if self.stage == Stage::Faults => self.on_fault(),
            Happening::Blackout(host) if self.stage == Stage::Faults => {
                self.crash(host, Some(crate::Survival::Nothing));
                Ok(())
            }
            Happening::Look => self.on_look(),
            _ => Ok(()),
        }
    }

    /// Works on a log, and ends it if that fails.
    pub(super) fn attempt(&mut self, at: At, work: impl FnOnce(&mut Self) -> Step) -> Verdict {
        match work(self) {
            Ok(()) => Ok(()),
            Err(Stop::Violation(violation)) => Err(violation),
            // No process is left to see the error.
            Err(Stop::Exit(_)) if self.hosts[at.host].disk.is_dead() => Ok(()),
            Err(Stop::Exit(exit)) => self.on_exit(at, &exit),
        }
    }

    /// Returns a random time that is at most `millis` ahead.
    pub(super) fn soon(&mut self, millis: u64) -> Moment {
        Moment(self.now.0 + self.rng.below(millis * 1_000_000 + 1))
    }

    pub(super) fn within(&mut self, millis: u64, happening: Happening) {
        let at = self.soon(millis);
        self.agenda.put(at, happening);
    }

    pub(super) fn own(&mut self, at: At, wait: Duration, own: Own) {
        let happening = Happening::Own(at, self[at].run, own);
        self.agenda.put(self.now.after(wait), happening);
    }

    /// Returns the places of a log on all hosts.
    pub(super) fn places(&self, log: usize) -> impl Iterator<Item = At> + Clone + use<> {
        (0..self.hosts.len()).map(move |host| At { host, log })
    }

    /// Returns the places of all logs on a host.
    pub(super) fn logs_of(&self, host: usize) -> impl Iterator<Item = At> + use<> {
        (0..self.logs.len()).map(move |log| At { host, log })
    }

    /// Returns `true` if the log is open, and its host not paused.
    pub(super) fn is_active(&self, at: At) -> bool {
        self[at].running.is_some() && self.hosts[at.host].paused_until <= self.now
    }

    pub(super) fn environment(&mut self, host: usize) -> Environment {
        let millis = self.hosts[host].clock.wall(self.now).as_millis();
        let micros = millis * 1_000 + self.now.0 / 1_000 % 1_000;
        Environment::new(micros, Some(1), self.rng.next())
    }

    pub(super) fn line(&mut self, at: At, text: impl FnOnce() -> String) {
        let name = &self.logs[at.log].name;
        self.trace.line(self.now, Some(at.host), || {
            format!("log {name}: {}", text())
        });
    }
}
