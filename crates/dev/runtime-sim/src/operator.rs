//! Orders, backups and restores. Each host gives them, so they overlap.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate::core::{Protocol, ReplicationMode};
use quorate::simulation::internals::has_older_catalog;
use quorate::simulation::{Outcome, elapsed};
use quorate::{
    Applied, Client, Cluster, ClusterError, Health, LogSpec, NodeId, Policy, ReadCopies, ReadLevel,
    StateMachine,
};
use quorate_runtime_sim::list::{Item, List};
use tokio::time::{sleep, timeout};

use crate::book::check_error;
use crate::clients::Dice;
use crate::scene::{KIND, MAIN, Shared};

/// Number of the further logs of a run.
const SIDE_LOGS_MAX: usize = 3;

/// The further logs, with the last items that each may have by the outcomes of its orders. `None`
/// stands for no log.
#[derive(Default)]
pub(crate) struct SideLogs(RefCell<BTreeMap<String, Vec<Option<Item>>>>);

impl SideLogs {
    /// Checks that a call that failed has neither destroyed nor left anything, unless it said so.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Outcome {
        for (name, possible) in self.0.take() {
            let found = match cluster.log::<List>(&name).await {
                Err(ClusterError::NotFound(_)) => None,
                log => Some(log?.query(&0).await?.reply.1),
            };
            assert!(
                possible.contains(&found),
                "orders do what they say: {name} has {found:?}, not one of {possible:?}"
            );
        }
        Ok(())
    }
}

/// Draws a policy that loses no write.
pub(crate) fn draw_policy(dice: &Dice) -> Policy {
    let protocols = [Protocol::Raft, Protocol::Paxos, Protocol::PrimaryBackup];
    let modes = [
        ReplicationMode::Push,
        ReplicationMode::Pull,
        ReplicationMode::Mixed,
    ];
    Policy {
        protocol: protocols[dice.below(3) as usize],
        strategy: modes[dice.below(3) as usize],
        ..Policy::default()
    }
}

pub(crate) struct Operator {
    pub(crate) cluster: Cluster,
    pub(crate) backup: PathBuf,
    pub(crate) shared: Rc<Shared>,
    pub(crate) dice: Rc<Dice>,
}

impl Operator {
    pub(crate) async fn run(self) {
        loop {
            sleep(self.dice.millis(12_000)).await;
            if elapsed() > self.shared.orders_until.get() {
                continue;
            }
            let _busy = Rc::clone(&self.shared.busy);
            match self.dice.below(4) {
                0 => self.interrupt_backups().await,
                1 => drop(self.use_side_log().await),
                _ => drop(self.dice.mistreat(self.change_main_log()).await),
            }
        }
    }

    async fn change_main_log(&self) -> Result<(), ClusterError> {
        let hosts = self.shared.hosts;
        let first = self.dice.below(hosts);
        match self.dice.below(5) {
            0 | 1 => {
                let count = hosts.min(3 + self.dice.below(2));
                let targets: Vec<_> = (first..first + count)
                    .map(|host| NodeId(1 + host % hosts))
                    .collect();
                self.cluster.move_to(MAIN, &targets).await
            }
            2 | 3 => self.cluster.set_policy(MAIN, draw_policy(&self.dice)).await,
            _ => {
                let wanted = ReadCopies::default()
                    .anywhere(usize::from(hosts > 4 && first.is_multiple_of(2)));
                self.cluster.set_read_copies(MAIN, wanted).await
            }
        }
    }

    /// Writes a backup of the main log, checks it, and returns its last item.
    async fn back_up(&self) -> Option<Item> {
        let book = &self.shared.book;
        let floor = book.latest();
        let written = self
            .cluster
            .backup(MAIN, ReadLevel::Linearizable, &self.backup);
        let position = self.dice.mistreat(written).await?.ok()?;
        let list = read(&self.backup).ok()?;
        book.check_state(&list);
        book.see_since(
            floor,
            &Applied {
                position,
                reply: list.last(),
            },
            "a backup",
        );
        Some(list.last())
    }

