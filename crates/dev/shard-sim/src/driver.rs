//! Driver of the keeper of a host. It mirrors that of the server, and decides nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Configuration, Instant, NodeId, ReadLevel};
use quorate_kv::catalog::{ClusterCatalog, ClusterOrder, ShardId};
use quorate_kv::reconciler::{Goals, Logs, lead, local_logs, pursue};
use quorate_placement::{
    Action, CopyId, HostRecord, Keeper, Local, Opening, Service, ServiceTracker, Settings, Task,
};
use quorate_replica::Clock;

use crate::checker::decisions::Step;
use crate::host::Process;
use crate::log::{FIRST, Log, Replica, Request, State};
use crate::rare::Rare;
use crate::world::{HEARTBEAT, World, ms};

/// Time after which a catalog that could not be stored is stored again.
const SAVE_AGAIN: Duration = ms(10_000);
/// Time in which a new host fetches a large shard. It exceeds that after which a silent host is given up.
const SLOW_FETCH: Duration = ms(7000);

pub(crate) struct Driver {
    pub(crate) keeper: Keeper,
    /// Task that takes its turns.
    task: usize,
    local: Local,
    /// Last catalog that the keeper has taken.
    taken: Option<ClusterCatalog>,
    /// Catalog and copies that serve, as of the last turn.
    pub(crate) published: Option<ClusterCatalog>,
    pub(crate) routes: BTreeMap<ShardId, CopyId>,
    pub(crate) service: Service,
    tracker: ServiceTracker,
}

impl Driver {
    /// Returns the catalog that the keeper follows.
    pub(crate) fn catalog(&self) -> Option<&ClusterCatalog> {
        self.taken.as_ref().filter(|it| self.is_taken(it))
    }

    fn is_taken(&self, known: &ClusterCatalog) -> bool {
        Arc::ptr_eq(&known.placement, self.keeper.catalog())
    }

    fn note(&mut self, known: Option<ClusterCatalog>) {
        self.taken = known.filter(|it| self.is_taken(it)).or(self.taken.take());
    }
}

impl Process {
    /// Starts the keeper once there is a catalog, or is to be one, and takes its turns.
    pub(crate) async fn keep(self) {
        let settings = self.sim.world().settings(self.id);
        while !self.sim.world().needs_keeper(self.id) {
            self.sleep(HEARTBEAT).await;
        }
        let goals = self.sim.world().start_keeper(settings);
        self.spawn(async |this| this.lead(FIRST).await);
        self.spawn(async move |this| match pursue(&this, goals).await {});
        loop {
            let (began, actions) = (self.now(), self.sim.world().turn(self.id));
            for action in actions {
                self.carry_out(action);
            }
            let pause = self.sim.world().driver(self.id).keeper.pause();
            self.pause(ShardId::FIRST, pause).await;
            let next = began + self.sim.world().plan.turn_gap;
            self.sleep(next.since(self.now())).await;
        }
    }

    /// Does the work for a copy, in a task whose decisions the checker follows.
    async fn lead(self, id: CopyId) {
        let task = self.sim.world().current;
        self.sim.world().checker.steps.insert(task, Step::new(id));
        match lead(&self, id).await {}
    }

    fn carry_out(&self, action: Action) {
        match action {
            Action::Send(to, _) if self.is_unlucky() || self.sim.world().is_cut(self.id, to) => {}
            Action::Send(to, message) => {
                let (mut world, from) = (self.sim.world(), self.id);
                let most = world.plan.delay + world.hosts[&to].lag;
                let delay = world.up_to(most);
                world.after(delay, move |world| world.receive(from, to, message));
            }
            // A host is only removed by a takeover without it, and the operator adds it again.
            Action::Connect(_) | Action::End => {}
            Action::Save(history, _) => {
                let known = self.sim.world().driver(self.id).catalog().cloned();
                self.spawn(async move |this| {
                    this.hop().await;
                    let is_stored = known.is_some() && !this.is_unlucky();
                    if is_stored {
                        this.sim.world().host(this.id).saved = known.map(|it| (history, it));
                    } else {
                        this.sleep(SAVE_AGAIN).await;
                    }
                    this.end(|driver| driver.keeper.on_saved(is_stored));
                });
            }
            Action::Read => self.spawn(async |this| {
                let known = this.read_catalog(ReadLevel::Linearizable).await;
                let known = known.ok().flatten();
                this.end(|driver| {
                    (driver.keeper).on_read(known.as_ref().map(|it| &it.placement));
                    driver.note(known);
                });
            }),
            Action::Propose(orders) => {
                let placement = Arc::clone(self.sim.world().driver(self.id).keeper.catalog());
                self.spawn(async move |this| {
                    for order in ClusterOrder::of_keeper(this.id, &placement, orders) {
                        let _ = this.propose(ShardId::FIRST, order.encode()).await;
                    }
                    this.end(|driver| driver.keeper.on_proposed());
                });
            }
            Action::Copy(id, task) => self.spawn(async move |this| {
                this.perform(id, task).await;
                this.end(|driver| driver.keeper.on_done(id));
            }),
            action => unreachable!("no keeper of these runs asks for {action:?}"),
        }
    }

