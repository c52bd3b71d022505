//! A task for each log that this host leads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::{NodeId, Position, RoleKind, StateMachine};
use quorate_engine::ProgramFinding;
use quorate_node::Leadership;
use quorate_node::runtime::tasks::boxed;
use quorate_node::runtime::{BoxFuture, lock};
use quorate_placement::CopyId;
use tokio::task::{self, AbortHandle, JoinError, JoinSet};
use tokio::time::sleep;

use super::kind::MachineType;
use super::leadership::Fence;
use super::view::{RETRY_AFTER, View};
use super::{Cluster, ClusterError, Pending};
use crate::remote::Members;
use crate::{Client, ClusterMachine};

/// Time after which a task that has failed starts again.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// Number of the findings of one task, and the length of their texts. All hosts receive them.
const FINDINGS_MAX: usize = 4;
const TEXT_BYTES_MAX: usize = 400;

/// A log that this host leads, for a task of [`Cluster::on_each_led`].
#[non_exhaustive]
pub struct Led<S: StateMachine> {
    /// Its name.
    pub name: String,
    /// A client of this very log, and never of one that replaces it.
    pub log: Client<S>,
    /// Log index that is higher for each later leader, as [`Cluster::leadership`] explains.
    pub fence: Position,
    copy: Arc<Fence>,
}

impl<S: StateMachine> Led<S> {
    /// Replaces what this task says about its log in the health, under the names `program_problem`
    /// and `program_note`. It shows the first four findings while this host leads the log.
    ///
    /// # Cancel safety
    /// Safe to cancel: the health then shows the findings a little later.
    pub async fn report(&self, mut findings: Vec<ProgramFinding>) {
        findings.truncate(FINDINGS_MAX);
        for finding in &mut findings {
            for text in [&mut finding.what, &mut finding.next_step] {
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            }
        }
        let former = std::mem::replace(&mut *lock(&self.copy.findings), findings.clone());
        if former != findings {
            // The keeper looks at a copy only after a turn of its event loop.
            let _ = self.copy.node.inspect(|_, _| ()).await;
        }
    }
}

/// The program's task, without its types.
type Task = Arc<
    dyn Fn(&Term, Arc<Members>, Position) -> BoxFuture<'static, Result<(), String>> + Send + Sync,
>;

/// One time in which a copy leads.
#[derive(Clone)]
struct Term {
    name: String,
    lead: Leadership,
    fence: Arc<Fence>,
}

