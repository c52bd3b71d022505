//! Evaluation of scripts, and of writes that depend on present values.
//!
//! One task takes the waiting jobs of all connections. It runs them one after the other on a copy of
//! the state, on another thread, and proposes their result as one conditional command. So the
//! clients of one member never conflict with each other, and share a sync of the disk. If the
//! conditions fail, it waits for its [turn](super::turns) and runs them again.
//!
//! An item that needs more time or memory than others should wait for is started again in a lane
//! of its own, with the full limits.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{Position, ReadLevel, RequestError};
use quorate_node::tasks::{spawn, spawn_blocking};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::timeout_at;

use super::turns::Writer;
use super::version::TOO_OLD;
use super::{Shard, ShardState};
use crate::server::commands::answer::{Answer, LATE, NO_ANSWER, refused};
use crate::server::commands::arguments::Sizes;
use crate::server::commands::item::{BUSY, Bounds, Exceeded, Item, TIME_MAX};
use crate::server::commands::script::Scripts;
use crate::server::config::ServerConfig;
use crate::server::support::{lock, random};
use crate::store::{Condition, KvStore, Note, Reply, Trial, Update};

/// Time that an item may take in the common lane, and after which a batch takes no further items.
const QUICK_TIME: Duration = Duration::from_millis(10);
/// Size of keys and values after which a batch takes no further items. It may take twice as much.
const QUICK_BYTES: usize = Trial::BYTES_MAX / 32;
/// Size of the answers after which a batch takes no further items, in bytes.
const ANSWERS_BYTES: usize = 8 << 20;
/// Number of slow items that run at the same time. Each has a thread.
const SLOW_MAX: usize = 4;
/// Time for which a claim lasts besides twice that of the evaluation, in milliseconds.
const CLAIM_MILLIS: u32 = 500;

/// Answer to an item whose time was over before its result could be proposed.
const CONTENDED: &str = "TRYAGAIN nothing was applied: other clients changed the same keys all the time, or sent too many scripts";

/// Evaluator of one shard.
#[derive(Debug)]
pub(crate) struct Evaluator {
    state: Arc<ShardState>,
    pub(crate) scripts: Arc<Scripts>,
    config: ServerConfig,
    /// Level of the shard's present policy.
    pub(crate) read_level: Mutex<ReadLevel>,
    /// At most one job for each connection, and those that were given up before they were taken.
    waiting: Mutex<VecDeque<Job>>,
    arrived: Notify,
    slow: Arc<Semaphore>,
}

/// Consecutive items of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Items {
    pub(crate) all: Arc<[Item]>,
    /// Number of those that are answered.
    pub(crate) done: usize,
    /// `true` if the next one needs a lane of its own.
    pub(crate) is_slow: bool,
}

#[derive(Debug)]
struct Job {
    items: Items,
    /// Number of items whose result is proposed, or [`GIVEN_UP`]. Lane and connection both change
    /// it, so that an item is never proposed after its client was told that nothing was applied.
    proposed: Arc<AtomicUsize>,
    done: oneshot::Sender<Done>,
}

const GIVEN_UP: usize = usize::MAX;

/// Answers to the first items of a job.
#[derive(Debug, Default)]
pub(crate) struct Done {
    pub(crate) answers: Vec<Answer>,
    /// `true` if the item after them needs a lane of its own.
    pub(crate) is_slow: bool,
    /// `true` if the shard does not serve the keys of the item after them.
    pub(crate) has_moved: bool,
    /// Log index that the answers include.
    pub(crate) position: Position,
}

/// Result of one run on a copy of the state.
struct Batch {
    /// One for each of the first jobs.
    done: Vec<Done>,
    proposal: Option<Proposal>,
}

struct Proposal {
    command: Bytes,
    /// `true` if the command is only a claim, because it is the turn of others.
    only_claims: bool,
    written: Option<Vec<Bytes>>,
}

