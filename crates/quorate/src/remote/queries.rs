//! Queries of clients, which run in the event loop, or beside it on a view of the state.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, ReadLevel, ReadOptions, RequestError, StateMachine};
use quorate_node::Node;
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::runtime::background::in_task;
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use super::machine::{Query, Started};
use super::messages::Answer;
use super::view_threads::ViewThreads;

/// Largest number of views of one copy. Each keeps an old state alive.
const VIEWS_MAX: Knob = Knob::new("views of a copy", 8, 1);
/// Time for which a query has run if others should go on waiting behind it. A shorter one is not
/// what they wait for, and a longer one may never end.
const SLOW_QUERY: Range<Duration> = Duration::from_millis(100)..Duration::from_secs(5);

/// Queries of one copy.
pub(super) struct Queries {
    turns: Arc<Semaphore>,
    threads: ViewThreads,
    /// Those that run now, and since when.
    running: Mutex<Vec<(Bytes, Instant)>>,
}

/// Place of a query among those that run.
struct Running {
    all: Arc<Queries>,
    entry: (Bytes, Instant),
    _turn: OwnedSemaphorePermit,
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut running = lock(&self.all.running);
        if let Some(place) = running.iter().position(|entry| *entry == self.entry) {
            running.swap_remove(place);
        }
    }
}

/// Outcome of the visit of a query to the event loop.
enum Visit<S> {
    Answered(Started),
    /// It runs on its view, and frees its place also if its caller is not polled.
    OnView(oneshot::Receiver<Result<Bytes, RequestError>>),
    NoTurn(Query<S>),
    Panicked,
}

impl Queries {
    pub(super) fn new(of_host: &ViewThreads) -> Arc<Self> {
        Arc::new(Self {
            turns: Semaphore::new(VIEWS_MAX.get()).into(),
            threads: of_host.for_another_copy(),
            running: Mutex::default(),
        })
    }

    /// Returns `true` if a client should go on waiting for the answer to this query.
    pub(super) fn is_running(&self, query: &Bytes) -> bool {
        lock(&self.running)
            .iter()
            .any(|(running, since)| running == query || SLOW_QUERY.contains(&since.elapsed()))
    }

    /// Answers a `query` that was decoded from `bytes`.
    pub(super) async fn answer<S: StateMachine>(
        self: &Arc<Self>,
        node: &Node<S>,
        options: ReadOptions,
        query: Query<S>,
        bytes: Bytes,
    ) -> Answer {
        let mut visited = Arc::clone(self)
            .visit(node, options, query, bytes.clone(), None)
            .await?;
        loop {
            let (position, visit) = visited;
            let query = match visit {
                Visit::Answered(started) => return Ok((position.get(), (started.finish)()?)),
                Visit::OnView(answer) => {
                    let answer = answer.await.map_err(|_| RequestError::Stopped)?;
                    if answer == Err(NO_ANSWER) {
                        // Any request lets an idle event loop see that its machine has halted.
                        let _ = node.peers().await;
                    }
                    return Ok((position.get(), answer?));
                }
                Visit::Panicked => return Err(RequestError::Stopped),
                Visit::NoTurn(query) => query,
            };
            // That state has met the level, and so does each later one. Taking the turn before the
            // first visit would allow only a few reads in each round trip.
            let options = ReadLevel::Local.after(position);
            let this = Arc::clone(self);
            let node = node.clone();
            let bytes = bytes.clone();
            let again = in_task(async move {
                let turn = Arc::clone(&this.turns).acquire_owned().await.ok();
                this.visit(&node, options, query, bytes, turn).await
            });
            visited = again.await??;
        }
    }

    fn visit<S: StateMachine>(
        self: Arc<Self>,
        node: &Node<S>,
        options: ReadOptions,
        query: Query<S>,
        bytes: Bytes,
        turn: Option<OwnedSemaphorePermit>,
    ) -> impl Future<Output = Result<(Position, Visit<S>), RequestError>> + Send {
        node.read(options, move |state, stamp| {
            (stamp.applied, self.start(state, query, bytes, turn))
        })
    }

    fn start<S>(
        self: Arc<Self>,
        state: &S,
        query: Query<S>,
        bytes: Bytes,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Visit<S> {
        let Some(turn) = turn.or_else(|| Arc::clone(&self.turns).try_acquire_owned().ok()) else {
            return Visit::NoTurn(query);
        };
        let entry = (bytes, Instant::now());
        lock(&self.running).push(entry.clone());
        let running = Running {
            all: Arc::clone(&self),
            entry,
            _turn: turn,
        };
        // A query cannot change the state, so its panic need not end the member.
        let Ok(started) = catch_unwind(AssertUnwindSafe(|| query(state))) else {
            return Visit::Panicked;
        };
        if !started.has_view {
            return Visit::Answered(started);
        }
        Visit::OnView(self.threads.run(move || {
            let _running = running;
            (started.finish)()
        }))
    }
}
