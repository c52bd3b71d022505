//! Wrappers that record the commits of a log and the commands applied by a state machine. They change nothing else,
//! unless the state is damaged.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ByteBudget, Committed, Founders, Input, Instant, MalformedSnapshot, Mark, NodeId,
    Outbox, Output, PersistedState, Position, ReplicatedLog, RequestError, RestoreError,
    SnapshotSource, StateMachine, SurvivingLog, Timestamp, forward_log,
};

use crate::checker::fingerprint;

/// A log with its new commits. Each commit has the number of records written before it.
pub(crate) struct TappedLog<L: ReplicatedLog> {
    log: L,
    outbox: Outbox<L>,
    commits: RefCell<VecDeque<(u64, Committed)>>,
    written: u64,
}

impl<L: ReplicatedLog> TappedLog<L> {
    pub(crate) const fn log(&self) -> &L {
        &self.log
    }

    /// Returns the next commit made after at most `written` records.
    pub(crate) fn take_commit(&self, written: u64) -> Option<Committed> {
        let mut commits = self.commits.borrow_mut();
        commits.front().filter(|(before, _)| *before <= written)?;
        commits.pop_front().map(|(_, run)| run)
    }
}

impl<L: ReplicatedLog> ReplicatedLog for TappedLog<L> {
    type Config = L::Config;
    type Message = L::Message;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;

    fn within(config: L::Config, budget: &ByteBudget) -> L::Config {
        L::within(config, budget)
    }

    fn founders(config: &mut L::Config, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        L::founders(config, new)
    }

    fn restore(
        config: L::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        Ok(Self {
            log: L::restore(config, now, memory)?,
            outbox: Outbox::new(),
            commits: RefCell::default(),
            written: 0,
        })
    }

    fn surviving(
        config: &L::Config,
        records: &mut dyn Iterator<Item = (Mark, L::Record)>,
    ) -> Option<SurvivingLog> {
        L::surviving(config, records)
    }

    fn take_back(&mut self, now: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        let follows = self.log.take_back(now, log, &mut self.outbox);
        self.pass_on(out);
        follows
    }

    fn step(&mut self, now: Instant, input: Input<L::Message>, out: &mut Outbox<Self>) {
        self.log.step(now, input, &mut self.outbox);
        self.pass_on(out);
    }

    forward_log!(log);
}

impl<L: ReplicatedLog> TappedLog<L> {
    fn pass_on(&mut self, out: &mut Outbox<Self>) {
        for output in self.outbox.drain() {
            match &output {
                Output::Commit(run) => {
                    let commit = (self.written, run.clone());
                    self.commits.get_mut().push_back(commit);
                }
                Output::Persist { .. } => self.written += 1,
                _ => {}
            }
            out.push(output);
        }
    }
}

/// A state machine with its newly applied commands: position, fingerprint and log time.
pub(crate) struct TappedMachine<S> {
    machine: S,
    applied: RefCell<Vec<(Position, u64, Timestamp)>>,
    damage: Cell<Option<Damage>>,
}

/// Change of a state that no command has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// Snapshots have the right state.
    InMemory,
    /// Snapshots have the wrong state, too.
    Lasting,
}

/// Snapshot of a machine, behind one byte that is 1 if its state is wrong.
pub(crate) struct TappedSnapshot<P> {
    is_wrong: Option<bool>,
    machine: P,
}

impl<P: SnapshotSource> SnapshotSource for TappedSnapshot<P> {
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        let first = self
            .is_wrong
            .take()
            .map(|is_wrong| vec![u8::from(is_wrong)].into());
        first.or_else(|| self.machine.next_chunk(bytes_max))
    }
}

impl<S> TappedMachine<S> {
    pub(crate) fn new(machine: S) -> Self {
        Self {
            machine,
            applied: RefCell::default(),
            damage: Cell::default(),
        }
    }

    pub(crate) const fn machine(&self) -> &S {
        &self.machine
    }

    /// Makes the digest wrong, as a changed state would.
    pub(crate) fn damage(&self, damage: Damage) {
        self.damage.set(Some(damage));
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.get().is_some()
    }

    /// Returns `true` if rebuilding the state from a snapshot need not repair it.
    pub(crate) fn is_lost(&self) -> bool {
        self.damage.get() == Some(Damage::Lasting)
    }

    pub(crate) fn take_applied(&self) -> Vec<(Position, u64, Timestamp)> {
        self.applied.take()
    }
}

impl<S: StateMachine> StateMachine for TappedMachine<S> {
    type Reply = S::Reply;
    type Snapshot = TappedSnapshot<S::Snapshot>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> S::Reply {
        self.applied
            .get_mut()
            .push((at.position, fingerprint(0, command), at.time));
        self.machine.apply(at, command)
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        self.machine.snapshot_bytes()
    }

    fn reject(&self, command: &[u8]) -> Option<S::Reply> {
        self.machine.reject(command)
    }

    fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
        self.machine.check_command(command)
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        self.machine.adds_data(command)
    }

    fn switch_in(&self, command: &[u8]) -> Option<u16> {
        self.machine.switch_in(command)
    }

    fn apply_switch(&mut self, at: ApplyContext, version: u16) {
        self.machine.apply_switch(at, version);
    }

    fn stored_reply(reply: &S::Reply) -> Vec<u8> {
        S::stored_reply(reply)
    }

    fn command_version(&self) -> u16 {
        self.machine.command_version()
    }

    fn version_in_use(&self) -> u16 {
        self.machine.version_in_use()
    }

    fn reject_above(&self, command: &[u8], common: u16) -> Option<S::Reply> {
        self.machine.reject_above(command, common)
    }

    fn halted(&self) -> Option<&str> {
        self.machine.halted()
    }

    fn advance(&mut self, time: Timestamp) {
        self.machine.advance(time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.machine.wakeup()
    }

    fn snapshot(&self) -> Self::Snapshot {
        TappedSnapshot {
            is_wrong: Some(self.is_lost()),
            machine: self.machine.snapshot(),
        }
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let is_wrong = chunks.next().is_some_and(|first| first[..] == [1]);
        let this = Self::new(S::restore(chunks)?);
        this.damage.set(is_wrong.then_some(Damage::Lasting));
        Ok(this)
    }

    fn digest(&self) -> u64 {
        self.machine.digest() ^ u64::from(self.is_damaged())
    }
}
