//! Last part of some runs: a command stops a further log, and operators let it go on under faults.
//!
//! The command is a new one, or an acknowledged one at which the hosts fail after a restart. Its bug
//! may also vanish while the log is being replaced, so that the former log could serve again.
//! Meanwhile the log has read copies and changes its policy, orders come late, and hosts lag.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::Simulation;
use quorate::{Cluster, ClusterError, LogSpec, ReadCopies, decode_command};
use quorate_placement::LogId;
use quorate_runtime_sim::fragile::{Bug, Fragile, hits, set_bugs};
use tokio::time::sleep;

use crate::dice::{Dice, Subject};

const LOG: &str = "fragile";
const SECOND: Duration = Duration::from_secs(1);

pub(crate) struct Stopping {
    dice: Rc<Dice>,
    /// `None` until this part begins.
    spec: RefCell<Option<LogSpec>>,
    /// Number of the last command that was sent.
    sent: Cell<u64>,
    acknowledged: RefCell<BTreeSet<u64>>,
    /// Number of the command at which the program fails.
    bad: Cell<u64>,
    confirmations: Cell<u32>,
    /// The logs that a skip has replaced.
    replaced: RefCell<BTreeSet<LogId>>,
    /// Each operator holds a clone until its skip has ended.
    busy: Rc<()>,
    /// The state that was read last, with the commands that were acknowledged before that.
    seen: RefCell<(Vec<u64>, BTreeSet<u64>)>,
}

impl Stopping {
    pub(crate) fn new(dice: Rc<Dice>) -> Rc<Self> {
        set_bugs(&[]);
        Rc::new(Self {
            dice,
            spec: RefCell::default(),
            sent: Cell::default(),
            acknowledged: RefCell::default(),
            bad: Cell::default(),
            confirmations: Cell::default(),
            replaced: RefCell::default(),
            busy: Rc::default(),
            seen: RefCell::default(),
        })
    }

    /// Runs the writer and the operator of one host.
    pub(crate) async fn on_host(self: Rc<Self>, cluster: Cluster) {
        while self.spec.borrow().is_none() {
            sleep(SECOND).await;
        }
        let write = async {
            loop {
                self.write(&cluster).await;
                sleep(self.dice.millis(200)).await;
            }
        };
        let operate = async {
            loop {
                sleep(self.dice.millis(8000)).await;
                self.skip(&cluster).await;
            }
        };
        let seal = async {
            while self.dice.has(Subject::Policies) {
                sleep(self.dice.millis(12_000)).await;
                let _ = cluster.set_policy(LOG, self.dice.policy()).await;
            }
        };
        tokio::join!(write, operate, seal);
    }

    async fn write(&self, cluster: &Cluster) -> Option<()> {
        let spec = self.spec.borrow().clone()?;
        let log = cluster.create::<Fragile>(LOG, spec).await.ok()?;
        let number = self.sent.get() + 1;
        self.sent.set(number);
        let filling = "x".repeat(self.dice.below(600) as usize);
        log.execute(&(number, filling)).await.ok()?;
        self.acknowledged.borrow_mut().insert(number);
        let before = self.acknowledged.borrow().clone();
        self.seen
            .replace((log.query(&()).await.ok()?.reply, before));
        self.check_state();
        Some(())
    }

    fn check_state(&self) {
        let (numbers, acknowledged) = &*self.seen.borrow();
        let unique: BTreeSet<_> = numbers.iter().copied().collect();
        assert!(
            unique.len() == numbers.len(),
            "commands count once: {numbers:?}"
        );
        let mut lost = acknowledged.difference(&unique);
        let lost = lost.find(|number| **number != self.bad.get());
        assert!(
            lost.is_none(),
            "a skip keeps each other acknowledged write: {lost:?} is lost"
        );
    }