/// Jobs that are evaluated together.
struct Lane<S> {
    evaluator: Arc<Evaluator>,
    shard: S,
    jobs: Vec<Job>,
    quick: bool,
    tag: u64,
    has_claim: bool,
}

impl Items {
    fn rest(&self) -> &[Item] {
        &self.all[self.done..]
    }

    /// Returns the answers to the next `count` items, whose result has failed for this `cause`.
    fn failed(&self, count: usize, cause: RequestError) -> Vec<Answer> {
        let answer = |item: &Item| match (item, cause) {
            // A read has no effect, so its outcome is never unknown.
            (Item::Read(_), RequestError::Unknown) => refused(NO_ANSWER),
            _ => refused(cause),
        };
        self.rest().iter().take(count).map(answer).collect()
    }
}

impl Job {
    fn mark(&self, from: usize, to: usize) -> bool {
        let order = Ordering::SeqCst;
        self.proposed
            .compare_exchange(from, to, order, order)
            .is_ok()
    }

    fn is_wanted(&self) -> bool {
        self.proposed.load(Ordering::SeqCst) != GIVEN_UP
    }
}

impl Evaluator {
    pub(crate) fn new(state: Arc<ShardState>, config: ServerConfig, scripts: Arc<Scripts>) -> Self {
        Self {
            state,
            scripts,
            read_level: Mutex::new(config.policy.read_level),
            config,
            waiting: Mutex::default(),
            arrived: Notify::new(),
            slow: Arc::new(Semaphore::new(SLOW_MAX)),
        }
    }

    /// Runs the common lane. Never returns.
    pub(crate) async fn serve(self: &Arc<Self>, shard: impl Shard) -> Infallible {
        let mut lane = Lane::new(self, shard, true);
        loop {
            lane.jobs.extend(lock(&self.waiting).drain(..));
            if !lane.step().await {
                self.arrived.notified().await;
            }
        }
    }

    /// Answers some of the next `items` by the `deadline`, or finds that the next one is slow.
    pub(crate) async fn evaluate(
        self: &Arc<Self>,
        shard: &impl Shard,
        items: &Items,
        deadline: tokio::time::Instant,
    ) -> Done {
        let (done, mut finished) = oneshot::channel();
        let proposed = Arc::new(AtomicUsize::new(0));
        let job = Job {
            items: items.clone(),
            proposed: Arc::clone(&proposed),
            done,
        };
        if items.is_slow {
            let mut lane = Lane::new(self, shard.clone(), false);
            lane.jobs.push(job);
            spawn(async move { while lane.step().await {} });
        } else {
            let mut waiting = lock(&self.waiting);
            while waiting.front().is_some_and(|job| !job.is_wanted()) {
                waiting.pop_front();
            }
            waiting.push_back(job);
            self.arrived.notify_one();
        }
        if let Ok(Ok(done)) = timeout_at(deadline, &mut finished).await {
            return done;
        }
        let mut answers = match proposed.swap(GIVEN_UP, Ordering::SeqCst) {
            0 if !shard.knows_leader() => items.failed(usize::MAX, NO_ANSWER),
            0 if items.is_slow => vec![Answer::Error(BUSY.into())],
            0 => vec![Answer::Error(CONTENDED.into())],
            count => items.failed(count, RequestError::Unknown),
        };
        answers.resize(items.rest().len(), Answer::Error(LATE.into()));
        Done {
            answers,
            ..Done::default()
        }
    }

