//! The task of a log's leader. It delivers messages, fires timers and calls handlers.
//!
//! It decides nothing that has to last. Each step is an entry that the machine checks, and that is
//! harmless if it comes twice, late, or from a former leader.

mod audit;
mod delivery;
pub(crate) mod findings;
pub(crate) mod steps;

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate::{Catalog, Cluster, Position, ProgramFinding, ReadLevel, ReadOptions};
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use self::delivery::Lane;
use self::steps::Chore;
use crate::ObjectError;
use crate::client::logs::{Kind, Log, unpack};
use crate::format::{Answer, Query, Receipt, Wanted, Work};
use crate::names::{Id, LogName};
use crate::setup::Handler;

/// Shortest time between two looks at the log, so that a busy one fills the batches.
const ROUND: Duration = Duration::from_millis(2);
/// Time after the last event at which it looks once more. Another host may have answered the look
/// before, from an earlier state.
const SETTLES_AFTER: Duration = Duration::from_secs(1);

/// What a host does for the logs of one collection that it leads.
pub(crate) struct Duty {
    pub(crate) kind: Kind,
    /// All collections of the program.
    pub(crate) kinds: Vec<Kind>,
    pub(crate) handlers: BTreeMap<&'static str, Handler>,
    pub(crate) wakers: Vec<Arc<Notify>>,
}

pub(crate) struct OwnLog {
    pub(crate) name: String,
    pub(crate) client: Log,
    pub(crate) fence: Position,
}

type Report = Box<dyn Fn(Vec<ProgramFinding>) -> BoxFuture<'static, ()> + Send + Sync>;

/// The part of a courier that its tasks use, too.
struct Shared {
    host: Cluster,
    duty: Arc<Duty>,
    log: OwnLog,
    place: u16,
}

/// Result of a task. A log index is that of its last entry in this log.
enum Ended {
    Delivery(String, Box<Lane>),
    /// The logs whose receipts have not counted.
    Removal(Position, Vec<String>),
    Timers(Position),
    Effect(Position, Id, Result<(), String>),
    Chore(Position),
    FormerUnneeded,
    Audit,
}

/// A receipt that waits for its entry. A later one must not replace it, because a log whose time is
/// a little behind would then never be late enough for any.
struct Unremoved {
    receipt: Receipt,
    since: Instant,
}

#[derive(Default)]
struct Busy {
    removal: bool,
    timers: bool,
    chore: bool,
}

struct Courier {
    shared: Arc<Shared>,
    tasks: JoinSet<Ended>,
    /// By the names of the receivers. `None` while a task has the lane.
    lanes: BTreeMap<String, Option<Box<Lane>>>,
    /// Reasons for which lanes have long made no progress.
    stuck: BTreeMap<String, String>,
    /// The latest receipts, and those that are being removed.
    receipts: BTreeMap<String, Receipt>,
    unremoved: BTreeMap<String, Unremoved>,
    running: Vec<(String, Id)>,
    last_failure: Option<String>,
    busy: Busy,
    is_former_unneeded: bool,
    /// Log index of its own last entry, which the next look has to include.
    position: Position,
}

pub(crate) fn run(
    host: Cluster,
    duty: Arc<Duty>,
    log: OwnLog,
    report: Report,
) -> BoxFuture<'static, Result<(), ObjectError>> {
    let place = LogName::parse(&log.name).map_or(0, |name| name.place);
    let courier = Courier {
        position: log.fence,
        shared: Arc::new(Shared {
            host,
            duty,
            log,
            place,
        }),
        tasks: JoinSet::new(),
        lanes: BTreeMap::new(),
        stuck: BTreeMap::new(),
        receipts: BTreeMap::new(),
        unremoved: BTreeMap::new(),
        running: Vec::new(),
        last_failure: None,
        busy: Busy::default(),
        is_former_unneeded: false,
    };
    Box::pin(courier.run(report))
}

