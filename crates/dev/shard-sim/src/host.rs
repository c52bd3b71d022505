//! Hosts, and the calls with which the production code reaches their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Change, Epoch, Instant, NodeId, Position, ReadLevel, RequestError, RoleKind, Status,
};
use quorate_kv::catalog::{ClusterCatalog, ShardId};
use quorate_kv::reconciler::{LogState, Logs};
use quorate_kv::store::{ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};
use quorate_placement::{Availability, CopyId, Keeper, LogState as CopyState, Peer};

use crate::driver::Driver;
use crate::log::{Answer, FIRST, Request};
use crate::rare::Rare;
use crate::world::{HEARTBEAT, Owner, Sim, World, ms};

/// Time after which a request without a leader fails.
const REQUEST_TIMEOUT: Duration = ms(1000);

#[derive(Default)]
pub(crate) struct Host {
    /// Present while its process runs.
    pub(crate) run: Option<Rc<()>>,
    pub(crate) driver: Option<Box<Driver>>,
    /// Catalog that its keeper has stored, with the history of the first log.
    pub(crate) saved: Option<(u64, ClusterCatalog)>,
    pub(crate) paused_until: Duration,
    /// Hosts can talk if this is equal.
    pub(crate) side: u64,
    /// Time by which messages to it may be later than others.
    pub(crate) lag: Duration,
    /// Error of its wall clock, in milliseconds.
    pub(crate) clock_ahead: u64,
    /// Number of the changes of its catalog, grants and leaders.
    pub(crate) news: u64,
    /// Tasks that wait for the next one.
    waiting: BTreeSet<usize>,
}

impl World {
    pub(crate) fn notify(&mut self, id: NodeId) {
        let host = self.host(id);
        host.news += 1;
        for task in std::mem::take(&mut host.waiting) {
            self.wake(Duration::ZERO, task);
        }
    }

    /// Returns the copy of a shard, if that takes requests on a host.
    pub(crate) fn route(&mut self, host: NodeId, shard: ShardId) -> Option<CopyId> {
        let driver = self.hosts[&host].driver.as_ref();
        let route = driver.and_then(|driver| driver.routes.get(&shard).copied());
        let route = route.or((shard == ShardId::FIRST).then_some(FIRST));
        route.filter(|id| self.replica(*id, host).is_some())
    }

    /// Follows the redirections of the views, from `host` on. Returns `None` if a host refuses the
    /// request, or if the redirections go round.
    pub(crate) fn follow_view(&mut self, mut host: NodeId, shard: ShardId) -> Option<NodeId> {
        for _ in 0..self.hosts.len() {
            let Some(driver) = &self.hosts[&host].driver else {
                return Some(host);
            };
            let service = &driver.service;
            match service.availability(shard.into()) {
                Availability::At(next) => host = *next,
                // Like the server, it tries a copy that knows a leader.
                Availability::Here | Availability::Down(_) => {
                    return (!service.leaderless.contains(&shard.into())).then_some(host);
                }
            }
            self.mark(Rare::Redirected, self.is_stormy());
        }
        None
    }

    /// Starts the copy of a log on a host, and returns it as the owner of tasks.
    pub(crate) fn run_log(&mut self, id: CopyId, host: NodeId) -> Owner {
        let replica = self.log(id).replicas.get_mut(&host).expect("it is stored");
        let run = Rc::downgrade(replica.run.insert(Rc::new(())));
        Owner { host, run }
    }

    /// Stops the copy of a log on a host. One in memory is gone then.
    pub(crate) fn close(&mut self, id: CopyId, host: NodeId) {
        let log = self.log(id);
        if log.is_in_memory() {
            self.delete(id, host);
        } else if let Some(replica) = log.replicas.get_mut(&host) {
            (replica.run, replica.leads) = (None, None);
            let last = std::mem::replace(&mut replica.applied, replica.snapshot.clone());
            if self.rng.one_in(4) {
                self.rebuild(&last);
            }
        }
    }

