//! Three engines with the heartbeats of their hosts, on links whose messages a test can count and lose.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ByteBudget, Durability, Instant, Life, MalformedSnapshot, Mark, NodeId,
    PersistedState, ReplicatedLog, RoleKind, StateMachine, Ticket, Timestamp,
};
use quorate_engine::{
    Answer, Driver, Engine, EngineConfig, HostHeartbeats, Inputs, Io, Notice, Outgoing, Pressure,
    Request, Settings, Shares, SnapshotTask, WriteKind,
};
use quorate_journal::JournalRecord;
use quorate_replica::{Clock, HostContact, Replica, ReplicaConfig, Restored};
use quorate_switch::{SwitchableConfig, SwitchableLog};

pub(super) const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Counts its commands. Each sets something that expires after as many seconds as it has bytes.
#[derive(Default)]
pub(super) struct Counter {
    pub(super) count: u64,
    pub(super) expiry: Option<Timestamp>,
}

impl StateMachine for Counter {
    type Reply = ();
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) {
        self.count += 1;
        self.expiry = Some(at.time.plus_millis(1000 * command.len() as u64));
    }

    fn adds_data(&self, _: &[u8]) -> bool {
        true
    }

    fn advance(&mut self, time: Timestamp) {
        self.expiry.take_if(|expiry| *expiry <= time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.expiry
    }

    fn snapshot(&self) -> Option<Bytes> {
        None
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self::default())
    }

    fn digest(&self) -> u64 {
        self.count
    }

    fn digest_version(&self) -> Option<u16> {
        Some(1)
    }
}

#[derive(Default)]
pub(super) struct Outside {
    now: Instant,
    heartbeats: HostHeartbeats<()>,
    sent: Vec<(NodeId, Bytes)>,
    /// Number of the requests that have succeeded.
    pub(super) answers: usize,
    pub(super) is_disk_full: bool,
    is_crowded: bool,
}

impl Io for Outside {
    fn clock(&self) -> Clock {
        Clock {
            now: self.now,
            wall: Timestamp(1_000_000 + self.now.as_nanos() / 1_000_000),
        }
    }

    fn append(&mut self, _: &mut Vec<JournalRecord>) {
        unreachable!("the records stay in memory");
    }

    fn reclaim(&mut self, _: Mark) {}

    fn spare_bytes(&self) -> Option<u64> {
        (!self.is_disk_full).then_some(u64::MAX)
    }

    fn send(&mut self, message: Outgoing<'_>) {
        self.sent.push((message.to, message.encode().to_bytes()));
    }

    fn is_alone(&self) -> bool {
        !self.is_crowded
    }

    fn vouch(&mut self, now: Instant, peer: NodeId, interval: Duration) {
        self.heartbeats.vouch(now, peer, interval);
    }

    fn contact(&mut self, now: Instant, peer: NodeId) -> Option<HostContact> {
        self.heartbeats.contact(now, peer)
    }

    fn pressure(&mut self, held_bytes: u64) -> Pressure {
        Pressure::of(held_bytes, (held_bytes, 1), 1 << 30)
    }
}

impl Driver<SwitchableLog, Counter> for Outside {
    type Request = Request;

    fn io(&mut self) -> &mut dyn Io {
        self
    }

    fn accept(
        &mut self,
        request: Request,
        _: Clock,
        _: &mut Replica<SwitchableLog, Counter>,
    ) -> Option<Request> {
        Some(request)
    }

    fn answer(&mut self, _: Ticket, answer: Answer<'_, Counter>) {
        self.answers += usize::from(!matches!(answer, Answer::Failed(_)));
    }

    fn queue_snapshot_task(&mut self, _: SnapshotTask<Option<Bytes>>) -> bool {
        true
    }
}

pub(super) struct Host {
    engine: Engine<SwitchableLog, Counter>,
    inputs: Inputs<<SwitchableLog as ReplicatedLog>::Message, Counter>,
    pub(super) outside: Outside,
    /// Start number of its process.
    pub(super) run: Life,
    /// `true` while its copy takes no turns.
    pub(super) hangs: bool,
}