    /// Executes the first items of `jobs` in a trial, as many as fit into one batch.
    fn run(&self, mut trial: Trial, jobs: &[Items], quick: bool, tag: u64) -> Batch {
        let (begun, limits) = (Instant::now(), &self.config.limits);
        trial.database = self.state.events.database;
        let mut bounds = Bounds {
            scripts: Arc::clone(&self.scripts),
            sizes: Sizes::new(limits),
            answer_bytes_max: limits.answer_bytes_max,
            quick,
            until: begun,
        };
        let (mut all, mut weight, mut is_full) = (Vec::new(), 0, false);
        for job in jobs {
            let mut done = Done::default();
            for item in job.rest() {
                done.has_moved = !item.all_keys(&mut |key| trial.serves(key));
                if done.has_moved {
                    break;
                }
                bounds.until = Instant::now() + if quick { QUICK_TIME } else { TIME_MAX };
                match trial.all_or_nothing(|trial| item.evaluate(trial, &bounds)) {
                    Err(_) if quick => done.is_slow = true,
                    Ok(answer) | Err(Exceeded(answer)) => {
                        weight += answer.weight();
                        done.answers.push(answer);
                    }
                }
                is_full = !quick
                    || trial.is_full()
                    || trial.bytes() > QUICK_BYTES
                    || weight > ANSWERS_BYTES
                    || begun.elapsed() > QUICK_TIME;
                if is_full || done.is_slow {
                    break;
                }
            }
            all.push(done);
            if is_full {
                break;
            }
        }
        let took = u32::try_from(begun.elapsed().as_millis()).unwrap_or(0);
        let proposal = self.proposal(&trial, tag, CLAIM_MILLIS.saturating_add(2 * took));
        Batch {
            done: all,
            proposal,
        }
    }

    fn proposal(&self, trial: &Trial, tag: u64, millis: u32) -> Option<Proposal> {
        let (note, turns) = (Note::Claim { tag, millis }, &self.state.turns);
        let effect = trial.effect(note)?;
        let writer = || Writer::new(Some(tag), effect.written.as_deref());
        let only_claims = turns.has_claims() && turns.blocked_until(&writer()).is_some();
        let command = if only_claims {
            let mut conditions = trial.conditions();
            conditions.insert(0, Condition::Never);
            Update {
                note,
                conditions,
                ..Update::default()
            }
            .encode()
        } else {
            effect.command
        };
        Some(Proposal {
            command,
            only_claims,
            written: effect.written,
        })
    }
}

impl<S: Shard> Lane<S> {
    fn new(evaluator: &Arc<Evaluator>, shard: S, quick: bool) -> Self {
        Self {
            evaluator: Arc::clone(evaluator),
            shard,
            jobs: Vec::new(),
            quick,
            tag: random(),
            has_claim: false,
        }
    }

    /// Makes one attempt. Returns `false` at once if there are no jobs.
    async fn step(&mut self) -> bool {
        self.jobs.retain(Job::is_wanted);
        if self.jobs.is_empty() {
            self.release();
            return false;
        }
        if let Err(cause) = self.attempt().await {
            for Job { items, done, .. } in self.jobs.drain(..) {
                let answers = items.failed(usize::MAX, cause);
                let _ = done.send(Done {
                    answers,
                    ..Done::default()
                });
            }
        }
        true
    }

