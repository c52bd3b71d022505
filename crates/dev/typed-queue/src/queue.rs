//! The state machine, in version 2: it counts how often jobs are taken, and can cancel one.

use std::collections::BTreeMap;

use quorate::{ApplyContext, Encoding, Queryable, Timestamp, TypedStateMachine};
use serde::{Deserialize, Serialize};

const TASK_BYTES_MAX: usize = 200;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Queue {
    /// Tasks by the log index of their `Put`, which never repeats.
    jobs: BTreeMap<u64, String>,
    /// The jobs that workers have, with the ends of their leases.
    leases: BTreeMap<u64, Timestamp>,
    /// Tasks that are done, until the tenant has been told. The key is the index of their `Done`.
    pub(crate) outbox: BTreeMap<u64, String>,
    /// New in version 2. With a default, the former state needs no conversion.
    #[serde(default)]
    pub(crate) takes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String),
    /// Gives a worker the oldest waiting job, for so many milliseconds.
    Take(u64),
    Done(u64),
    /// Removes an item from the outbox.
    Sent(u64),
    /// New in version 2.
    Cancel(u64),
}

impl TypedStateMachine for Queue {
    type Command = Command;
    /// The job concerned, if there is one.
    type Reply = Option<(u64, String)>;

    const VERSION: u16 = 2;
    const ENCODING: Encoding = Encoding::Cbor;
    const COMPARED: bool = true;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Self::Reply {
        self.advance(at.time);
        match command {
            Command::Put(mut task) => {
                task.truncate(task.floor_char_boundary(TASK_BYTES_MAX));
                self.jobs.insert(at.position.0, task.clone());
                Some((at.position.0, task))
            }
            Command::Take(millis) => {
                let mut jobs = self.jobs.iter();
                let (&job, task) = jobs.find(|(job, _)| !self.leases.contains_key(job))?;
                self.leases.insert(job, at.time.plus_millis(millis));
                self.takes += 1;
                Some((job, task.clone()))
            }
            Command::Done(job) => {
                self.leases.remove(&job);
                let task = self.jobs.remove(&job)?;
                self.outbox.insert(at.position.0, task.clone());
                Some((job, task))
            }
            Command::Sent(id) => self.outbox.remove_entry(&id),
            Command::Cancel(job) => {
                self.leases.remove(&job);
                self.jobs.remove_entry(&job)
            }
        }
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.leases.values().min().copied()
    }

    fn advance(&mut self, time: Timestamp) {
        self.leases.retain(|_, end| *end > time);
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Query {
    Counts,
    /// The oldest item of the outbox.
    Outbox,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Counts { waiting: usize, taken: usize },
    Outbox(Option<(u64, String)>),
}

impl Queryable for Queue {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Counts => Answer::Counts {
                waiting: self.jobs.len() - self.leases.len(),
                taken: self.leases.len(),
            },
            Query::Outbox => {
                let oldest = self.outbox.first_key_value();
                Answer::Outbox(oldest.map(|(id, task)| (*id, task.clone())))
            }
        }
    }
}
