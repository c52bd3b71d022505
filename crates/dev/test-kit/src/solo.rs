//! A single log, whose peers answer only if the test says so.

use bytes::Bytes;
use quorate_core::{
    Batch, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, Rejection, ReplicatedLog,
    SnapshotMeta, Ticket,
};

use crate::{Out, Point};

/// Log that has started for the first time. Each step checks that it takes nothing back.
pub struct Solo<L: ReplicatedLog> {
    /// Log under test.
    pub log: L,
    /// Time of its next step.
    pub now: Instant,
    written: Mark,
    /// Snapshot that it has asked for.
    requested: Option<SnapshotMeta>,
    /// Last entry that it has committed or installed.
    pub(crate) applied: Point,
}

impl<L: ReplicatedLog> Solo<L> {
    /// Starts a log with an empty journal.
    pub fn new(config: L::Config) -> Self {
        Self {
            log: crate::start(config).unwrap(),
            now: Instant::ZERO,
            written: Mark::ZERO,
            requested: None,
            applied: Point::default(),
        }
    }

    /// Runs one step, and returns its outputs.
    pub fn step(&mut self, input: Input<L::Message>) -> Vec<Out<L>> {
        let mut outbox = Outbox::new();
        self.log.step(self.now, input, &mut outbox);
        let status = self.log.status();
        assert!(status.compacted <= status.committed && status.committed <= status.last);
        outbox.drain().inspect(|output| self.note(output)).collect()
    }

    /// Delivers a message of member `from`.
    pub fn receive(&mut self, from: u64, message: L::Message) -> Vec<Out<L>> {
        let from = NodeId(from);
        self.step(Input::Receive { from, message })
    }

    /// Makes all records durable.
    pub fn sync(&mut self) -> Vec<Out<L>> {
        self.step(Input::Durable { upto: self.written })
    }

    /// Lets so many milliseconds pass, and wakes the log.
    pub fn wait(&mut self, millis: u64) -> Vec<Out<L>> {
        self.now = self.now + std::time::Duration::from_millis(millis);
        self.step(Input::Tick)
    }

    /// Lets time pass until the log's deadline, if it has one, and wakes it.
    pub fn time_out(&mut self) -> Vec<Out<L>> {
        self.now = self.now.max(self.log.deadline().unwrap_or(self.now));
        self.step(Input::Tick)
    }

    /// Delivers the snapshot that the log has asked for. Without one, only wakes the log.
    pub fn fetch(&mut self) -> Vec<Out<L>> {
        let requested = self.requested.take();
        self.step(requested.map_or(Input::Tick, |snapshot| Input::Fetched { snapshot }))
    }

    /// Proposes a batch.
    pub fn propose(&mut self, batch: Batch) -> Vec<Out<L>> {
        let ticket = Ticket(1);
        self.step(Input::Propose { ticket, batch })
    }

    /// Proposes a command of this size.
    pub fn write(&mut self, bytes: usize) -> Vec<Out<L>> {
        self.propose(command(bytes))
    }

    /// Proposes a command of this size, and returns the rejection, if any.
    pub fn try_write(&mut self, bytes: usize) -> Option<Rejection> {
        rejection(&self.write(bytes))
    }

    fn note(&mut self, output: &Out<L>) {
        match output {
            Output::Persist { mark, .. } => {
                assert_eq!(*mark, self.written.next(), "marks rise by one");
                self.written = *mark;
            }
            Output::Commit(run) => {
                assert_eq!(
                    run.first,
                    self.applied.0.next(),
                    "no gap, nothing taken back"
                );
                self.applied = (run.last(), run.epoch);
            }
            Output::Install { snapshot } => {
                assert!(
                    snapshot.position > self.applied.0,
                    "the state never goes back"
                );
                self.applied = (snapshot.position, snapshot.epoch);
            }
            Output::Fetch { snapshot, .. } => self.requested = Some(*snapshot),
            _ => {}
        }
    }
}

/// Returns a batch with one command of this size.
pub(crate) fn command(bytes: usize) -> Batch {
    Batch::one(CommandId::default(), Bytes::from(vec![0; bytes]))
}

/// Returns the reason of the first rejection among the outputs.
pub fn rejection<M, R>(outputs: &[Output<M, R>]) -> Option<Rejection> {
    outputs.iter().find_map(|output| match output {
        Output::Reject { why, .. } => Some(*why),
        _ => None,
    })
}
