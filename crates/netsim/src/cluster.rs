//! Hosts, the members of logs on them, their disks and the network between them, in virtual time.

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
/// Connection to the clients. Two connections lead to each host, for all its logs: one for
/// entries and one for everything else.
const TO_CLIENTS: usize = usize::MAX;

pub(crate) struct Cluster<'a, L: ReplicatedLog> {
    condition: &'a Condition,
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host<L>>,
    /// Members of all logs. With one log, a member has the index of its host.
    pub(crate) members: Vec<Member<L>>,
    /// Pairs of hosts between which all messages are lost.
    pub(crate) cut: Vec<(usize, usize)>,
    /// Future events by time and, within one time, in the order in which they were added.
    agenda: BTreeMap<(Instant, u64), Task<L::Message>>,
    added: u64,
    rng: Rng,
}

pub(crate) struct Host<L: ReplicatedLog> {
    pub(crate) is_dead: bool,
    pub(crate) outbound: Link<Payload<L::Message>>,
    inbound: Option<Link<Payload<L::Message>>>,
    /// Indexes of its members, by the numbers of their logs.
    pub(crate) members: BTreeMap<usize, usize>,
    /// Last record of each member that waits for the next sync of the shared journal.
    unsynced: BTreeMap<usize, Mark>,
    is_syncing: bool,
}

/// One log on one host.
pub(crate) struct Member<L: ReplicatedLog> {
    log: usize,
    host: usize,
    pub(crate) replica: Replica<L, Writes>,
    snapshots: Snapshots,
    /// Time of the next tick on the agenda.
    wake: Option<Instant>,
}

pub(crate) enum Payload<M> {
    Message(Box<Envelope<M>>),
    Answer(Answer),
}

/// Message of a log from one host to another.
pub(crate) struct Envelope<M> {
    log: usize,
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
        marks: BTreeMap<usize, Mark>,
    },
    Wake {
        member: usize,
    },
    Client(ClientEvent),
}

pub(crate) const fn id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

pub(crate) const fn index(host: NodeId) -> usize {
    host.0 as usize - 1
}

impl<'a, L: ReplicatedLog> Cluster<'a, L> {
    /// Returns the hosts of the condition, without logs.
    pub(crate) fn new(condition: &'a Condition) -> Self {
        let host = |index| Host {
            is_dead: false,
            outbound: Link::new(condition.mbit),
            inbound: (condition.slow_mbit.map(Link::new))
                .filter(|_| index + 1 == condition.members()),
            members: BTreeMap::new(),
            unsynced: BTreeMap::new(),
            is_syncing: false,
        };
        Self {
            condition,
            now: Instant::ZERO,
            hosts: (0..condition.members()).map(host).collect(),
            members: Vec::new(),
            cut: Vec::new(),
            agenda: BTreeMap::new(),
            added: 0,
            rng: Rng::new(1),
        }
    }

