//! Hosts, the members of logs on them, their disks and the network between them, in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{
    Instant, Mark, NodeId, ReplicatedLog, RequestError, Rng, SenderInfo, Ticket, Timestamp,
};
use quorate_engine::Request;
use quorate_replica::{Clock, ReplicaMessage};

use crate::condition::{Condition, PAYLOAD};
use crate::link::Link;
use crate::member::{Member, Output};
use crate::stream::Stream;

/// Header that the transport puts before each message, in bytes.
const FRAME_HEADER: u64 = 16;
/// Size of the reply to a write, in bytes.
const REPLY: u64 = 5;
/// Connection to the clients. Two connections lead to each host, for all its logs: one for
/// entries and one for everything else.
const TO_CLIENTS: usize = usize::MAX;

pub(crate) struct Cluster<L: ReplicatedLog> {
    /// The network. Its round trips may change at any time.
    pub(crate) condition: Condition,
    pub(crate) now: Instant,
    pub(crate) hosts: Vec<Host<L>>,
    /// Members of all logs. With one log, a member has the index of its host.
    pub(crate) members: Vec<Member<L>>,
    /// Log, host and timer of each member.
    places: Vec<Place>,
    /// Pairs of hosts between which all messages are lost, the lower index first.
    cut: Vec<(usize, usize)>,
    pub(crate) work: Work,
    /// Messages by sender and receiver.
    pub(crate) traffic: Vec<Vec<Traffic>>,
    /// Future events by time and, within one time, in the order in which they were added.
    agenda: BTreeMap<(Instant, u64), Task<L::Message>>,
    added: u64,
    rng: Rng,
}

/// Work of all hosts together.
#[derive(Clone, Copy, Default)]
pub(crate) struct Work {
    /// Messages between members, lost ones included.
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) syncs: u64,
}

/// Numbers of messages that have left one host for another.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// Those with entries or parts of snapshots.
    pub(crate) entries: u64,
    /// All others: heartbeats, votes and acknowledgements.
    pub(crate) control: u64,
}

pub(crate) struct Host<L: ReplicatedLog> {
    pub(crate) is_dead: bool,
    pub(crate) outbound: Link<Payload<L::Message>>,
    /// Limits of what it receives: from one sender, or with `None` from all others together.
    inbound: BTreeMap<Option<usize>, Link<Payload<L::Message>>>,
    /// Connections that lead to it and lose packets, by their numbers.
    streams: BTreeMap<usize, Stream<Box<Envelope<L::Message>>>>,
    /// Indexes of its members, by the numbers of their logs.
    pub(crate) members: BTreeMap<usize, usize>,
    /// Last record of each member that waits for the next sync of the shared journal.
    unsynced: BTreeMap<usize, Mark>,
    is_syncing: bool,
}

#[derive(Clone, Copy)]
struct Place {
    log: usize,
    host: usize,
    /// Time of the next wake-up on the agenda.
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

/// One of the links of a host.
#[derive(Clone, Copy)]
enum Side {
    Outbound,
    /// The key is that of [`Host::inbound`].
    Inbound(Option<usize>),
}

enum Task<M> {
    /// The queue of a link has room again.
    Pump {
        host: usize,
        side: Side,
    },
    /// A message reaches the inbound link of its receiver.
    Arrive(Box<Envelope<M>>),
    /// A repeated packet may be due on a connection that leads to a host.
    Repeat {
        host: usize,
        connection: usize,
    },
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

impl<L: ReplicatedLog> Cluster<L> {
    /// Returns the hosts of the condition, without logs.
    pub(crate) fn new(condition: &Condition) -> Self {
        let link = |mbit| Link::new(mbit, condition.seed);
        let count = condition.members();
        let slow = |index| condition.slow_mbit.filter(|_| index + 1 == count);
        let host = |index| Host {
            is_dead: false,
            outbound: link(condition.mbit),
            inbound: slow(index)
                .into_iter()
                .map(|mbit| (None, link(mbit)))
                .collect(),
            streams: BTreeMap::new(),
            members: BTreeMap::new(),
            unsynced: BTreeMap::new(),
            is_syncing: false,
        };
        Self {
            condition: condition.clone(),
            now: Instant::ZERO,
            hosts: (0..count).map(host).collect(),
            members: Vec::new(),
            places: Vec::new(),
            cut: Vec::new(),
            work: Work::default(),
            traffic: vec![vec![Traffic::default(); count]; count],
            agenda: BTreeMap::new(),
            added: 0,
            rng: Rng::new(2 * condition.seed + 1),
        }
    }

    /// Starts a member of the log with this number on the host with this id, and returns its index.
    pub(crate) fn start(&mut self, log: usize, id: NodeId, started: Member<L>) -> usize {
        let (host, member) = (index(id), self.members.len());
        self.hosts[host].members.insert(log, member);
        self.members.push(started);
        let wake = None;
        self.places.push(Place { log, host, wake });
        self.run(member);
        member
    }

