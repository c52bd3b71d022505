//! Tasks of `on_each_led`, and the checks of their starts and ends.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate::simulation::Outcome;
use quorate::{Cluster, Health, HistoryId, Led, NodeId, Position};
use quorate_runtime_sim::list::List;

use crate::scene::KIND;
use crate::tenants::history_of;

#[derive(Clone, Default)]
pub(crate) struct LedTasks(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    /// The names for which each host runs a task.
    running: Vec<(String, NodeId)>,
    /// The host that has got each fence of each log.
    owners: BTreeMap<(HistoryId, Position), NodeId>,
}

/// Stands in [`Notes::running`] until it is dropped.
struct Running(LedTasks, (String, NodeId));

impl Drop for Running {
    fn drop(&mut self) {
        self.0.notes().running.retain(|other| *other != self.1);
    }
}

impl LedTasks {
    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(crate) async fn on_host(&self, cluster: &Cluster) -> Outcome {
        let (this, host) = (self.clone(), cluster.id());
        let task = move |led| this.clone().work(host, led);
        Ok(cluster.on_each_led(KIND, task).await?)
    }

    /// Fails at the first attempt for some fences, and then stays.
    async fn work(self, host: NodeId, led: Led<List>) -> Result<(), &'static str> {
        let Led { name, fence, .. } = &led;
        let key = (name.clone(), host);
        let owner = {
            let mut notes = self.notes();
            assert!(
                !notes.running.contains(&key),
                "a host runs one task for a name: host {host} has two for {name}"
            );
            notes.running.push(key.clone());
            notes.owners.insert((history_of(&led.log), *fence), host)
        };
        let _running = Running(self, key);
        assert!(
            owner.is_none_or(|owner| owner == host),
            "a fence has one host: {owner:?} and {host} have {fence} of {name}"
        );
        if owner.is_none() && fence.0.is_multiple_of(3) {
            return Err("the first attempt fails");
        }
        pending().await
    }

    /// Returns `true` if each log has one task, on its leader.
    pub(crate) fn follow_leaders(&self, health: &Health) -> bool {
        let logs = health.logs.iter().filter(|log| log.kind == KIND);
        let leaders = logs.map(|log| (log.name.clone(), log.leader.unwrap_or_default()));
        let mut leaders: Vec<_> = leaders.collect();
        let mut notes = self.notes();
        leaders.sort();
        notes.running.sort();
        notes.running == leaders
    }
}
