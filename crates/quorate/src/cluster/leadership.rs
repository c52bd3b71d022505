//! Whether this host leads a log, for work that one host at a time should do.

use std::sync::Arc;

use quorate_core::{Epoch, NodeId, Position, RoleKind};
use quorate_engine::ProgramFinding;
use quorate_node::runtime::tasks::spawn;
use quorate_node::{Leadership, Node};
use quorate_placement::{CopyId, LogId};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::machine::AnyMachine;
use super::view::{READ_TIMEOUT, RETRY_AFTER, View};
use super::{Cluster, ClusterError};

impl Cluster {
    /// Returns a channel that has `Some(fence)` while this host leads a log, and otherwise `None`.
    ///
    /// For a task on each of many logs, use [`Self::on_each_led`].
    ///
    /// It follows the log when that comes to this host or leaves it. It closes once the log is
    /// dropped or has begun anew, or this host has ended.
    ///
    /// **Two hosts may take themselves for the leader for a while**, for example if one is paused.
    /// So pass the fence on with whatever the leader does, and let the receiver refuse a lower one
    /// than it has seen. The fence is a log index, and each leader gets a higher one than all
    /// before it, also those of earlier logs with this name. That does not hold under a policy that
    /// can lose writes.
    ///
    /// ```no_run
    /// # async fn run(cluster: quorate::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn send_reminders(_: quorate_core::Position) {}
    /// let mut leadership = cluster.leadership("orders").await?;
    /// loop {
    ///     let fence = *leadership.borrow_and_update();
    ///     let work = fence.map(|fence| tokio::spawn(send_reminders(fence)));
    ///     let changed = leadership.changed().await;
    ///     work.inspect(|work| work.abort());
    ///     changed?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClusterError::NotFound`] or [`ClusterError::TimedOut`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn leadership(
        &self,
        name: &str,
    ) -> Result<watch::Receiver<Option<Position>>, ClusterError> {
        let (id, _) = self.find(name).await?;
        let views = self.0.front.view.clone();
        let own = self.id();
        // The task begins on the runtime of the host, because that of the caller may end first.
        self.ask(move |_| follow(views, own, id)).await
    }
}

impl View {
    /// Returns the fence of a copy on host `own`, unless that copy must not act as the leader.
    pub(super) fn candidate(&self, own: NodeId, id: CopyId) -> Option<&Arc<Fence>> {
        let copy = self.serving.get(&id).filter(|copy| copy.takes_writes)?;
        // A primary goes on leading without its quorum, and also once it has a successor.
        let leader = self.health.log_with_id(id.log).and_then(|log| log.leader);
        leader
            .is_none_or(|leader| leader == own)
            .then_some(&copy.fence)
    }
}

/// The fence of one copy, which all its watchers share.
pub(super) struct Fence {
    pub(super) node: Node<AnyMachine>,
    last: Mutex<Option<(Epoch, Position)>>,
    /// Findings of the task that runs under it.
    pub(super) findings: std::sync::Mutex<Vec<ProgramFinding>>,
}

impl Fence {
    pub(super) fn new(node: Node<AnyMachine>) -> Self {
        Self {
            node,
            last: Mutex::default(),
            findings: std::sync::Mutex::default(),
        }
    }

    /// Returns the fence of a copy that has this `lead`, unless it loses that meanwhile.
    pub(super) async fn of(&self, lead: Leadership) -> Option<Position> {
        timeout(10 * READ_TIMEOUT, self.find(lead)).await.ok()?
    }

    async fn find(&self, lead: Leadership) -> Option<Position> {
        let mut last = self.last.lock().await;
        if let Some((_, fence)) = last.filter(|(epoch, _)| *epoch == lead.epoch) {
            return Some(fence);
        }
        // An entry of this epoch lies behind all that former leaders have committed.
        self.node.touch().await.ok()?;
        // The status follows the answer, at the end of that iteration of the event loop.
        self.node.inspect(|_, _| ()).await.ok()?;
        let status = self.node.copy_status();
        // Otherwise the index could be that of a later leader.
        let fence = (Leadership::of(&status.log) == lead).then_some(status.applied)?;
        *last = Some((lead.epoch, fence));
        Some(fence)
    }
}

fn follow(
    views: watch::Receiver<View>,
    own: NodeId,
    log: LogId,
) -> watch::Receiver<Option<Position>> {
    let (sender, receiver) = watch::channel(None);
    spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            _ = publish(views, own, log, &sender) => {}
        }
        set(&sender, None);
    });
    receiver
}

fn set(sender: &watch::Sender<Option<Position>>, fence: Option<Position>) {
    sender.send_if_modified(|present| std::mem::replace(present, fence) != fence);
}

/// Keeps the channel up to date, until the log or this host has ended.
async fn publish(
    mut views: watch::Receiver<View>,
    own: NodeId,
    log: LogId,
    sender: &watch::Sender<Option<Position>>,
) -> Option<()> {
    let id = {
        let view = views.wait_for(|view| view.has_decided(log)).await.ok()?;
        CopyId::new(log, view.catalog.logs.get(&log)?.birth)
    };
    let mut last = None;
    loop {
        let copy = {
            let view = views.borrow_and_update();
            view.catalog.log_of(id)?;
            view.candidate(own, id).cloned()
        };
        let Some(copy) = copy else {
            set(sender, None);
            views.changed().await.ok()?;
            continue;
        };
        let mut leads = copy.node.leadership();
        let lead = *leads.borrow_and_update();
        if last.replace(lead) != Some(lead) {
            set(sender, None);
        }
        if lead.role == RoleKind::Leader {
            set(sender, copy.of(lead).await);
        }
        tokio::select! {
            changed = views.changed() => changed.ok()?,
            changed = leads.changed() => if changed.is_err() {
                // The copy has ended, which the next view will show.
                sleep(RETRY_AFTER).await;
            },
        }
    }
}
