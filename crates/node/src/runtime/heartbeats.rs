//! Heartbeats while a slow command is applied.
//!
//! The event loop applies commands itself. During a slow one it sends nothing, and the others would replace a leader that works.
//! So a thread repeats the last heartbeats meanwhile. Every protocol accepts messages that arrive twice, so they need not know.
//!
//! A task could not do this. While one worker of tokio is busy, the others may sleep without watching timers and sockets, and no
//! other worker takes the task that the busy one woke last. That is often the one which sends and
//! syncs for all logs of a host, so the thread stands in for it, too. It also wakes another worker
//! while one may be within a sync of its own, so that a disk that hangs does not freeze the host.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_core::{Instant, NodeId};
use quorate_transport::{ConnectionId, Frame, Transport};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::runtime::clock::Clocks;
use crate::runtime::lock;

/// Interval of the repetitions.
const EVERY: Duration = Duration::from_millis(50);
/// Age from which on a heartbeat is not repeated, because the member has a new role since. A log that rests sends a
/// message every 3 s.
const OLD: Duration = Duration::from_secs(4);
/// Kind of any other control message of a log for which its host vouches. The last one may have
/// stood for all recent heartbeats.
pub(crate) const WORD: u8 = u8::MAX;
/// Time after which a command counts as stuck. Heartbeats then end, and another member can lead.
const LONGEST: Duration = Duration::from_secs(60);
/// Number of repetitions from which on a call counts as slow. Time would also count a paused process.
const SLOW_REPEATS: u32 = 4;
/// Time for which the health tells of such a call.
const SLOW_KEPT: Duration = Duration::from_secs(600);

/// Thread that repeats the heartbeats of the logs on one transport. It ends when this is dropped.
pub(crate) struct Repeater {
    logs: Arc<Logs>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Logs {
    all: Mutex<Vec<Weak<Shared>>>,
    /// Number of those that are within their state machines. While there are none, nothing is due.
    applying: AtomicU64,
    stopping: AtomicBool,
}

/// Last heartbeats of one log.
pub(crate) struct Heartbeats {
    shared: Arc<Shared>,
    repeater: Arc<Repeater>,
}

#[derive(Default)]
struct Shared {
    /// Time since which commands are applied, in nanoseconds. Zero if none are.
    applying: AtomicU64,
    sent: Mutex<Vec<Heartbeat>>,
    slow: Mutex<SlowCalls>,
}

#[derive(Default)]
struct SlowCalls {
    /// Beginning of the call that has last needed repetitions.
    began: Option<Instant>,
    repeats: u32,
    last_seen: Option<Instant>,
}

impl SlowCalls {
    fn on_repeat(&mut self, began: Instant, now: Instant) {
        if self.began.replace(began) != Some(began) {
            self.repeats = 0;
        }
        self.repeats += 1;
        if self.repeats >= SLOW_REPEATS {
            self.last_seen = Some(now);
        }
    }
}

/// Handle by which other tasks see that an event loop is within its state machine.
#[derive(Default)]
pub(crate) struct Applying(Option<(Weak<Shared>, Clocks)>);

impl Applying {
    /// Returns the time for which it has been there. Zero if it is not.
    pub(crate) fn lasted(&self) -> Duration {
        let lasted = self.0.as_ref().and_then(|(shared, clocks)| {
            let since = shared.upgrade()?.applying.load(Ordering::Relaxed);
            (since != 0).then(|| clocks.now().since(Instant::from_nanos(since)))
        });
        lasted.unwrap_or_default()
    }

    /// Returns `true` if it has recently been there for long.
    pub(crate) fn was_slow(&self) -> bool {
        let ago = self.0.as_ref().and_then(|(shared, clocks)| {
            let seen = lock(&shared.upgrade()?.slow).last_seen?;
            Some(clocks.now().since(seen))
        });
        ago.is_some_and(|ago| ago < SLOW_KEPT)
    }
}

/// Last heartbeat of a kind to a member.
struct Heartbeat {
    to: NodeId,
    kind: u8,
    at: Instant,
    connection: ConnectionId,
    frame: Frame,
}

impl Heartbeat {
    fn stands_at(&self, now: Instant) -> bool {
        // A follower sends nothing while its leader applies a slow command, and then applies it, too.
        let age_max = if self.kind == WORD {
            LONGEST + OLD
        } else {
            OLD
        };
        now.since(self.at) < age_max
    }
}

/// Returns `true` if tokio can run tasks on another thread while this one is busy.
pub(crate) fn has_other_threads() -> bool {
    Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() != RuntimeFlavor::CurrentThread)
}

/// Journal that the logs of a host share.
pub(crate) trait WatchedJournal: Send + Sync {
    /// Returns a number that stays the same for as long as the disk finishes no pending work.
    fn pending_work(&self) -> Option<u64>;

    /// Lets the disk begin with the records that are waiting.
    fn flush_now(&self);
}

impl Repeater {
    /// Starts the thread. A current-thread runtime gets none, because its clock and its sockets may be simulated.
    ///
    /// `journal` is the one that the logs share, if they do.
    #[allow(clippy::disallowed_methods, reason = "a simulation gets no thread")]
    pub(crate) fn start(
        transport: Transport,
        clocks: Clocks,
        journal: Weak<dyn WatchedJournal>,
    ) -> io::Result<Arc<Self>> {
        let logs = Arc::<Logs>::default();
        let (theirs, runtime) = (Arc::clone(&logs), Handle::current());
        let run = move || repeat(&theirs, &transport, clocks, &runtime, &journal);
        let builder = thread::Builder::new().name("quorate-heartbeats".to_owned());
        let thread = has_other_threads().then(|| builder.spawn(run));
        let thread = thread.transpose()?;
        Ok(Arc::new(Self { logs, thread }))
    }