    async fn skip(&self, cluster: &Cluster) -> Option<()> {
        let note = |error: &ClusterError| tracing::info!(%error, "a skip has failed");
        let id_of_log = || cluster.catalog().find(LOG).map(|(id, _)| id);
        let before = id_of_log();
        let skip = cluster.skip_command(LOG).await.inspect_err(note).ok()?;
        let log = id_of_log().filter(|log| Some(*log) == before);
        let _busy = Rc::clone(&self.busy);
        for shown in skip.commands() {
            let number = decode_command::<(u64, String)>(&shown.command).map(|(number, _)| number);
            assert!(
                number == Some(self.bad.get()),
                "a skip shows only the bad command: {skip}"
            );
        }
        // A late order may find that another has replaced the log, which has taken writes since.
        let most = if self.dice.one_in(4) { 15_000 } else { 500 };
        sleep(self.dice.millis(most)).await;
        self.confirmations.set(self.confirmations.get() + 1);
        let confirmed = self.dice.mistreat(skip.confirm()).await?;
        confirmed.inspect_err(note).ok()?;
        assert!(
            self.replaced.borrow_mut().insert(log?),
            "a late skip spares the next log: {log:?} was replaced before"
        );
        Some(())
    }

    pub(crate) fn run(&self, world: &mut Simulation, hosts: u64) {
        let mut spec = LogSpec::new(self.dice.policy());
        let has_reader = hosts > 3 && self.dice.one_in(2);
        if has_reader {
            spec = spec.read_copies(ReadCopies::default().anywhere(1));
        }
        self.spec.replace(Some(spec));
        let count = 1 + world.random(40) as usize;
        world.wait_until("the further log takes writes", || {
            self.acknowledged.borrow().len() >= count
        });

        let bug = [Bug::Panics, Bug::Hangs, Bug::Aborts][world.random(3) as usize];
        let is_old = world.random(3) == 0;
        let last = self
            .acknowledged
            .borrow()
            .last()
            .copied()
            .unwrap_or_default();
        self.bad
            .set(if is_old { last } else { self.sent.get() + 1 });
        set_bugs(&[(self.bad.get(), bug)]);
        if is_old {
            (1..=hosts).for_each(|host| world.crash(host));
            world.heal();
        }
        // Snapshots may have the command, and then it stops no copy, or too few.
        let sent = self.sent.get();
        let has_gone_on = || {
            self.seen
                .borrow()
                .0
                .last()
                .is_some_and(|last| *last > sent + 2 * hosts)
        };
        world.wait_until("an operator confirms", || {
            self.confirmations.get() > 0 || has_gone_on()
        });
        assert!(is_old || hits() > 0, "the bad command was applied");

        self.strike(world, hosts);
        let sent = self.sent.get();
        world.wait_until("the log goes on without its bad command", || {
            self.seen.borrow().0.iter().any(|number| *number > sent)
        });
        world.wait_until("all orders have ended", || {
            Rc::strong_count(&self.busy) == 1
        });
        let sent = self.sent.get();
        world.wait_until("the log goes on behind late orders", || {
            self.seen.borrow().0.iter().any(|number| *number > sent)
        });
        world.on(1, async move |cluster| {
            let catalog = cluster.catalog();
            let log = catalog.find(LOG);
            assert!(
                log.is_none_or(|(_, log)| log.read_copies.is_some() == has_reader),
                "a skip keeps the goals of its log: it has {log:?}"
            );
            Ok(())
        });
    }

    /// Draws faults for the time of a replacement. A stop would wait for a command that hangs.
    fn strike(&self, world: &mut Simulation, hosts: u64) {
        if world.random(2) == 0 {
            set_bugs(&[]);
        }
        for _ in 0..world.random(4) {
            world.wait(self.dice.millis(600));
            for _ in 0..=world.random(2) {
                let host = 1 + world.random(hosts);
                match world.random(6) {
                    0 => world.isolate(host),
                    1 => world.lose_power(host),
                    // It answers, and its catalog lags.
                    2 => world.hang_disk(host),
                    3 => start_slowly(world, host),
                    _ => world.crash(host),
                }
            }
            let most = if self.dice.one_in(4) { 8000 } else { 2000 };
            world.wait(self.dice.millis(most));
            world.heal();
        }
    }
}

fn start_slowly(world: &mut Simulation, host: u64) {
    world.crash(host);
    world.restart(host);
    world.wait(Duration::from_millis(1));
    world.slow_disk(host, SECOND / 4);
}
