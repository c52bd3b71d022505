//! Calls in any order, to a log of any age, while nothing fails.
//!
//! Under faults, a refusal is a safe answer. Here it breaks a promise.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, Moment, Restore};
use quorate::simulation::{Outcome, Simulation};
use quorate::{Cluster, LogSpec, NodeId, Position, ReadLevel};
use quorate_node::runtime::simulated::{reach, root};
use quorate_runtime_sim::list::{Item, List};
use quorate_runtime_sim::store::FaultyStore;

use super::{SECOND, append, start_with_archive};
use crate::archives::offline;
use crate::dice::Dice;
use crate::scene::MAIN;

const CALLS_OF_A_RUN: usize = 12;
/// Time without a call, after which sessions have expired and copies rest.
const REST: Duration = Duration::from_secs(70);

#[derive(Clone, Copy, Debug)]
enum Call {
    Write,
    Read,
    Follow,
    RestoreBeside,
    RestoreOver,
    ReadArchive,
    Renew,
    Undo,
    UndoDrop,
    CreateAgain,
    BackUpAll,
    SetPolicy,
    Move,
    Erase,
    AskToStop,
}

const CALLS: [Call; 15] = [
    Call::Write,
    Call::Read,
    Call::Follow,
    Call::RestoreBeside,
    Call::RestoreOver,
    Call::ReadArchive,
    Call::Renew,
    Call::Undo,
    Call::UndoDrop,
    Call::CreateAgain,
    Call::BackUpAll,
    Call::SetPolicy,
    Call::Move,
    Call::Erase,
    Call::AskToStop,
];

struct Caller {
    dice: Rc<Dice>,
    hosts: u64,
    archive: Archive,
    /// What the main log has to have.
    items: RefCell<Vec<Item>>,
}

pub(super) fn run(world: &mut Simulation, dice: &Rc<Dice>) {
    let hosts = [1, 3, 3, 4][dice.below(4) as usize];
    let store = FaultyStore::new(dice.below(u64::MAX));
    let caller = Rc::new(Caller {
        dice: Rc::clone(dice),
        hosts,
        archive: start_with_archive(world, hosts, &store, LogSpec::new(dice.policy())),
        items: RefCell::default(),
    });
    let mut calls = Vec::new();
    for _ in 0..CALLS_OF_A_RUN {
        match dice.below(24) {
            0 => world.wait(REST),
            1 | 2 => {
                (1..=hosts).for_each(|host| world.stop(host));
                world.heal();
                world.settle();
            }
            3..8 => world.wait(dice.millis(3000)),
            _ => {}
        }
        let call = CALLS[dice.below(CALLS.len() as u64) as usize];
        calls.push(call);
        let caller = Rc::clone(&caller);
        let outcome = world.on(1 + dice.below(hosts), async move |cluster| {
            Ok(caller.call(&cluster, call).await)
        });
        if let Err(error) = outcome {
            panic!("without a fault, each call succeeds: the last of {calls:?} gives: {error}");
        }
    }
}

impl Caller {
    async fn call(&self, cluster: &Cluster, call: Call) -> Outcome {
        if self.items.borrow().is_empty() {
            reach("a call meets a log without a command");
        }
        match call {
            Call::Write => self.write(cluster, 1 << self.dice.below(7)).await?,
            Call::Read => self.read(cluster).await?,
            Call::Follow => self.follow(cluster).await?,
            Call::RestoreBeside => self.restore_beside(cluster).await?,
            Call::RestoreOver => self.restore_over(cluster).await?,
            Call::ReadArchive => {
                cluster.until_archived(MAIN).await?;
                self.check_archive(&self.archive).await?;
            }
            Call::Renew => {
                cluster.renew_archive(MAIN).await?;
                self.check_archive(&self.archive).await?;
            }
            Call::Undo => self.undo(cluster).await?,
            Call::UndoDrop => {
                cluster.drop(MAIN).await?;
                let restore = Restore::log(MAIN);
                cluster.restore_from(&self.archive, restore).await?;
            }
            Call::CreateAgain => {
                cluster.drop(MAIN).await?;
                cluster.create::<List>(MAIN, self.spec()).await?;
                self.items.take();
            }
            Call::BackUpAll => {
                let own = Archive::new(Arc::new(FaultyStore::new(0)));
                cluster.backup_all(&own, ReadLevel::Linearizable).await?;
                self.check_archive(&own).await?;
            }
            Call::SetPolicy => cluster.set_policy(MAIN, self.dice.policy()).await?,
            Call::Move => cluster.move_to(MAIN, &self.draw_hosts()).await?,
            Call::Erase => cluster.erase(MAIN).await?,
            Call::AskToStop if self.hosts == 1 => {}
            Call::AskToStop => cluster.ok_to_stop().await?,
        }
        self.check_log(cluster, MAIN).await
    }