impl Cluster {
    /// Runs a task for each log of this `kind` that this host leads, until the host ends. Make the
    /// same call on all hosts.
    ///
    /// A task starts when this host gets the lead of a log, also of a new or restored one. It is
    /// dropped at its next `await` once the lead ends, or the log is dropped or replaced. This host
    /// starts the next task for that name only afterwards.
    ///
    /// A task that fails or panics is logged, and starts again after a second. One that returns
    /// `Ok` is done until the next lead.
    ///
    /// **The tasks of two hosts may overlap for a while**, for example if one host is paused. So
    /// pass the [fence](Led::fence) on with whatever a task does.
    ///
    /// ```no_run
    /// # use quorate::{ClientError, Cluster, ClusterError, Led, Queryable};
    /// # async fn run<Shop: Queryable>(cluster: Cluster) -> Result<(), ClusterError> {
    /// # async fn send_reminders<S: Queryable>(_: Led<S>) -> Result<(), ClientError> { Ok(()) }
    /// cluster.on_each_led("shop", |shop: Led<Shop>| send_reminders(shop)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClusterError::Config`] if the config has no such kind with this state machine.
    ///
    /// # Cancel safety
    /// Safe to cancel: that ends all its tasks.
    pub async fn on_each_led<S, F, E>(
        &self,
        kind: &str,
        task: impl Fn(Led<S>) -> F + Send + Sync + 'static,
    ) -> Result<(), ClusterError>
    where
        S: ClusterMachine,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        let this = self.clone();
        let task: Task = Arc::new(move |term, members, fence| {
            let running = task(Led {
                name: term.name.clone(),
                log: this.client(members),
                fence,
                copy: Arc::clone(&term.fence),
            });
            Box::pin(async { running.await.map_err(|error| error.to_string()) })
        });
        self.supervise(kind, MachineType::of::<S>(), task).await
    }

    fn supervise<'a>(&'a self, kind: &'a str, machine: MachineType, task: Task) -> Pending<'a, ()> {
        Box::pin(async move {
            if !self.0.front.kinds.names_of(machine)?.contains(&kind) {
                let why = format!("the config has no kind {kind:?} with this state machine");
                return Err(ClusterError::Config(why));
            }
            let mut views = self.0.front.view.clone();
            let mut tasks = Tasks::default();
            loop {
                let begun = tasks.follow(&views.borrow_and_update(), self.id(), kind);
                for (id, term) in begun {
                    let work = self.clone().work_in(id, term.clone(), Arc::clone(&task));
                    tasks.start(id, term, boxed(work));
                }
                tokio::select! {
                    biased;
                    Some(ended) = tasks.set.join_next_with_id() => {
                        tasks.on_end(ended);
                        // Each look at the view goes through all logs, so one serves for all ends.
                        while let Some(ended) = tasks.set.try_join_next_with_id() {
                            tasks.on_end(ended);
                        }
                    }
                    changed = views.changed() => if changed.is_err() {
                        tasks.set.shutdown().await;
                        return Ok(());
                    },
                }
            }
        })
    }

    /// Runs the task of a log until this term ends.
    async fn work_in(self, id: CopyId, term: Term, task: Task) {
        lock(&term.fence.findings).clear();
        let mut leads = term.fence.node.leadership();
        let has_ended = async { leads.wait_for(|lead| *lead != term.lead).await.is_err() };
        let work = async {
            while let Err(why) = self.attempt(id, &term, &task).await {
                tracing::warn!(log = ?term.name, ?why, "a leader's task has failed: it starts again");
                sleep(RESTART_AFTER).await;
            }
            std::future::pending().await
        };
        let has_stopped = tokio::select! {
            biased;
            has_stopped = has_ended => has_stopped,
            never = work => never,
        };
        if has_stopped {
            // Only the next view shows that the copy has ended.
            sleep(RETRY_AFTER).await;
        }
    }

    async fn attempt(&self, id: CopyId, term: &Term, task: &Task) -> Result<(), String> {
        let fence = term.fence.of(term.lead).await;
        let fence = fence.ok_or("the log takes no writes")?;
        let members = self
            .members(&term.name, id.log, Some(self.deadline()))
            .await;
        let members = members.map_err(|error| error.to_string())?;
        let running = async { task(term, members, fence).await };
        let outcome = AssertUnwindSafe(running).catch_unwind().await;
        outcome.unwrap_or_else(|_| Err("it has panicked".to_owned()))
    }
}

/// The tasks of one call. Each stays here until it has really ended.
#[derive(Default)]
struct Tasks {
    set: JoinSet<()>,
    running: BTreeMap<CopyId, (Term, AbortHandle)>,
    names: BTreeSet<String>,
}

impl Tasks {
    /// Aborts the tasks whose terms have ended. Returns the terms that need a task.
    fn follow(&self, view: &View, own: NodeId, kind: &str) -> Vec<(CopyId, Term)> {
        let candidate = |id| {
            let log = view.catalog.log_of(id)?;
            let is_wanted = log.kind == kind && log.replaces.is_none();
            Some((log, view.candidate(own, id).filter(|_| is_wanted)?))
        };
        for (id, (term, task)) in &self.running {
            if candidate(*id).is_none_or(|(_, fence)| !Arc::ptr_eq(fence, &term.fence)) {
                task.abort();
            }
        }
        let begun = view.serving.keys().filter_map(|id| {
            let (log, fence) = candidate(*id)?;
            let lead = *fence.node.leadership().borrow();
            let is_free = lead.role == RoleKind::Leader && !self.names.contains(&log.name);
            let term = || Term {
                name: log.name.clone(),
                lead,
                fence: Arc::clone(fence),
            };
            is_free.then(|| (*id, term()))
        });
        begun.collect()
    }

    fn start(&mut self, id: CopyId, term: Term, work: BoxFuture<'static, ()>) {
        self.names.insert(term.name.clone());
        self.running.insert(id, (term, self.set.spawn(work)));
    }

    fn on_end(&mut self, ended: Result<(task::Id, ()), JoinError>) {
        let ended = ended.map_or_else(|error| error.id(), |(id, ())| id);
        self.running.retain(|_, (term, task)| {
            let goes_on = task.id() != ended;
            if !goes_on {
                self.names.remove(&term.name);
            }
            goes_on
        });
    }
}

impl<S: StateMachine> fmt::Debug for Led<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Led")
            .field("name", &self.name)
            .field("fence", &self.fence)
            .finish_non_exhaustive()
    }
}
