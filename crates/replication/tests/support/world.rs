//! Cluster with one clock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, CommandId, Input, Instant, Life, LinkEvent, Message, NodeId, Position, ReplicatedLog,
    ReplicationMode, Rng, RoleKind, SnapshotMeta, Ticket, decode, encode,
};
use quorate_replication::{Frame, Learner, LearnerConfig, LinkLimits, Linked, LinkedConfig};
use quorate_test_kit::State;

use super::kinds::Kind;
use super::member::{AnyHost, Host, Unmodelled, Wish, hashes};
use super::wires::{Meters, Wire, Wires};

type Words<K> = <<K as Kind>::Log as ReplicatedLog>::Message;

/// Scheduled event.
enum Happening {
    Arrival {
        from: u64,
        to: u64,
        frame: Bytes,
    },
    Synced {
        host: u64,
        life: Life,
    },
    Fetched {
        host: u64,
        life: Life,
        meta: SnapshotMeta,
        state: State,
    },
}

pub struct World<K: Kind> {
    pub now: Instant,
    pub rng: Rng,
    pub hosts: BTreeMap<u64, Box<dyn AnyHost<Words<K>>>>,
    pub voters: Vec<NodeId>,
    pub budget: LinkLimits,
    pub wires: Wires,
    pub meters: Meters,
    /// Duration of a sync.
    pub sync_time: BTreeMap<u64, Duration>,
    agenda: BTreeMap<(Instant, u64), Happening>,
    syncing: BTreeSet<u64>,
    next: u64,
    /// Hashes of all committed entries, by log index.
    pub ledger: Vec<u64>,
    /// Time at which each entry was first delivered on any member.
    pub chosen_at: Vec<Instant>,
    pub events: Vec<(u64, LinkEvent)>,
    pub rejected: u64,
    pub ready: Vec<(u64, Ticket, Position)>,
    pub installs: u64,
    sequence: u64,
    pub trace: Option<String>,
}

/// Composition of a cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    pub voters: u64,
    pub learners: u64,
    pub direction: ReplicationMode,
    pub budget: LinkLimits,
    pub seed: u64,
}

impl Setup {
    pub fn three(direction: ReplicationMode) -> Self {
        Self {
            voters: 3,
            learners: 0,
            direction,
            budget: LinkLimits::default(),
            seed: 1,
        }
    }
}

/// First id of learners.
pub const LEARNERS: u64 = 11;

impl<K: Kind> World<K> {
    pub fn new(setup: &Setup) -> Self {
        let voters: Vec<_> = (1..=setup.voters).map(NodeId).collect();
        let learners: Vec<_> = (LEARNERS..LEARNERS + setup.learners).map(NodeId).collect();
        let mut hosts: BTreeMap<u64, Box<dyn AnyHost<Words<K>>>> = BTreeMap::new();
        for id in voters.clone() {
            let (setup, voters, learners) = (setup.clone(), voters.clone(), learners.clone());
            let config = move |life| {
                let log = K::config(id, &voters, setup.seed);
                let mut config = LinkedConfig::new(log, id, life, &voters, setup.direction);
                config.learners.clone_from(&learners);
                config.budget = setup.budget.clone();
                config
            };
            let host = Host::<Unmodelled<Linked<K::Log>>>::new(id, config);
            hosts.insert(id.0, Box::new(host));
        }
        for id in learners.clone() {
            let (setup, voters, learners) = (setup.clone(), voters.clone(), learners.clone());
            let config = move |life| {
                let mut config = LearnerConfig::new(id, life, &voters, &learners);
                config.budget = setup.budget.clone();
                config.refresh = Duration::from_millis(100);
                config
            };
            let host = Host::<Unmodelled<Learner<K::Log>>>::new(id, config);
            hosts.insert(id.0, Box::new(host));
        }
        let mut world = Self {
            now: Instant::ZERO,
            rng: Rng::new(setup.seed),
            hosts,
            voters,
            budget: setup.budget.clone(),
            wires: Wires::new(),
            meters: Meters::new(),
            sync_time: BTreeMap::new(),
            agenda: BTreeMap::new(),
            syncing: BTreeSet::new(),
            next: 0,
            ledger: Vec::new(),
            chosen_at: Vec::new(),
            events: Vec::new(),
            rejected: 0,
            ready: Vec::new(),
            installs: 0,
            sequence: 0,
            trace: None,
        };
        world.ids().into_iter().for_each(|id| world.start(id));
        world
    }

    pub fn ids(&self) -> Vec<u64> {
        self.hosts.keys().copied().collect()
    }

    pub fn host(&self, id: u64) -> &dyn AnyHost<Words<K>> {
        &**self.hosts.get(&id).expect("a member")
    }

