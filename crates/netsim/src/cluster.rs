//! Members, their disks and the network between them, in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    Clock, Effect, Effects, Event, Instant, Mark, NodeId, Replica, ReplicaMessage, ReplicatedLog,
    RequestError, Rng, SenderInfo, Ticket, Timestamp, encode_with_info,
};
use quorate_netsim::Condition;

use crate::link::Link;
use crate::machine::Writes;
use crate::snapshots::Snapshots;

/// Header that the transport puts before each message, in bytes.
const FRAME_HEADER: u64 = 16;
/// Size of the reply to a write, in bytes.
const REPLY: u64 = 5;
/// Connection to the clients. Two connections lead to each member: one for entries and one for everything else.
const TO_CLIENTS: usize = usize::MAX;

pub(crate) struct Cluster<'a, L: ReplicatedLog> {
    condition: &'a Condition,
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host<L>>,
    /// Pairs of members between which all messages are lost.
    pub(crate) cut: Vec<(usize, usize)>,
    /// Future events by time and, within one time, in the order in which they were added.
    agenda: BTreeMap<(Instant, u64), Task<L::Message>>,
    added: u64,
    rng: Rng,
}

pub(crate) struct Host<L: ReplicatedLog> {
    pub(crate) replica: Replica<L, Writes>,
    pub(crate) is_dead: bool,
    pub(crate) outbound: Link<Payload<L::Message>>,
    inbound: Option<Link<Payload<L::Message>>>,
    snapshots: Snapshots,
    /// Last record that the log has written.
    written: Mark,
    is_syncing: bool,
    /// Time of the next tick on the agenda.
    wake: Option<Instant>,
}

pub(crate) enum Payload<M> {
    Message(Box<Envelope<M>>),
    Answer(Answer),
}

pub(crate) struct Envelope<M> {
    from: usize,
    to: usize,
    bytes: u64,
    content: (ReplicaMessage<M>, SenderInfo),
}

/// Answer to a client's request.
pub(crate) struct Answer {
    pub(crate) ticket: Ticket,
    pub(crate) error: Option<RequestError>,
}

/// Event for the clients.
pub(crate) enum ClientEvent {
    Answered(Answer),
    /// This client sends its next request.
    Ready(usize),
}

enum Task<M> {
    /// The queue of a link has room again.
    Pump {
        host: usize,
        is_inbound: bool,
    },
    /// A message reaches the inbound link of its receiver.
    Arrive(Box<Envelope<M>>),
    Deliver(Box<Envelope<M>>),
    Synced {
        host: usize,
        upto: Mark,
    },
    Wake {
        host: usize,
    },
    Client(ClientEvent),
}

pub(crate) const fn id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

impl<'a, L: ReplicatedLog> Cluster<'a, L> {
    pub(crate) fn new(condition: &'a Condition, replicas: Vec<Replica<L, Writes>>) -> Self {
        let host = |(index, replica)| Host {
            replica,
            is_dead: false,
            outbound: Link::new(condition.mbit),
            inbound: (condition.slow_mbit.map(Link::new))
                .filter(|_| index + 1 == condition.members()),
            snapshots: Snapshots::default(),
            written: Mark::ZERO,
            is_syncing: false,
            wake: None,
        };
        let mut cluster = Self {
            condition,
            now: Instant::ZERO,
            hosts: replicas.into_iter().enumerate().map(host).collect(),
            cut: Vec::new(),
            agenda: BTreeMap::new(),
            added: 0,
            rng: Rng::new(1),
        };
        for host in 0..condition.members() {
            cluster.turn(host, |_, _, _| {});
        }
        cluster
    }

    pub(crate) fn wake_client(&mut self, at: Instant, client: usize) {
        self.add(at, Task::Client(ClientEvent::Ready(client)));
    }

    /// Runs until there is an event for the clients. Returns `None` if there is none until `end`.
    pub(crate) fn next(&mut self, end: Instant) -> Option<ClientEvent> {
        while let Some(entry) = self.agenda.first_entry().filter(|one| one.key().0 <= end) {
            self.now = entry.key().0;
            match entry.remove() {
                Task::Client(event) => return Some(event),
                Task::Pump { host, is_inbound } => self.pump(host, is_inbound),
                Task::Arrive(envelope) => self.on_arrival(envelope),
                Task::Deliver(envelope) => self.deliver(*envelope),
                Task::Synced { host, upto } => {
                    self.hosts[host].is_syncing = false;
                    if self.hosts[host].written > upto {
                        self.sync(host);
                    }
                    self.step(host, Event::Durable { upto });
                }
                Task::Wake { host } => {
                    let now = self.now;
                    if self.hosts[host].wake.take_if(|at| *at == now).is_some() {
                        self.step(host, Event::Tick);
                    }
                }
            }
        }
        self.now = self.now.max(end);
        None
    }