    /// Returns the state of a copy as its keeper sees it, without the peers.
    pub(crate) fn describe(&self, id: CopyId, host: NodeId) -> CopyState {
        let replica = &self.logs[&id].replicas[&host];
        let (held, leads) = (&replica.held, replica.leads.map(|_| host));
        let (round, node) = (held.epoch, NodeId::ZERO);
        let status = Status {
            role: leads.map_or(RoleKind::Follower, |_| RoleKind::Leader),
            epoch: Epoch { round, node },
            leader: leads.or_else(|| self.leader(id).filter(|it| self.reaches(id, *it, host))),
            last: held.position,
            durable: held.position,
            committed: replica.applied.position,
            compacted: Position::ZERO,
            bytes: 0,
            configured: held.configured,
        };
        let mut state = CopyState::new(status, held.members.clone());
        state.history = replica.history.filter(|_| id != FIRST || round > 0);
        state.is_returning = !replica.is_admitted && !replica.is_older_copy;
        let slots = u64::from(replica.applied.store.ownership().owned.len());
        state.snapshot_bytes = (self.plan.mebibytes << 20) * slots / u64::from(Slots::COUNT);
        // All slots count as equally large.
        let end = replica.applied.store.ownership().owned.end();
        let start = end - (slots / 2) as u16;
        state.hint = Some(quorate_kv::reconciler::Split { start, end }.to_hint());
        state
    }

    /// Returns the other members of a log. Empty unless `host` leads it.
    pub(crate) fn peers(&self, id: CopyId, host: NodeId) -> Vec<Peer> {
        let replica = &self.logs[&id].replicas[&host];
        let members = replica.held.members.members().iter().map(|it| it.id);
        let peer = |id| match replica.peers.get(&id) {
            Some((matched, at)) => Peer::new(id, *matched, self.now.saturating_sub(*at)),
            None => Peer::new(id, Position::ZERO, Duration::MAX),
        };
        let others = members.filter(|id| *id != host && replica.leads.is_some());
        others.map(peer).collect()
    }

    /// Lets a request reach the leader much later, whatever has become of its sender.
    pub(crate) fn submit_late(&mut self, id: CopyId, request: Request) {
        let most = self.pick(&[50, 500, 3000, 10_000]).unwrap_or_default();
        let (delay, floor) = (self.up_to(ms(most)), self.logs[&id].floor);
        self.quiet_from = self.quiet_from.max(self.now + delay);
        self.after(delay, move |world| {
            if let Some(leader) = world.leader(id).filter(|_| world.logs[&id].floor == floor) {
                world.trace(format_args!("log {id}: a late request arrives"));
                let is_done = matches!(world.submit(id, leader, &request), Some((Reply::Ok, _)));
                world.mark(
                    Rare::LateMembers,
                    is_done && matches!(request, Request::Reconfigure(_)),
                );
            }
        });
    }
}

/// Process of a host, as the production code sees it.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) sim: Sim,
    pub(crate) id: NodeId,
}

impl Process {
    pub(crate) fn start(world: &mut World, id: NodeId) {
        let run = Rc::downgrade(world.host(id).run.insert(Rc::new(())));
        world.run_log(FIRST, id);
        let sim = world.sim();
        world.spawn(Some(Owner { host: id, run }), Self { sim, id }.keep());
    }

    /// Runs a task until this process ends.
    pub(crate) fn spawn(&self, task: impl AsyncFnOnce(Self) + 'static) {
        let (this, host, mut world) = (self.clone(), self.id, self.sim.world());
        let run = Rc::downgrade(world.hosts[&host].run.as_ref().expect("it runs"));
        world.spawn(Some(Owner { host, run }), async { task(this).await });
    }

    /// Returns the copy of a shard, if that takes requests on this host.
    pub(crate) fn route(&self, shard: ShardId) -> Result<CopyId, RequestError> {
        let route = self.sim.world().route(self.id, shard);
        route.ok_or(RequestError::Stopped)
    }

    pub(crate) async fn read_catalog(
        &self,
        level: ReadLevel,
    ) -> Result<Option<ClusterCatalog>, RequestError> {
        let catalog = |store: &KvStore, _| store.cluster_catalog().cloned();
        self.read(ShardId::FIRST, level, catalog).await
    }