/// Settings of a test.
#[derive(Clone, Copy, Default)]
pub(super) struct Setup {
    pub(super) has_leases: bool,
    /// `true` if other logs are busy on all hosts.
    pub(super) is_crowded: bool,
    /// Host that behaves as older programs do.
    pub(super) older: Option<usize>,
}

/// Work of the log on all hosts. The heartbeats of the hosts do not count.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) messages: usize,
    pub(super) turns: usize,
    /// Number of the turns that a timer has begun.
    pub(super) timers: usize,
}

/// The hosts. The first is the first leader.
pub(super) struct Hosts {
    pub(super) all: [Host; 3],
    config: SwitchableConfig,
    millis: u64,
    /// Frames under way, with their arrivals, senders and receivers.
    frames: VecDeque<(u64, usize, usize, Bytes)>,
    pub(super) delay_millis: u64,
    /// Link on which frames take 20 ms, from one host to another.
    pub(super) slow_link: Option<(usize, usize)>,
    /// Links that lose all frames, from one host to another.
    pub(super) cut: Vec<(usize, usize)>,
    cost: Cost,
}

fn config(policy: &str, setup: Setup, id: NodeId) -> SwitchableConfig {
    let mut config = SwitchableConfig::new(policy.parse().expect("a policy"), &IDS, id, Life(1));
    SwitchableLog::member_id(&mut config, id);
    if setup.has_leases {
        config.raft.log.lease = Some(quorate_raft::Lease { drift_ppm: 1000 });
        config.paxos.log.lease = Some(quorate_paxos::Lease { drift_ppm: 1000 });
    }
    config
}

impl Host {
    fn new(policy: &str, setup: Setup, place: usize) -> Self {
        let stored = PersistedState {
            records: &mut [].into_iter(),
            durable: Mark(0),
            snapshot: None,
            configuration: None,
        };
        let log = SwitchableLog::restore(config(policy, setup, IDS[place]), Instant::ZERO, stored);
        let mut replica = Replica::new(
            ReplicaConfig::new(IDS[place], Life(1)),
            log.expect("it is empty"),
            Restored::empty(Counter::default()),
        );
        replica.rest_after(Settings::REST_AFTER);
        let mut engine = EngineConfig::new(ByteBudget::default());
        engine.durability = Durability::Memory;
        engine.shares = Shares::MemoryAndConnections;
        engine.has_host = setup.older != Some(place);
        engine.leads_first = place == 0;
        engine.saves_turns = true;
        let mut inputs = Inputs::default();
        inputs.notices.push(Notice::Founded);
        Self {
            engine: Engine::new(replica, Mark(0), engine),
            inputs,
            outside: Outside {
                is_crowded: setup.is_crowded,
                ..Outside::default()
            },
            run: Life(1),
            hangs: false,
        }
    }

    pub(super) const fn replica(&self) -> &Replica<SwitchableLog, Counter> {
        self.engine.replica()
    }

    pub(super) fn leads(&self) -> bool {
        self.replica().status().role == RoleKind::Leader
    }

    pub(super) const fn leader(&self) -> Option<NodeId> {
        self.replica().status().leader
    }

    /// Lets somebody watch its state from now on.
    pub(super) fn watch(&mut self) {
        self.engine.note_surroundings(None, true);
        let accepting = self.engine.accepting(&self.outside);
        let turned = self
            .engine
            .turn(accepting, &mut self.inputs, &mut self.outside);
        turned.expect("the copy goes on");
    }

    pub(super) fn ask(&mut self, request: Request) {
        self.inputs.requests.push(request);
    }

    /// Writes something that expires after so many seconds.
    pub(super) fn write_for(&mut self, seconds: usize) {
        self.ask(Request::Write(
            Ticket(1),
            WriteKind::Plain,
            vec![0; seconds].into(),
        ));
    }

    pub(super) fn write(&mut self) {
        self.write_for(600);
    }

    /// Ends the copy in a process that goes on.
    pub(super) fn close(&mut self) {
        self.engine.fail_pending(&mut self.outside);
        self.hangs = true;
    }