    /// Starts a member of the log with this number on the host with this id, and returns its index.
    pub(crate) fn start(&mut self, log: usize, id: NodeId, replica: Replica<L, Writes>) -> usize {
        let (host, member) = (index(id), self.members.len());
        self.hosts[host].members.insert(log, member);
        self.members.push(Member {
            log,
            host,
            replica,
            snapshots: Snapshots::default(),
            wake: None,
        });
        self.turn(member, |_, _, _| {});
        member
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
                Task::Synced { host, marks } => {
                    self.hosts[host].is_syncing = false;
                    self.sync(host);
                    for (member, upto) in marks {
                        self.step(member, Event::Durable { upto });
                    }
                }
                Task::Wake { member } => {
                    let now = self.now;
                    if self.members[member].wake.take_if(|at| *at == now).is_some() {
                        self.step(member, Event::Tick);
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
        member: usize,
        feed: impl FnOnce(&mut Replica<L, Writes>, Clock, &mut Effects<L, Writes>),
    ) {
        if self.hosts[self.members[member].host].is_dead {
            return;
        }
        let wall = Timestamp::ZERO.plus_millis(1_800_000_000_000 + self.now.as_nanos() / 1_000_000);
        let (now, mut out) = (self.now, Vec::new());
        let clock = Clock { now, wall };
        let replica = &mut self.members[member].replica;
        feed(replica, clock, &mut out);
        replica.flush(clock, &mut out);
        while self.members[member].replica.apply(u64::MAX, &mut out) || !out.is_empty() {
            for effect in std::mem::take(&mut out) {
                self.perform(member, clock, effect, &mut out);
            }
        }
        let Member { replica, wake, .. } = &mut self.members[member];
        let deadline = replica.deadline().map(|at| at.max(now));
        if let Some(at) = deadline.filter(|at| wake.is_none_or(|wake| wake > *at)) {
            *wake = Some(at);
            self.add(at, Task::Wake { member });
        }
    }

    fn step(&mut self, member: usize, event: Event<L::Message>) {
        self.turn(member, |replica, clock, out| {
            replica.step(clock, event, out);
        });
    }

    fn perform(
        &mut self,
        member: usize,
        clock: Clock,
        effect: Effect<L, Writes>,
        out: &mut Effects<L, Writes>,
    ) {
        let host = self.members[member].host;
        let (ticket, bytes, error) = match effect {
            Effect::Reply { ticket, .. } => (ticket, REPLY, None),
            Effect::Read { ticket, .. } => (ticket, self.condition.value as u64, None),
            Effect::Fail { ticket, failure } => (ticket, REPLY, Some(failure)),
            Effect::Send { to, parcel } => return self.send(member, clock, to, parcel),
            Effect::Persist { mark, .. } => {
                self.hosts[host].unsynced.insert(member, mark);
                return self.sync(host);
            }
            effect => {
                let member = &mut self.members[member];
                if let Some(event) = member.snapshots.perform(effect, &mut member.replica, out) {
                    member.replica.step(clock, event, out);
                }
                return;
            }
        };
        let answer = Payload::Answer(Answer { ticket, error });
        if self.hosts[host].outbound.write(TO_CLIENTS, bytes, answer) {
            self.pump(host, false);
        }
    }

    /// Starts a sync of all records so far, unless one is under way. Later ones wait for the next.
    fn sync(&mut self, host: usize) {
        let disk = &mut self.hosts[host];
        if !disk.is_syncing && !disk.unsynced.is_empty() {
            disk.is_syncing = true;
            let marks = std::mem::take(&mut disk.unsynced);
            self.add(self.now + self.condition.sync, Task::Synced { host, marks });
        }
    }

    fn send(
        &mut self,
        sender: usize,
        clock: Clock,
        to: NodeId,
        message: ReplicaMessage<L::Message>,
    ) {
        let (member, is_bulk) = (&mut self.members[sender], message.is_bulk());
        let (log, from) = (member.log, member.host);
        let info = if is_bulk {
            SenderInfo::default()
        } else {
            member.replica.sender_info(clock, to, &message)
        };
        let bytes = FRAME_HEADER + encode_with_info(&message, &info).len() as u64;
        let (to, content) = (index(to), (message, info));
        // A connection to a host that does not answer soon stops sending.
        if self.hosts[to].is_dead || self.cut.contains(&(from.min(to), from.max(to))) {
            return;
        }
        let envelope = Box::new(Envelope {
            log,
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
        let (owner, mut left) = (&mut self.hosts[host], Vec::new());
        let inbound = owner.inbound.as_mut().filter(|_| is_inbound);
        let link = inbound.unwrap_or(&mut owner.outbound);
        if !owner.is_dead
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
        let member = self.hosts[envelope.to].members[&envelope.log];
        self.turn(member, |replica, clock, out| {
            replica.receive(clock, from, content, out);
        });
    }

    fn add(&mut self, at: Instant, task: Task<L::Message>) {
        self.added += 1;
        self.agenda.insert((at, self.added), task);
    }
}
