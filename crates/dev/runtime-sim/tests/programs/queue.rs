//! A small queue in version 2, for the tests that need a machine with versions.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Encoding, Queryable, Timestamp, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Queue {
    /// Jobs by the log index of their `Put`, with the end of their lease if a worker has them.
    pub(crate) jobs: BTreeMap<u64, Option<Timestamp>>,
    /// New in version 2. `None` until the switch.
    #[serde(default)]
    pub(crate) takes: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Put,
    Take,
    Done(u64),
    /// Returns a job whose lease has ended to the queue.
    Sweep,
    /// New in version 2.
    Cancel(u64),
}

impl TypedStateMachine for Queue {
    type Command = Command;
    /// The job concerned, if there is one.
    type Reply = Option<u64>;

    const VERSION: u16 = 2;
    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Option<u64> {
        let (job, lease) = match command {
            Command::Put => (at.position.0, None),
            Command::Take => {
                let (&job, _) = self.jobs.iter().find(|(_, lease)| lease.is_none())?;
                self.takes = self.takes.map(|takes| takes + 1);
                (job, Some(at.time.plus_millis(300)))
            }
            Command::Sweep => {
                let has_ended = |lease: &Option<_>| lease.is_some_and(|end| end <= at.time);
                (*self.jobs.iter().find(|job| has_ended(job.1))?.0, None)
            }
            Command::Done(job) | Command::Cancel(job) => {
                return self.jobs.remove(&job).map(|_| job);
            }
        };
        self.jobs.insert(job, lease);
        Some(job)
    }

    fn version_in_force(&self) -> u16 {
        if self.takes.is_some() { 2 } else { 1 }
    }

    fn on_switch(&mut self, _: ApplyContext, _: u16) {
        self.takes = Some(0);
    }

    fn version_of(command: &Command) -> u16 {
        1 + u16::from(matches!(command, Command::Cancel(_)))
    }
}

impl Queryable for Queue {
    type Query = ();
    /// Number of jobs that wait for a worker.
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.jobs.values().filter(|lease| lease.is_none()).count()
    }
}