impl Courier {
    async fn run(mut self, report: Report) -> Result<(), ObjectError> {
        let shared = Arc::clone(&self.shared);
        let waker = &shared.duty.wakers[usize::from(shared.place)];
        // Only a log that was restored, or has the name of a dropped one, begins that high.
        if shared.log.fence.0 >= Catalog::SKIPPED_INDEXES {
            self.tasks.spawn(Arc::clone(&shared).audit());
        }
        let mut reported = None;
        let mut is_last_look = false;
        loop {
            let round_ends = Instant::now() + ROUND;
            let work = self.look(is_last_look).await?;
            let findings = self.findings(&work);
            self.start(work);
            if reported.as_ref() != Some(&findings) {
                report(reported.insert(findings).clone()).await;
            }
            is_last_look = tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next() => {
                    self.on_end(ended);
                    false
                }
                () = waker.notified() => false,
                () = sleep(SETTLES_AFTER), if !is_last_look => true,
            };
            if Instant::now() < round_ends {
                sleep_until(round_ends).await;
            }
            while let Some(ended) = self.tasks.try_join_next() {
                self.on_end(ended);
            }
        }
    }

    async fn look(&self, is_last: bool) -> Result<Work, ObjectError> {
        let queues = self.lanes.iter();
        let queues = queues.map(|(to, lane)| (to.clone(), lane.as_ref().map(|lane| lane.arrived)));
        let query = Query::Work(Wanted {
            queues: queues.collect(),
            timers: !self.busy.timers,
            running: self.running.clone(),
        });
        let options: ReadOptions = if is_last {
            ReadLevel::Linearizable.into()
        } else {
            ReadLevel::Local.after(self.position)
        };
        let answer = self.shared.log.client.read(options, &query).await?;
        Ok(unpack!(answer, Answer::Work(work) => *work))
    }

    fn start(&mut self, work: Work) {
        if !self.busy.chore
            && let Some(chore) = Chore::due(&self.shared, &work, self.is_former_unneeded)
        {
            self.busy.chore = true;
            self.tasks.spawn(Arc::clone(&self.shared).do_chore(chore));
        }
        for batch in work.batches {
            let lane = self.lanes.insert(batch.to.clone(), None);
            let lane = lane.flatten().unwrap_or_default();
            self.tasks
                .spawn(lane.deliver(Arc::clone(&self.shared), batch));
        }
        if !work.timers.is_empty() {
            self.busy.timers = true;
            self.tasks.spawn(Arc::clone(&self.shared).fire(work.timers));
        }
        for (name, slot, effect) in work.effects {
            self.running.push((name.clone(), slot.id));
            let shared = Arc::clone(&self.shared);
            self.tasks.spawn(shared.carry_out(name, slot, effect));
        }
        if work.counts.queued == 0 {
            // A former leader may have delivered and removed what a lane has waited for.
            self.stuck.clear();
        }
        self.start_removal();
    }

    fn start_removal(&mut self) {
        if self.busy.removal {
            return;
        }
        let is_repeat = !self.unremoved.is_empty();
        let since = Instant::now();
        let free = (self.receipts).extract_if(.., |to, _| !self.unremoved.contains_key(to));
        let free: Vec<_> = free.collect();
        let is_only_repeat = is_repeat && free.is_empty();
        for (to, receipt) in free {
            self.unremoved.insert(to, Unremoved { receipt, since });
        }
        let Some(oldest) = self.unremoved.values().map(|waiting| waiting.since).min() else {
            return;
        };
        let waited = if is_only_repeat {
            oldest.elapsed()
        } else {
            Duration::ZERO
        };
        let receipts = self.unremoved.iter();
        let receipts = receipts.map(|(to, waiting)| (to.clone(), waiting.receipt));
        self.busy.removal = true;
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(shared.remove(receipts.collect(), waited));
    }

    fn on_end(&mut self, ended: Result<Ended, JoinError>) {
        let position = match ended.map_err(JoinError::try_into_panic) {
            Ok(Ended::Delivery(to, mut lane)) => {
                if let Some(receipt) = lane.receipt.take() {
                    self.receipts.insert(to.clone(), receipt);
                }
                match lane.stuck_reason() {
                    Some(why) => self.stuck.insert(to.clone(), why),
                    None => self.stuck.remove(&to),
                };
                self.lanes.insert(to, Some(lane));
                return;
            }
            Ok(Ended::Removal(position, early)) => {
                self.busy.removal = false;
                self.unremoved.retain(|to, _| early.contains(to));
                position
            }
            Ok(Ended::Timers(position)) => {
                self.busy.timers = false;
                position
            }
            Ok(Ended::Effect(position, id, outcome)) => {
                self.running.retain(|(_, running)| *running != id);
                self.last_failure = outcome.err().or(self.last_failure.take());
                position
            }
            Ok(Ended::Chore(position)) => {
                self.busy.chore = false;
                position
            }
            Ok(Ended::FormerUnneeded) => {
                self.busy.chore = false;
                self.is_former_unneeded = true;
                return;
            }
            Err(Ok(panic)) => resume_unwind(panic),
            // Only the end of the runtime cancels a task.
            Ok(Ended::Audit) | Err(Err(_)) => return,
        };
        self.position = self.position.max(position);
    }
}

impl Shared {
    /// Looks up the log with this name, of any collection.
    async fn find(&self, name: &str) -> Result<(Kind, Log), ObjectError> {
        let collection = crate::names::collection_of(name);
        let Some(kind) = self.duty.kinds.iter().find(|kind| kind.name == collection) else {
            let why = format!("the program has no collection {collection:?}");
            return Err(ObjectError::Invalid(why));
        };
        let log = kind.find(&self.host, name).await?;
        // A restore drops all logs of objects before it brings any back. So if this one still
        // serves, the other is of the same time, and gets no message from a discarded future.
        let own = &self.log.client;
        own.read(ReadLevel::Linearizable, &Query::LastChange)
            .await?;
        Ok((*kind, log))
    }
}
