//! Runs the hosts of a [`Cluster`], its clients and your program in virtual time, with faults that
//! a seed draws.
//!
//! ```no_run
//! # use std::time::Duration;
//! # use quorate::simulation::simulate;
//! # use quorate::{LogSpec, Queryable};
//! # fn test<Counter: Queryable<Command = u64, Query = (), Answer = u64> + Default>() {
//! simulate(0..10, |world| {
//!     world.start(3, async |host| {
//!         let cluster = host.start(|config| config.machine("counter", Counter::default)).await?;
//!         let counter = cluster.create::<Counter>("visits", LogSpec::default()).await?;
//!         loop {
//!             counter.execute(&1).await?;
//!             tokio::time::sleep(Duration::from_millis(100)).await;
//!         }
//!     });
//!     world.random_faults(Duration::from_secs(20));
//!     let visits = world.on(1, async |cluster| {
//!         Ok(cluster.log::<Counter>("visits").await?.query(&()).await?.reply)
//!     });
//!     assert!(visits > 0);
//! });
//! # }
//! ```
//!
//! A run fails at any panic, if two copies give different replies to a command, and if a copy
//! differs from the others or cannot read its snapshot. A seed repeats exactly only in a build with
//! `RUSTFLAGS="--cfg tokio_unstable"`.

mod drawn;
mod faults;
#[cfg(feature = "simulation-internals")]
pub mod internals;
mod machine;
mod phases;
mod program;
mod seeds;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_node::runtime::files::remove_directory;
use quorate_node::runtime::simulated::{FIRST_CLIENT, Record, name};
use quorate_node::runtime::system::random;
use turmoil::Sim;

use self::machine::Machine;
use self::program::Program;
pub use self::program::{Outcome, SimulatedHost};
pub use self::seeds::{expect_panic, simulate};
use crate::{Catalog, ClientConfig, Cluster, ClusterClient, Health, HostState};

/// Longest wait for a condition, in virtual time. A cluster replaces a dead host within it.
const PATIENCE: Duration = Duration::from_secs(600);
/// Time between two looks at a condition.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Time for which a settled cluster has to stay so. Hosts take a while to notice a fault.
const STEADY: Duration = Duration::from_secs(2);

/// Hosts and clients of one run. Time passes only within its methods.
///
/// Hosts have the numbers 1 to 64. A method fails the run if it names one that was never started,
/// or if its condition has not come true within ten virtual minutes.
pub struct Simulation {
    network: Sim<'static>,
    machines: BTreeMap<u64, Machine>,
    record: Rc<Record>,
    rng: Rng,
    /// `true` if drawn faults may fill a disk, which few programs expect.
    may_fill_disks: bool,
    may_wipe_disks: bool,
    /// Ports for clients, of all hosts so far.
    addresses: Rc<RefCell<Vec<String>>>,
    /// Real directory for the folders of machines on disk.
    dir: PathBuf,
}

impl Simulation {
    fn new(seed: u64, record: Rc<Record>) -> Self {
        let mut rng = Rng::new(seed);
        let slowest = [2, 10, 40][rng.below(3) as usize];
        let network = turmoil::Builder::new()
            .rng_seed(rng.next())
            .simulation_duration(Duration::MAX)
            .max_message_latency(Duration::from_millis(slowest))
            .tcp_capacity(4096)
            .enable_random_order()
            .build();
        Self {
            network,
            machines: BTreeMap::new(),
            record,
            rng,
            may_fill_disks: false,
            may_wipe_disks: true,
            addresses: Rc::default(),
            dir: std::env::temp_dir().join(format!("quorate-simulation-{:016x}", random())),
        }
    }

