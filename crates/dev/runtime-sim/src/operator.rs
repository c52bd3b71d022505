//! Orders. Each host gives them, so they overlap, and some wait for a change to be under way.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::elapsed;
use quorate::simulation::internals::phase_of;
use quorate::{Cluster, ClusterError, NodeId, ReadCopies};
use quorate_node::runtime::simulated::{reach, root};
use quorate_placement::{HostState, Log};
use tokio::time::sleep;

use crate::dice::{Dice, Subject};
use crate::scene::{MAIN, Shared};

/// Subjects of orders, each as often as it comes.
const ORDERS: [Subject; 7] = [
    Subject::Moves,
    Subject::Moves,
    Subject::Policies,
    Subject::Policies,
    Subject::Copies,
    Subject::Drains,
    Subject::Backups,
];

pub(crate) struct Operator {
    pub(crate) cluster: Cluster,
    pub(crate) backup: PathBuf,
    pub(crate) shared: Rc<Shared>,
    pub(crate) dice: Rc<Dice>,
}

impl Operator {
    pub(crate) fn new(cluster: Cluster, shared: &Rc<Shared>) -> Self {
        Self {
            cluster,
            backup: root().join("backup"),
            shared: Rc::clone(shared),
            dice: Rc::clone(&shared.dice),
        }
    }

    pub(crate) async fn run(self) {
        let mut subjects = ORDERS.to_vec();
        subjects.retain(|subject| self.dice.has(*subject));
        tokio::join!(
            self.give_orders(&subjects),
            self.interfere(&subjects),
            self.keep_tenants()
        );
    }

    async fn keep_tenants(&self) {
        while self.dice.has(Subject::Tenants) {
            sleep(self.dice.millis(2000 * self.shared.hosts)).await;
            if self.is_on_duty() {
                let _busy = Rc::clone(&self.shared.busy);
                self.change_any_tenant().await;
            }
        }
    }

    fn is_on_duty(&self) -> bool {
        elapsed() < self.shared.orders_until.get()
    }

    async fn give_orders(&self, subjects: &[Subject]) {
        loop {
            sleep(self.dice.millis(4000 * self.shared.hosts)).await;
            let _busy = Rc::clone(&self.shared.busy);
            match self.dice.pick(subjects).filter(|_| self.is_on_duty()) {
                None => {}
                Some(Subject::Backups) => {
                    self.dice.mistreat(self.check_last_index()).await;
                    self.interrupt_backups().await;
                }
                Some(subject) => {
                    let catalog = self.cluster.catalog();
                    let names: Vec<_> = catalog.logs.values().map(|log| &*log.name).collect();
                    let any = self.dice.pick(&names).filter(|_| self.dice.one_in(2));
                    self.change(subject, any.unwrap_or(MAIN)).await;
                }
            }
        }
    }

    async fn check_last_index(&self) {
        let floor = self.shared.book.latest().index;
        if let Ok(last) = self.cluster.last_index(MAIN).await {
            assert!(
                last.0 > floor,
                "the last index is behind all writes: {last} is not behind {floor}"
            );
        }
    }

    /// Gives a second order to a log that is being changed.
    async fn interfere(&self, subjects: &[Subject]) {
        while !self.dice.is_calm.get() {
            sleep(self.dice.millis(200)).await;
            let catalog = self.cluster.catalog();
            let logs = catalog.logs.values();
            let changing = logs.filter_map(|log| Some((log, phase_of(&catalog, log)?)));
            let Some((log, phase)) = self.dice.pick(&changing.collect::<Vec<_>>()) else {
                continue;
            };
            if !self.is_on_duty() || !self.dice.one_in(4 * self.shared.hosts) {
                continue;
            }
            let _busy = Rc::clone(&self.shared.busy);
            if log.replaces.is_some() && self.dice.one_in(2) {
                self.cancel_restore(log).await;
            } else if let Some(subject) = self.dice.pick(subjects) {
                reach(&format!("an order in the {phase}"));
                self.change(subject, &log.name).await;
            }
            sleep(Duration::from_secs(2)).await;
        }
    }

    /// Whenever this arrives, the name has to keep the former log or the new one.
    async fn cancel_restore(&self, replacement: &Log) {
        reach("a restore is cancelled");
        let _ = self
            .dice
            .mistreat(self.cluster.drop(&replacement.name))
            .await;
    }

    /// Gives an order that must not change the state of any log.
    async fn change(&self, subject: Subject, name: &str) {
        let order = async {
            match subject {
                Subject::Moves => self.cluster.move_to(name, &self.draw_hosts()).await,
                Subject::Policies => self.cluster.set_policy(name, self.dice.policy()).await,
                Subject::Copies => self.change_copies(name).await,
                Subject::Drains => self.drain().await,
                _ => Ok(()),
            }
        };
        let _ = self.dice.mistreat(order).await;
    }

    fn draw_hosts(&self) -> Vec<NodeId> {
        let hosts = self.shared.hosts;
        let first = self.dice.below(hosts);
        let count = hosts.min(3 + self.dice.below(2));
        let numbers = first..first + count;
        numbers.map(|host| NodeId(1 + host % hosts)).collect()
    }

    async fn change_copies(&self, name: &str) -> Result<(), ClusterError> {
        let count = 1 + self.dice.below(self.shared.hosts.min(5)) as usize;
        match self.dice.below(4) {
            0 if self.shared.hosts > 4 => {
                let wanted = ReadCopies::default().anywhere(count % 2);
                self.cluster.set_read_copies(name, wanted).await
            }
            1 => self.cluster.set_catalog_voters(count.max(3)).await,
            _ if !self.shared.has_few_copies => self.cluster.set_copies(name, count.max(3)).await,
            _ => {
                self.shared.is_careless.update(|was| was || count == 1);
                self.cluster.set_copies(name, count).await
            }
        }
    }

    /// Drains a host, and takes that back sooner or later.
    async fn drain(&self) -> Result<(), ClusterError> {
        let host = NodeId(1 + self.dice.below(self.shared.hosts));
        if host.get() <= 3 && !self.shared.has_few_copies {
            return Ok(());
        }
        self.shared.is_careless.set(true);
        self.cluster.drain(host).await?;
        sleep(self.dice.millis(6000)).await;
        end_drain(&self.cluster, host).await
    }
}

/// Ends the drains whose operators have died, and gives up the read copies that fit on no host.
pub(crate) async fn undo_impossible_goals(cluster: &Cluster) -> Result<(), ClusterError> {
    // The catalog of this host has all earlier orders behind one of its own.
    end_drain(cluster, cluster.id()).await?;
    let catalog = cluster.catalog();
    for (id, host) in &catalog.hosts {
        if host.state == HostState::Draining {
            end_drain(cluster, *id).await?;
        }
    }
    for log in catalog.logs.values() {
        let voters = usize::from(log.copies);
        if log.read_copies.is_some() && (voters == 1 || voters == catalog.hosts.len()) {
            cluster
                .set_read_copies(&log.name, ReadCopies::default())
                .await?;
        }
    }
    Ok(())
}

async fn end_drain(cluster: &Cluster, host: NodeId) -> Result<(), ClusterError> {
    cluster.add(host, format!("host-{host}:7000")).await
}
