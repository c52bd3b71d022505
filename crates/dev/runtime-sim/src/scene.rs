//! One run: hosts and a client work under faults, and then all have to catch up.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation};
use quorate::{
    Applied, ClientConfig, Cluster, ClusterClient, LogSpec, Policy, ReadLevel, SessionConfig,
};
use quorate_runtime_sim::fragile::Fragile;
use quorate_runtime_sim::list::List;
use tokio::task::JoinSet;

use crate::archives::Archives;
use crate::book::Book;
use crate::clients::{Callers, Dice, IDLE_MAX};
use crate::fences::Fences;
use crate::operator::{Operator, SideLogs, draw_policy};
use crate::stopping::Stopping;

pub(crate) const MAIN: &str = "main";
pub(crate) const KIND: &str = "list";
const SECOND: Duration = Duration::from_secs(1);
const FAULTS: Duration = Duration::from_secs(25);

/// State that all processes of a run share. It outlives their crashes.
pub(crate) struct Shared {
    pub(crate) hosts: u64,
    pub(crate) book: Rc<Book>,
    pub(crate) side_logs: SideLogs,
    /// Time until which operators give orders.
    pub(crate) orders_until: Cell<Duration>,
    /// Each operator holds a clone during its orders.
    pub(crate) busy: Rc<()>,
    pub(crate) running: RefCell<Vec<Weak<Cluster>>>,
    size_bits: u64,
    fences: Fences,
    stopping: Rc<Stopping>,
    archives: Option<Rc<Archives>>,
    policy: Policy,
    timeouts: SessionConfig,
    dice: Rc<Dice>,
}

impl Shared {
    fn draw(dice: Rc<Dice>, has_archive: bool) -> Self {
        let mut timeouts = SessionConfig::default();
        // In half of the runs, short faults already let deadlines pass or sessions expire.
        if dice.below(2) == 0 {
            let (deadline, ttl) = [(3, 6), (40, 2)][dice.below(2) as usize];
            timeouts.deadline = SECOND * deadline;
            timeouts.patience = SECOND / 2;
            timeouts.ttl = SECOND * ttl;
        }
        Self {
            hosts: [3, 3, 3, 4, 4, 7][dice.below(6) as usize],
            size_bits: [8, 11, 16][dice.below(3) as usize],
            running: RefCell::default(),
            book: Rc::default(),
            side_logs: SideLogs::default(),
            orders_until: Cell::default(),
            busy: Rc::default(),
            fences: Fences::default(),
            stopping: Stopping::new(Rc::clone(&dice)),
            policy: draw_policy(&dice),
            archives: has_archive.then(|| Archives::draw(&dice).into()),
            timeouts,
            dice,
        }
    }

    async fn host(self: &Rc<Self>, host: SimulatedHost) -> Outcome {
        let cluster = host
            .start(|mut config| {
                if let Some(archives) = &self.archives {
                    config = config.archive(archives.for_uploads.clone());
                }
                config = config.machine(KIND, List::default).timeouts(self.timeouts);
                config.machine("fragile", Fragile::default)
            })
            .await?;
        let spec = LogSpec::new(self.policy);
        let client = loop {
            match cluster.create::<List>(MAIN, spec.clone()).await {
                Err(error) if error.is_retryable() => {}
                created => break created?,
            }
        };
        let callers = Callers {
            name: format!("host-{}", host.id()),
            client,
            book: Rc::clone(&self.book),
            size_bits: self.size_bits,
            dice: Rc::clone(&self.dice),
        };
        let operator = Operator {
            cluster: cluster.clone(),
            backup: host.dir().join("backup"),
            shared: Rc::clone(self),
            dice: Rc::clone(&self.dice),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn_local(callers.run());
        tasks.spawn_local(operator.run());
        tasks.spawn_local(Rc::clone(&self.stopping).on_host(cluster.clone()));
        if let Some(archives) = self.archives.clone() {
            tasks.spawn_local(archives.watch(cluster.clone()));
        }
        let cluster = Rc::new(cluster);
        self.running.borrow_mut().push(Rc::downgrade(&cluster));
        self.fences.follow(&cluster).await
    }

    async fn client(&self, mut config: ClientConfig) -> Outcome {
        config.timeouts = self.timeouts;
        let cluster = ClusterClient::connect_with(config).await?;
        let callers = Callers {
            name: "the client".to_owned(),
            client: cluster.log::<List>(MAIN).await?,
            book: Rc::clone(&self.book),
            size_bits: self.size_bits,
            dice: Rc::clone(&self.dice),
        };
        callers.run().await;
        Ok(())
    }
}

pub(crate) fn run(world: &mut Simulation, has_archive: bool) {
    let shared = Rc::new(Shared::draw(Dice::new(world.random(u64::MAX)), has_archive));
    let [of_hosts, of_client, of_check] = [(); 3].map(|()| Rc::clone(&shared));
    world.start(shared.hosts, async move |host| of_hosts.host(host).await);
    world.client(async move |config| of_client.client(config).await);

    shared.orders_until.set(world.elapsed() + FAULTS);
    if let Some(archives) = &shared.archives {
        archives.store.fail_until(world.elapsed() + FAULTS);
    }
    world.random_faults(FAULTS);
    shared.dice.is_calm.set(true);
    world.wait_until("all orders have ended", || {
        Rc::strong_count(&shared.busy) == 1
    });
    world.settle();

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
    let floor = book.latest();
    let state = world.on(1, async move |cluster| {
        of_check.side_logs.check(&cluster).await?;
        Ok(cluster
            .log::<List>(MAIN)
            .await?
            .state(ReadLevel::Linearizable)
            .await?)
    });
    let last = Applied {
        position: state.position,
        reply: state.reply.last(),
    };
    book.see_since(floor, &last, "the last state");
    catch_up(world, book, last.reply.length);
    book.check_state(&state.reply);
    world.wait_until("one host has the highest fence", || {
        shared.fences.has_one_leader()
    });
    if let Some(archives) = shared.archives.clone() {
        world.on(1, async move |cluster| {
            archives.check(&cluster, &state.reply).await
        });
    }
    if world.random(5) == 0 {
        shared.stopping.run(world, shared.hosts);
    }
}

/// Waits until each living client has seen this length.
fn catch_up(world: &mut Simulation, book: &Book, length: usize) {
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
