//! Version 1 of a tenant, which runs until the switch.
//!
//! It is `tenant.rs` of the last release, unchanged. A new service does not need it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_objects::{Context, Effect, Object, Timer};
use serde::{Deserialize, Serialize};

// Together, these keep a tenant below the limit of an object.
const TASK_BYTES_MAX: usize = 500;
const JOBS_MAX: usize = 1000;
/// Number of the jobs that an overview lists.
const LISTED_MAX: usize = 20;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tenant {
    credits: u64,
    /// Jobs by the log index of their `Put`, which never repeats.
    jobs: BTreeMap<u64, Job>,
    done: u64,
}

#[derive(Serialize, Deserialize)]
struct Job {
    task: String,
    /// While a worker has the job, the timer that takes it back.
    lease: Option<Timer>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    /// Adds credits that the tenant has bought.
    Grant(u64),
    Transfer {
        to: String,
        credits: u64,
    },
    /// Adds a job, for one credit.
    Put(String),
    /// Lends the oldest waiting job to a worker.
    Take {
        seconds: u32,
    },
    Done(u64),
    /// The other half of a transfer. Only a tenant can send it.
    Receive(u64),
    /// The end of a job's lease. Only a timer can send it.
    Expire(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Credits(u64),
    Job { id: u64, task: String },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    TooFewCredits,
    TaskTooLong,
    QueueFull,
    NoJob,
    NotAllowed,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Overview {
    pub(crate) credits: u64,
    pub(crate) waiting: u64,
    pub(crate) taken: u64,
    pub(crate) done: u64,
    oldest: Vec<ListedJob>,
}

#[derive(Serialize, Deserialize)]
struct ListedJob {
    id: u64,
    task: String,
    is_taken: bool,
}

/// Tells the tenant that a job is done.
#[derive(Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) job: u64,
    pub(crate) task: String,
}

impl Effect for Notice {
    const NAME: &str = "notice";
}

impl Object for Tenant {
    const NAME: &str = "tenants";

    type Command = Command;
    type Reply = Result<Reply, Refusal>;
    type Query = ();
    type Answer = Overview;

    fn apply(&mut self, context: &mut Context<Self>, command: Command) -> Self::Reply {
        match command {
            Command::Receive(_) | Command::Expire(_) if context.sender().is_none() => {
                Err(Refusal::NotAllowed)
            }
            Command::Grant(credits) | Command::Receive(credits) => {
                // An overflow panics. That fails a call and sets a message aside, and loses nothing.
                self.credits = self.credits.strict_add(credits);
                Ok(Reply::Credits(self.credits))
            }
            Command::Transfer { to, credits } => {
                self.spend(credits)?;
                context.send::<Self>(&to, &Command::Receive(credits));
                Ok(Reply::Credits(self.credits))
            }
            Command::Put(task) => self.put(context.position().0, task),
            Command::Take { seconds } => {
                let mut jobs = self.jobs.iter_mut();
                let waiting = jobs.find(|(_, job)| job.lease.is_none());
                let (&id, job) = waiting.ok_or(Refusal::NoJob)?;
                let delay = Duration::from_secs(seconds.into());
                job.lease = Some(context.after(delay, &Command::Expire(id)));
                Ok(job.reply(id))
            }
            Command::Expire(id) => {
                let job = self.jobs.get_mut(&id).ok_or(Refusal::NoJob)?;
                job.lease = None;
                Ok(job.reply(id))
            }
            Command::Done(id) => {
                let job = self.jobs.remove(&id).ok_or(Refusal::NoJob)?;
                if let Some(lease) = job.lease {
                    context.cancel(lease);
                }
                self.done += 1;
                let task = job.task.clone();
                context.effect(&Notice { job: id, task });
                Ok(job.reply(id))
            }
        }
    }

    fn query(&self, (): ()) -> Overview {
        let taken = self.jobs.values().filter(|job| job.lease.is_some()).count();
        let oldest = self.jobs.iter().map(|(&id, job)| ListedJob {
            id,
            task: job.task.clone(),
            is_taken: job.lease.is_some(),
        });
        Overview {
            credits: self.credits,
            waiting: (self.jobs.len() - taken) as u64,
            taken: taken as u64,
            done: self.done,
            oldest: oldest.take(LISTED_MAX).collect(),
        }
    }
}

impl Tenant {
    fn spend(&mut self, credits: u64) -> Result<(), Refusal> {
        let rest = self.credits.checked_sub(credits);
        self.credits = rest.ok_or(Refusal::TooFewCredits)?;
        Ok(())
    }

    fn put(&mut self, id: u64, task: String) -> Result<Reply, Refusal> {
        if task.len() > TASK_BYTES_MAX {
            return Err(Refusal::TaskTooLong);
        }
        if self.jobs.len() >= JOBS_MAX {
            return Err(Refusal::QueueFull);
        }
        // An `Err` is a reply like any other, and undoes nothing. So all other checks come first.
        self.spend(1)?;
        let job = Job { task, lease: None };
        Ok(self.jobs.entry(id).or_insert(job).reply(id))
    }
}

impl Job {
    fn reply(&self, id: u64) -> Reply {
        let task = self.task.clone();
        Reply::Job { id, task }
    }
}
