//! One run: hosts and a client work under faults, and then all have to catch up.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation};
use quorate::{
    Client, ClientConfig, Cluster, ClusterClient, ClusterConfig, ClusterError, ErrorKind, LogSpec,
    Policy, SessionConfig,
};
use quorate_node::runtime::simulated::{own_id, pausable, root};
use quorate_runtime_sim::fragile::Fragile;
use quorate_runtime_sim::list::List;
use quorate_sqlite::Sqlite;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::archives::Archives;
use crate::bank::Bank;
use crate::book::Book;
use crate::clients::Callers;
use crate::dice::{Dice, IDLE_MAX, Subject};
use crate::disaster::{self, Disaster};
use crate::errors::{HAS_FULL_DISKS, LEAVING, check_kind};
use crate::fences::Fences;
use crate::leases::Leases;
use crate::led::LedTasks;
use crate::operator::{Operator, undo_impossible_goals};
use crate::rollout::{LEASES, Rollout};
use crate::stopping::Stopping;
use crate::tenants::{Tenants, visit};
use crate::{afterwards, leftovers};

pub(crate) const MAIN: &str = "main";
pub(crate) const KIND: &str = "list";
pub(crate) const SQLITE: &str = "sqlite";
const SECOND: Duration = Duration::from_secs(1);
const FAULTS: Duration = Duration::from_secs(25);

/// State that all processes of a run share. It outlives their crashes.
pub(crate) struct Shared {
    /// Number of the hosts at the beginning.
    pub(crate) hosts: u64,
    /// Number of the machine that is no host.
    pub(crate) client: Cell<u64>,
    /// Policy with which the hosts create the main log.
    pub(crate) policy: Policy,
    /// Commands have less than two to the power of this many bytes.
    pub(crate) size_bits: u64,
    pub(crate) dice: Rc<Dice>,
    pub(crate) book: Rc<Book>,
    pub(crate) tenants: Tenants,
    pub(crate) bank: Option<Rc<Bank>>,
    pub(crate) rollout: Option<Rc<Rollout>>,
    pub(crate) archives: Option<Rc<Archives>>,
    pub(crate) fences: Fences,
    /// Time until which operators give orders.
    pub(crate) orders_until: Cell<Duration>,
    /// Each operator holds a clone during its orders.
    pub(crate) busy: Rc<()>,
    /// `true` once an operator has drained a host that runs, or has chosen a single copy. A host that
    /// is cut off may then take writes for a log that was replaced.
    pub(crate) is_careless: Cell<bool>,
    /// `true` if orders may leave a log fewer than three copies. No disk is lost then, because such an
    /// order may take effect before anybody can know of the loss.
    pub(crate) has_few_copies: bool,
    /// `true` once the faults have ended, and all hosts have caught up.
    pub(crate) has_settled: Cell<bool>,
    pub(crate) disaster: RefCell<Option<Rc<Disaster>>>,
    /// `true` once the main log has a policy that loses no write.
    is_open: Cell<bool>,
    running: RefCell<Vec<Weak<Cluster>>>,
    led_tasks: LedTasks,
    stopping: Rc<Stopping>,
    timeouts: SessionConfig,
    has_leases: bool,
    /// `None` for the default, which no fault outlasts.
    replace_after: Option<Duration>,
}

/// Adds the latest release of each state machine.
pub(crate) fn machines(config: ClusterConfig) -> ClusterConfig {
    unchanging_machines(config).machine(LEASES, Leases::<2>::default)
}

fn unchanging_machines(config: ClusterConfig) -> ClusterConfig {
    config
        .machine(KIND, List::default)
        .machine("fragile", Fragile::default)
        .machine_on_disk::<Sqlite>(SQLITE)
}

impl Shared {
    fn draw(dice: Rc<Dice>, has_archive: bool) -> Self {
        let timeouts = dice.timeouts();
        let hosts = [3, 3, 3, 4, 4, 4, 5, 7][dice.below(8) as usize];
        Self {
            hosts,
            client: Cell::default(),
            policy: dice.policy(),
            size_bits: [8, 11, 16][dice.below(3) as usize],
            book: Book::new(Rc::default()),
            tenants: Tenants::default(),
            is_open: Cell::default(),
            bank: (dice.has(Subject::Sqlite) && dice.one_in(2))
                .then(|| Bank::new(&dice, LogSpec::new(dice.policy()))),
            rollout: (dice.has(Subject::Versions) && dice.one_in(2))
                .then(|| Rollout::new(&dice, hosts)),
            archives: has_archive.then(|| Archives::draw(&dice).into()),
            fences: Fences::default(),
            orders_until: Cell::default(),
            busy: Rc::default(),
            is_careless: Cell::default(),
            has_few_copies: (dice.has(Subject::Copies) || dice.has(Subject::Drains))
                && dice.one_in(2),
            has_settled: Cell::default(),
            disaster: RefCell::default(),
            running: RefCell::default(),
            led_tasks: LedTasks::default(),
            stopping: Stopping::new(Rc::clone(&dice)),
            timeouts,
            has_leases: dice.one_in(2),
            replace_after: dice.one_in(3).then_some(SECOND * 4),
            dice,
        }
    }

