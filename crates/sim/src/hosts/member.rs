//! A replica behind one trait, so that logs of different protocols share a host.

use bytes::Bytes;
use quorate_core::{
    Change, Clock, Committed, Configuration, Effect, Effects, Epoch, Event, Instant, Mark, NodeId,
    Participation, Position, Replica, ReplicaConfig, SenderInfo, SessionCall, SessionId,
    SessionLimits, Status, Ticket, Timestamp, decode_with_info, encode_with_info,
};
use quorate_host::{Admission, Pressure, Store, View, on_grid};
use quorate_journal::JournalRecord;

use crate::builtin::Builtin;
use crate::differential::ScriptMachine;
use crate::disk::SimDisk;
use crate::host::store::load;
use crate::host::{Back, Errand, Exit, SnapshotFiles};
use crate::tap::{TappedLog, TappedMachine};
use crate::{Claim, LedgerMachine, Member, Protocol};

/// The machine of other runs, so that each replica is compiled once.
type Machine = Builtin<LedgerMachine, ScriptMachine>;

pub(super) enum Input {
    Nothing,
    Durable(Mark),
    Space {
        is_full: bool,
        available: bool,
    },
    Message(NodeId, Bytes),
    Errand(Errand),
    SnapshotFailed,
    Founded,
    Submit(Ticket, Bytes),
    /// An entry that changes nothing, so that the log has something to compact.
    Filler,
    Promote,
    Change(Change),
}

pub(super) enum Output {
    Persist(JournalRecord),
    Reclaim(Mark),
    Send {
        to: NodeId,
        is_bulk: bool,
        bytes: Bytes,
    },
    Errand(Errand),
    SnapshotFailed,
    Vote(Epoch, NodeId),
    Commit(Committed),
    Applied(Position, u64),
    Reply(Ticket, Position),
}

/// State of a replica between two turns.
pub(super) struct State {
    pub(super) status: Status,
    pub(super) applied: (Position, u64),
    pub(super) is_excluded: bool,
    pub(super) has_taken_back: bool,
    pub(super) disproved_by: Option<NodeId>,
    pub(super) held_bytes: u64,
    pub(super) is_resting: bool,
    pub(super) open_commands: usize,
}

pub(super) trait AnyReplica {
    /// Does one iteration of the event loop. `shrinks` is as in [`Pressure`].
    fn turn(
        &mut self,
        clock: Clock,
        input: Input,
        shrinks: Option<u64>,
    ) -> Result<Vec<Output>, Exit>;
    fn state(&self) -> State;
    fn configuration(&self) -> &Configuration;
    /// Returns the present view, unless that is `known`.
    fn new_view(&self, known: &View) -> Option<View>;
    fn takes_entries(&self, pressure: Pressure) -> bool;
    fn wake_at(&mut self, now: Instant) -> Instant;
}

type Recovered = (Box<dyn AnyReplica>, Admission<SimDisk>);

/// A protocol that a host can run.
pub(super) trait Hosted: Sync {
    fn label(&self) -> &'static str;
    fn needs_promotion(&self) -> bool;
    fn recover(
        &'static self,
        store: Store<SimDisk>,
        member: &Member,
        config: ReplicaConfig,
        now: Instant,
    ) -> Result<Recovered, Exit>;
}

impl<P: Protocol + Sync + 'static> Hosted for P {
    fn label(&self) -> &'static str {
        self.name()
    }

    fn needs_promotion(&self) -> bool {
        self.is_appointed()
    }

    fn recover(
        &'static self,
        store: Store<SimDisk>,
        member: &Member,
        config: ReplicaConfig,
        now: Instant,
    ) -> Result<Recovered, Exit> {
        let limits = SessionLimits::default();
        let empty = TappedMachine::new(Machine::Ledger(LedgerMachine::default()));
        let state = store.load_state(empty, &|files, snapshot, _| load(files, snapshot, limits))?;
        let mut found = store.recover(self.config(member), config, state, now)?;
        found.replica.store_entries(100);
        let replica = Driven {
            protocol: self,
            id: member.id,
            replica: found.replica,
            snapshots: SnapshotFiles::new(found.snapshots, limits),
            effects: Vec::new(),
            wake: (Instant::ZERO, Instant::ZERO),
        };
        Ok((Box::new(replica), found.admission))
    }
}

struct Driven<P: Protocol + 'static> {
    protocol: &'static P,
    id: NodeId,
    replica: Replica<TappedLog<P::Log>, TappedMachine<Machine>>,
    snapshots: SnapshotFiles<Machine>,
    effects: Effects<TappedLog<P::Log>, TappedMachine<Machine>>,
    /// Last deadline, and the time at which the replica wakes for it.
    wake: (Instant, Instant),
}

