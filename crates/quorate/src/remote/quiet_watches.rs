//! The watches of a log that wait for another answer. After a change, few requests
//! [compare](super::comparison) all their answers, and only those with news make a call of their own.
//!
//! This only delays the call of a watch. In any doubt, the watch makes it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use quorate_core::Position;
use quorate_node::Applied;
use quorate_node::runtime::background::spawn_steady;
use quorate_node::runtime::lock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::ClientError;
use super::comparison::{self, Verdict};
use super::members::Members;
use super::messages::Call;
use super::shared_query::{QUERY_GAP, SharedQuery};

/// Size from which on a request gets no further query.
const REQUEST_BYTES: usize = 64 << 10;

/// Log index of a state that has another answer. Zero if that is unknown.
type Outcome = Result<Position, ClientError>;

#[derive(Default)]
pub(super) struct QuietWatches {
    state: Mutex<State>,
    /// Tells the task that a watch has come or gone.
    changes: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// By the query, and the digest of its last answer.
    all: BTreeMap<(Bytes, u64), Weak<Quiet>>,
    /// Log index that is known to be applied.
    applied: Position,
    has_task: bool,
}

/// Watches with one query and one last answer.
struct Quiet {
    query: Arc<SharedQuery>,
    digest: u64,
    /// Log index of the last state that has had this answer.
    checked: AtomicU64,
    outcome: watch::Sender<Option<Outcome>>,
    changes: Arc<Notify>,
}

impl Quiet {
    fn checked(&self) -> Position {
        Position(self.checked.load(Ordering::Relaxed))
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        self.changes.notify_one();
    }
}

impl Members {
    /// Waits until `query` may have another answer than the `last`, in a log that has changed up to
    /// `applied` since. Returns what [`Self::until_changed`] returns.
    pub(super) async fn until_different(
        self: &Arc<Self>,
        query: &Arc<SharedQuery>,
        last: &Applied<Bytes>,
        applied: Position,
    ) -> Outcome {
        let quiet = self.join_quiet_watches(query, last, applied);
        let mut outcome = quiet.outcome.subscribe();
        let outcome = outcome.wait_for(Option::is_some).await;
        match outcome.ok().and_then(|outcome| outcome.clone()) {
            Some(Ok(position)) if position > last.position => Ok(position),
            Some(Err(error)) => Err(error),
            // An older state must not give the next answer.
            _ => self.until_changed(last.position).await,
        }
    }

    fn join_quiet_watches(
        self: &Arc<Self>,
        query: &Arc<SharedQuery>,
        last: &Applied<Bytes>,
        applied: Position,
    ) -> Arc<Quiet> {
        let digest = comparison::digest_of(&last.reply);
        let changes = &self.quiet.changes;
        let mut state = lock(&self.quiet.state);
        let place = state.all.entry((query.bytes.clone(), digest)).or_default();
        let quiet = place.upgrade().unwrap_or_else(|| {
            Arc::new(Quiet {
                query: Arc::clone(query),
                digest,
                checked: last.position.get().into(),
                outcome: watch::Sender::new(None),
                changes: Arc::clone(changes),
            })
        });
        *place = Arc::downgrade(&quiet);
        state.applied = state.applied.max(applied);
        let needs_task = !std::mem::replace(&mut state.has_task, true);
        drop(state);
        changes.notify_one();
        if needs_task {
            spawn_steady(Task(Some(Arc::clone(self))).run());
        }
        quiet
    }
}

/// The task that compares. If it is dropped with its runtime, the watches make their own calls.
struct Task(Option<Arc<Members>>);

impl Drop for Task {
    fn drop(&mut self) {
        if let Some(members) = &self.0 {
            members.quiet.end_all(&Ok(Position::ZERO));
        }
    }
}

/// The next step of that task.
enum Step {
    Compare(Vec<Arc<Quiet>>, Position),
    /// Wait for a change behind this log index.
    Wait(Position),
    End,
}