    pub(crate) fn running(&self) -> Vec<Weak<Cluster>> {
        self.running.borrow().clone()
    }

    pub(crate) fn start_hosts(self: &Rc<Self>, world: &mut Simulation, count: u64) {
        let this = Rc::clone(self);
        world.start(count, async move |host| {
            let is_leaving = |error: &ClusterError| {
                error.kind() == ErrorKind::Stopped && LEAVING.get() == Some(own_id())
            };
            match this.host(host).await {
                Err(error) if error.downcast_ref().is_some_and(is_leaving) => Ok(()),
                outcome => outcome,
            }
        });
    }

    fn configure(&self, mut config: ClusterConfig) -> ClusterConfig {
        if let Some(archives) = &self.archives {
            config = config.archive(archives.for_uploads.clone());
        }
        if self.has_leases {
            config = config.leases(1000);
        }
        if let Some(time) = self.replace_after {
            config = config.replace_after(time);
        }
        if let Some(rollout) = &self.rollout {
            config = rollout.install(config);
        }
        unchanging_machines(config).timeouts(self.timeouts)
    }

    pub(crate) fn callers(&self, name: &str, client: Client<List>, book: &Rc<Book>) -> Callers {
        Callers {
            name: name.to_owned(),
            client,
            book: Rc::clone(book),
            timeouts: self.timeouts,
            size_bits: self.size_bits,
            dice: Rc::clone(&self.dice),
        }
    }

    async fn host(self: &Rc<Self>, host: SimulatedHost) -> Outcome {
        let cluster = host.start(|config| self.configure(config)).await?;
        let disaster = self.disaster.borrow().clone();
        if let Some(disaster) = disaster {
            return disaster.on_host(&cluster, self).await;
        }
        while !self.is_open.get() {
            sleep(SECOND / 10).await;
        }
        let client = loop {
            match cluster
                .create::<List>(MAIN, LogSpec::new(self.policy))
                .await
            {
                Ok(client) => break client,
                Err(error) if error.may_have_applied() => {}
                Err(error) => check_kind(error.kind(), &error),
            }
            sleep(SECOND / 10).await;
        };
        let name = format!("host-{}", host.id());
        let operator = Operator::new(cluster.clone(), self);
        let mut tasks = JoinSet::new();
        tasks.spawn_local(pausable(self.callers(&name, client, &self.book).run()));
        tasks.spawn_local(pausable(operator.run()));
        tasks.spawn_local(pausable(Rc::clone(&self.stopping).on_host(cluster.clone())));
        if let Some(archives) = self.archives.clone() {
            tasks.spawn_local(pausable(
                archives.on_host(cluster.clone(), Rc::clone(&self.book)),
            ));
        }
        if let Some(bank) = self.bank.clone() {
            tasks.spawn_local(pausable(bank.on_host(cluster.clone())));
        }
        if let Some(rollout) = self.rollout.clone() {
            tasks.spawn_local(pausable(rollout.on_host(cluster.clone())));
        }
        let cluster = Rc::new(cluster);
        self.running.borrow_mut().push(Rc::downgrade(&cluster));
        let visits = async {
            let look_up = async |name: &str| cluster.log(name).await.map_err(|error| error.kind());
            visit(self, &name, look_up).await;
            Ok(())
        };
        let led = self.led_tasks.on_host(&cluster);
        tokio::try_join!(self.fences.follow(&cluster), led, visits).map(drop)
    }

    async fn client(&self, mut config: ClientConfig) -> Outcome {
        if self.disaster.borrow().is_some() {
            return Ok(());
        }
        config.timeouts = self.timeouts;
        let cluster = ClusterClient::connect_with(config).await?;
        let callers = self.callers("the client", cluster.log(MAIN).await?, &self.book);
        let look_up = async |name: &str| cluster.log(name).await.map_err(|error| error.kind());
        tokio::join!(callers.run(), visit(self, "the client", look_up));
        Ok(())
    }
}

