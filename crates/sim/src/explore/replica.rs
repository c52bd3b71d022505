//! Members that run a whole [`Replica`], because some of our rules are in it and not in the log.
//!
//! A replica cannot be cloned, so a member keeps the events since its start, and each new step
//! repeats them. The clock of the replica stands still, so no request expires or is repeated after
//! a timeout. The clock of its log leaps, as that of a log without a replica does.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ByteBudget, Committed, Input, Instant, Life, MalformedSnapshot, Mark, NodeId,
    Outbox, Output, Participation, PersistedState, ReadLevel, ReplicatedLog, ReplicationMode,
    RestoreError, Retention, SenderInfo, StateMachine, Ticket, Timestamp, forward_log,
};
use quorate_replica::{
    Clock, Effect, Effects, Event, Replica, ReplicaConfig, ReplicaMessage, Restored,
};

use super::Model;
use super::cast::{Cast, Cause, Member, Outcome};

const CLOCK: Clock = Clock {
    now: Instant::ZERO,
    wall: Timestamp::ZERO,
};

/// Fields of a replica that hold only settings, log times and measurements.
pub(super) const IRRELEVANT: &[&str] = &["config", "answers", "period"];

type Running<M> = Replica<LeapingLog<<M as Model>::Log>, Stateless>;
type Pending<M> = Effects<LeapingLog<<M as Model>::Log>, Stateless>;

/// All that a replica was told since its start.
#[derive(Clone)]
pub(super) struct History<L> {
    restored: Rc<L>,
    pub(super) life: Life,
    retention: Retention,
    causes: Vec<(Instant, Cause)>,
    /// Questions of reads that have arrived, ascending. A second copy is lost, because each would
    /// begin another round of heartbeats, and the search would not end.
    pub(super) questions: Vec<u32>,
}

impl<L> History<L> {
    pub(super) fn new(restored: L, life: Life, retention: Retention) -> Self {
        Self {
            restored: Rc::new(restored),
            life,
            retention,
            causes: Vec::new(),
            questions: Vec::new(),
        }
    }
}

impl<M: Model> Cast<'_, M> {
    /// Makes a step of a member that has a replica.
    pub(super) fn step_replica(
        &self,
        member: &mut Member<M>,
        now: Instant,
        cause: Option<Cause>,
    ) -> Outcome<M> {
        let history = member.history.as_mut().expect("it has a replica");
        let mut replica = start(member.id, history);
        let mut effects = Vec::new();
        for (then, cause) in &history.causes {
            self.turn(member.id, &mut replica, *then, *cause, &mut effects);
            effects.clear();
        }
        replica.log().commits.take();
        let was_excluded = replica.participation() == Participation::Excluded;
        if let Some(cause) = cause.filter(|cause| !self.is_repeated(history, *cause)) {
            self.turn(member.id, &mut replica, now, cause, &mut effects);
            history.causes.push((now, cause));
        }
        member.log = replica.log().log.clone();
        let mut outcome = Outcome {
            commits: replica.log().commits.take(),
            readmitted: was_excluded && replica.participation() == Participation::Full,
            replica: format!("{:?}", replica.request_state()),
            ..Outcome::default()
        };
        for effect in effects {
            match effect {
                Effect::Persist { record, .. } => outcome.records.push(record),
                Effect::Send { to, parcel } => {
                    let info = sender_info::<M>(&replica, to, &parcel);
                    outcome.sent.push((to, parcel, info));
                }
                Effect::Read { stamp, .. } => outcome.read = Some(stamp.applied),
                _ => {}
            }
        }
        outcome
    }

    /// Notes the arrival of a read's question. Returns `true` if it has arrived before.
    fn is_repeated(&self, history: &mut History<M::Log>, cause: Cause) -> bool {
        let Cause::Deliver(flight) = cause else {
            return false;
        };
        let known = history.questions.binary_search(&flight);
        if let (Err(at), true) = (known, self.flights[flight as usize].is_question()) {
            history.questions.insert(at, flight);
        }
        known.is_ok()
    }

    /// Gives the replica one event, and lets it do all that follows without another.
    fn turn(
        &self,
        id: NodeId,
        replica: &mut Running<M>,
        now: Instant,
        cause: Cause,
        out: &mut Pending<M>,
    ) {
        replica.log().now.set(now);
        let receive = |(from, message)| {
            let parcel = ReplicaMessage::Log(message);
            Event::Receive { from, parcel }
        };
        match cause {
            Cause::Bid => {
                for heard in self.model.before_bid(id, &self.ids) {
                    replica.step(CLOCK, receive(heard), out);
                }
                replica.log().times_out.set(true);
                replica.step(CLOCK, Event::Tick, out);
                for heard in self.model.after_bid(id, &self.ids, replica.status()) {
                    replica.step(CLOCK, receive(heard), out);
                }
            }
            Cause::Propose(number) => {
                replica.submit(CLOCK, Ticket(u64::from(number)), Bytes::new(), out);
            }
            Cause::Read => replica.read(CLOCK, Ticket::ZERO, ReadLevel::Linearizable, out),
            Cause::Sync(upto) => {
                let upto = Mark(u64::from(upto));
                replica.step(CLOCK, Event::Durable { upto }, out);
            }
            Cause::Deliver(flight) => {
                let flight = &self.flights[flight as usize];
                let message = (flight.message.clone(), flight.info);
                replica.receive(CLOCK, flight.from, message, out);
            }
            Cause::Crash(_) | Cause::LoseDisk => unreachable!("they end the process"),
            Cause::Change => unreachable!("members change only in bounds without replicas"),
        }
        // The second round appends what the first has proposed, and answers what it has released.
        for _ in 0..2 {
            replica.step(CLOCK, Event::Tick, out);
            replica.flush(CLOCK, out);
            replica.apply(u64::MAX, out);
        }
    }
}