    pub fn start(&mut self, id: u64) {
        let now = self.now;
        self.hosts.get_mut(&id).expect("a member").start(now);
    }

    pub fn crash(&mut self, id: u64) {
        self.hosts.get_mut(&id).expect("a member").crash();
        self.syncing.remove(&id);
    }

    /// Returns a leader. If two members believe to lead, returns that of the newest epoch.
    pub fn leader(&self) -> Option<u64> {
        let up = self.hosts.iter().filter(|(_, host)| host.is_up());
        let leads = up.filter(|(_, host)| host.status().role == RoleKind::Leader);
        leads
            .max_by_key(|(_, host)| host.status().epoch)
            .map(|(id, _)| *id)
    }

    /// Runs until there is a leader that can commit.
    pub fn elect(&mut self) -> u64 {
        for _ in 0..200 {
            self.run(Duration::from_millis(50));
            if let Some(leader) = self.leader() {
                self.run(Duration::from_millis(50));
                return leader;
            }
        }
        panic!("nobody leads");
    }

    /// Returns two followers.
    pub fn followers(&self, leader: u64) -> Vec<u64> {
        let voters = self.voters.iter().map(|id| id.0);
        voters.filter(|id| *id != leader).collect()
    }

    /// Proposes one command of `bytes` bytes at `id`.
    pub fn propose(&mut self, id: u64, bytes: usize) {
        self.sequence += 1;
        let label = CommandId {
            origin: NodeId(id),
            life: Life(1),
            sequence: self.sequence,
            ..CommandId::default()
        };
        let mut body = vec![0; bytes];
        for word in body.chunks_mut(8) {
            let random = self.rng.next().to_le_bytes();
            word.copy_from_slice(&random[..word.len()]);
        }
        let batch = Batch::one(label, body.into());
        let ticket = Ticket(self.sequence);
        self.step(id, Input::Propose { ticket, batch });
    }

    pub fn direct(&mut self, id: u64, peer: Option<u64>, direction: ReplicationMode) {
        let peer = peer.map(NodeId);
        self.step(id, Input::Direct { peer, direction });
    }

    /// Takes a snapshot at a member, and compacts the entries that the previous one covers.
    pub fn compact(&mut self, id: u64) {
        let host = self.hosts.get_mut(&id).expect("a member");
        if let Some((upto, snapshot)) = host.snapshot() {
            self.step(id, Input::Compact { upto, snapshot });
        }
    }

    pub fn step(&mut self, id: u64, input: Input<Frame<Words<K>>>) {
        let host = self.hosts.get_mut(&id).expect("a member");
        if !host.is_up() {
            return;
        }
        let mut wishes = Vec::new();
        host.step(self.now, input, &mut wishes);
        for link in host.links() {
            // A member never holds more for a peer than its limits and one message.
            let most = self.budget.held_max() + (256 << 10);
            assert!(
                link.flying <= most,
                "{id} holds {} for {}",
                link.flying,
                link.peer
            );
        }
        for wish in wishes {
            self.on_wish(id, wish);
        }
    }

    fn on_wish(&mut self, id: u64, wish: Wish<Words<K>>) {
        match wish {
            Wish::Send(to, frame) => self.send(id, to.0, &frame),
            Wish::Wrote(record) => {
                self.say(format!("  {id} persist {record}"));
                if self.syncing.insert(id) {
                    let time = self.sync_time.get(&id).copied();
                    let life = self.host(id).life();
                    let due = self.now + time.unwrap_or(Duration::from_micros(100));
                    self.plan(due, Happening::Synced { host: id, life });
                }
            }
            Wish::Commit(run) => {
                self.say(format!("  {id} commit {}..{}", run.first, run.last()));
                for (offset, hash) in hashes(&run.batch).into_iter().enumerate() {
                    let index = run.first.0 as usize - 1 + offset;
                    if index == self.ledger.len() {
                        self.ledger.push(hash);
                        self.chosen_at.push(self.now);
                    }
                    assert_eq!(self.ledger[index], hash, "{id} at position {}", index + 1);
                }
            }
            Wish::Fetch(from, meta) => self.fetch(id, from.0, meta),
            Wish::Installed(meta) => {
                self.installs += 1;
                self.say(format!("  {id} install {}", meta.position));
            }
            Wish::Rejected(ticket) => {
                self.rejected += 1;
                self.say(format!("  {id} reject {ticket}"));
            }
            Wish::Ready(ticket, at) => {
                self.say(format!("  {id} read {ticket} ready at {at}"));
                self.ready.push((id, ticket, at));
            }
            Wish::Link(event) => {
                self.say(format!("  {id} link {event}"));
                self.events.push((id, event));
            }
        }
    }

