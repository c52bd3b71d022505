//! State of a run, and the executor that drives it in virtual time.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{NodeId, Policy, Rng};
use quorate_kv::catalog::DataSet;
use quorate_kv::reconciler::Goals;
use quorate_placement::CopyId;

use crate::checker::Checker;
use crate::host::{Host, Process};
use crate::log::Log;
use crate::rare::Rare;
use crate::{clients, commands, faults, operator};

/// Time between two heartbeats of each log.
pub(crate) const HEARTBEAT: Duration = ms(50);
/// Time after the faults, and after the last late request, in which everything has to be in order.
/// Several attempts may each wait for a minute.
const RECOVERY: Duration = ms(300_000);
/// Number of events at one moment that counts as an endless loop.
const SPIN_MAX: u32 = 100_000;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Result of a run. Equal in all runs of a seed.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) violation: Option<String>,
    pub(crate) simulated: Duration,
    pub(crate) marks: BTreeSet<Rare>,
    pub(crate) requests: u64,
    pub(crate) done: u64,
    pub(crate) undone: u64,
    events: u64,
}

/// Settings of a run.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub(crate) struct Plan {
    /// `true` if nothing fails and nothing is cancelled.
    pub(crate) is_calm: bool,
    /// `true` if the leaders of a calm run change while keys are copied.
    pub(crate) has_elections: bool,
    /// `true` if a calm run cuts the link between the host that copies and the leader of the catalog.
    pub(crate) has_cut: bool,
    /// `true` if the operator also chooses policies that can lose writes.
    pub(crate) has_weak_logs: bool,
    /// Host that reports that its memory is full, until the run heals.
    pub(crate) full_host: Option<NodeId>,
    /// Time until which some member knows only version 4 of the stored commands. Mostly zero.
    pub(crate) upgraded: Duration,
    pub(crate) goals: Goals,
    pub(crate) replace_after: Duration,
    /// Size that hosts report for all slots of a data set, in MiB.
    pub(crate) mebibytes: u64,
    /// End of faults, orders and load.
    pub(crate) heals: Duration,
    /// Longest usual delay of a message.
    pub(crate) delay: Duration,
    /// Shortest time between two turns of a keeper. By so much, a host may lag behind its log.
    pub(crate) turn_gap: Duration,
    /// One in so many requests is dropped, late, repeated or unanswered. Zero for none.
    pub(crate) mishaps: u64,
    /// One in so many steps of a change is followed by a fault. Zero for none.
    pub(crate) ambushes: u64,
    pub(crate) chunk_bytes: usize,
    pub(crate) value_bytes: usize,
    /// Forms of the commands that clients send.
    pub(crate) forms: Vec<&'static str>,
    /// `true` if keys expire. Only a store without such keys replays many entries at once.
    pub(crate) has_expiries: bool,
    pub(crate) has_sessions: bool,
    /// `true` if database 0 has more keys than one step of a purge checks.
    pub(crate) has_many_keys: bool,
    /// Number of changes that an operator is yet to order and cancel at once. Mostly zero.
    pub(crate) burst: u64,
}

enum Event {
    Wake(usize),
    Call(Box<dyn FnOnce(&mut World)>),
}

/// Process or open log whose end drops a task.
pub(crate) struct Owner {
    pub(crate) host: NodeId,
    pub(crate) run: Weak<()>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    owner: Option<Owner>,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) now: Duration,
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    pub(crate) logs: BTreeMap<CopyId, Log>,
    /// Two hosts that cannot talk with each other.
    pub(crate) cut: Option<[NodeId; 2]>,
    /// Host that has died before its upgrade.
    pub(crate) dead_host: Option<NodeId>,
    pub(crate) checker: Checker,
    pub(crate) report: Report,
    /// Time at which the last late request arrives.
    pub(crate) quiet_from: Duration,
    /// Task that is being polled.
    pub(crate) current: usize,
    /// Events by their time and the order in which they were planned.
    agenda: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    tasks: Vec<Option<Task>>,
    this: Weak<RefCell<Self>>,
    traces: bool,
}

/// Access of a task to the world.
#[derive(Clone)]
pub(crate) struct Sim(Rc<RefCell<World>>);

/// Runs a seed. With `traces`, it prints what happens.
pub(crate) fn run(seed: u64, traces: bool) -> Report {
    let sim = Sim(Rc::new_cyclic(|this| {
        RefCell::new(World::new(seed, this.clone(), traces))
    }));
    sim.world().begin();
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| sim.drive())) {
        let text = panic.downcast_ref::<String>().map_or("", String::as_str);
        sim.world()
            .fail("no assertion fails", format_args!("{text}"));
    }
    let mut world = sim.world();
    // The tasks hold the world.
    world.tasks.clear();
    world.report.simulated = world.now;
    std::mem::take(&mut world.report)
}

