//! Version 1 of the queue, as it was before the upgrade. A real program would have only one version.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Encoding, Queryable, Timestamp, TypedStateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Queue {
    jobs: BTreeMap<u64, Option<Timestamp>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Put,
    Take,
    Done(u64),
    Sweep,
}

impl TypedStateMachine for Queue {
    type Command = Command;
    type Reply = Option<u64>;

    const ENCODING: Encoding = Encoding::Cbor;
    const COMPARED: bool = true;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Option<u64> {
        let (job, lease) = match command {
            Command::Put => (at.position.0, None),
            Command::Take => {
                let (&job, _) = self.jobs.iter().find(|(_, lease)| lease.is_none())?;
                (job, Some(at.time.plus_millis(300)))
            }
            Command::Sweep => {
                let has_ended = |lease: &Option<_>| lease.is_some_and(|end| end <= at.time);
                (*self.jobs.iter().find(|job| has_ended(job.1))?.0, None)
            }
            Command::Done(job) => return self.jobs.remove(&job).map(|_| job),
        };
        self.jobs.insert(job, lease);
        Some(job)
    }
}

impl Queryable for Queue {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.jobs.values().filter(|lease| lease.is_none()).count()
    }
}