    /// Ends all members of a host. Messages that have not left it are lost.
    pub(crate) fn kill(&mut self, host: usize) {
        let host = &mut self.hosts[host];
        host.is_dead = true;
        host.streams.clear();
        for link in host.inbound.values_mut().chain([&mut host.outbound]) {
            link.close(|_| true);
        }
    }

    /// Replaces a member that is alone on a dead host by its next start.
    pub(crate) fn restart(&mut self, member: usize, started: Member<L>) {
        self.hosts[self.places[member].host].is_dead = false;
        self.members[member] = started;
        self.run(member);
    }

    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cut.contains(&(a.min(b), a.max(b)))
    }

    /// Returns `host`, and the living hosts to which a path of sound links leads from it.
    pub(crate) fn connected_to(&self, host: usize) -> Vec<usize> {
        let mut found = vec![host];
        let is_new_neighbour = |found: &[usize], other: usize| {
            !found.contains(&other)
                && !self.hosts[other].is_dead
                && found.iter().any(|known| !self.is_cut(*known, other))
        };
        while let Some(next) = (0..self.hosts.len()).find(|other| is_new_neighbour(&found, *other))
        {
            found.push(next);
        }
        found
    }

    /// Cuts or mends the link between two hosts. A cut also loses the messages that wait for it.
    pub(crate) fn set_cut(&mut self, a: usize, b: usize, is_cut: bool) {
        let pair = (a.min(b), a.max(b));
        self.cut.retain(|other| *other != pair);
        if !is_cut {
            return;
        }
        self.cut.push(pair);
        for (host, peer) in [(a, b), (b, a)] {
            let host = &mut self.hosts[host];
            host.streams.retain(|connection, _| connection / 2 != peer);
            for link in host.inbound.values_mut().chain([&mut host.outbound]) {
                link.close(|connection| connection / 2 == peer);
            }
        }
    }