impl Task {
    async fn run(mut self) {
        while let Some(members) = &self.0 {
            let quiet = &members.quiet;
            match quiet.next_step() {
                Step::Compare(due, after) => {
                    let began = Instant::now();
                    compare(members, due, after).await;
                    sleep(QUERY_GAP.max(began.elapsed())).await;
                }
                Step::Wait(checked) => tokio::select! {
                    biased;
                    outcome = members.until_changed(checked) => match outcome {
                        Ok(applied) if applied > checked => quiet.on_applied(applied),
                        // It has failed, or the log has lost entries.
                        outcome => {
                            quiet.end_all(&outcome.map(|_| Position::ZERO));
                            self.0 = None;
                        }
                    },
                    () = quiet.changes.notified() => {}
                },
                Step::End => self.0 = None,
            }
        }
    }
}

impl QuietWatches {
    fn next_step(&self) -> Step {
        let mut state = lock(&self.state);
        let applied = state.applied;
        let mut due = Vec::new();
        let mut oldest = None;
        state.all.retain(|_, quiet| {
            let waits = |quiet: &Arc<Quiet>| quiet.outcome.borrow().is_none();
            let Some(quiet) = quiet.upgrade().filter(waits) else {
                return false;
            };
            let checked = quiet.checked();
            oldest = Some(checked.min(oldest.unwrap_or(checked)));
            due.extend((checked < applied).then_some(quiet));
            true
        });
        match oldest {
            Some(_) if !due.is_empty() => Step::Compare(due, applied),
            Some(oldest) => Step::Wait(oldest),
            None => {
                *state = State::default();
                Step::End
            }
        }
    }

    fn on_applied(&self, applied: Position) {
        let mut state = lock(&self.state);
        state.applied = applied;
        // The log may have lost the state that such a watch has seen.
        let all = state.all.values().filter_map(Weak::upgrade);
        for quiet in all.filter(|quiet| quiet.checked() > applied) {
            quiet.outcome.send_replace(Some(Ok(Position::ZERO)));
        }
    }

    /// Gives all watches this outcome. The next one starts a new task.
    fn end_all(&self, outcome: &Outcome) {
        let state = std::mem::take(&mut *lock(&self.state));
        for quiet in state.all.values().filter_map(Weak::upgrade) {
            quiet.outcome.send_replace(Some(outcome.clone()));
        }
    }
}

/// Compares the answers of these watches with those of a state that has the entry `after`.
async fn compare(members: &Members, due: Vec<Arc<Quiet>>, after: Position) {
    let mut rest = &due[..];
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|quiet| {
            let has_room = bytes < REQUEST_BYTES;
            bytes += quiet.query.bytes.len() + size_of::<u64>();
            has_room
        });
        let body = comparison::write(fitting.map(|quiet| (&quiet.query.bytes, quiet.digest)));
        let answer = members.send_query(Call::Compare { after }, &body).await;
        let Applied { position, reply } = match answer {
            Ok((answer, _)) if (1..=rest.len()).contains(&answer.reply.len()) => answer,
            Err(error) if error.is_retryable() => return end(rest, &Err(error)),
            // A query has panicked, or the member is too old. Each watch finds that out.
            _ => return end(rest, &Ok(Position::ZERO)),
        };
        for (quiet, verdict) in rest.iter().zip(&reply) {
            if *verdict == Verdict::Same as u8 {
                quiet.checked.store(position.get(), Ordering::Relaxed);
                continue;
            } else if *verdict == Verdict::NeedsView as u8 {
                quiet.query.needs_view.store(true, Ordering::Relaxed);
            }
            quiet.outcome.send_replace(Some(Ok(position)));
        }
        rest = &rest[reply.len()..];
    }
}

fn end(watches: &[Arc<Quiet>], outcome: &Outcome) {
    for quiet in watches {
        quiet.outcome.send_replace(Some(outcome.clone()));
    }
}