    /// Runs one iteration of a member's event loop, with the input that `feed` gives it.
    pub(crate) fn turn(
        &mut self,
        host: usize,
        feed: impl FnOnce(&mut Replica<L, Writes>, Clock, &mut Effects<L, Writes>),
    ) {
        if self.hosts[host].is_dead {
            return;
        }
        let wall = Timestamp::ZERO.plus_millis(1_800_000_000_000 + self.now.as_nanos() / 1_000_000);
        let (now, mut out) = (self.now, Vec::new());
        let clock = Clock { now, wall };
        let replica = &mut self.hosts[host].replica;
        feed(replica, clock, &mut out);
        replica.flush(clock, &mut out);
        while self.hosts[host].replica.apply(u64::MAX, &mut out) || !out.is_empty() {
            for effect in std::mem::take(&mut out) {
                self.perform(host, clock, effect, &mut out);
            }
        }
        let member = &mut self.hosts[host];
        let deadline = member.replica.deadline().map(|at| at.max(now));
        if let Some(at) = deadline.filter(|at| member.wake.is_none_or(|wake| wake > *at)) {
            member.wake = Some(at);
            self.add(at, Task::Wake { host });
        }
    }

    fn step(&mut self, host: usize, event: Event<L::Message>) {
        self.turn(host, |replica, clock, out| replica.step(clock, event, out));
    }

    fn perform(
        &mut self,
        host: usize,
        clock: Clock,
        effect: Effect<L, Writes>,
        out: &mut Effects<L, Writes>,
    ) {
        let member = &mut self.hosts[host];
        let (ticket, bytes, error) = match effect {
            Effect::Reply { ticket, .. } => (ticket, REPLY, None),
            Effect::Read { ticket, .. } => (ticket, self.condition.value as u64, None),
            Effect::Fail { ticket, failure } => (ticket, REPLY, Some(failure)),
            Effect::Send { to, parcel } => return self.send(host, clock, to, parcel),
            Effect::Persist { mark, .. } => {
                member.written = mark;
                if !member.is_syncing {
                    self.sync(host);
                }
                return;
            }
            effect => {
                if let Some(event) = member.snapshots.perform(effect, &mut member.replica, out) {
                    member.replica.step(clock, event, out);
                }
                return;
            }
        };
        let answer = Payload::Answer(Answer { ticket, error });
        if member.outbound.write(TO_CLIENTS, bytes, answer) {
            self.pump(host, false);
        }
    }

    /// Starts a sync of all records so far. Later ones wait for the next.
    fn sync(&mut self, host: usize) {
        let member = &mut self.hosts[host];
        member.is_syncing = true;
        let upto = member.written;
        self.add(self.now + self.condition.sync, Task::Synced { host, upto });
    }

    fn send(&mut self, from: usize, clock: Clock, to: NodeId, message: ReplicaMessage<L::Message>) {
        let (member, is_bulk) = (&mut self.hosts[from], message.is_bulk());
        let info = if is_bulk {
            SenderInfo::default()
        } else {
            member.replica.sender_info(clock, to, &message)
        };
        let bytes = FRAME_HEADER + encode_with_info(&message, &info).len() as u64;
        let (to, content) = (to.0 as usize - 1, (message, info));
        // A connection to a host that does not answer soon stops sending.
        if self.hosts[to].is_dead || self.cut.contains(&(from.min(to), from.max(to))) {
            return;
        }
        let envelope = Box::new(Envelope {
            from,
            to,
            bytes,
            content,
        });
        let (link, connection) = (
            &mut self.hosts[from].outbound,
            2 * to + usize::from(is_bulk),
        );
        if link.write(connection, bytes, Payload::Message(envelope)) {
            self.pump(from, false);
        }
    }

    fn pump(&mut self, host: usize, is_inbound: bool) {
        let (member, mut left) = (&mut self.hosts[host], Vec::new());
        let inbound = member.inbound.as_mut().filter(|_| is_inbound);
        let link = inbound.unwrap_or(&mut member.outbound);
        if !member.is_dead
            && let Some(at) = link.pump(self.now, &mut left)
        {
            self.add(at, Task::Pump { host, is_inbound });
        }
        for (at, payload) in left {
            match payload {
                Payload::Answer(answer) => {
                    self.add(at, Task::Client(ClientEvent::Answered(answer)));
                }
                Payload::Message(envelope) if is_inbound => self.add(at, Task::Deliver(envelope)),
                Payload::Message(envelope) => {
                    let delay: Duration = self.condition.round_trips[host][envelope.to] / 2;
                    self.add(at + delay, Task::Arrive(envelope));
                }
            }
        }
    }

    fn on_arrival(&mut self, envelope: Box<Envelope<L::Message>>) {
        let (from, to, bytes) = (envelope.from, envelope.to, envelope.bytes);
        if self.rng.one_in(self.condition.loss) {
            return;
        }
        let Some(link) = &mut self.hosts[to].inbound else {
            return self.deliver(*envelope);
        };
        let connection = 2 * from + usize::from(envelope.content.0.is_bulk());
        if link.write(connection, bytes, Payload::Message(envelope)) {
            self.pump(to, true);
        }
    }

    fn deliver(&mut self, envelope: Envelope<L::Message>) {
        let (from, content) = (id(envelope.from), envelope.content);
        self.turn(envelope.to, |replica, clock, out| {
            replica.receive(clock, from, content, out);
        });
    }

    fn add(&mut self, at: Instant, task: Task<L::Message>) {
        self.added += 1;
        self.agenda.insert((at, self.added), task);
    }
}
