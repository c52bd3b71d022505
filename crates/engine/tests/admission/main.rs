//! Starts and meetings that simulated runs lack: wrong settings, older releases and backups.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod former;
mod founding;
mod joining;
mod sessions;
mod snapshots;
mod starts;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, Configuration, Instant, Life, MalformedSnapshot, NodeId,
    Participation, Position, StateMachine, encode,
};
use quorate_engine::{
    Admission, Ending, Environment, Outcome, Recovered, RecoveryError, Settings, Standing, Store,
    View,
};
use quorate_journal::{JournalConfig, JournalRecord, MemDisk};
use quorate_raft::{Raft, RaftConfig, Record, Term};
use quorate_replica::ReplicaConfig;

const THREE: &[u64] = &[1, 2, 3];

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

/// Member of Raft whose replica runs only if a test gives it to an engine.
struct Member {
    disk: MemDisk,
    settings: Settings,
    voters: Vec<NodeId>,
    starts: u64,
    now: Instant,
    running: Option<Box<Recovered<MemDisk, Raft, Stateless>>>,
}

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl Member {
    fn new(id: u64, voters: &[u64]) -> Self {
        Self::with(id, voters, |_| {})
    }

    fn with(id: u64, voters: &[u64], change: impl FnOnce(&mut Settings)) -> Self {
        let journal = JournalConfig {
            segment_bytes: 64 << 10,
            record_bytes_max: 32 << 10,
            reserve_bytes: 4096,
            ..JournalConfig::default()
        };
        let mut this = Self {
            disk: MemDisk::new(),
            settings: Settings::new(ClusterId(1), NodeId(id), journal),
            voters: ids(voters),
            starts: 0,
            now: Instant::ZERO,
            running: None,
        };
        change(&mut this.settings);
        this.start().unwrap();
        this
    }

    /// Returns a member whose directory a release without history ids has used.
    fn older(id: u64, voters: &[u64]) -> Self {
        let mut this = Self::new(id, voters);
        this.write(&vote());
        this.disk.lose("history");
        this.start().unwrap();
        this
    }

    /// Returns the values of a further start, each after a boot of its own.
    fn environment(&mut self) -> Environment {
        self.starts += 1;
        let seed = (self.starts << 32) + (self.settings.id.get() << 16) + self.disk.calls();
        Environment::new(1_000 * self.starts, Some(self.starts), seed)
    }

    fn start(&mut self) -> Result<(), RecoveryError> {
        self.running = None;
        let (id, environment) = (self.settings.id, self.environment());
        let store = Store::open(self.disk.clone(), &self.settings, environment)?;
        let state = store.load_state(Stateless, &|_, _, _| unreachable!("it has no snapshot"))?;
        let (log, replica) = (
            RaftConfig::new(id, &self.voters),
            ReplicaConfig::new(id, Life::ZERO),
        );
        self.running = Some(Box::new(store.recover(log, replica, state, self.now)?));
        Ok(())
    }

    fn write(&mut self, record: &Record) {
        let journal = self.running.as_mut().unwrap().journal.as_mut().unwrap();
        let record = JournalRecord {
            mark: journal.last().next(),
            head: encode(record).to_bytes(),
            ..JournalRecord::default()
        };
        journal.append(&record).unwrap();
        journal.sync().unwrap();
    }

    fn admission(&mut self) -> &mut Admission<MemDisk> {
        &mut self.running.as_mut().unwrap().admission
    }

    fn standing(&mut self) -> Standing {
        self.admission().status().standing
    }

    fn ending(&mut self) -> Option<Ending> {
        self.admission().status().ending
    }

    fn is_misconfigured(&mut self) -> bool {
        matches!(self.ending(), Some(Ending::Misconfigured(_)))
    }

    fn votes(&self) -> bool {
        self.running.as_ref().unwrap().replica.participation() == Participation::Full
    }

    fn meet(&mut self, other: &mut Self) -> Outcome {
        let (now, theirs) = (self.now, other.admission().credentials(None));
        self.admission().on_dialled(now, other.settings.id);
        self.admission().meet(now, theirs, None).unwrap()
    }

    /// Sets the view of a replica that follows member 1, with these voters from this log index on.
    fn follow(&mut self, voters: &[u64], configured: u64, later_start: Option<Life>) {
        let members = Configuration::founding(&ids(voters), &[]);
        // The fields of a view are private, and their order is part of the format on the wire.
        let fields = (
            members,
            Position(configured),
            Some(NodeId(1)),
            false,
            later_start,
        );
        let view: View = postcard::from_bytes(&postcard::to_vec(&fields).unwrap()).unwrap();
        self.admission().set_view(view);
    }
}

fn vote() -> Record {
    let (term, voted_for) = (Term(1), None);
    Record::Vote { term, voted_for }
}

/// Lets all these members hear each other for three seconds.
fn connect(members: &mut [Member]) {
    for _ in 0..15 {
        for _ in 0..members.len() {
            members.rotate_left(1);
            let (one, others) = members.split_first_mut().unwrap();
            one.now = one.now + Duration::from_millis(200);
            for other in others {
                one.meet(other);
            }
        }
    }
}

/// Returns members 1 and 2 of three, which have founded their cluster without the third.
fn founded() -> [Member; 2] {
    let mut members = [1, 2].map(|id| Member::new(id, THREE));
    connect(&mut members);
    assert!(
        members
            .iter_mut()
            .all(|it| it.standing() == Standing::Admitted)
    );
    members
}