    fn spec(&self) -> LogSpec {
        LogSpec::new(self.dice.policy())
    }

    fn draw_hosts(&self) -> Vec<NodeId> {
        let first = self.dice.below(self.hosts);
        let numbers = first..first + self.hosts.min(3);
        numbers.map(|host| NodeId(1 + host % self.hosts)).collect()
    }

    fn last(&self) -> Item {
        self.items.borrow().last().copied().unwrap_or_default()
    }

    async fn write(&self, cluster: &Cluster, count: u64) -> Outcome {
        let items = append(cluster, &self.dice, count).await?;
        self.items.borrow_mut().extend(items);
        Ok(())
    }

    async fn read(&self, cluster: &Cluster) -> Outcome {
        let log = cluster.log::<List>(MAIN).await?;
        let last = self.last();
        let after_last = ReadLevel::Local.after(Position(last.index));
        let bounded = ReadLevel::Bounded(SECOND).after(Position(last.index));
        for options in [after_last, bounded, ReadLevel::Lease.into()] {
            let answer = log.read(options, &0).await?;
            assert!(
                answer.reply.1 == last,
                "reads are linearizable: {options:?} gives {answer:?}, and not {last:?}"
            );
        }
        Ok(())
    }

    /// Begins a watch and a feed, which both have to show the next command.
    async fn follow(&self, cluster: &Cluster) -> Outcome {
        let log = cluster.log::<List>(MAIN).await?;
        let mut feed = log.feed(cluster.last_index(MAIN).await?);
        let mut watch = log.watch(&0);
        let before = (self.last(), watch.next().await?.reply.1);
        self.write(cluster, 1).await?;
        let after = (self.last(), watch.next().await?.reply.1);
        assert!(
            before.0 == before.1 && after.0 == after.1,
            "a watch only goes on: it has {before:?}, and then {after:?}"
        );
        let entry = feed.next().await?;
        assert!(
            entry.command.0 == self.last().id,
            "a feed has each command once: it begins at {}",
            entry.position
        );
        Ok(())
    }

    async fn restore_beside(&self, cluster: &Cluster) -> Outcome {
        let path = root().join("backup");
        cluster.backup(MAIN, ReadLevel::Linearizable, &path).await?;
        cluster.restore::<List>("copy", self.spec(), &path).await?;
        self.check_log(cluster, "copy").await?;
        Ok(cluster.drop("copy").await?)
    }

    async fn restore_over(&self, cluster: &Cluster) -> Outcome {
        let path = root().join("backup");
        cluster.backup(MAIN, ReadLevel::Linearizable, &path).await?;
        append(cluster, &self.dice, self.dice.below(2)).await?;
        let restored = cluster.restore_replacing::<List>(MAIN, self.spec(), &path);
        restored.await?;
        Ok(())
    }

    async fn undo(&self, cluster: &Cluster) -> Outcome {
        let log = cluster.log::<List>(MAIN).await?;
        let wrong = log.execute(&(0, String::new())).await?.position;
        let entry = log.feed(wrong).next().await?;
        let restore = Restore::log(MAIN).at(Moment::before(&entry)).replacing();
        cluster.restore_from(&self.archive, restore).await?;
        Ok(())
    }

    async fn check_archive(&self, archive: &Archive) -> Outcome {
        let offline = offline();
        let state = archive.state::<List>(MAIN, Moment::Latest, &offline);
        self.check_state(&*state.await?, "the archive");
        archive.verify(&offline).await?;
        Ok(())
    }

    async fn check_log(&self, cluster: &Cluster, name: &str) -> Outcome {
        let log = cluster.log::<List>(name).await?;
        self.check_state(&log.state(ReadLevel::Linearizable).await?.reply, name);
        Ok(())
    }

    fn check_state(&self, state: &List, of: &str) {
        assert!(
            state.items == *self.items.borrow(),
            "orders do what they say: {of} ends with {:?}, and not with {:?}",
            state.last(),
            self.last()
        );
    }
}
