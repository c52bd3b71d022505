//! Member with a simulated disk, state machine and snapshots. Its records are encoded and decoded.

use std::collections::BTreeMap;
use std::fmt::Display;

use bytes::Bytes;
use quorate_core::{
    Batch, Committed, Configuration, Epoch, Input, Instant, Mark, NodeId, Outbox, Output,
    PersistedState, Position, ReplicatedLog, RestoreError, Rng, SnapshotMeta, decode, encode,
};

use crate::{Config, Message, Out, Record};

/// Protocol under test.
pub trait Protocol {
    /// Its log.
    type Log: ReplicatedLog<Config: Clone, Record: Display + PartialEq>;
    /// Simple model of the state that its records describe.
    type Model: Clone + Default;

    /// Applies a record to the model, and panics if no correct member writes it there.
    fn apply(model: &mut Self::Model, record: &Record<Self>);

    /// Returns a hash of each entry in a batch. Recorded traces show digests of them.
    fn hashes(batch: &Batch) -> Vec<u64> {
        hash_entries(batch, mix(7), 1)
    }
}

/// Returns `noop` for a no-op, and otherwise a hash of each command that begins with `seed`.
pub fn hash_entries(batch: &Batch, noop: u64, seed: u64) -> Vec<u64> {
    if batch.is_noop() {
        return vec![noop];
    }
    let hash = |(number, body): (u64, &[u8])| {
        let bytes = body.iter().map(|byte| u64::from(*byte));
        mix(bytes.fold(seed, |hash, byte| mix(hash ^ byte)) ^ number)
    };
    batch.commands().map(hash).collect()
}

fn mix(value: u64) -> u64 {
    Rng::new(value).next()
}

/// State machine: all entries up to `position`, as a chain of hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// Last applied entry.
    pub position: Position,
    /// Last hash of the chain.
    pub digest: u64,
    epoch: Epoch,
    /// Last applied configuration and its position.
    configuration: Option<(Position, Configuration)>,
}

impl State {
    fn apply(&mut self, run: &Committed, hashes: Vec<u64>) {
        assert_eq!(run.first, self.position.next(), "commits leave no gap");
        for hash in hashes {
            self.digest = mix(self.digest ^ hash);
        }
        if let Some(configuration) = run.batch.configured() {
            self.configuration = Some((run.first, configuration));
        }
        (self.position, self.epoch) = (run.last(), run.epoch);
    }
}

/// Member that can crash and restart.
pub struct Member<P: Protocol> {
    /// Its id.
    pub id: u64,
    /// Settings for its next start.
    pub config: Config<P>,
    /// `None` while the member is down.
    pub log: Option<P::Log>,
    /// Encoded journal records. Those after `synced` may be lost in a crash.
    pub journal: BTreeMap<Mark, Bytes>,
    /// Highest written sequence number that was not lost.
    pub written: Mark,
    /// Highest sequence number on disk.
    pub synced: Mark,
    /// State that all written records describe.
    pub model: P::Model,
    /// State that the records on disk describe.
    durable: P::Model,
    /// Durable snapshots, the oldest first.
    pub snapshots: Vec<(SnapshotMeta, State)>,
    /// Its state machine.
    pub state: State,
    /// Position that the next snapshot must include, if the log has requested one.
    wanted: Option<Position>,
}

impl<P: Protocol> Member<P> {
    /// Creates a member with an empty disk. It is down.
    pub fn new(id: NodeId, config: Config<P>) -> Self {
        Self {
            id: id.get(),
            config,
            log: None,
            journal: BTreeMap::new(),
            written: Mark::ZERO,
            synced: Mark::ZERO,
            model: P::Model::default(),
            durable: P::Model::default(),
            snapshots: Vec::new(),
            state: State::default(),
            wanted: None,
        }
    }

    /// Returns the log of a member that runs.
    pub const fn running(&self) -> &P::Log {
        self.log.as_ref().expect("the member runs")
    }

    /// Returns `true` if the member runs, and has records that are not on disk.
    pub fn is_unsynced(&self) -> bool {
        self.log.is_some() && self.synced < self.written
    }

    /// Starts the member from its disk.
    pub fn start(&mut self, now: Instant) -> Result<(), RestoreError> {
        let (snapshot, state) = self.snapshots.last().cloned().unzip();
        (self.state, self.wanted) = (state.unwrap_or_default(), None);
        let journal = self.journal.iter();
        let memory = PersistedState {
            records: &mut journal.map(|(mark, bytes)| (*mark, Self::decode(bytes))),
            durable: self.synced,
            snapshot,
            configuration: self.state.configuration.clone(),
        };
        self.log = Some(P::Log::restore(self.config.clone(), now, memory)?);
        Ok(())
    }

