//! Takes snapshots and samples memory and disk while the load runs.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_load::raw::{disk, memory};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::usage::Sample;
use crate::cluster::operator::take_snapshot;
use crate::sync::lock;

/// Interval between two samples.
const LOOK: Duration = Duration::from_secs(2);
/// Number of failures that are kept word for word.
const TOLD: usize = 5;

/// A member that runs and has a vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voter {
    pub(crate) id: u16,
    /// The pid of its process.
    pub(crate) pid: u32,
    pub(crate) address: String,
    pub(crate) dir: PathBuf,
}

/// Samples and snapshots so far.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    /// Memory and disk of the members.
    pub(crate) samples: Vec<Sample>,
    /// Number of snapshots that were ordered and became durable.
    pub(crate) snapshots: u64,
    /// Number of snapshots that failed although their member ran all the time.
    pub(crate) failed: u64,
    /// The first failures.
    pub(crate) failures: Vec<String>,
}

/// Tasks that end when this is dropped.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Shared {
    voters: Mutex<Vec<Voter>>,
    seen: Mutex<Seen>,
}

impl Watch {
    /// Samples from now on, and lets every member take a snapshot at this interval.
    pub(crate) fn start(voters: Vec<Voter>, snapshots: Duration) -> Self {
        let shared = Arc::new(Shared {
            voters: Mutex::new(voters),
            seen: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).look());
        tasks.spawn(Arc::clone(&shared).take_snapshots(snapshots));
        Self { shared, tasks }
    }

    /// Replaces the members.
    pub(crate) fn set(&self, voters: Vec<Voter>) {
        *lock(&self.shared.voters) = voters;
    }

    /// Returns a function that says how far snapshots, memory and disk are.
    pub(crate) fn remark(&self) -> impl Fn() -> String + use<> {
        let shared = Arc::clone(&self.shared);
        move || {
            let seen = lock(&shared.seen);
            let used = seen.samples.last().map(|[.., memory, disk]| {
                format!(", {memory:.0} MiB memory, {disk:.0} MiB disk at most")
            });
            format!("; {} snapshots{}", seen.snapshots, used.unwrap_or_default())
        }
    }

    /// Ends both.
    pub(crate) fn stop(mut self) -> Seen {
        self.tasks.abort_all();
        lock(&self.shared.seen).clone()
    }
}

impl Shared {
    async fn look(self: Arc<Self>) {
        let mut ticks = interval(LOOK);
        loop {
            ticks.tick().await;
            let voters = lock(&self.voters).clone();
            let taken = tokio::task::spawn_blocking(move || sample(&voters)).await;
            let taken = taken.expect("looking neither panics nor is cancelled");
            lock(&self.seen).samples.extend(taken);
        }
    }

    async fn take_snapshots(self: Arc<Self>, every: Duration) {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut asked = JoinSet::new();
            for voter in lock(&self.voters).clone() {
                asked.spawn(async move { (take_snapshot(&voter.address).await, voter) });
            }
            while let Some(taken) = asked.join_next().await {
                let (taken, voter) = taken.expect("asking neither panics nor is cancelled");
                self.note(&voter, taken);
            }
        }
    }

    fn note(&self, voter: &Voter, taken: anyhow::Result<()>) {
        let there = lock(&self.voters).contains(voter);
        let mut seen = lock(&self.seen);
        match taken {
            Ok(()) => seen.snapshots += 1,
            // A member that was killed meanwhile takes none.
            Err(_) if !there => {}
            Err(error) => {
                seen.failed += 1;
                if seen.failures.len() < TOLD {
                    seen.failures
                        .push(format!("member {}: {error:#}", voter.id));
                }
            }
        }
    }
}

fn sample(voters: &[Voter]) -> Option<Sample> {
    let memories: Vec<_> = voters.iter().map(|voter| memory(voter.pid)).collect();
    let disks: Vec<_> = voters.iter().map(|voter| disk(&voter.dir)).collect();
    let most = |all: &[f64]| all.iter().copied().fold(0.0, f64::max);
    // A member that was killed just now shows no memory.
    (*memories.first()? > 0.0).then(|| [memories[0], disks[0], most(&memories), most(&disks)])
}