    /// Cancels backups later and later. The file has to be whole after each.
    async fn interrupt_backups(&self) {
        for millis in [0, 1, 2, 4, 8, 16, 32, 64] {
            let _ = timeout(Duration::from_millis(millis), self.back_up()).await;
            sleep(self.dice.millis(50)).await;
            if let Ok(list) = read(&self.backup) {
                self.shared.book.check_state(&list);
            }
        }
    }

    /// Creates or restores a log, and perhaps replaces and drops it.
    async fn use_side_log(&self) -> Option<()> {
        let name = {
            let mut all = self.shared.side_logs.0.borrow_mut();
            let name = (all.len() < SIDE_LOGS_MAX).then(|| format!("side-{}", all.len()))?;
            all.insert(name.clone(), vec![None]);
            name
        };
        let spec = LogSpec::new(draw_policy(&self.dice));
        let log = if self.dice.below(2) == 0 {
            let created = self.cluster.create::<List>(&name, spec.clone());
            self.order(&name, Some(Item::default()), created).await?
        } else {
            let last = self.back_up().await?;
            let restored = self
                .cluster
                .restore::<List>(&name, spec.clone(), &self.backup);
            self.order(&name, Some(last), restored).await?
        };
        let mut used = index_of(&log).await?;
        for _ in 0..self.dice.below(3) {
            let last = self.back_up().await?;
            let replaced =
                self.cluster
                    .restore_replacing::<List>(&name, spec.clone(), &self.backup);
            let next = index_of(&self.order(&name, Some(last), replaced).await?).await?;
            assert!(
                next > used + (1 << 32),
                "a replacing log begins far above the former: {next} follows {used}"
            );
            used = next;
        }
        if self.dice.below(2) == 0 {
            self.drop_log(&name).await?;
        }
        Some(())
    }

    async fn drop_log(&self, name: &str) -> Option<()> {
        let running = self.shared.running.borrow().clone();
        let before = self.cluster.health().await;
        self.order(name, None, self.cluster.drop(name)).await?;
        let running = running.iter().filter_map(Weak::upgrade);
        // A host that is cut off from the catalog's leader cannot get the catalog. Its peers tell it
        // which copies to close.
        let unaware: Vec<_> = running
            .filter(|host| host.catalog().find(name).is_some() && !has_older_catalog(host))
            .map(|host| host.id())
            .collect();
        let after = self.cluster.health().await;
        for id in unaware {
            let hears = |health: &Health| {
                health
                    .hosts
                    .iter()
                    .any(|host| host.id == id && host.is_heard)
            };
            assert!(
                !hears(&before) || !hears(&after),
                "no host that is heard has a dropped log: host {id} has {name}"
            );
        }
        Some(())
    }

    /// Gives an order that leads to `next`, and notes what its outcome allows.
    async fn order<T>(
        &self,
        name: &str,
        next: Option<Item>,
        call: impl Future<Output = Result<T, ClusterError>>,
    ) -> Option<T> {
        let all = &self.shared.side_logs.0;
        all.borrow_mut().get_mut(name)?.push(next);
        let outcome = call.await;
        let mut all = all.borrow_mut();
        let possible = all.get_mut(name)?;
        match &outcome {
            Ok(_) => *possible = vec![next],
            Err(error) if error.may_have_applied() => {}
            Err(_) => drop(possible.pop()),
        }
        outcome.ok()
    }
}

async fn index_of(log: &Client<List>) -> Option<u64> {
    let read = log.query(&0).await.inspect_err(check_error);
    Some(read.ok()?.position.0)
}

/// Reads a backup. Fails if there is none, or the process has just died in a call of its disk.
pub(crate) fn read(path: &Path) -> io::Result<List> {
    match Cluster::read_backup(path, KIND, |chunks| Ok(List::restore(chunks))) {
        Ok(Ok(list)) => Ok(list),
        Err(error) if error.kind() != ErrorKind::InvalidData => Err(error),
        other => panic!("a backup can be read: {other:?}"),
    }
}
