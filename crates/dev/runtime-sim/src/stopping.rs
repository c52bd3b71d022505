//! Last part of some runs: a command stops a further log, and operators let it go on under faults.
//!
//! The command is a new one, or an acknowledged one at which the hosts fail after a restart. Its bug
//! may also vanish while the log is being replaced, so that the former log could serve again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::Simulation;
use quorate::{Cluster, ClusterError, LogSpec, decode_command};
use quorate_runtime_sim::fragile::{Bug, Fragile, hits, set_bugs};
use tokio::time::sleep;

use crate::dice::Dice;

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
        tokio::join!(write, operate);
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
        let skip = cluster.skip_command(LOG).await.inspect_err(note).ok()?;
        for shown in skip.commands() {
            let number = decode_command::<(u64, String)>(&shown.command).map(|(number, _)| number);
            assert!(
                number == Some(self.bad.get()),
                "a skip shows only the bad command: {skip}"
            );
        }
        sleep(self.dice.millis(500)).await;
        self.confirmations.set(self.confirmations.get() + 1);
        let confirmed = self.dice.mistreat(skip.confirm()).await?;
        confirmed.inspect_err(note).ok()
    }

    pub(crate) fn run(&self, world: &mut Simulation, hosts: u64) {
        self.spec.replace(Some(LogSpec::new(self.dice.policy())));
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
                match world.random(4) {
                    0 => world.isolate(host),
                    1 => world.lose_power(host),
                    _ => world.crash(host),
                }
            }
            world.wait(self.dice.millis(2000));
            world.heal();
        }
    }
}