    fn send(&mut self, from: u64, to: u64, frame: &Frame<Words<K>>) {
        let bytes = encode(frame).to_bytes();
        let meter = self.meters.entry((from, to)).or_default();
        meter.frames += 1;
        meter.bytes += bytes.len() as u64;
        if self.trace.is_some() {
            self.say(format!("  {from}>{to} {frame}"));
        }
        let wire = self.wires.entry((from, to)).or_default();
        let times = wire.carry(self.now, frame.is_bulk(), bytes.len() as u64, &mut self.rng);
        for at in times {
            let frame = bytes.clone();
            self.plan(at, Happening::Arrival { from, to, frame });
        }
    }

    fn fetch(&mut self, id: u64, from: u64, meta: SnapshotMeta) {
        self.say(format!("  {id} fetch {} from {from}", meta.position));
        let reachable = !self.wires.get(&(from, id)).is_some_and(|wire| wire.cut);
        let Some(state) = self.host(from).find(meta).filter(|_| reachable) else {
            return;
        };
        let life = self.host(id).life();
        let due = self.now + Duration::from_millis(20);
        let host = id;
        self.plan(
            due,
            Happening::Fetched {
                host,
                life,
                meta,
                state,
            },
        );
    }

    fn plan(&mut self, at: Instant, happening: Happening) {
        self.next += 1;
        self.agenda.insert((at, self.next), happening);
    }

    /// Lets time pass.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.turn(end) {}
        self.now = end;
    }

    /// Returns the next event until `end`, if any.
    pub fn turn(&mut self, end: Instant) -> bool {
        let hosts = self.hosts.iter();
        let due = hosts.filter_map(|(id, host)| host.deadline().map(|at| (at, *id)));
        let tick = due.min();
        let event = self.agenda.keys().next().copied();
        let tick_first = match (tick, event) {
            (Some((at, _)), Some((event, _))) => at <= event,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if let Some((at, id)) = tick.filter(|(at, _)| tick_first && *at <= end) {
            self.now = self.now.max(at);
            self.step(id, Input::Tick);
            return true;
        }
        match event.filter(|(at, _)| !tick_first && *at <= end) {
            Some(key) => {
                self.now = self.now.max(key.0);
                let happening = self.agenda.remove(&key).expect("just seen");
                self.happen(happening);
                true
            }
            None => false,
        }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Arrival { from, to, frame } => {
                let message = decode(frame).expect("what is sent is understood");
                let from = NodeId(from);
                self.step(to, Input::Receive { from, message });
            }
            Happening::Synced { host, life } if self.host(host).life() == life => {
                self.syncing.remove(&host);
                let member = self.hosts.get_mut(&host).expect("a member");
                let upto = member.sync();
                self.step(host, Input::Durable { upto });
            }
            Happening::Fetched {
                host,
                life,
                meta,
                state,
            } if self.host(host).life() == life => {
                let member = self.hosts.get_mut(&host).expect("a member");
                if member.is_up() {
                    if member.find(meta).is_none() {
                        member.store(meta, state);
                    }
                    self.step(host, Input::Fetched { snapshot: meta });
                }
            }
            Happening::Synced { .. } | Happening::Fetched { .. } => {}
        }
    }

    pub fn say(&mut self, line: impl std::fmt::Display) {
        if let Some(trace) = &mut self.trace {
            writeln!(trace, "{line}").expect("a string takes all");
        }
    }

    /// Changes both directions between two members.
    pub fn wire(&mut self, a: u64, b: u64, change: impl Fn(&mut Wire)) {
        for pair in [(a, b), (b, a)] {
            change(self.wires.entry(pair).or_default());
        }
    }

    /// Changes all directions.
    pub fn every_wire(&mut self, change: impl Fn(&mut Wire)) {
        let ids = self.ids();
        for a in &ids {
            for b in ids.iter().filter(|b| a != *b) {
                change(self.wires.entry((*a, *b)).or_default());
            }
        }
    }

    /// Checks that every member has all committed entries, and the same ones.
    pub fn assert_equal(&self) {
        let last = Position(self.ledger.len() as u64);
        let first = self.host(1).digest();
        for (id, host) in &self.hosts {
            assert_eq!(host.status().committed, last, "{id} has caught up");
            assert_eq!(host.digest(), first, "{id} has the same");
        }
    }

    /// Returns the bytes that a member has sent to all others.
    pub fn outgoing(&self, id: u64) -> u64 {
        let own = self.meters.iter().filter(|((from, _), _)| *from == id);
        own.map(|(_, traffic)| traffic.bytes).sum()
    }

    pub fn link(&self, id: u64, peer: u64) -> quorate_core::LinkStatus {
        let links = self.host(id).links();
        let found = links.into_iter().find(|link| link.peer == NodeId(peer));
        found.expect("a peer")
    }
}
