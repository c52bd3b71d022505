//! Readiness of a host of a cluster.

use std::sync::Arc;

use quorate_core::NodeId;
use quorate_node::embedded::copy::AnyNode;
use quorate_node::readiness::Probed;
use quorate_node::runtime::background::in_task;
use quorate_placement::{CopyId, Excuse};

use super::typed::Typed;
use super::{Cluster, Driver};

/// Names of logs, with their copies if they are open.
type Logs = Vec<(String, Option<Arc<dyn AnyNode>>, Excuse)>;

impl Cluster {
    /// Checks that this host is back: its copies have their data and their votes, apply their
    /// commands, and one of them knows a leader.
    ///
    /// A fault that all copies of a log share, such as a command that panics, leaves it ready.
    /// It says nothing about other hosts: ask [`Cluster::ok_to_stop`] before you stop one.
    ///
    /// # Errors
    /// The reason for which it is not ready.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn ready(&self) -> Result<(), String> {
        let own = self.id();
        let logs = self.ask(move |driver| counted_logs(driver, own)).await;
        let logs = logs.map_err(|ended| ended.to_string())??;
        let this = self.clone();
        // Checks take turns, and a paused caller must not keep its turn.
        let checked = in_task(async move {
            let mut probed = Vec::new();
            for (name, node, _) in &logs {
                probed.push((&name[..], node.as_deref().map(|node| node as &dyn Probed)));
            }
            this.0.readiness.check(&probed, |place| logs[place].2).await
        });
        checked.await.map_err(|ended| ended.to_string())?
    }
}

/// Returns the logs in which host `own` votes, unless the view already says that it is not ready.
///
/// A log that is being founded has no data to lose, and would make all its hosts unready at once.
fn counted_logs(driver: &Driver<Typed>, own: NodeId) -> Result<Logs, String> {
    let keeper = driver.keeper();
    let view = keeper.view();
    if keeper.has_stopped()
        || view
            .hosts
            .iter()
            .any(|host| host.id == own && host.is_stopping)
    {
        return Err("this host is stopping".to_owned());
    } else if let Some(why) = keeper.why_empty() {
        return Err(why);
    } else if !keeper.is_confirmed() && view.catalog.serves {
        // An older catalog may lack some of its logs.
        return Err("this host has not read the latest catalog yet".to_owned());
    }
    let excuse = |id| {
        let log = keeper.catalog().logs.get(&id);
        log.map_or(Excuse::None, |log| {
            keeper.excuse(CopyId::new(id, log.birth))
        })
    };
    view.applies(own, |id| excuse(id) != Excuse::Any)?;
    let open = |id| driver.open.get(&id).map(|copy| Arc::clone(&copy.node));
    let mut logs = vec![(
        "the catalog".to_owned(),
        open(CopyId::CATALOG),
        Excuse::None,
    )];
    for (id, log) in keeper.catalog().all_logs() {
        let node = open(CopyId::new(id, log.birth));
        // During a move, hosts vote before the catalog names them.
        let votes = |node: &Arc<dyn AnyNode>| node.state().configuration.votes(own);
        let is_voter = log.hosts.contains(&own) || node.as_ref().is_some_and(votes);
        if is_voter && log.history.is_some() && !log.is_restoring && excuse(id) != Excuse::Any {
            logs.push((format!("log {:?}", log.name), node, excuse(id)));
        }
    }
    Ok(logs)
}