impl Sim {
    pub(crate) fn world(&self) -> RefMut<'_, World> {
        self.0.borrow_mut()
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        self.wait(time, |_| false).await;
    }

    /// Sleeps for up to `most`.
    pub(crate) async fn dawdle(&self, most: Duration) {
        let time = self.world().up_to(most);
        self.sleep(time).await;
    }

    /// Waits for `time`, or until the task is woken and `is_over`.
    pub(crate) async fn wait(&self, time: Duration, is_over: impl Fn(&mut World) -> bool) {
        let end = self.world().now + time;
        let task = self.world().current;
        let timer = self.world().plan_event(time, Event::Wake(task));
        poll_fn(|_| {
            let mut world = self.world();
            if world.now >= end || is_over(&mut world) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        self.world().agenda.remove(&timer);
    }

    fn drive(&self) {
        let mut spins = 0;
        loop {
            let mut world = self.world();
            let is_over = world.report.violation.is_some() || world.checker.is_finished;
            let Some(((at, _), event)) = world.agenda.pop_first().filter(|_| !is_over) else {
                return;
            };
            spins = if at > world.now { 0 } else { spins + 1 };
            assert!(spins < SPIN_MAX, "time stands still at {at:?}");
            world.now = at;
            world.report.events += 1;
            match event {
                Event::Call(call) => call(&mut world),
                Event::Wake(id) => {
                    let Some(mut task) = world.take_runnable(id) else {
                        continue;
                    };
                    drop(world);
                    let mut context = Context::from_waker(Waker::noop());
                    if task.future.as_mut().poll(&mut context).is_pending() {
                        self.world().tasks[id] = Some(task);
                    }
                }
            }
        }
    }
}

impl World {
    fn new(seed: u64, this: Weak<RefCell<Self>>, traces: bool) -> Self {
        let mut rng = Rng::new(seed);
        let forms = commands::draw_forms(&mut rng);
        let mut pick = |all: &[u64]| all[rng.below(all.len() as u64) as usize];
        let kind = pick(&[0, 0, 1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4]);
        let mut first = DataSet::default();
        first.is_cluster = pick(&[0, 1, 1]) == 1;
        let chunk_bytes = pick(&[40, 200, 1 << 20]) as usize;
        let plan = Plan {
            is_calm: kind < 3,
            has_elections: kind == 1,
            has_cut: kind == 2,
            full_host: (kind == 4).then_some(NodeId(4)),
            upgraded: ms(pick(&[0, 0, 0, 0, 0, 0, 4000, 7500])),
            goals: Goals {
                policy: Policy::default(),
                managed: (pick(&[0, 1]) == 1).then_some(first),
                shard_mebibytes_max: pick(&[1, 256]),
            },
            replace_after: ms(pick(&[4000, 300_000])),
            mebibytes: pick(&[0, 1, 3]),
            has_weak_logs: pick(&[0, 1]) == 1,
            heals: ms(pick(&[8000, 15_000, 25_000])),
            delay: ms(pick(&[1, 5, 20])),
            turn_gap: ms(pick(&[10, 50, 100])),
            mishaps: pick(&[0, 5, 15, 50]),
            ambushes: pick(&[0, 4, 10, 30]),
            chunk_bytes,
            value_bytes: pick(&[8, 8, 8, 8, 9000]) as usize,
            forms,
            has_expiries: pick(&[0, 1, 1]) == 1,
            has_sessions: pick(&[0, 0, 1]) == 1,
            has_many_keys: chunk_bytes > 1000 && pick(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 1]) == 1,
            // The catalog keeps 64 ended changes, and its placement 256.
            burst: pick(&[0, 0, 0, 0, 0, 0, 0, 1]) * pick(&[70, 70, 70, 70, 70, 260]),
        };
        let hosts = (1..=pick(&[3, 4, 5, 6])).map(|id| (NodeId(id), Host::default()));
        Self {
            hosts: hosts.collect(),
            plan,
            rng,
            now: Duration::ZERO,
            logs: BTreeMap::new(),
            cut: None,
            dead_host: None,
            checker: Checker::default(),
            report: Report::default(),
            quiet_from: Duration::ZERO,
            current: 0,
            agenda: BTreeMap::new(),
            planned: 0,
            tasks: Vec::new(),
            this,
            traces,
        }
    }

    fn begin(&mut self) {
        self.found_first_log();
        for id in self.host_ids() {
            Process::start(self, id);
        }
        self.heartbeats();
        self.spawn(None, faults::inject(self.sim()));
        for _ in 0..2 {
            self.spawn(None, operator::give_orders(self.sim()));
        }
        for _ in 0..4 {
            self.spawn(None, clients::send_requests(self.sim()));
        }
        if self.rng.one_in(40) {
            let overflow = clients::overflow_watches(self.sim());
            self.spawn(None, async { overflow.await.unwrap_or(()) });
        }
        if self.plan.has_many_keys {
            let (sim, id) = (self.sim(), self.any_host());
            self.spawn(None, clients::write_many_keys(Process { sim, id }));
        }
        if !self.plan.is_calm && !self.plan.upgraded.is_zero() && self.rng.one_in(2) {
            self.after(self.plan.upgraded * 3 / 4, Self::kill_older_host);
        }
        self.after(self.plan.heals + ms(1000), Self::await_recovery);
    }

    fn heartbeats(&mut self) {
        let logs = self.logs.iter().filter(|(_, log)| !log.replicas.is_empty());
        for id in logs.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.tick(id);
        }
        self.after(HEARTBEAT, Self::heartbeats);
    }

    fn await_recovery(&mut self) {
        self.hosts.values_mut().for_each(|it| it.clock_ahead = 0);
        self.revive_older_host();
        self.help();
        let since = self.quiet_from.max(self.plan.heals);
        match self.disorder() {
            None if self.now > since => return self.finish(),
            Some(what) if self.now > since + RECOVERY => {
                let invariant = "the logs follow the catalog after the faults (K5)";
                self.fail(invariant, format_args!("{what}"));
            }
            _ => {}
        }
        self.after(ms(500), Self::await_recovery);
    }

    pub(crate) fn sim(&self) -> Sim {
        Sim(self.this.upgrade().expect("the world runs"))
    }

    pub(crate) fn spawn(&mut self, owner: Option<Owner>, task: impl Future<Output = ()> + 'static) {
        let future = Box::pin(task);
        self.wake(Duration::ZERO, self.tasks.len());
        self.tasks.push(Some(Task { future, owner }));
    }

    /// Takes a task out to poll it. Drops it if its owner has ended, and defers it while its host is paused.
    fn take_runnable(&mut self, id: usize) -> Option<Task> {
        let task = self.tasks[id].take()?;
        if let Some(owner) = &task.owner {
            owner.run.upgrade()?;
            let rest = self.hosts[&owner.host]
                .paused_until
                .saturating_sub(self.now);
            if !rest.is_zero() {
                self.tasks[id] = Some(task);
                self.wake(rest, id);
                return None;
            }
        }
        self.current = id;
        Some(task)
    }

    pub(crate) fn wake(&mut self, delay: Duration, task: usize) {
        self.plan_event(delay, Event::Wake(task));
    }

    pub(crate) fn after(&mut self, delay: Duration, call: impl FnOnce(&mut Self) + 'static) {
        self.plan_event(delay, Event::Call(Box::new(call)));
    }

    fn plan_event(&mut self, delay: Duration, event: Event) -> (Duration, u64) {
        self.planned += 1;
        let key = (self.now + delay, self.planned);
        self.agenda.insert(key, event);
        key
    }

    /// Returns `true` while faults happen.
    pub(crate) fn is_stormy(&self) -> bool {
        !self.plan.is_calm && self.now < self.plan.heals
    }

    pub(crate) fn up_to(&mut self, most: Duration) -> Duration {
        self.rng.duration(Duration::from_micros(50), most)
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.rng.below(all.len() as u64) as usize).cloned()
    }

    pub(crate) fn host_ids(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    pub(crate) fn any_host(&mut self) -> NodeId {
        NodeId(1 + self.rng.below(self.hosts.len() as u64))
    }

    pub(crate) fn host(&mut self, id: NodeId) -> &mut Host {
        self.hosts.get_mut(&id).expect("hosts stay")
    }

    pub(crate) fn mark(&mut self, rare: Rare, is_reached: bool) {
        self.report.marks.extend(is_reached.then_some(rare));
    }

    pub(crate) fn trace(&self, line: Arguments<'_>) {
        if self.traces {
            println!("{:>9.4} {line}", self.now.as_secs_f64());
        }
    }

    pub(crate) fn fail(&mut self, invariant: &str, what: Arguments<'_>) {
        (self.report.violation).get_or_insert_with(|| format!("{invariant}: {what}"));
    }
}