fn start<L>(id: NodeId, history: &History<L>) -> Replica<LeapingLog<L>, Stateless>
where
    L: ReplicatedLog + Clone,
{
    let mut config = ReplicaConfig::new(id, history.life);
    config.health.every = Duration::ZERO;
    let log = LeapingLog::new(L::clone(&history.restored));
    let mut replica = Replica::new(config, log, Restored::empty(Stateless));
    replica.retain(CLOCK.now, history.retention);
    replica
}

/// Returns the facts that a host sends with a message, without those about clocks.
fn sender_info<M: Model>(
    replica: &Running<M>,
    to: NodeId,
    message: &ReplicaMessage<<M::Log as ReplicatedLog>::Message>,
) -> SenderInfo {
    if message.is_bulk() {
        return SenderInfo::default();
    }
    let mut info = replica.sender_info(CLOCK, to, message);
    (info.wall, info.log_time, info.sent, info.echo) = (None, None, None, None);
    info
}

/// A log with a clock of its own, whose timers fire only for a campaign.
struct LeapingLog<L> {
    log: L,
    now: Cell<Instant>,
    /// `true` if the next tick reaches the log.
    times_out: Cell<bool>,
    /// Commits that the explorer has not seen yet.
    commits: RefCell<Vec<Committed>>,
}

impl<L> LeapingLog<L> {
    fn new(log: L) -> Self {
        Self {
            log,
            now: Cell::new(Instant::ZERO),
            times_out: Cell::new(false),
            commits: RefCell::default(),
        }
    }
}

impl<L: ReplicatedLog> ReplicatedLog for LeapingLog<L> {
    type Config = L::Config;
    type Message = L::Message;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(config: L::Config, budget: &ByteBudget) -> L::Config {
        L::within(config, budget)
    }

    fn restore(
        config: L::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        L::restore(config, now, memory).map(Self::new)
    }

    fn step(&mut self, _: Instant, input: Input<L::Message>, out: &mut Outbox<Self>) {
        let input = match input {
            // A replica also ticks to let the log act on what it has. Any input does that, and this
            // one does nothing else.
            Input::Tick if !self.times_out.take() => Input::Direct {
                peer: None,
                direction: ReplicationMode::Push,
            },
            input => input,
        };
        let mut outputs = Outbox::new();
        self.log.step(self.now.get(), input, &mut outputs);
        for output in outputs.drain() {
            if let Output::Commit(run) = &output {
                self.commits.get_mut().push(run.clone());
            }
            out.push(output);
        }
    }

    forward_log!(log);
}

/// A machine without a state. The checks need only log indexes.
struct Stateless;

impl StateMachine for Stateless {
    type Reply = ();
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, _: ApplyContext, _: &[u8]) {}

    fn snapshot(&self) -> Option<Bytes> {
        None
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Ok(Self)
    }

    fn digest(&self) -> u64 {
        0
    }
}