    /// Stops the member. Of the unsynced records, those up to `survivors` are on disk.
    pub fn crash(&mut self, survivors: Mark) {
        assert!(survivors >= self.synced);
        self.log = None;
        self.journal.retain(|mark, _| *mark <= survivors);
        self.sync(survivors.min(self.written));
        self.written = self.synced;
        self.model = self.durable.clone();
    }

    /// Completes writes up to `upto`.
    pub fn sync(&mut self, upto: Mark) {
        if upto > self.synced {
            for (_, bytes) in self.journal.range(self.synced.next()..=upto) {
                P::apply(&mut self.durable, &Self::decode(bytes));
            }
            self.synced = upto;
        }
    }

    /// Runs one step, applies its effects on disk and state machine, and returns all outputs.
    pub fn step(&mut self, now: Instant, input: Input<Message<P>>) -> Vec<Out<P::Log>> {
        let mut outbox = Outbox::new();
        let log = self.log.as_mut().expect("only a running member steps");
        log.step(now, input, &mut outbox);
        let status = log.status();
        assert!(status.compacted <= status.committed && status.committed <= status.last);
        assert!(status.durable <= status.last);
        let outputs: Vec<_> = outbox.drain().collect();
        for output in &outputs {
            match output {
                Output::Persist { mark, record } => self.write(*mark, record),
                Output::Commit(run) => self.state.apply(run, P::hashes(&run.batch)),
                Output::Install { snapshot } => self.install(*snapshot),
                Output::Snapshot { from } => self.wanted = Some(*from),
                _ => {}
            }
        }
        outputs
    }

    /// Appends a record to the journal.
    pub fn write(&mut self, mark: Mark, record: &Record<P>) {
        assert_eq!(mark, self.written.next(), "marks rise by one");
        self.written = mark;
        P::apply(&mut self.model, record);
        let bytes = encode(record).to_bytes();
        assert_eq!(
            &Self::decode(&bytes),
            record,
            "a record survives its encoding"
        );
        self.journal.insert(mark, bytes);
    }

    /// Takes a snapshot of all that the member has applied.
    pub fn take_snapshot(&mut self) -> SnapshotMeta {
        let meta = SnapshotMeta {
            position: self.state.position,
            epoch: self.state.epoch,
            bytes: self.id,
            checksum: self.state.digest as u32,
        };
        self.store_snapshot(meta, self.state.clone());
        meta
    }

    /// Takes the snapshot that the log has requested, if the state has reached its position.
    pub fn take_due_snapshot(&mut self) -> Option<SnapshotMeta> {
        let newest = self.snapshots.last().map(|(meta, _)| meta.position);
        self.wanted.take_if(|from| newest >= Some(*from));
        self.wanted.take_if(|from| *from <= self.state.position)?;
        Some(self.take_snapshot())
    }

    /// Stores a durable snapshot, and keeps the two newest.
    pub fn store_snapshot(&mut self, meta: SnapshotMeta, state: State) {
        self.snapshots.push((meta, state));
        self.snapshots.sort_by_key(|(meta, _)| meta.position);
        let excess = self.snapshots.len().saturating_sub(2);
        self.snapshots.drain(..excess);
    }

    /// Returns the state in a snapshot, if the member has it.
    pub fn find_snapshot(&self, snapshot: SnapshotMeta) -> Option<State> {
        let found = self.snapshots.iter().find(|(meta, _)| *meta == snapshot);
        found.map(|(_, state)| state.clone())
    }

    /// Returns the news for others that this member holds its newest snapshot, whose last
    /// configuration is at `configured`.
    pub fn held(&self, configured: Position) -> Input<Message<P>> {
        Input::Held {
            by: NodeId(self.id),
            snapshot: self.snapshots.last().expect("it holds one").0,
            configured,
        }
    }

    fn install(&mut self, snapshot: SnapshotMeta) {
        let state = self.find_snapshot(snapshot);
        let state = state.expect("only what was fetched is installed");
        assert!(
            state.position > self.state.position,
            "the state never goes back"
        );
        self.state = state;
    }

    fn decode(bytes: &Bytes) -> Record<P> {
        decode(bytes.clone()).expect("an encoded record")
    }
}
