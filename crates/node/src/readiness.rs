//! Probe that shows the rule for readiness the logs of this host. `quorate-placement` has the rule.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Incarnation, Life, ReadLevel, StateMachine};
use quorate_placement::{CopyReadiness, Excuse, LogState, Recovery};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::log::node::Node;

/// Time for which a check waits for reads. One that takes longer counts for the next check.
const READ_WAIT: Duration = Duration::from_millis(200);

/// A [`Node`] without its type, as far as a probe needs it.
pub trait Probed: Send + Sync {
    /// Returns the disk id and the start number of the member.
    fn present_start(&self) -> (Incarnation, Life);
    /// Begins a linearizable read. The task tells whether it has succeeded.
    fn begin_read(&self) -> JoinHandle<bool>;
    /// Returns the state of the log, as the keeper sees it.
    fn probe(&self) -> LogState;
}

impl<S: StateMachine> Probed for Node<S> {
    fn present_start(&self) -> (Incarnation, Life) {
        self.look(|copy| (copy.incarnation, copy.life))
    }

    fn begin_read(&self) -> JoinHandle<bool> {
        let read = self.read(ReadLevel::Linearizable, |_, _| ());
        tokio::spawn(async { read.await.is_ok() })
    }

    fn probe(&self) -> LogState {
        let (copy, configuration) = self.describe();
        LogState::of(copy, configuration)
    }
}

/// Progress of the logs of a host since their starts, by name.
#[derive(Default)]
pub struct Readiness(Mutex<BTreeMap<String, Progress>>);

struct Progress {
    start: (Incarnation, Life),
    began: Instant,
    read: Option<JoinHandle<bool>>,
    recovery: Recovery,
}

impl Readiness {
    /// Fails with the reason if a host is not ready. Each log has a name, and a member if it runs.
    /// `excuse` takes its place in the list.
    pub async fn check(
        &self,
        logs: &[(&str, Option<&dyn Probed>)],
        excuse: impl Fn(usize) -> Excuse,
    ) -> Result<(), String> {
        let deadline = Instant::now() + READ_WAIT;
        let mut known = self.0.lock().await;
        let mut former = std::mem::take(&mut *known);
        for &(name, node) in logs {
            if let Some(node) = node {
                known.insert(name.to_owned(), Progress::resume(former.remove(name), node));
            }
        }
        for progress in known.values_mut() {
            progress.await_read(deadline).await;
        }
        // All are judged, so that their times run side by side.
        let mut copies = Vec::new();
        for (place, &(name, node)) in logs.iter().enumerate() {
            let verdict =
                node.and_then(|node| Some(known.get_mut(name)?.judge(node, excuse(place))));
            copies.push((name, verdict.unwrap_or(CopyReadiness::STOPPED)));
        }
        CopyReadiness::of_host(copies)
    }
}

impl Progress {
    /// Continues `former` if it is of the present start, and begins a read if one is needed.
    fn resume(former: Option<Self>, node: &dyn Probed) -> Self {
        let start = node.present_start();
        let former = former.filter(|former| former.start == start);
        let mut this = former.unwrap_or_else(|| Self {
            start,
            began: Instant::now(),
            read: None,
            recovery: Recovery::default(),
        });
        if !this.recovery.has_read && this.read.is_none() {
            this.read = Some(node.begin_read());
        }
        this
    }

    async fn await_read(&mut self, deadline: Instant) {
        if let Some(read) = &mut self.read
            && let Ok(outcome) = timeout_at(deadline, read).await
        {
            self.read = None;
            self.recovery.has_read = outcome.unwrap_or(false);
        }
    }

    fn judge(&mut self, node: &dyn Probed, excuse: Excuse) -> CopyReadiness {
        let mut copy = node.probe();
        // A repair may have begun since the read.
        copy.is_returning |= node.present_start() != self.start;
        let now = quorate_core::Instant::ZERO + self.began.elapsed();
        self.recovery.judge(now, &copy, excuse)
    }
}
