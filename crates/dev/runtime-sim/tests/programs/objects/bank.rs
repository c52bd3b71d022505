//! A bank of 1,000 wallets keeps its sum. `wallets.rs` and `customers.rs` have the checks.

use std::rc::Rc;
use std::sync::Arc;

use quorate::Timestamp;
use quorate::archive::{Archive, Moment};
use quorate::simulation::{Outcome, SimulatedHost, Simulation, expect_panic, simulate};
use quorate_node::runtime::simulated::{set_clock_ahead, wall_time};
use quorate_objects::{Collection, Former, Object};
use quorate_runtime_sim::store::FaultyStore;
use serde::{Deserialize, Serialize};

use super::customers::{Customers, bank_on};
use super::wallets::{First, ON_PURPOSE, Release, Till, Wallet, objects};
use super::{SECOND, until_health_says};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Second {
    Sign,
}

impl Release for Second {
    const VERSION: u16 = 2;
    const SIGN: Option<Self> = Some(Self::Sign);
    const FORMER_WALLET: Option<Former<Wallet<Self>>> = Some(Former::of::<Wallet<First>>());
    const FORMER_TILL: Option<Former<Till<Self>>> = Some(Former::of::<Till<First>>());
}

/// Three hosts with an archive, whose customers keep giving orders.
struct Scene<'a> {
    world: &'a mut Simulation,
    customers: Rc<Customers>,
    client: u64,
    archive: Archive,
}

fn program<R: Release>(
    customers: &Customers,
    archive: &Archive,
) -> impl AsyncFn(SimulatedHost) -> Outcome + use<R> {
    let (receipts, archive) = (customers.receipts.clone(), archive.clone());
    async move |host| {
        let receipts = receipts.clone();
        let cache_bytes = [8 << 10, 128 << 10, 96 << 20][host.id() as usize % 3];
        let objects = objects::<R>().cache_bytes(cache_bytes);
        let objects = objects.on_effect(move |due| receipts.clone().handle(due));
        host.start(|config| objects.apply_to(config).archive(archive.clone()))
            .await?;
        Ok(())
    }
}

impl<'a> Scene<'a> {
    fn begin(world: &'a mut Simulation) -> Self {
        expect_panic(ON_PURPOSE);
        let store = FaultyStore::new(world.random(u64::MAX));
        let archive = Archive::new(Arc::new(store)).upload_every(SECOND);
        let customers = Rc::new(Customers::default());
        world.start(3, program::<First>(&customers, &archive));
        world.on(1, async |host| {
            Ok(bank_on::<First>(&host).open_wallets().await?)
        });
        let client = customers.start(world);
        Self {
            world,
            customers,
            client,
            archive,
        }
    }

    /// Waits until the customers have got so many further orders through.
    fn serve(&mut self, orders: u64) {
        let goal = self.customers.applied() + orders;
        let is_reached = || self.customers.applied() >= goal;
        self.world.wait_until("the customers go on", is_reached);
    }

    fn change_protocols(&mut self) {
        let first = self.world.random(3) as usize;
        self.world.on(1, async move |host| {
            let policies = ["raft", "paxos", "primary-backup"].into_iter().cycle();
            let names = bank_on::<First>(&host).wallets.log_names();
            for (name, policy) in names.iter().zip(policies.skip(first)) {
                host.set_policy(name, policy.parse()?).await?;
            }
            Ok(())
        });
    }

    fn switch<O: Object>(&mut self) {
        self.world.on(2, async |host| {
            while !Collection::<O>::new(&host).switch_version().await? {
                tokio::time::sleep(SECOND).await;
            }
            Ok(())
        });
    }

    /// Updates the hosts. The wallets switch first, so their fees have to wait for the till.
    fn roll_out(&mut self) {
        for host in 1..=3 {
            let next = program::<Second>(&self.customers, &self.archive);
            self.world.update(host, next);
        }
        self.switch::<Wallet<Second>>();
        until_health_says(self.world, "one needs version 2");
        self.switch::<Till<Second>>();
    }