    /// Takes as long as a message or a call to the disk.
    pub(crate) async fn hop(&self) {
        let most = self.sim.world().plan.delay;
        self.sim.dawdle(most).await;
    }

    pub(crate) fn is_unlucky(&self) -> bool {
        let mut world = self.sim.world();
        let mishaps = world.plan.mishaps;
        world.is_stormy() && world.rng.one_in(4 * mishaps)
    }

    /// Gets a request to the leader, and waits for its effect there.
    pub(crate) async fn reach_leader(
        &self,
        log: CopyId,
        request: &Request,
    ) -> Result<Answer, RequestError> {
        self.hop().await;
        let deadline = self.sim.world().now + REQUEST_TIMEOUT;
        while self.sim.world().now < deadline {
            self.sim
                .world()
                .replica(log, self.id)
                .ok_or(RequestError::Stopped)?;
            if let Some(answer) = self.sim.world().submit(log, self.id, request) {
                return Ok(answer);
            }
            self.sim.sleep(HEARTBEAT).await;
        }
        Err(RequestError::Unknown)
    }

    /// Sends a request that may be dropped, late or repeated, and whose answer may be lost.
    pub(crate) async fn request(
        &self,
        log: CopyId,
        request: Request,
    ) -> Result<Reply, RequestError> {
        self.sim
            .world()
            .replica(log, self.id)
            .ok_or(RequestError::Stopped)?;
        let is_dropped = self.is_unlucky();
        let is_late = self.is_unlucky() || self.sim.world().overtakes(&request);
        if is_late || self.is_unlucky() || self.is_unlucky() {
            self.sim.world().submit_late(log, request.clone());
        }
        if !is_dropped && !is_late {
            let answer = self.reach_leader(log, &request).await;
            self.hop().await;
            let (is_unlucky, mut world) = (self.is_unlucky(), self.sim.world());
            let is_unanswered = is_unlucky || world.is_cut(self.id, world.logs[&log].leader);
            match answer {
                Ok((reply, state)) if !is_unanswered => {
                    // A host that is no member is sent no entries.
                    let gets_it =
                        state.members.contains(self.id) && world.deliver(log, self.id, &state);
                    let needs_it = matches!(request, Request::Command(_) | Request::Read);
                    if gets_it || !needs_it {
                        return Ok(reply);
                    }
                }
                // A leader without a quorum has kept it, and a later one commits it.
                Err(_) if world.is_stormy() && world.rng.one_in(3) => {
                    world.submit_late(log, request);
                }
                _ => {}
            }
        }
        self.sim.dawdle(REQUEST_TIMEOUT / 4).await;
        Err(RequestError::Unknown)
    }

