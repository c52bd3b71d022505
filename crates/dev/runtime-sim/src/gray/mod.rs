//! Faults that stand until an operator ends them, in a cluster with a log of each policy.
//!
//! | file | job |
//! |---|---|
//! | `hosts.rs` | the program of the hosts, and the writes that were acknowledged |
//! | `truth.rs` | the comparison of `serves` and `ok_to_stop` with writes |
//! | `operator.rs` | an operator who only takes the next steps of the health |
//! | `changes.rs` | changes of members, and the advice during them |

mod changes;
mod hosts;
mod operator;
mod truth;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::Simulation;

pub use self::changes::run_change;
use self::hosts::{POLICIES, Shared};

const SECOND: Duration = Duration::from_secs(1);
/// Time within which the cluster works around a fault, and the health is true again.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);

/// Fault of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    HungDisk,
    SlowDisk,
    Late,
    /// Nobody reaches its ports.
    Deaf,
    /// It reaches nobody's ports.
    Mute,
    Isolated,
    Down,
    /// It is down, and cannot be started.
    Dead,
    /// It starts again on an empty disk.
    Wiped,
}

impl Fault {
    const ALL: [Self; 9] = [
        Self::HungDisk,
        Self::SlowDisk,
        Self::Late,
        Self::Deaf,
        Self::Mute,
        Self::Isolated,
        Self::Down,
        Self::Dead,
        Self::Wiped,
    ];

    const fn loses_disk(self) -> bool {
        matches!(self, Self::Dead | Self::Wiped)
    }
}

pub struct Scene<'a> {
    pub world: &'a mut Simulation,
    shared: Rc<Shared>,
    hosts: u64,
    /// The faults that have not been ended.
    faults: BTreeMap<u64, Fault>,
}

/// Draws a scene, and checks it.
pub fn run(world: &mut Simulation) {
    let hosts = 3 + world.random(3);
    let replace_after = (world.random(8) > 0).then_some(SECOND * 40);
    let mut scene = Scene::start(world, hosts, replace_after);
    let first = 1 + scene.world.random(hosts);
    let second = 1 + (first + scene.world.random(hosts - 1)) % hosts;
    let (fault, other) = match scene.world.random(8) {
        0 if scene.can_rescue(first, second) => (Fault::Wiped, Some(Fault::Wiped)),
        0..4 => (scene.draw_fault(), None),
        _ => {
            let (fault, other) = (scene.draw_fault(), scene.draw_fault());
            // The health cannot know that a silent host has lost its disk for good.
            let is_told = !(fault.loses_disk() && other.loses_disk());
            (fault, is_told.then_some(other))
        }
    };
    scene.strike(first, fault);
    if let Some(other) = other {
        let pause = Duration::from_millis(scene.world.random(8_000) >> scene.world.random(8));
        scene.world.wait(pause);
        scene.strike(second, other);
    }
    scene.check_truth();
    let stopped = 1 + scene.world.random(hosts);
    scene.check_stop(stopped);
    scene.follow_steps();
}

impl<'a> Scene<'a> {
    /// Starts a cluster, and waits until all copies have some writes.
    pub fn start(world: &'a mut Simulation, hosts: u64, replace_after: Option<Duration>) -> Self {
        Self::with_logs(world, hosts, replace_after, &POLICIES)
    }

    /// Does the same with only some of the logs.
    fn with_logs(
        world: &'a mut Simulation,
        hosts: u64,
        replace_after: Option<Duration>,
        logs: &'static [&'static str],
    ) -> Self {
        let shared = Shared::new(logs, replace_after, world.random(2) == 0);
        shared.start(world, hosts);
        let of_creator = Rc::clone(&shared);
        world.on(1, async move |cluster| of_creator.create(&cluster).await);
        world.settle();
        Self {
            world,
            shared,
            hosts,
            faults: BTreeMap::new(),
        }
    }

    /// Returns the host that leads the log with this policy, by the word of host 1.
    pub fn leader_of(&mut self, policy: &str) -> u64 {
        let health = self.world.health(1).expect("host 1 runs");
        let leader = health.log(policy).and_then(|log| log.leader);
        leader.expect("it has a leader").get()
    }

    fn draw_fault(&mut self) -> Fault {
        Fault::ALL[self.world.random(Fault::ALL.len() as u64) as usize]
    }

    /// Returns `true` unless the loss of two disks takes the catalog, and leaves the logs on several
    /// machines. No simulated process can read the disks of others.
    fn can_rescue(&mut self, one: u64, other: u64) -> bool {
        let health = self.world.health(other).expect("it runs");
        let is_lost = |host: &&quorate::NodeId| [one, other].contains(&host.get());
        self.hosts == 3 || health.catalog.hosts.iter().filter(is_lost).count() < 2
    }

    pub fn strike(&mut self, host: u64, fault: Fault) {
        let world = &mut *self.world;
        let others = (1..=self.hosts).filter(|other| *other != host);
        match fault {
            Fault::HungDisk => world.hang_disk(host),
            Fault::SlowDisk => world.slow_disk(host, SECOND / 2),
            Fault::Late => world.make_late(host, SECOND / 10),
            Fault::Deaf => others.for_each(|other| world.cut_one_way(other, host)),
            Fault::Mute => others.for_each(|other| world.cut_one_way(host, other)),
            Fault::Isolated => world.isolate(host),
            Fault::Down | Fault::Dead => world.lose_power(host),
            Fault::Wiped => {
                world.wipe(host);
                world.restart(host);
            }
        }
        self.faults.insert(host, fault);
    }

    /// Returns the hosts that run a cluster.
    fn running(&mut self) -> Vec<u64> {
        let hosts = 1..=self.hosts;
        hosts
            .filter(|host| self.world.health(*host).is_some())
            .collect()
    }
}