    /// Tells the keeper the end of an action.
    fn end(&self, tell: impl FnOnce(&mut Driver)) {
        let mut world = self.sim.world();
        tell(world.driver(self.id));
        world.wake_keeper(self.id);
    }

    async fn perform(&self, id: CopyId, task: Task) {
        let host = self.id;
        (self.sim.world()).trace(format_args!("log {id} on host {host}: {task:?}"));
        match task {
            Task::Reconfigure(change) => drop(self.change_members(id, change).await),
            Task::Transfer(to) => drop(self.request(id, Request::Transfer(to)).await),
            Task::Touch => drop(self.request(id, Request::Touch).await),
            // Modelled founders do not wait.
            Task::Found => {}
            task => {
                // A log goes on until it gets the order. A lost one may outlast the next founding.
                let is_slow = self.sim.world().is_stormy() && !self.sim.world().is_needed(id);
                if is_slow && self.sim.world().rng.one_in(2) {
                    self.sim.dawdle(ms(3000)).await;
                }
                self.hop().await;
                let (fails, mut world) = (self.is_unlucky(), self.sim.world());
                match task {
                    Task::Close if !world.logs[&id].is_in_memory() => {
                        world.close(id, host);
                        world.show(id, host);
                    }
                    _ if fails => {
                        let copy = world.driver(host).local.copies.entry(id).or_default();
                        copy.failure = Some("the disk has failed".into());
                    }
                    Task::Open(opening) => self.open(&mut world, id, &opening),
                    Task::Close | Task::Remove | Task::SetAside => {
                        world.check_deletion(id, host);
                        world.delete(id, host);
                        world.driver(host).local.copies.remove(&id);
                    }
                    task => unreachable!("no policy of these runs needs {task:?}"),
                }
            }
        }
    }

    fn open(&self, world: &mut World, id: CopyId, opening: &Opening) {
        let empty = State::empty(id, Configuration::founding(&opening.voters, &[]));
        let data_set = world.checker.data_set(id.log.into());
        let is_new = !opening.voters.contains(&self.id);
        let is_slow = is_new && world.is_busy() && world.rng.one_in(12);
        world.mark(Rare::SlowFetch, is_slow);
        let fetches_until = world.now + if is_slow { SLOW_FETCH } else { Duration::ZERO };
        let new = || Log::new(opening.policy, data_set, empty.clone());
        let log = world.logs.entry(id).or_insert_with(new);
        log.replicas.entry(self.id).or_insert_with(|| Replica {
            fetches_until,
            ..Replica::new(&empty, opening.founds)
        });
        let (this, owner) = (self.clone(), world.run_log(id, self.id));
        world.spawn(Some(owner), this.lead(id));
        world.show(id, self.id);
    }
}

impl World {
    fn driver(&mut self, host: NodeId) -> &mut Driver {
        self.host(host).driver.as_mut().expect("its keeper runs")
    }

    /// Brings the next turn of a keeper forward.
    pub(crate) fn wake_keeper(&mut self, host: NodeId) {
        let host = self.host(host);
        host.news += 1;
        if let Some(task) = host.driver.as_ref().map(|it| it.task) {
            self.wake(Duration::ZERO, task);
        }
    }

    fn settings(&self, host: NodeId) -> Settings {
        let address = |id| format!("host-{id}");
        let seeds = self.hosts.keys().take(3).map(|id| (*id, address(*id)));
        let mut settings = Settings::new(host, HostRecord::at(address(host)), seeds.collect());
        settings.kinds.insert(ClusterCatalog::KIND.to_owned());
        (settings.trusts_peers, settings.replace_after) = (true, self.plan.replace_after);
        let has_entries = self.logs[&FIRST].replicas[&host].held.epoch > 0;
        settings.listens = self.plan.goals.managed.is_some() && has_entries;
        settings.is_embedded = true;
        settings
    }