    async fn order(&self, log: CopyId, order: Request) -> Result<(), String> {
        match self.request(log, order).await {
            Ok(Reply::Ok) => Ok(()),
            Ok(_) => Err("the leader has refused it".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(crate) async fn change_members(&self, log: CopyId, change: Change) -> Result<(), String> {
        let is_deposed = self.sim.world().logs[&log].is_deposed(self.id);
        self.sim.world().mark(Rare::Deposed, is_deposed);
        self.order(log, Request::Reconfigure(change)).await?;
        for _ in 0..20 {
            if !self.sim.world().logs[&log].head.members.is_joint() {
                return Ok(());
            }
            self.sim.sleep(HEARTBEAT).await;
        }
        Err(RequestError::Unknown.to_string())
    }
}

impl Logs for Process {
    fn id(&self) -> NodeId {
        self.id
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.sim.world().now
    }

    fn chunk_bytes_max(&self) -> usize {
        self.sim.world().plan.chunk_bytes
    }

    async fn sleep(&self, time: Duration) {
        self.sim.sleep(time).await;
    }

    async fn pause(&self, _: ShardId, time: Duration) {
        let seen = self.sim.world().host(self.id).news;
        let has_news = |world: &mut World| {
            let (task, host) = (world.current, world.host(self.id));
            host.waiting.insert(task);
            host.news != seen
        };
        self.sim.wait(time, has_news).await;
    }

    async fn compute<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        self.hop().await;
        work()
    }

    async fn propose(&self, log: ShardId, mut command: Bytes) -> Result<Reply, RequestError> {
        if let Some(decoded) = ShardCommand::decode(&command) {
            self.sim.world().check_proposal(self.id, log, &decoded);
            // A large shard holds the keys of other slots for a while, and must not show them.
            if decoded == ShardCommand::Purge && self.sim.world().is_stormy() {
                self.sim.dawdle(ms(500)).await;
            }
            command = self.sim.world().damage_chunk(decoded).unwrap_or(command);
        }
        self.request(self.route(log)?, Request::Command(command))
            .await
    }

    async fn read<R: Send + 'static>(
        &self,
        log: ShardId,
        level: ReadLevel,
        query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        let (shard, log) = (log, self.route(log)?);
        if level != ReadLevel::Local {
            self.request(log, Request::Read).await?;
        }
        let state = self.sim.world().visible_state(log, self.id);
        self.sim.sleep(Duration::from_micros(100)).await;
        let state = state.ok_or(RequestError::Stopped)?;
        self.sim.world().check_look(shard, &state.store);
        Ok(query(&state.store, state.position))
    }

    async fn compare(&self, log: ShardId) -> Result<Position, RequestError> {
        let log = self.route(log)?;
        self.request(log, Request::Read).await?;
        let mut world = self.sim.world();
        let (now, is_soon) = (world.now, world.rng.one_in(2));
        let replica = world.replica(log, self.id).ok_or(RequestError::Stopped)?;
        // The result of a comparison comes with a later entry.
        if is_soon && replica.wrong_until <= now {
            replica.agreed = replica.applied.order();
        }
        let (epoch, position) = replica.agreed;
        let agreed = (epoch == replica.applied.epoch).then_some(position);
        Ok(agreed.unwrap_or_default())
    }

    fn state(&self, log: ShardId) -> Option<LogState> {
        let (log, world) = (self.route(log).ok()?, self.sim.world());
        let (state, replica) = (
            world.describe(log, self.id),
            &world.logs[&log].replicas[&self.id],
        );
        Some(LogState {
            leads: replica.leads.map(|_| state.status.epoch),
            configuration: state.configuration,
            configured: state.status.configured,
            committed: state.status.committed,
            durable: state.status.durable,
            // It is noticed only when the repair begins, which a host can miss.
            differs: (world.now..world.now + HEARTBEAT).contains(&replica.wrong_until),
            is_returning: state.is_returning,
        })
    }

    async fn peers(&self, log: ShardId) -> Vec<Peer> {
        let peers = self
            .route(log)
            .map(|log| self.sim.world().peers(log, self.id));
        peers.unwrap_or_default()
    }

    async fn memory_room(&self, log: ShardId) -> BTreeMap<NodeId, u64> {
        let (state, world) = (self.state(log), self.sim.world());
        let full = world.plan.full_host.filter(|_| world.is_busy());
        let full = full.filter(|id| state.is_some_and(|it| it.configuration.contains(*id)));
        full.map(|id| (id, 0)).into_iter().collect()
    }

    async fn reconfigure(&self, log: ShardId, change: Change) -> Result<(), String> {
        let log = self.route(log).map_err(|error| error.to_string())?;
        self.change_members(log, change).await
    }

    async fn transfer(&self, log: ShardId, to: NodeId) -> Result<(), String> {
        let log = self.route(log).map_err(|error| error.to_string())?;
        self.order(log, Request::Transfer(to)).await
    }

    fn catalog(&self) -> Option<ClusterCatalog> {
        let mut world = self.sim.world();
        world.begin_step(self.id);
        world.hosts[&self.id].driver.as_ref()?.published.clone()
    }

    async fn keeper<R: Send + 'static>(
        &self,
        look: impl FnOnce(&Keeper, &ClusterCatalog) -> R + Send + 'static,
    ) -> Option<R> {
        self.hop().await;
        let world = self.sim.world();
        let driver = world.hosts[&self.id].driver.as_ref()?;
        Some(look(&driver.keeper, driver.catalog()?))
    }
}
