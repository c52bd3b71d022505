//! Member with its disk and its state machine, for any log.

use std::fmt::Display;
use std::marker::PhantomData;
use std::time::Duration;

use quorate_core::{
    Batch, Committed, Input, Instant, Life, LinkEvent, LinkStatus, Mark, NodeId, Output, Position,
    ReplicatedLog, SnapshotMeta, Status, Ticket,
};
use quorate_replication::Frame;
use quorate_test_kit::{Config, Member, Protocol, State};

/// Request of a member to its environment.
pub enum Wish<M> {
    Send(NodeId, Frame<M>),
    /// There are writes to sync.
    Wrote(String),
    Commit(Committed),
    Fetch(NodeId, SnapshotMeta),
    Installed(SnapshotMeta),
    Rejected(Ticket),
    Ready(Ticket, Position),
    Link(LinkEvent),
}

/// Member, as seen by the simulated cluster.
pub trait AnyHost<M> {
    fn start(&mut self, now: Instant);
    /// Drops the memory and all unsynced writes.
    fn crash(&mut self);
    fn step(&mut self, now: Instant, input: Input<Frame<M>>, wishes: &mut Vec<Wish<M>>);
    /// Tells the log how long a message to `peer` and its answer take.
    fn on_round_trip(&mut self, peer: NodeId, trip: Duration);
    /// Marks all writes as durable and returns the last one.
    fn sync(&mut self) -> Mark;
    fn is_up(&self) -> bool;
    fn deadline(&self) -> Option<Instant>;
    fn status(&self) -> Status;
    fn links(&self) -> Vec<LinkStatus>;
    fn digest(&self) -> u64;
    fn life(&self) -> Life;
    /// Takes a snapshot of the state. The log may then remove the entries that the previous snapshot covers.
    fn snapshot(&mut self) -> Option<(Position, SnapshotMeta)>;
    fn find(&self, meta: SnapshotMeta) -> Option<State>;
    /// Stores a snapshot from another member.
    fn store(&mut self, meta: SnapshotMeta, state: State);
}

/// Returns a hash for every entry of a batch. It takes whole words, because commands are large.
pub fn hashes(batch: &Batch) -> Vec<u64> {
    if batch.is_noop() {
        return vec![1];
    }
    let word = |chunk: &[u8]| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        u64::from_le_bytes(word)
    };
    let mix = |hash: u64, chunk: &[u8]| (hash ^ word(chunk)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let body = |(number, body): (u64, &[u8])| {
        let seed = (number ^ 0xcbf2).wrapping_mul(31) + body.len() as u64;
        body.chunks(8)
            .fold(seed, |hash, chunk| mix(hash.rotate_left(23), chunk))
    };
    batch.commands().map(body).collect()
}

/// Any log, without a model of its records: the tests of the protocols check those.
pub struct Unmodelled<T>(PhantomData<T>);

impl<T: ReplicatedLog<Config: Clone, Record: Display + PartialEq>> Protocol for Unmodelled<T> {
    type Log = T;
    type Model = ();

    fn apply((): &mut (), _: &T::Record) {}

    fn hashes(batch: &Batch) -> Vec<u64> {
        hashes(batch)
    }
}

pub struct Host<P: Protocol> {
    member: Member<P>,
    config: Box<dyn Fn(Life) -> Config<P>>,
    life: Life,
}

impl<P: Protocol> Host<P> {
    pub fn new(id: NodeId, config: impl Fn(Life) -> Config<P> + 'static) -> Self {
        Self {
            member: Member::new(id, config(Life::ZERO)),
            config: Box::new(config),
            life: Life::ZERO,
        }
    }
}

impl<M, P: Protocol<Log: ReplicatedLog<Message = Frame<M>>>> AnyHost<M> for Host<P> {
    fn start(&mut self, now: Instant) {
        self.life = self.life.next();
        self.member.config = (self.config)(self.life);
        let started = self.member.start(now);
        started.unwrap_or_else(|error| panic!("{} restarts: {error}", self.member.id));
    }

    fn crash(&mut self) {
        self.member.crash(self.member.synced);
    }

    fn step(&mut self, now: Instant, input: Input<Frame<M>>, wishes: &mut Vec<Wish<M>>) {
        for output in self.member.step(now, input) {
            match output {
                Output::Persist { record, .. } => wishes.push(Wish::Wrote(record.to_string())),
                Output::Send { to, message } => wishes.push(Wish::Send(to, message)),
                Output::Commit(run) => wishes.push(Wish::Commit(run)),
                Output::ReadReady { ticket, at } => wishes.push(Wish::Ready(ticket, at)),
                Output::Reject { ticket, .. } => wishes.push(Wish::Rejected(ticket)),
                Output::Fetch { from, snapshot } => wishes.push(Wish::Fetch(from, snapshot)),
                Output::Install { snapshot } => wishes.push(Wish::Installed(snapshot)),
                Output::Reclaim { below } => self.member.journal.retain(|mark, _| *mark >= below),
                Output::Link(event) => wishes.push(Wish::Link(event)),
                Output::Snapshot { .. } | Output::Report(_) => {}
            }
        }
    }

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        let log = self.member.log.as_mut().expect("it is up");
        log.on_round_trip(peer, trip);
    }

    fn sync(&mut self) -> Mark {
        self.member.sync(self.member.written);
        self.member.synced
    }

    fn is_up(&self) -> bool {
        self.member.log.is_some()
    }

    fn deadline(&self) -> Option<Instant> {
        self.member.log.as_ref()?.deadline()
    }

    fn status(&self) -> Status {
        self.member.running().status()
    }

    fn links(&self) -> Vec<LinkStatus> {
        self.member.running().links()
    }

    fn digest(&self) -> u64 {
        self.member.state.digest
    }

    fn life(&self) -> Life {
        self.life
    }

    fn snapshot(&mut self) -> Option<(Position, SnapshotMeta)> {
        let newest = self.member.snapshots.last();
        let before = newest.map_or(Position::ZERO, |(meta, _)| meta.position);
        (self.member.state.position > before).then(|| (before, self.member.take_snapshot()))
    }

    fn find(&self, meta: SnapshotMeta) -> Option<State> {
        self.member.find_snapshot(meta)
    }

    fn store(&mut self, meta: SnapshotMeta, state: State) {
        self.member.store_snapshot(meta, state);
    }
}