    pub(crate) fn needs_keeper(&self, host: NodeId) -> bool {
        let first = &self.logs[&FIRST].replicas[&host];
        let is_due = self.hosts[&host].saved.is_some() || self.plan.goals.managed.is_some();
        first.applied.store.catalog().is_some() || (is_due && first.history.is_some())
    }

    fn start_keeper(&mut self, settings: Settings) -> Goals {
        let (host, mut local) = (settings.id, Local::default());
        for id in self.stored(host) {
            local.copies.entry(id).or_default().is_stored = true;
        }
        local.copies.entry(FIRST).or_default().is_open = true;
        let saved = self.hosts[&host].saved.clone();
        let placement = (saved.as_ref()).map(|(history, it)| (*history, it.placement.clone()));
        let (now, run) = (Instant::ZERO + self.now, self.rng.next());
        self.host(host).driver = Some(Box::new(Driver {
            keeper: Keeper::new(settings, now, run, placement),
            task: self.current,
            local,
            taken: saved.map(|it| it.1),
            published: None,
            routes: BTreeMap::new(),
            service: Service::default(),
            tracker: ServiceTracker::new(host),
        }));
        self.plan.goals
    }

    /// Gives a keeper a message. One that is paused finds it later, and takes it for new.
    fn receive(&mut self, from: NodeId, to: NodeId, message: Bytes) {
        let (now, host) = (self.now, self.host(to));
        let rest = host.paused_until.saturating_sub(now);
        if !rest.is_zero() {
            self.after(rest, move |world| world.receive(from, to, message));
        } else if let Some(driver) = &mut host.driver {
            driver.keeper.receive(Instant::ZERO + now, from, &message);
        }
    }

    /// Shows a keeper the state of a copy.
    fn show(&mut self, id: CopyId, host: NodeId) {
        let mut state = self.describe(id, host);
        if self.driver(host).keeper.watches(id) {
            state.peers = self.peers(id, host);
        }
        let is_open = self.replica(id, host).is_some();
        let is_stored = !self.logs[&id].is_in_memory();
        let copy = self.driver(host).local.copies.entry(id).or_default();
        (copy.is_open, copy.is_stored) = (is_open, is_stored);
        (copy.log, copy.failure) = (Some(state), None);
    }

    fn turn(&mut self, host: NodeId) -> Vec<Action> {
        let copies = self.driver(host).local.copies.iter();
        let open: Vec<_> = copies.filter(|it| it.1.is_open).map(|it| *it.0).collect();
        for id in &open {
            self.show(*id, host);
        }
        let first = &self.logs[&FIRST].replicas[&host].applied;
        let seen = first.store.cluster_catalog().cloned();
        let (now, wall) = (Instant::ZERO + self.now, self.wall_clock(host));
        let driver = self.driver(host);
        driver.local.catalog = seen.as_ref().map(|it| it.placement.clone());
        let actions = driver.keeper.turn(Clock { now, wall }, &driver.local);
        driver.note(seen);
        if let Some(known) = driver.catalog().cloned() {
            let serves =
                |id: &CopyId| driver.keeper.serves(*id) && known.placement.log_of(*id).is_some();
            let routes = open.into_iter().filter(serves);
            let routes: BTreeMap<_, _> = routes.map(|id| (id.log.into(), id)).collect();
            let knows_leader = |shard| {
                let first = (shard == ShardId::FIRST).then_some(&FIRST);
                let copy = &driver.local.copies[routes.get(&shard).or(first)?];
                Some(copy.log.as_ref()?.status.leader.is_some())
            };
            let logs = local_logs(&known.catalog, host, knows_leader);
            driver.service = driver.tracker.update(now, &driver.keeper.view(), logs);
            let is_same = |it: &ClusterCatalog| Arc::ptr_eq(&it.catalog, &known.catalog);
            let is_same = routes == driver.routes && driver.published.as_ref().is_some_and(is_same);
            (driver.published, driver.routes) = (Some(known), routes);
            if !is_same {
                self.check_routes(host);
                self.notify(host);
            }
        }
        actions
    }
}