    /// Adds a log, until the result is dropped.
    pub(crate) fn add(self: &Arc<Self>) -> Heartbeats {
        let shared = Arc::<Shared>::default();
        let mut all = lock(&self.logs.all);
        if all.len() == all.capacity() {
            all.retain(|log| log.strong_count() > 0);
        }
        all.push(Arc::downgrade(&shared));
        Heartbeats {
            shared,
            repeater: Arc::clone(self),
        }
    }
}

impl Heartbeats {
    /// Records a heartbeat. It replaces the last one of this kind.
    pub(crate) fn on_sent(
        &self,
        (to, kind): (NodeId, u8),
        at: Instant,
        (connection, frame): (ConnectionId, &Frame),
    ) {
        let heartbeat = Heartbeat {
            to,
            kind,
            at,
            connection,
            frame: frame.clone(),
        };
        let mut sent = self.shared.sent();
        let mut known = sent.iter_mut();
        if let Some(last) = known.find(|one| (one.to, one.kind) == (to, kind)) {
            *last = heartbeat;
        } else {
            // Others may have been to members that were removed since.
            sent.retain(|one| one.stands_at(at));
            sent.push(heartbeat);
        }
    }

    pub(crate) fn applying(&self, clocks: Clocks) -> Applying {
        Applying(Some((Arc::downgrade(&self.shared), clocks)))
    }

    /// Records that commands are applied from now on.
    pub(crate) fn begin(&self, now: Instant) {
        self.repeater.logs.applying.fetch_add(1, Ordering::Relaxed);
        self.shared
            .applying
            .store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Records that the event loop goes on.
    pub(crate) fn end(&self) {
        self.shared.applying.store(0, Ordering::Relaxed);
        self.repeater.logs.applying.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Repeater {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else {
            return;
        };
        self.logs.stopping.store(true, Ordering::Release);
        thread.thread().unpark();
        // The thread waits for nothing else, so this is short.
        if thread.join().is_err() {
            tracing::error!("the thread that repeats heartbeats panicked");
        }
    }
}

impl Shared {
    fn sent(&self) -> MutexGuard<'_, Vec<Heartbeat>> {
        lock(&self.sent)
    }

    /// Returns the heartbeats to repeat. Forgets old ones. `None` unless a slow command runs.
    fn due(&self, now: Instant) -> Option<Vec<(NodeId, ConnectionId, Frame)>> {
        let since = Instant::from_nanos(self.applying.load(Ordering::Relaxed));
        let lasts = now.since(since);
        if since == Instant::ZERO || lasts < EVERY {
            return None;
        } else if lasts > LONGEST {
            return Some(Vec::new());
        }
        lock(&self.slow).on_repeat(since, now);
        let mut sent = self.sent();
        sent.retain(|heartbeat| heartbeat.stands_at(since));
        // The last one has the present relation.
        sent.sort_by_key(|heartbeat| heartbeat.at);
        let frame = |one: &Heartbeat| (one.to, one.connection, one.frame.clone());
        Some(sent.iter().map(frame).collect())
    }
}

fn repeat(
    logs: &Logs,
    transport: &Transport,
    clocks: Clocks,
    runtime: &Handle,
    journal: &Weak<dyn WatchedJournal>,
) {
    let mut former_work = None;
    while !logs.stopping.load(Ordering::Acquire) {
        let work = journal.upgrade().and_then(|journal| journal.pending_work());
        if std::mem::replace(&mut former_work, work) == work && work.is_some() {
            runtime.spawn(async {});
        }
        if logs.applying.load(Ordering::Relaxed) == 0 {
            thread::park_timeout(EVERY);
            continue;
        }
        let (now, all) = (clocks.now(), lock(&logs.all));
        let due: Vec<_> = all
            .iter()
            .filter_map(Weak::upgrade)
            .filter_map(|log| log.due(now))
            .collect();
        drop(all);
        if !due.is_empty() {
            // This wakes a worker, which then watches the sockets, so that the answers are there when the event loop goes on.
            runtime.spawn(async {});
            if let Some(journal) = journal.upgrade() {
                journal.flush_now();
            }
            transport.flush_all();
        }
        for (to, connection, frame) in due.into_iter().flatten() {
            let lane = frame.lane;
            // A member that has disconnected cannot be told anything.
            let _ = transport.send_over(connection, to, frame);
            transport.flush(to, lane);
        }
        thread::park_timeout(EVERY);
    }
}

#[test]
fn the_last_word_is_repeated_after_the_slow_command_of_a_leader() {
    let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
    let log = Shared::default();
    log.sent()
        .extend([(1, WORD), (2, 0)].map(|(to, kind)| Heartbeat {
            to: NodeId(to),
            kind,
            at: at(1),
            connection: ConnectionId::default(),
            frame: Frame::new(quorate_transport::Lane::Control, bytes::Bytes::new()),
        }));
    log.applying.store(at(9).as_nanos(), Ordering::Relaxed);
    let due = log.due(at(10)).expect("the command is slow");
    assert!(due.iter().map(|(to, ..)| *to).eq([NodeId(1)]));
}