    /// Adds this many hosts, which run `program` at each start. The first call founds the cluster
    /// with hosts from the number 1 on, and waits until it has [settled](Self::settle).
    ///
    /// A host goes on after its program has returned `Ok`. After a [`ClientError`](crate::ClientError)
    /// or a [`ClusterError`](crate::ClusterError) that is retryable or unknown, its process ends, and
    /// starts again a second later. Any other error fails the run.
    pub fn start(&mut self, hosts: u64, program: impl AsyncFn(SimulatedHost) -> Outcome + 'static) {
        let present = self.hosts().len() as u64;
        let room = Catalog::HOSTS_MAX as u64 - present;
        assert!((1..=room).contains(&hosts), "start 1 to 64 hosts");
        let mut seeds: Vec<_> = match present {
            0 => (1..=hosts).collect(),
            _ => self.members().collect(),
        };
        seeds.truncate(3);
        let program = Program::new(program);
        for id in present + 1..=present + hosts {
            self.addresses
                .borrow_mut()
                .push(program::client_address(id));
            self.add(id, seeds.clone(), program.clone());
        }
        if present == 0 && !self.record.awaits_init.get() {
            self.record.is_first_founding.set(true);
            self.settle();
            self.record.is_first_founding.set(false);
        }
    }

    /// Lets the hosts that start from now on wait for [`Cluster::init`], as on a real network.
    /// Otherwise they behave as on loopback. After this call, [`Self::start`] founds no cluster.
    pub fn require_init(&mut self) {
        self.record.awaits_init.set(true);
    }

    /// Runs `program` on a further machine, with the settings for [`ClusterClient::connect_with`].
    /// Returns a number by which faults can name it. Its errors count as those of a host do.
    pub fn client(&mut self, program: impl AsyncFn(ClientConfig) -> Outcome + 'static) -> u64 {
        let id = FIRST_CLIENT + self.machines.range(FIRST_CLIENT..).count() as u64;
        let addresses = Rc::clone(&self.addresses);
        let main = async move |_| {
            let config = ClusterClient::config(&*addresses.borrow());
            program(config).await
        };
        self.add(id, Vec::new(), Program::new(main));
        id
    }

    fn add(&mut self, id: u64, seeds: Vec<u64>, program: Program) {
        let machine = Machine::new(self, id, seeds, program);
        self.machines.insert(id, machine);
        self.restart(id);
    }

    /// [Stops](Self::stop) a host, starts it with another program, and waits until the cluster has
    /// [settled](Self::settle).
    pub fn update(&mut self, id: u64, program: impl AsyncFn(SimulatedHost) -> Outcome + 'static) {
        self.stop(id);
        self.note(id, "gets another program");
        let machine = self.machine(id).0;
        machine.program = Program::new(program);
        machine.fingerprint += 1;
        self.restart(id);
        self.settle();
    }