    /// Limits each direction between two hosts to a rate in Mbit/s, or lifts that limit.
    pub(crate) fn set_rate(&mut self, a: usize, b: usize, mbit: Option<u64>) {
        for (host, peer) in [(a, b), (b, a)] {
            let inbound = &mut self.hosts[host].inbound;
            match (inbound.get_mut(&Some(peer)), mbit) {
                // The link stays, because messages may wait in it.
                (Some(link), _) => link.set_rate(mbit.unwrap_or(self.condition.mbit)),
                (None, Some(mbit)) => {
                    inbound.insert(Some(peer), Link::new(mbit, self.condition.seed));
                }
                (None, None) => {}
            }
        }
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
                Task::Pump { host, side } => self.pump(host, side),
                Task::Arrive(envelope) => self.on_arrival(envelope),
                Task::Repeat { host, connection } => self.release(host, connection),
                Task::Deliver(envelope) => self.deliver(*envelope),
                Task::Synced { host, marks } => {
                    self.hosts[host].is_syncing = false;
                    self.sync(host);
                    for (member, upto) in marks {
                        self.members[member].inputs.durable = Some(upto);
                        self.run(member);
                    }
                }
                Task::Wake { member } => {
                    let now = self.now;
                    if self.places[member].wake.take_if(|at| *at == now).is_some() {
                        self.run(member);
                    }
                }
            }
        }
        self.now = self.now.max(end);
        None
    }

    /// Passes the request of a client or an operator to a member.
    pub(crate) fn request(&mut self, member: usize, request: Request) {
        self.members[member].inputs.requests.push(request);
        self.run(member);
    }

    /// Runs a member on its inputs, and passes its outputs to the links and the disk.
    fn run(&mut self, member: usize) {
        let (now, Place { log, host, .. }) = (self.now, self.places[member]);
        if self.hosts[host].is_dead {
            return;
        }
        let wall = Timestamp::ZERO.plus_millis(1_800_000_000_000 + now.as_nanos() / 1_000_000);
        for output in self.members[member].run(Clock { now, wall }) {
            match output {
                Output::Message { to, content, bytes } => self.send(Envelope {
                    log,
                    from: host,
                    to: index(to),
                    bytes: FRAME_HEADER + bytes,
                    content,
                }),
                Output::Reply(ticket, error) => self.answer(host, REPLY, Answer { ticket, error }),
                Output::Value(ticket) => {
                    let error = None;
                    self.answer(host, self.condition.value as u64, Answer { ticket, error });
                }
                Output::Written(mark) => {
                    self.hosts[host].unsynced.insert(member, mark);
                    self.sync(host);
                }
            }
        }
        let wake = &mut self.places[member].wake;
        let deadline = self.members[member].wake_at().map(|at| at.max(now));
        if let Some(at) = deadline.filter(|at| wake.is_none_or(|wake| wake > *at)) {
            *wake = Some(at);
            self.add(at, Task::Wake { member });
        }
    }

    fn answer(&mut self, host: usize, bytes: u64, answer: Answer) {
        if self.hosts[host]
            .outbound
            .write(TO_CLIENTS, bytes, Payload::Answer(answer))
        {
            self.pump(host, Side::Outbound);
        }
    }

    /// Starts a sync of all records so far, unless one is under way. Later ones wait for the next.
    fn sync(&mut self, host: usize) {
        let disk = &mut self.hosts[host];
        if !disk.is_syncing && !disk.unsynced.is_empty() {
            disk.is_syncing = true;
            self.work.syncs += 1;
            let marks = std::mem::take(&mut disk.unsynced);
            self.add(self.now + self.condition.sync, Task::Synced { host, marks });
        }
    }

    fn send(&mut self, envelope: Envelope<L::Message>) {
        let (from, to, bytes) = (envelope.from, envelope.to, envelope.bytes);
        // A connection to a host that does not answer soon stops sending.
        if self.hosts[to].is_dead || self.is_cut(from, to) {
            return;
        }
        self.work.messages += 1;
        self.work.bytes += bytes;
        let connection = 2 * to + usize::from(envelope.content.0.is_bulk());
        let payload = Payload::Message(Box::new(envelope));
        if self.hosts[from].outbound.write(connection, bytes, payload) {
            self.pump(from, Side::Outbound);
        }
    }

    fn pump(&mut self, host: usize, side: Side) {
        let (owner, mut left) = (&mut self.hosts[host], Vec::new());
        let link = match side {
            Side::Outbound => &mut owner.outbound,
            Side::Inbound(key) => owner.inbound.get_mut(&key).expect("no link is removed"),
        };
        let is_inbound = matches!(side, Side::Inbound(_));
        if !owner.is_dead
            && let Some(at) = link.pump(self.now, &mut left)
        {
            self.add(at, Task::Pump { host, side });
        }
        for (at, payload) in left {
            match payload {
                Payload::Answer(answer) => {
                    self.add(at, Task::Client(ClientEvent::Answered(answer)));
                }
                Payload::Message(envelope) if is_inbound => self.add(at, Task::Deliver(envelope)),
                Payload::Message(envelope) => {
                    let traffic = &mut self.traffic[host][envelope.to];
                    if envelope.content.0.is_bulk() {
                        traffic.entries += 1;
                    } else {
                        traffic.control += 1;
                    }
                    let delay: Duration = self.condition.round_trips[host][envelope.to] / 2;
                    self.add(at + delay, Task::Arrive(envelope));
                }
            }
        }
    }

    fn on_arrival(&mut self, envelope: Box<Envelope<L::Message>>) {
        let (from, to) = (envelope.from, envelope.to);
        let packet_loss = self.condition.packet_loss;
        if self.rng.one_in(self.condition.message_loss) || self.hosts[to].is_dead {
            return;
        }
        if packet_loss == 0 {
            return self.receive(envelope);
        }
        let packets = 0..envelope.bytes.div_ceil(PAYLOAD);
        let lost: Vec<_> = packets.map(|_| self.rng.one_in(packet_loss)).collect();
        let connection = 2 * from + usize::from(envelope.content.0.is_bulk());
        let stream = self.hosts[to].streams.entry(connection);
        let stream = stream.or_insert_with(Stream::new);
        stream.receive(
            self.now,
            self.condition.round_trips[from][to],
            envelope,
            &lost,
        );
        self.release(to, connection);
    }

    /// Passes on the messages of a connection that no lost packet holds up any more.
    fn release(&mut self, host: usize, connection: usize) {
        let Some(stream) = self.hosts[host].streams.get_mut(&connection) else {
            return;
        };
        let round_trip = self.condition.round_trips[connection / 2][host];
        let is_lost = || self.rng.one_in(self.condition.packet_loss);
        let released = stream.release(self.now, round_trip, is_lost);
        if let Some(at) = stream.new_deadline() {
            self.add(at, Task::Repeat { host, connection });
        }
        for envelope in released {
            self.receive(envelope);
        }
    }

    /// Passes a message through the inbound link of its receiver, if that is limited.
    fn receive(&mut self, envelope: Box<Envelope<L::Message>>) {
        let (from, to, bytes) = (envelope.from, envelope.to, envelope.bytes);
        let inbound = &mut self.hosts[to].inbound;
        let key = inbound.contains_key(&Some(from)).then_some(from);
        let Some(link) = inbound.get_mut(&key) else {
            return self.deliver(*envelope);
        };
        let connection = 2 * from + usize::from(envelope.content.0.is_bulk());
        if link.write(connection, bytes, Payload::Message(envelope)) {
            self.pump(to, Side::Inbound(key));
        }
    }

    fn deliver(&mut self, envelope: Envelope<L::Message>) {
        let member = self.hosts[envelope.to].members[&envelope.log];
        let inputs = &mut self.members[member].inputs;
        let lane = if envelope.content.0.is_bulk() {
            &mut inputs.entries
        } else {
            &mut inputs.control
        };
        lane.push((id(envelope.from), envelope.content));
        self.run(member);
    }

    fn add(&mut self, at: Instant, task: Task<L::Message>) {
        self.added += 1;
        self.agenda.insert((at, self.added), task);
    }
}
