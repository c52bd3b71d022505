//! Member with a simulated disk, state machine and snapshots. Messages and records are encoded and decoded.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{
    Committed, Epoch, Input, Instant, Mark, Outbox, Output, PersistedState, Position,
    ReplicatedLog, RestoreError, SnapshotMeta, decode, encode,
};
use quorate_primary_backup::{Configured, Message, PrimaryBackup, PrimaryBackupConfig, Record};

use super::image::Image;

pub type Out = Output<Message, Record>;

/// State machine: all entries up to `position`, as a chain of hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    pub position: Position,
    pub epoch: Epoch,
    pub digest: u64,
    /// Hash of each entry.
    pub entries: Vec<u64>,
    /// Last configuration among them, and its position.
    pub configured: Option<Configured>,
}

impl State {
    pub fn apply(&mut self, committed: &Committed) {
        assert_eq!(
            committed.first,
            self.position.next(),
            "commits leave no gap"
        );
        for hash in hashes(&committed.batch) {
            self.digest = mix(self.digest ^ hash);
            self.entries.push(hash);
        }
        if let Some(configuration) = committed.batch.configured() {
            let at = committed.first;
            self.configured = Some(Configured { at, configuration });
        }
        self.position = committed.last();
        self.epoch = committed.epoch;
    }

    /// Returns the metadata of a snapshot of this state by member `owner`.
    pub fn meta(&self, owner: u64) -> SnapshotMeta {
        SnapshotMeta {
            position: self.position,
            epoch: self.epoch,
            bytes: owner,
            checksum: self.digest as u32,
        }
    }
}

/// Returns a hash of each entry in a batch.
pub fn hashes(batch: &quorate_core::Batch) -> Vec<u64> {
    if batch.is_noop() {
        return vec![mix(7)];
    }
    let hash = |body: &[u8]| {
        body.iter()
            .fold(1, |hash, byte| mix(hash ^ u64::from(*byte)))
    };
    batch
        .commands()
        .map(|(number, body)| mix(hash(body) ^ number))
        .collect()
}

pub fn mix(value: u64) -> u64 {
    quorate_core::Rng::new(value).next()
}

pub struct Member {
    pub config: PrimaryBackupConfig,
    /// `None` while the member is down.
    pub log: Option<PrimaryBackup>,
    /// Encoded journal records.
    pub journal: BTreeMap<Mark, Bytes>,
    /// Highest written sequence number that was not lost.
    pub last: Mark,
    /// Highest sequence number on disk.
    pub synced: Mark,
    /// State that all written records describe.
    pub written: Image,
    /// State that the records on disk describe.
    pub durable: Image,
    /// Durable snapshots, the oldest first.
    pub snapshots: Vec<(SnapshotMeta, State)>,
    pub state: State,
    /// Position that the next snapshot must include, if the log has requested one.
    pub wanted: Option<Position>,
}

impl Member {
    pub fn new(config: PrimaryBackupConfig) -> Self {
        Self {
            config,
            log: None,
            journal: BTreeMap::new(),
            last: Mark::ZERO,
            synced: Mark::ZERO,
            written: Image::default(),
            durable: Image::default(),
            snapshots: Vec::new(),
            state: State::default(),
            wanted: None,
        }
    }

    pub fn id(&self) -> u64 {
        self.config.id.get()
    }

    /// Starts the member from its disk.
    pub fn start(&mut self, now: Instant) -> Result<(), RestoreError> {
        let (meta, state) = match self.snapshots.last() {
            Some((meta, state)) => (Some(*meta), state.clone()),
            None => (None, State::default()),
        };
        let configured = state.configured.clone();
        self.state = state;
        self.wanted = None;
        let journal = self.journal.iter();
        let mut records =
            journal.map(|(mark, bytes)| (*mark, decode(bytes.clone()).expect("an encoded record")));
        let memory = PersistedState {
            records: &mut records,
            durable: self.synced,
            snapshot: meta,
            configuration: configured.map(|one| (one.at, one.configuration)),
        };
        self.log = Some(PrimaryBackup::restore(self.config.clone(), now, memory)?);
        Ok(())
    }

    /// Stops the member. Of the unsynced records, only those below `survivors` are on disk.
    pub fn crash(&mut self, survivors: Mark) {
        assert!(survivors >= self.synced);
        self.log = None;
        self.journal.retain(|mark, _| *mark <= survivors);
        self.sync(survivors.min(self.last));
        self.last = self.synced;
        self.written = self.durable.clone();
    }

    /// Completes writes up to `upto`.
    pub fn sync(&mut self, upto: Mark) {
        if upto <= self.synced {
            return;
        }
        let range = self.synced.next()..=upto;
        for (_, bytes) in self.journal.range(range) {
            self.durable
                .apply(&decode(bytes.clone()).expect("an encoded record"));
        }
        self.synced = upto;
    }

    /// Runs one step, applies its effects on disk and state machine, and returns all outputs.
    pub fn step(&mut self, now: Instant, input: Input<Message>) -> Vec<Out> {
        let log = self.log.as_mut().expect("only a running member steps");
        let mut outbox = Outbox::new();
        log.step(now, input, &mut outbox);
        let outputs: Vec<_> = outbox.drain().collect();
        for output in &outputs {
            match output {
                Output::Persist { mark, record } => self.write(*mark, record),
                Output::Commit(committed) => self.state.apply(committed),
                Output::Install { snapshot } => self.install(*snapshot),
                Output::Snapshot { from } => self.wanted = Some(*from),
                Output::Send { .. }
                | Output::ReadReady { .. }
                | Output::Reject { .. }
                | Output::Fetch { .. }
                | Output::Reclaim { .. }
                | Output::Link(_)
                | Output::Report(_) => {}
            }
        }
        outputs
    }

    /// Takes the requested snapshot, if the state has reached its position.
    pub fn due_snapshot(&mut self) -> Option<(SnapshotMeta, State)> {
        let newest = self.snapshots.last().map(|(meta, _)| meta.position);
        self.wanted = self
            .wanted
            .filter(|from| newest.is_none_or(|newest| newest < *from));
        self.wanted.filter(|from| *from <= self.state.position)?;
        self.wanted = None;
        Some((self.state.meta(self.id()), self.state.clone()))
    }

    pub fn add_snapshot(&mut self, meta: SnapshotMeta, state: State) {
        self.snapshots.push((meta, state));
        self.snapshots.sort_by_key(|(meta, _)| meta.position);
        let excess = self.snapshots.len().saturating_sub(2);
        self.snapshots.drain(..excess);
    }

    fn write(&mut self, mark: Mark, record: &Record) {
        assert_eq!(mark, self.last.next(), "marks rise by one");
        self.last = mark;
        self.written.apply(record);
        let bytes = encode(record).to_bytes();
        let decoded: Record = decode(bytes.clone()).expect("an encoded record");
        assert_eq!(&decoded, record, "a record survives its encoding");
        self.journal.insert(mark, bytes);
    }

    fn install(&mut self, snapshot: SnapshotMeta) {
        let found = self.snapshots.iter().find(|(meta, _)| *meta == snapshot);
        let (_, state) = found.expect("only what was fetched is installed");
        assert!(
            state.position > self.state.position,
            "the state never goes back"
        );
        self.state = state.clone();
    }
}