    /// Runs `work` on a host that is up, beside its program, and returns the result. An error fails
    /// the run.
    pub fn on<T: 'static>(
        &mut self,
        id: u64,
        work: impl AsyncFnOnce(Cluster) -> Outcome<T> + 'static,
    ) -> T {
        self.until(|this| {
            this.machine(id)
                .0
                .cluster()
                .map(drop)
                .ok_or_else(|| format!("`on` still waits for {} to run a cluster", name(id)))
        });
        let machine = self.machine(id).0;
        let cluster = machine.cluster().expect("it has started");
        let result = Rc::new(RefCell::new(None));
        let place = Rc::clone(&result);
        machine.spawn(Box::pin(async move {
            place.replace(Some(work(cluster).await));
        }));
        self.wait_until("the work of `on` ends", || Rc::strong_count(&result) == 1);
        match result.take() {
            Some(Ok(value)) => value,
            Some(Err(error)) => self
                .record
                .abort(format!("the work on host {id} has failed: {error}")),
            None => self
                .record
                .abort(format!("host {id} has ended during the work of `on`")),
        }
    }

    /// Lets virtual time pass.
    pub fn wait(&mut self, time: Duration) {
        let until = self.elapsed().saturating_add(time);
        while self.elapsed() < until {
            self.step();
        }
    }

    /// Lets time pass until `holds` returns `true`. `what` names the condition in a failure.
    pub fn wait_until(&mut self, what: &str, mut holds: impl FnMut() -> bool) {
        self.until(|_| {
            holds()
                .then_some(())
                .ok_or_else(|| format!("the test still waits until {what}"))
        });
    }

    /// Waits until the health of each host [is settled](Health::is_settled). That needs all hosts
    /// and links, so [heal](Self::heal) first. A host that was removed does not count.
    pub fn settle(&mut self) {
        let mut since = self.elapsed();
        let mut last = String::new();
        self.until(|this| {
            if let Err(why) = this.check_healths(Health::is_settled) {
                since = this.elapsed();
                last = format!("the cluster has not settled: {why}");
            }
            (this.elapsed() >= since + STEADY)
                .then_some(())
                .ok_or_else(|| last.clone())
        });
    }

    /// Returns the virtual time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.network.elapsed()
    }

    /// Draws a number below `bound` from the seed.
    pub fn random(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }

    fn check_healths(&self, is_good: impl Fn(&Health) -> bool) -> Result<(), String> {
        for id in self.members() {
            let cluster = self.machines[&id]
                .cluster()
                .ok_or_else(|| format!("host {id} runs no cluster"))?;
            let health = cluster.last_health();
            if !is_good(&health) {
                return Err(format!("host {id} says: {health}"));
            }
        }
        Ok(())
    }

    fn until(&mut self, mut check: impl FnMut(&mut Self) -> Result<(), String>) {
        let deadline = self.elapsed() + PATIENCE;
        while let Err(why) = check(self) {
            if self.elapsed() > deadline {
                self.record.abort(format!("after {PATIENCE:?}, {why}"));
            }
            self.wait(LOOK_EVERY);
        }
    }

    /// Lets a millisecond pass.
    fn step(&mut self) {
        if let Err(error) = self.network.step() {
            self.record.fail(error.to_string());
        }
        self.record.advance(self.network.elapsed());
        for machine in self.machines.values_mut() {
            machine.supervise(&mut self.network);
        }
    }

    /// Returns the hosts that are not removed. One that is down cannot tell that itself.
    fn members(&self) -> impl Iterator<Item = u64> {
        let newest = self.newest_catalog();
        self.hosts().into_iter().filter(move |id| {
            let host = newest.hosts.get(&NodeId(*id));
            host.is_none_or(|host| host.state != HostState::Removed)
        })
    }

    fn newest_catalog(&self) -> Arc<Catalog> {
        let catalogs = self
            .machines
            .values()
            .filter_map(|machine| Some(machine.cluster()?.catalog()));
        catalogs
            .max_by_key(|catalog| catalog.serial)
            .unwrap_or_default()
    }

    fn hosts(&self) -> Vec<u64> {
        self.machines
            .range(..FIRST_CLIENT)
            .map(|(id, _)| *id)
            .collect()
    }

    fn machine(&mut self, id: u64) -> (&mut Machine, &mut Sim<'static>) {
        match self.machines.get_mut(&id) {
            Some(machine) => (machine, &mut self.network),
            None => self.record.abort(format!("{} was never started", name(id))),
        }
    }

    fn note(&self, id: u64, what: &str) {
        self.record.note(&format!("{} {what}", name(id)));
    }
}

/// Returns the virtual time of the simulation on this thread, which all its hosts share. Each has
/// its own origin for [`tokio::time::Instant`].
pub fn elapsed() -> Duration {
    Record::current().map_or(Duration::ZERO, |record| record.now())
}

impl Drop for Simulation {
    fn drop(&mut self) {
        for machine in self.machines.values_mut() {
            machine.kill(&mut self.network);
        }
        quorate_transport::Firewall::open(|_, _| true);
        let _ = remove_directory(&self.dir);
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("elapsed", &self.elapsed())
            .finish_non_exhaustive()
    }
}
