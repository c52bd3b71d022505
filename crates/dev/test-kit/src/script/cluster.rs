//! Members of a script, with their network, disks and clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{
    Input, Instant, Mark, NodeId, Output, Position, ReplicatedLog, SenderInfo, SnapshotMeta,
    Ticket, decode, encode,
};

use super::Dialect;
use super::trace::Shown;
use crate::{Config, Member, Message};

/// Small cluster whose network and disks do nothing unless told to.
pub struct Cluster<D: Dialect> {
    pub(super) now: Instant,
    pub(super) members: BTreeMap<u64, Member<D>>,
    pub(super) in_flight: Vec<Envelope<Message<D>>>,
    /// Last message on each link, and the last of each kind.
    last: BTreeMap<(u64, u64, Option<&'static str>), Message<D>>,
    /// Members whose disks wait for a sync that names them.
    pub(super) held: BTreeSet<u64>,
    pub(super) cuts: BTreeSet<(u64, u64)>,
    fetches: Vec<(u64, SnapshotMeta)>,
    /// Clocks that do not run at the true rate.
    clocks: BTreeMap<u64, Clock>,
    last_ticket: Ticket,
    /// `true` if heartbeats are hidden.
    pub(super) quiet: bool,
    /// `true` if snapshots arrive only on `fetch`.
    pub(super) slow: bool,
    /// Trace of the current command.
    pub(super) page: String,
    pub(super) shown: Shown,
}

pub(super) struct Envelope<M> {
    from: u64,
    to: u64,
    message: M,
    info: SenderInfo,
}

/// Clock that showed `shown` at `since`, and runs at a rate given in hundredths of the true one.
struct Clock {
    since: Instant,
    shown: Instant,
    percent: u64,
}

impl<D: Dialect> Cluster<D> {
    pub(super) fn new() -> Self {
        Self {
            now: Instant::ZERO,
            members: BTreeMap::new(),
            in_flight: Vec::new(),
            last: BTreeMap::new(),
            held: BTreeSet::new(),
            cuts: BTreeSet::new(),
            fetches: Vec::new(),
            clocks: BTreeMap::new(),
            last_ticket: Ticket::ZERO,
            quiet: false,
            slow: false,
            page: String::new(),
            shown: Shown::default(),
        }
    }

    /// Returns a member.
    pub fn member(&mut self, id: u64) -> &mut Member<D> {
        self.members.get_mut(&id).expect("a member")
    }

    /// Starts a new member with an empty disk.
    pub fn add(&mut self, id: NodeId, config: Config<D>) {
        let mut member = Member::new(id, config);
        member.start(self.time(id.get())).unwrap();
        let before = self.members.insert(id.get(), member);
        assert!(before.is_none(), "a new disk has a new name (R24)");
    }

    /// Returns the time on the clock of member `id`.
    pub fn time(&self, id: u64) -> Instant {
        let Some(clock) = self.clocks.get(&id) else {
            return self.now;
        };
        let passed = self.now.since(clock.since).as_nanos() as u64;
        Instant::from_nanos(clock.shown.as_nanos() + passed * clock.percent / 100)
    }

    /// Returns the true time of the deadline of member `id`.
    fn deadline(&self, id: u64) -> Option<Instant> {
        let deadline = self.members[&id].log.as_ref()?.deadline()?;
        let Some(clock) = self.clocks.get(&id) else {
            return Some(deadline);
        };
        let lacking = (deadline.since(clock.shown).as_nanos() as u64 * 100).div_ceil(clock.percent);
        Some(Instant::from_nanos(clock.since.as_nanos() + lacking))
    }

    pub(super) fn set_clock(&mut self, id: u64, percent: u64) {
        let clock = Clock {
            since: self.now,
            shown: self.time(id),
            percent,
        };
        self.clocks.insert(id, clock);
    }

    pub(super) fn start(&mut self, configs: Vec<Config<D>>) {
        *self = Self::new();
        for (id, config) in (1..).zip(configs) {
            self.add(NodeId(id), config);
        }
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        self.last_ticket
    }

    pub(super) fn time_out(&mut self, id: u64) {
        let deadline = self.deadline(id).expect("it waits for something");
        self.now = self.now.max(deadline);
        self.step(id, Input::Tick);
    }

    /// Runs an election and prints only its result.
    pub(super) fn elect(&mut self, id: u64) {
        self.time_out(id);
        self.stabilize();
        self.page.clear();
        self.show_summary(id);
    }

    pub(super) fn begin(&mut self) {
        for id in self.ids() {
            self.step(id, Input::Tick);
        }
        self.stabilize();
        self.page.clear();
        self.show_logs();
    }

    pub(super) fn stabilize(&mut self) {
        while self.deliver(None, None) | self.sync(None) | (!self.slow && self.fetch()) {}
    }