    /// Evaluates a batch, and answers its jobs unless it has to be evaluated again.
    ///
    /// # Errors
    /// If the state could not be read. Nothing was proposed then.
    async fn attempt(&mut self) -> Result<(), RequestError> {
        let state = Arc::clone(&self.evaluator.state);
        // Scripts that only read work without a version, and so also on a full disk.
        let version = state.await_version(&self.shard).await;
        let (Batch { mut done, proposal }, mut position) = self.evaluate().await?;
        if let Some(proposal) = proposal {
            let counts: Vec<_> = done.iter().map(|done| done.answers.len()).collect();
            let counts = if proposal.only_claims {
                &[]
            } else {
                &counts[..]
            };
            let outcome = match version {
                Ok(1) => Ok(Reply::Refused(crate::CommandError::NotACommand)),
                Ok(_) if !self.mark(counts) => return Ok(()),
                Ok(_) => self
                    .shard
                    .propose(None, proposal.command)
                    .await
                    .map(|applied| {
                        position = applied.position;
                        applied.reply
                    }),
                Err(cause) => Err(cause),
            };
            match outcome {
                Ok(Reply::Nil) => {
                    self.unmark(counts);
                    self.has_claim = state.version.has_updates();
                    let writer = Writer::new(Some(self.tag), proposal.written.as_deref());
                    state.turns.wait(&writer).await;
                    return Ok(());
                }
                // Its slots were frozen meanwhile, which the next attempt finds.
                Ok(Reply::Refused(_)) if state.version.has_updates() && !self.quick => {
                    self.unmark(counts);
                    return Ok(());
                }
                // On its own, an item may fit, or need no proposal at all.
                Ok(Reply::Refused(_))
                | Err(RequestError::TooLarge { .. } | RequestError::NoRoom)
                    if self.quick =>
                {
                    done.fill_with(|| Done {
                        is_slow: true,
                        ..Done::default()
                    });
                }
                Ok(Reply::Refused(_)) => {
                    for done in &mut done {
                        done.answers.fill(Answer::err(TOO_OLD));
                    }
                }
                Ok(_) => self.has_claim = false,
                Err(RequestError::Unknown) if proposal.only_claims => return Err(NO_ANSWER),
                Err(cause) => {
                    for (job, done) in self.jobs.iter().zip(&mut done) {
                        done.answers = job.items.failed(done.answers.len(), cause);
                    }
                }
            }
        }
        self.release();
        for (job, done) in self.jobs.drain(..done.len()).zip(done) {
            // The connection may have given up.
            let _ = job.done.send(Done { position, ..done });
        }
        Ok(())
    }

    /// Runs the first jobs on the present state. Returns the log index of that state, too.
    async fn evaluate(&mut self) -> Result<(Batch, Position), RequestError> {
        let (evaluator, quick, tag) = (Arc::clone(&self.evaluator), self.quick, self.tag);
        let permit = if quick {
            None
        } else {
            Arc::clone(&evaluator.slow).acquire_owned().await.ok()
        };
        // The state must be up to date, because the answers may come without a write.
        let level = match *lock(&evaluator.read_level) {
            ReadLevel::Lease => ReadLevel::Lease,
            _ => ReadLevel::Linearizable,
        };
        let bytes_max = if quick {
            2 * QUICK_BYTES
        } else {
            Trial::BYTES_MAX
        };
        let copy = move |store: &KvStore, now| Trial::new(store, now, bytes_max);
        let (trial, stamp) = self.shard.read(level.into(), copy).await?;
        self.jobs.retain(Job::is_wanted);
        let jobs: Vec<_> = self.jobs.iter().map(|job| job.items.clone()).collect();
        let batch = spawn_blocking(move || {
            let _permit = permit;
            evaluator.run(trial, &jobs, quick, tag)
        });
        Ok((
            batch.await.map_err(|_| RequestError::Stopped)?,
            stamp.applied,
        ))
    }

    /// Notes that so many items of the first jobs are proposed. Returns `false` and notes nothing
    /// if a connection has given up.
    fn mark(&self, counts: &[usize]) -> bool {
        let mut jobs = self.jobs.iter().zip(counts);
        let marked = jobs.all(|(job, count)| job.mark(0, *count));
        if !marked {
            self.unmark(counts);
        }
        marked
    }

    fn unmark(&self, counts: &[usize]) {
        for (job, count) in self.jobs.iter().zip(counts) {
            job.mark(*count, 0);
        }
    }

    /// Ends a claim that no result has ended. Nothing waits for that, because it also ends by time.
    fn release(&mut self) {
        if std::mem::take(&mut self.has_claim) {
            let note = Note::Claim {
                tag: self.tag,
                millis: 0,
            };
            drop(
                self.shard.propose(
                    None,
                    Update {
                        note,
                        ..Update::default()
                    }
                    .encode(),
                ),
            );
        }
    }
}