    /// Returns the present time, and the numbers of the applied orders a second before and after it.
    fn mark_moment(&mut self) -> (Moment, u64, u64) {
        let before = self.customers.applied();
        self.world.wait(SECOND);
        let now = self.world.on(1, async |_| Ok(wall_time().as_millis()));
        self.world.wait(SECOND);
        let moment = Moment::Time(Timestamp(now as u64));
        (moment, before, self.customers.applied())
    }

    fn restore_linked(&mut self, moment: Moment) {
        self.customers.has_gone_back.set(true);
        let archive = self.archive.clone();
        let restore = async move |host: quorate::Cluster| {
            Ok(host.restore_linked(&archive, moment).await.map(drop)?)
        };
        self.world.on(3, restore);
    }

    /// Returns the most orders that this may lose: those of the last seconds.
    fn lose_all_disks(&mut self) -> u64 {
        let archived = self.customers.applied();
        self.world.wait(6 * SECOND);
        self.customers.has_gone_back.set(true);
        (1..=3).for_each(|host| self.world.wipe(host));
        self.world.crash(self.client);
        let at_risk = self.customers.applied() - archived;
        self.world.heal();
        let archive = self.archive.clone();
        self.world.on(1, async move |host| {
            Ok(host.restore_all(&archive).await.map(drop)?)
        });
        at_risk
    }

    fn end<R: Release>(self) -> u64 {
        self.customers.end::<R>(self.world)
    }
}

fn faults_and_protocols(world: &mut Simulation) {
    let mut scene = Scene::begin(world);
    scene.world.random_faults(10 * SECOND);
    scene.change_protocols();
    scene.world.random_faults(15 * SECOND);
    scene.serve(20);
    scene.end::<First>();
}

fn new_version_and_lost_disks(world: &mut Simulation) {
    let mut scene = Scene::begin(world);
    scene.change_protocols();
    scene.world.random_faults(3 * SECOND);
    scene.roll_out();
    scene.world.random_faults(5 * SECOND);
    let at_risk = scene.lose_all_disks();
    scene.serve(50);
    assert!(scene.end::<Second>() <= at_risk);
}

/// The second restore takes back the first, which has gone too far.
fn restores_under_load(world: &mut Simulation) {
    let mut scene = Scene::begin(world);
    scene.serve(50);
    let (too_early, ..) = scene.mark_moment();
    scene.world.random_faults(3 * SECOND);
    let (moment, before, after) = scene.mark_moment();
    scene.serve(50);
    scene.restore_linked(too_early);
    scene.serve(50);
    let began = scene.customers.applied();
    scene.restore_linked(moment);
    let ended = scene.customers.applied();
    scene.serve(50);
    let taken_back = scene.end::<First>();
    assert!((began - after..=ended - before).contains(&taken_back));
}

/// One host's clock jumps, and with it the time of the logs that it leads.
fn clocks_that_differ(world: &mut Simulation) {
    let mut scene = Scene::begin(world);
    scene.serve(20);
    for host in 1..=3 {
        scene.world.on(host, async |_| {
            set_clock_ahead(20 * SECOND);
            Ok(())
        });
        scene.world.wait(5 * SECOND);
    }
    scene.serve(20);
    scene.end::<First>();
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_bank_keeps_its_sum_through_faults_and_changes_of_protocol() {
    simulate(0..2, faults_and_protocols);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_bank_keeps_its_sum_through_a_new_version_and_the_loss_of_all_disks() {
    simulate([0], new_version_and_lost_disks);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_bank_keeps_its_sum_through_restores_under_load() {
    simulate([0], restores_under_load);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_bank_keeps_its_sum_while_log_times_differ() {
    simulate([0], clocks_that_differ);
}

#[test]
#[ignore = "long: `cargo xtask ci --all` runs it optimised"]
fn the_bank_keeps_its_sum_with_further_seeds() {
    simulate(2..30, faults_and_protocols);
    simulate(1..12, new_version_and_lost_disks);
    simulate(1..12, restores_under_load);
    simulate(1..4, clocks_that_differ);
}