    /// Lets time pass, and handles every deadline in order.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let timers = self
                .members
                .keys()
                .filter_map(|id| Some((self.deadline(*id)?, *id)));
            let Some((_, id)) = timers.min().filter(|(at, _)| *at <= end) else {
                break;
            };
            self.time_out(id);
            self.stabilize();
        }
        self.now = end;
        self.summarize();
    }

    /// Delivers the messages in flight. Those sent in response stay in flight.
    pub(super) fn deliver(&mut self, from: Option<u64>, to: Option<u64>) -> bool {
        let chosen = self.take(from, to);
        let any = !chosen.is_empty();
        for envelope in chosen {
            self.receive(&envelope);
        }
        any
    }

    pub(super) fn lose(&mut self, from: Option<u64>, to: Option<u64>) {
        for lost in self.take(from, to) {
            self.show_message(format_args!("{} ✗ {}", lost.to, lost.from), &lost.message);
        }
    }

    pub(super) fn repeat(&mut self, from: u64, to: u64, kind: Option<&str>) {
        self.receive(&Envelope {
            from,
            to,
            message: self.last[&(from, to, kind)].clone(),
            info: SenderInfo::default(),
        });
    }

    pub(super) fn set_cut(&mut self, one: u64, other: u64, is_cut: bool) {
        for pair in [(one, other), (other, one)] {
            if is_cut {
                self.cuts.insert(pair);
            } else {
                self.cuts.remove(&pair);
            }
        }
    }

    fn take(&mut self, from: Option<u64>, to: Option<u64>) -> Vec<Envelope<Message<D>>> {
        let wanted = |one: &mut Envelope<_>| {
            from.is_none_or(|from| from == one.from) && to.is_none_or(|to| to == one.to)
        };
        self.in_flight.extract_if(.., wanted).collect()
    }

    fn receive(&mut self, envelope: &Envelope<Message<D>>) {
        let (from, to, now) = (NodeId(envelope.from), envelope.to, self.time(envelope.to));
        let Some(log) = self.members.get_mut(&to).and_then(|one| one.log.as_mut()) else {
            return;
        };
        log.on_sender(now, from, &envelope.info);
        self.show_message(format_args!("{to} ◄ {from}"), &envelope.message);
        let message = decode(encode(&envelope.message).to_bytes()).unwrap();
        self.step(to, Input::Receive { from, message });
    }

    fn send(&mut self, from: u64, to: u64, message: Message<D>) {
        let is_lost = self.cuts.contains(&(from, to));
        let sign = if is_lost { "✗" } else { "→" };
        self.show_message(format_args!("    {sign} {to}"), &message);
        for kind in [None, Some(D::kind(&message))] {
            self.last.insert((from, to, kind), message.clone());
        }
        if !is_lost {
            let mut info = SenderInfo::default();
            self.members[&from].running().describe(&mut info);
            self.in_flight.push(Envelope {
                from,
                to,
                message,
                info,
            });
        }
    }

    /// Completes the writes of one member, or of all that are not held.
    pub(super) fn sync(&mut self, only: Option<u64>) -> bool {
        let mut ids = self.ids();
        ids.retain(|id| only.map_or(!self.held.contains(id), |only| only == *id));
        ids.retain(|id| self.members[id].is_unsynced());
        for id in &ids {
            self.sync_to(*id, self.members[id].written);
        }
        !ids.is_empty()
    }

    pub(super) fn sync_to(&mut self, id: u64, upto: Mark) {
        self.member(id).sync(upto);
        self.print(format_args!("{id} synced {upto}"));
        self.step(id, Input::Durable { upto });
    }

    /// Delivers the requested snapshots.
    pub(super) fn fetch(&mut self) -> bool {
        let fetches = std::mem::take(&mut self.fetches);
        for &(id, snapshot) in &fetches {
            let state = self
                .members
                .values()
                .find_map(|one| one.find_snapshot(snapshot));
            self.member(id)
                .store_snapshot(snapshot, state.expect("it is there"));
            self.print(format_args!("{id} fetched {}", Self::end_of(snapshot)));
            self.step(id, Input::Fetched { snapshot });
        }
        !fetches.is_empty()
    }

    pub(super) fn crash(&mut self, id: u64) {
        let member = self.member(id);
        let lost = member.written.get() - member.synced.get();
        member.crash(member.synced);
        self.print(format_args!("{id} is down, {lost} records lost"));
    }

    pub(super) fn restart(&mut self, id: u64) {
        let now = self.time(id);
        self.member(id).start(now).unwrap();
        self.show_summary(id);
    }

    pub(super) fn step(&mut self, id: u64, input: Input<Message<D>>) {
        let now = self.time(id);
        for output in self.member(id).step(now, input) {
            if let Output::Fetch { snapshot, .. } = output {
                self.fetches.retain(|(member, _)| *member != id);
                self.fetches.push((id, snapshot));
            }
            match output {
                Output::Send { to, message } => self.send(id, to.get(), message),
                output => self.show_output(id, output),
            }
        }
        self.show_changes(id);
        assert_eq!(D::anomalies(self.members[&id].running()), 0);
        if let Some(snapshot) = self.member(id).take_due_snapshot() {
            self.print(format_args!(
                "{id} takes snapshot {}",
                Self::end_of(snapshot)
            ));
            let upto = Position::ZERO;
            self.step(id, Input::Compact { upto, snapshot });
        }
    }
}
