//! The erasure of what a living log has deleted: the order, and the task of each host.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_node::Host;
use quorate_node::embedded::Asker;
use quorate_placement::{CopyId, LogId, Order, Standing};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::typed::Typed;
use super::view::View;
use super::{Cluster, ClusterError, Pending};

/// Pause of a host before it tries again.
const PAUSE: Duration = Duration::from_secs(2);

impl Cluster {
    /// Erases all that a log has deleted so far from the files of its hosts: they replace their
    /// snapshots, and give up all earlier entries. It returns once all have done so.
    ///
    /// With an archive, it then uploads the whole state, so that the earlier moments expire after
    /// the time for which the archive keeps them. Backups stay as they are.
    ///
    /// The state itself must not hold the data any more. So vacuum a SQLite database first.
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`] if a copy is silent or stalled. Its host erases the data when it
    /// is back. [`ClusterError::Refused`] while some host may run an older Quorate. Otherwise as
    /// [`Self::set_copies`], or with an archive as for its uploads.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn erase(&self, name: &str) -> Result<(), ClusterError> {
        self.erase_past(name).await
    }

    fn erase_past<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let (id, log) = self.find(name).await?;
            if log.is_in_memory() {
                return Ok(());
            }
            self.until_upgraded().await?;
            if !self.catalog().is_fourth {
                let why = "some host may run an older Quorate, which cannot erase: update and \
                           start all hosts";
                return Err(ClusterError::Refused(why.to_owned()));
            }
            let number = self.order(vec![Order::Erase(id)]).await?;
            self.until_erased(name, id, number).await?;
            #[cfg(feature = "archive")]
            self.let_archived_past_expire(name).await?;
            Ok(())
        })
    }

    /// Waits for the hosts of a log, for as long as their copies work.
    async fn until_erased(&self, name: &str, id: LogId, number: u32) -> Result<(), ClusterError> {
        let until = self.deadline();
        let ordered = |view: &View| (view.catalog.last_erasure() >= number).then_some(());
        self.wait_for(Some(name), Some(until), ordered).await?;
        let outcome = self.wait_for(None, None, |view| {
            if !view.catalog.logs.contains_key(&id) {
                return Some(Err(ClusterError::NotFound(name.to_owned())));
            }
            let hosts = view.catalog.erasing_hosts(id);
            if hosts.is_empty() {
                return Some(Ok(()));
            }
            let stuck = hosts.iter().find(|host| !can_erase(view, id, **host))?;
            let why = format!(
                "host {stuck} still has the past of {name:?}, and erases it once its copy works: \
                 look at the health"
            );
            (until <= Instant::now()).then_some(Err(ClusterError::TimedOut(why)))
        });
        outcome.await?
    }

    /// Returns a task that carries out the erasures of this host, until that ends.
    pub(super) fn erase_when_ordered(&self) -> impl Future<Output = ()> + use<> {
        // The task must not keep a host running whose last handle is dropped.
        let eraser = Eraser {
            id: self.id(),
            host: self.0.host.clone(),
            driver: self.0.driver.clone(),
            views: self.0.front.view.clone(),
        };
        eraser.run()
    }
}

fn can_erase(view: &View, id: LogId, host: NodeId) -> bool {
    let log = view.health.log_with_id(id).filter(|log| log.serves);
    let copy = log.and_then(|log| log.copy_on(host));
    copy.is_some_and(|copy| copy.standing < Standing::Stalled)
}

struct Eraser {
    id: NodeId,
    host: Host,
    driver: Asker<Typed>,
    views: watch::Receiver<View>,
}

impl Eraser {
    async fn run(mut self) {
        while self.views.changed().await.is_ok() {
            let erasures = self.views.borrow().catalog.erasures_of(self.id);
            if !erasures.is_empty() {
                self.erase(erasures).await;
                // The next view may not show the outcome yet.
                sleep(PAUSE).await;
            }
        }
    }

    /// Erases the past of these logs, and tells the catalog. What fails comes up again.
    async fn erase(&self, erasures: Vec<(LogId, u32)>) {
        let mut reports = Vec::new();
        for (id, number) in erasures {
            match self.forget_past(id).await {
                Some(Ok(())) => reports.push(Order::Erased(id, number, self.id)),
                Some(Err(why)) => tracing::warn!(log = %id, "cannot erase the past yet: {why}"),
                None => {}
            }
        }
        if reports.is_empty() {
            return;
        } else if !self.host.purge_journal().await {
            tracing::warn!("cannot erase the past yet: the journal cannot be rewritten");
            return;
        }
        let log = self.views.borrow().log.clone();
        if let Some(log) = log {
            let reports = quorate_core::encode_command(&reports);
            let _ = log.session.apply(0, reports).await;
        }
    }

    /// Returns `None` while the copy is not live. It would hold up the other logs then.
    async fn forget_past(&self, id: LogId) -> Option<Result<(), String>> {
        let own = self.id;
        let node = self.driver.ask(move |driver| {
            let keeper = driver.keeper();
            let health = keeper.view();
            let log = health.log_with_id(id).filter(|log| log.serves)?;
            let is_live = log.copy_on(own)?.standing == Standing::Live;
            let copy = CopyId::new(id, keeper.catalog().logs.get(&id)?.birth);
            let open = driver.open.get(&copy).filter(|_| is_live)?;
            Some(Arc::clone(&open.node))
        });
        let node = node.await??;
        Some(node.forget_past().await)
    }
}