impl<P: Protocol> Driven<P> {
    fn feed(&mut self, clock: Clock, input: Input, outputs: &mut Vec<Output>) -> Result<(), Exit> {
        let (replica, out, unused) = (&mut self.replica, &mut self.effects, Ticket(0));
        match input {
            Input::Nothing => {}
            Input::Durable(upto) => replica.step(clock, Event::Durable { upto }, out),
            Input::Space { is_full, available } => {
                replica.set_disk_full(is_full);
                replica.step(clock, Event::Room { available }, out);
            }
            Input::Message(from, bytes) => {
                let message = decode_with_info(bytes).expect("a log gets only its own messages");
                replica.receive(clock, from, message, out);
            }
            Input::Errand(errand) => match self.snapshots.run_errand(errand)? {
                Back::Loaded(state) => replica.loaded(*state, out),
                Back::Events(events) => {
                    for event in events {
                        match event {
                            Event::SnapshotFailed => outputs.push(Output::SnapshotFailed),
                            event => replica.step(clock, event, out),
                        }
                    }
                }
            },
            Input::SnapshotFailed => replica.step(clock, Event::SnapshotFailed, out),
            Input::Founded => replica.found(clock.now),
            Input::Submit(ticket, command) => replica.submit(clock, ticket, command, out),
            Input::Filler => {
                let call = SessionCall::Close {
                    session: SessionId::ZERO,
                };
                replica.call(clock, unused, call, Bytes::new(), out);
            }
            Input::Promote => replica.promote(clock, unused, (None, false), out),
            Input::Change(change) => replica.reconfigure(clock, unused, change, out),
        }
        Ok(())
    }

    fn collect(&mut self, clock: Clock, outputs: &mut Vec<Output>) {
        let replica = &self.replica;
        let commits = std::iter::from_fn(|| replica.log().take_commit(u64::MAX));
        outputs.extend(commits.map(Output::Commit));
        let applied = |(at, print, _): (_, _, Timestamp)| Output::Applied(at, print);
        outputs.extend(replica.machine().take_applied().into_iter().map(applied));
        for effect in self.effects.drain(..) {
            let output = match effect {
                Effect::Persist { mark, record } => {
                    let quorate_core::Encoded { head, bodies } = quorate_core::encode(&record);
                    Output::Persist(JournalRecord { mark, head, bodies })
                }
                Effect::Reclaim { below } => Output::Reclaim(below),
                Effect::Reply { ticket, at, .. } => Output::Reply(ticket, at),
                Effect::Send {
                    to,
                    parcel: message,
                } => {
                    if let quorate_core::ReplicaMessage::Log(message) = &message {
                        for claim in self.protocol.claims(self.id, to, message) {
                            if let Claim::Vote { epoch, vote } = claim {
                                outputs.push(Output::Vote(epoch, vote));
                            }
                        }
                    }
                    let is_bulk = message.is_bulk();
                    let info = if is_bulk {
                        SenderInfo::default()
                    } else {
                        replica.sender_info(clock, to, &message)
                    };
                    let bytes = encode_with_info(&message, &info).to_bytes();
                    Output::Send { to, is_bulk, bytes }
                }
                effect => match self.snapshots.errand_of(effect) {
                    Some((_, errand)) => Output::Errand(errand),
                    None => continue,
                },
            };
            outputs.push(output);
        }
    }
}

impl<P: Protocol> AnyReplica for Driven<P> {
    fn turn(
        &mut self,
        clock: Clock,
        input: Input,
        shrinks: Option<u64>,
    ) -> Result<Vec<Output>, Exit> {
        let mut outputs = Vec::new();
        self.feed(clock, input, &mut outputs)?;
        let (replica, out) = (&mut self.replica, &mut self.effects);
        if replica.deadline().is_some_and(|due| due <= clock.now) {
            replica.step(clock, Event::Tick, out);
        }
        if let Some(bytes) = shrinks {
            replica.shrink_log(clock.now, bytes, out);
        }
        replica.flush(clock, out);
        while replica.apply(u64::MAX, out) {}
        self.collect(clock, &mut outputs);
        Ok(outputs)
    }

    fn state(&self) -> State {
        let replica = &self.replica;
        State {
            status: replica.status(),
            applied: (replica.applied(), replica.digest()),
            is_excluded: replica.participation() == Participation::Excluded,
            has_taken_back: replica.has_taken_back(),
            disproved_by: replica.disproved_by(),
            held_bytes: Pressure::held_by(replica),
            open_commands: replica.open().0,
            is_resting: replica.is_resting(),
        }
    }

    fn configuration(&self) -> &Configuration {
        self.replica.configuration()
    }

    fn new_view(&self, known: &View) -> Option<View> {
        (!known.is_of(&self.replica)).then(|| View::of(&self.replica))
    }

    fn takes_entries(&self, pressure: Pressure) -> bool {
        pressure.takes_entries(&self.replica)
    }

    fn wake_at(&mut self, now: Instant) -> Instant {
        let latest = now + Pressure::INTERVAL;
        let deadline = self
            .replica
            .deadline()
            .map_or(latest, |deadline| deadline.min(latest));
        if self.wake.0 != deadline {
            self.wake = (deadline, on_grid(&self.replica, now, deadline));
        }
        self.wake.1
    }
}