    fn take_turns(&mut self, cost: &mut Cost) {
        while !self.hangs {
            let accepting = self.engine.accepting(&self.outside);
            if !self.engine.is_busy() && !self.inputs.has(accepting) {
                if self.engine.wake_at().is_none_or(|at| at > self.outside.now) {
                    return;
                }
                cost.timers += 1;
            }
            cost.turns += 1;
            assert!(cost.turns < 1_000_000, "a turn serves its deadline");
            let turned = self
                .engine
                .turn(accepting, &mut self.inputs, &mut self.outside);
            turned.expect("the copy goes on");
        }
    }
}

impl Hosts {
    pub(super) fn founded(policy: &str, setup: Setup) -> Self {
        println!("{policy}");
        Self {
            all: [0, 1, 2].map(|place| Host::new(policy, setup, place)),
            config: config(policy, setup, IDS[0]),
            millis: 0,
            frames: VecDeque::new(),
            delay_millis: 1,
            slow_link: None,
            cut: Vec::new(),
            cost: Cost::default(),
        }
    }

    /// Returns a log that has long been idle, just after a heartbeat of its own.
    pub(super) fn idle(policy: &str) -> Self {
        let mut this = Self::founded(policy, Setup::default());
        this.pass(10_000);
        while this.pass(1).messages == 0 {
            assert!(this.millis < 14_000, "the log has no heartbeat");
        }
        this.pass(100);
        assert!(this.all[0].leads());
        this
    }

    pub(super) fn isolate(&mut self, host: usize) {
        self.cut
            .extend((0..3).flat_map(|other| [(host, other), (other, host)]));
    }

    pub(super) fn pass(&mut self, millis: u64) -> Cost {
        self.cost = Cost::default();
        (0..millis).for_each(|_| self.step());
        self.cost
    }

    /// Lets time pass until something `holds`, which may take at most so many `millis`.
    #[track_caller]
    pub(super) fn within(&mut self, millis: u64, holds: impl Fn(&[Host; 3]) -> bool) {
        let end = self.millis + millis;
        while !holds(&self.all) {
            assert!(self.millis < end, "not within {millis} ms");
            self.step();
        }
    }

    /// Lets time pass, in which something always `holds`.
    #[track_caller]
    pub(super) fn throughout(&mut self, millis: u64, holds: impl Fn(&[Host; 3]) -> bool) {
        for passed in 0..millis {
            self.step();
            assert!(holds(&self.all), "not after {passed} ms");
        }
    }

    /// Lets time pass in which no host gets to do anything.
    pub(super) const fn stall(&mut self, millis: u64) {
        self.millis += millis;
    }

    fn step(&mut self) {
        self.millis += 1;
        let now = Instant::ZERO + Duration::from_millis(self.millis);
        self.deliver(now);
        for (place, host) in self.all.iter_mut().enumerate() {
            host.outside.now = now;
            host.take_turns(&mut self.cost);
            self.cost.messages += host.outside.sent.len();
            if self.millis.is_multiple_of(50) {
                let tick = host.outside.heartbeats.tick(now, |_| ());
                let notice = |peer| Notice::ContactChanged(peer, Life(1));
                host.inputs
                    .notices
                    .extend(tick.changed.into_iter().map(notice));
                host.outside.sent.extend(tick.heartbeats);
            }
            for (to, frame) in host.outside.sent.drain(..) {
                let to = to.get() as usize - 1;
                if !self.cut.contains(&(place, to)) {
                    let is_slow = self.slow_link == Some((place, to));
                    let arrival = self.millis + if is_slow { 20 } else { self.delay_millis };
                    let behind = self.frames.partition_point(|frame| frame.0 <= arrival);
                    self.frames.insert(behind, (arrival, place, to, frame));
                }
            }
        }
    }

    fn deliver(&mut self, now: Instant) {
        let decode =
            SwitchableLog::message_decoder::<quorate_replica::ReplicaEnvelope>(&self.config);
        let arrived = self.frames.partition_point(|frame| frame.0 <= self.millis);
        for (_, from, to, frame) in self.frames.drain(..arrived) {
            let run = self.all[from].run;
            let host = &mut self.all[to];
            if !host
                .outside
                .heartbeats
                .on_frame(now, IDS[from], run, &frame)
            {
                let message = decode(frame).expect("what is encoded is decoded");
                host.inputs.control.push((IDS[from], message));
            }
        }
    }
}