pub(crate) fn run(world: &mut Simulation, has_archive: bool) {
    let shared = Rc::new(Shared::draw(Dice::new(world.random(u64::MAX)), has_archive));
    match world.random(8) {
        0 => world.use_usual_sizes(),
        1 => {}
        _ => world.draw_limits(),
    }
    // A base has several parts only if both are low, which their own draws would seldom give.
    if has_archive && world.random(3) == 0 {
        world.lower_limits(&["object of an archive", "pieces between two bases"]);
    }
    // Small commands would not fill a journal.
    let fills_disks = shared.size_bits == 16 && world.random(2) == 0;
    HAS_FULL_DISKS.set(fills_disks);
    LEAVING.set(None);
    if fills_disks {
        world.allow_full_disks();
    }
    if shared.has_few_copies {
        world.keep_disks();
    }
    // Otherwise all hosts create the main log at once.
    let begins_weak = world.random(4) == 0;
    shared.is_open.set(!begins_weak);
    shared.start_hosts(world, shared.hosts);
    if begins_weak {
        found_with_weak_policy(world, &shared);
    }
    let of_client = Rc::clone(&shared);
    let client = world.client(async move |config| Box::pin(of_client.client(config)).await);
    shared.client.set(client);

    run_faults(world, &shared);
    let ending = world.random(6);
    match ending {
        0 | 1 => {
            afterwards::check_goals(world, &shared);
            afterwards::check_failover(world, &shared);
        }
        2 if shared.hosts > 3 && world.random(2) == 0 => afterwards::check_drain(world, &shared),
        2 => afterwards::exchange_host(world, &shared),
        3 | 4 if has_archive || ending == 4 => afterwards::change_tenant(world, &shared),
        _ => {}
    }
    check_end(world, &shared);
    match &shared.archives {
        _ if ending == 3 => shared.stopping.run(world, shared.hosts),
        Some(archives) if ending > 3 => disaster::run(world, &shared, archives),
        _ => {}
    }
}

/// Founds the main log with a policy that can lose writes, of which nothing may be left afterwards.
fn found_with_weak_policy(world: &mut Simulation, shared: &Shared) {
    let weak = [
        "primary-backup/push/one/local",
        "primary-backup/push/none/local",
    ];
    let weak = weak[world.random(2) as usize];
    let policy = shared.policy;
    world.on(1, async move |cluster| {
        cluster
            .create::<List>(MAIN, LogSpec::new(weak.parse()?))
            .await?;
        Ok(cluster.set_policy(MAIN, policy).await?)
    });
    world.settle();
    shared.is_open.set(true);
}

fn run_faults(world: &mut Simulation, shared: &Rc<Shared>) {
    shared.orders_until.set(world.elapsed() + FAULTS);
    if let Some(archives) = &shared.archives {
        archives.store.fail_until(world.elapsed() + FAULTS);
    }
    world.strike_for(FAULTS);
    shared.dice.is_calm.set(true);
    world.wait_until("all orders have ended", || {
        Rc::strong_count(&shared.busy) == 1
    });
    if let Some(rollout) = &shared.rollout {
        rollout.finish(world);
    }
    // An order whose outcome was unknown may come late.
    for _ in 0..2 {
        world.on(1, async |cluster| {
            while undo_impossible_goals(&cluster).await.is_err() {
                sleep(SECOND).await;
            }
            Ok(())
        });
        if shared.is_careless.get() {
            world.wait(SECOND * 3);
        }
    }
    world.settle();
    shared.has_settled.set(true);
    afterwards::check_readiness(world, shared);
}

/// Checks all that clients were told against the last states.
fn check_end(world: &mut Simulation, shared: &Rc<Shared>) {
    // The other copies would otherwise hide that one has lost what it had confirmed.
    let repairs = world.repairs();
    assert!(
        repairs.is_empty(),
        "a sound disk needs no repair: {repairs:?}"
    );

    let book = &shared.book;
    catch_up(world, book, book.latest().length + 1);
    book.is_closed.set(true);
    // A command that was cancelled may still be on its way.
    world.wait(SECOND);
    let of_check = Rc::clone(shared);
    let state = world.on(1, async move |cluster| {
        of_check.tenants.check(&cluster).await?;
        if let Some(bank) = &of_check.bank {
            bank.check_with_backup(&cluster, &root().join("bank"))
                .await?;
        }
        if let Some(rollout) = &of_check.rollout {
            rollout.check(&cluster).await?;
        }
        Ok(of_check.book.read_state(&cluster.log(MAIN).await?).await?)
    });
    catch_up(world, book, state.items.len());
    world.wait_until("one host has the highest fence", || {
        shared.fences.has_one_leader()
    });
    let deadline = world.elapsed() + SECOND * 10;
    while !shared
        .led_tasks
        .follow_leaders(&world.health(1).expect("it runs"))
    {
        assert!(
            world.elapsed() < deadline,
            "each log has one task, on its leader"
        );
        world.wait(SECOND / 10);
    }
    let mut hosts: Vec<_> = (1..=shared.hosts).collect();
    hosts.retain(|host| Some(*host) != LEAVING.get());
    leftovers::check(world, &hosts);
    if let Some(archives) = shared.archives.clone() {
        let book = Rc::clone(book);
        world.on(1, async move |cluster| {
            archives.check(&cluster, &state, &book).await
        });
    }
}

/// Waits until each living client has seen this length.
pub(crate) fn catch_up(world: &mut Simulation, book: &Book, length: usize) {
    let deadline = world.elapsed() + IDLE_MAX * 3;
    loop {
        let behind = book.behind(length);
        if behind.is_empty() {
            return;
        }
        assert!(
            world.elapsed() < deadline,
            "no client hangs: {behind:?} lack item {length}"
        );
        world.wait(SECOND / 10);
    }
}
