//! Hosts, and the calls with which the production code reaches their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Change, Configuration, Epoch, Instant, NodeId, Position, ReadLevel, RequestError,
};
use quorate_kv::catalog::{Shard, ShardId};
use quorate_kv::reconciler::{LogState, Logs, Peer, keep_logs, lead};
use quorate_kv::{KvStore, Reply};

use crate::log::{Answer, Log, Replica, Request, State};
use crate::rare::Rare;
use crate::world::{HEARTBEAT, Owner, Sim, World, ms};

/// Time after which a request without a leader fails.
const REQUEST_TIMEOUT: Duration = ms(1000);
/// Time in which a new host fetches a large shard. It exceeds that after which a silent host is given up.
const SLOW_FETCH: Duration = ms(7000);

#[derive(Default)]
pub(crate) struct Host {
    /// Present while its process runs.
    pub(crate) run: Option<Rc<()>>,
    pub(crate) paused_until: Duration,
    /// Hosts can talk if this is equal.
    pub(crate) side: u64,
    /// Time by which messages to it may be later than others.
    pub(crate) lag: Duration,
    /// Error of its wall clock, in milliseconds.
    pub(crate) clock_ahead: u64,
    /// Number of the changes of its catalog, grants and leaders.
    news: u64,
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

    /// Stops the copy of a log on a host. One in memory is gone then.
    pub(crate) fn close(&mut self, id: ShardId, host: NodeId) {
        let log = self.log(id);
        if log.is_in_memory() {
            log.replicas.remove(&host);
        } else if let Some(replica) = log.replicas.get_mut(&host) {
            (replica.run, replica.leads) = (None, None);
            replica.applied = replica.snapshot.clone();
        }
    }

    /// Lets a request reach the leader much later, whatever has become of its sender.
    fn submit_late(&mut self, id: ShardId, request: Request) {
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
        let (sim, run) = (world.sim(), Rc::new(()));
        let (this, owner) = (
            Self { sim, id },
            Owner {
                host: id,
                run: Rc::downgrade(&run),
            },
        );
        world.host(id).run = Some(run);
        this.run_log(world, ShardId::FIRST);
        world.spawn(Some(owner), async move { match keep_logs(&this).await {} });
    }

    fn run_log(&self, world: &mut World, log: ShardId) {
        let (this, run) = (self.clone(), Rc::new(()));
        let owner = Owner {
            host: self.id,
            run: Rc::downgrade(&run),
        };
        let replica = world.log(log).replicas.get_mut(&self.id);
        replica.expect("it is stored").run = Some(run);
        world.spawn(Some(owner), async move { match lead(&this, log).await {} });
    }

    /// Takes as long as a message or a call to the disk.
    async fn hop(&self) {
        let most = self.sim.world().plan.delay;
        self.sim.dawdle(most).await;
    }

    fn is_unlucky(&self) -> bool {
        let mut world = self.sim.world();
        let mishaps = world.plan.mishaps;
        world.is_stormy() && world.rng.one_in(4 * mishaps)
    }

    /// Gets a request to the leader, and waits for its effect there.
    pub(crate) async fn reach_leader(
        &self,
        log: ShardId,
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
    async fn request(&self, log: ShardId, request: Request) -> Result<Reply, RequestError> {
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
            let is_unanswered = self.is_unlucky();
            let mut world = self.sim.world();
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

    async fn order(&self, log: ShardId, order: Request) -> Result<(), String> {
        match self.request(log, order).await {
            Ok(Reply::Ok) => Ok(()),
            Ok(_) => Err("the leader has refused it".into()),
            Err(error) => Err(error.to_string()),
        }
    }
}

fn state_of(replica: &Replica, now: Duration) -> LogState {
    let node = NodeId::ZERO;
    LogState {
        leads: replica.leads.map(|round| Epoch { round, node }),
        configuration: replica.held.members.clone(),
        configured: replica.held.configured,
        committed: replica.applied.position,
        durable: replica.held.position,
        // It is noticed only when the repair begins, which a host can miss.
        differs: now < replica.wrong_until && replica.wrong_until < now + HEARTBEAT,
        is_returning: !replica.is_admitted && !replica.is_older_copy,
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

    async fn propose(&self, log: ShardId, command: Bytes) -> Result<Reply, RequestError> {
        self.request(log, Request::Command(command)).await
    }

    async fn read<R: Send + 'static>(
        &self,
        log: ShardId,
        level: ReadLevel,
        query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        if level != ReadLevel::Local {
            self.request(log, Request::Read).await?;
        }
        let state = self.sim.world().visible_state(log, self.id);
        self.sim.sleep(Duration::from_micros(100)).await;
        let state = state.ok_or(RequestError::Stopped)?;
        Ok(query(&state.store, state.position))
    }

    async fn compare(&self, log: ShardId) -> Result<Position, RequestError> {
        self.request(log, Request::Read).await?;
        let mut world = self.sim.world();
        let (now, is_soon) = (world.now, world.rng.one_in(2));
        let replica = world.replica(log, self.id).ok_or(RequestError::Stopped)?;
        // The result of a comparison comes with a later entry.
        let is_agreed = is_soon && replica.wrong_until <= now;
        Ok(if is_agreed {
            replica.applied.position
        } else {
            Position::ZERO
        })
    }

    fn state(&self, log: ShardId) -> Option<LogState> {
        let mut world = self.sim.world();
        let now = world.now;
        Some(state_of(world.replica(log, self.id)?, now))
    }

    async fn peers(&self, log: ShardId) -> Vec<Peer> {
        let mut world = self.sim.world();
        let now = world.now;
        let Some(replica) = world.replica(log, self.id).filter(|it| it.leads.is_some()) else {
            return Vec::new();
        };
        let members = replica.held.members.members().iter().map(|it| it.id);
        let peer = |id| {
            let known = replica.peers.get(&id);
            Peer {
                id,
                matched: known.map_or(Position::ZERO, |it| it.0),
                silent_for: known.map_or(Duration::MAX, |it| now.saturating_sub(it.1)),
            }
        };
        members.filter(|id| *id != self.id).map(peer).collect()
    }

    async fn memory_room(&self, log: ShardId) -> BTreeMap<NodeId, u64> {
        let mut world = self.sim.world();
        let full = world.plan.full_host;
        let members = world
            .replica(log, self.id)
            .map(|it| it.held.members.clone());
        let full = full.filter(|id| members.is_some_and(|all| all.contains(*id)));
        full.map(|id| (id, 0)).into_iter().collect()
    }

    async fn reconfigure(&self, log: ShardId, change: Change) -> Result<(), String> {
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

    async fn transfer(&self, log: ShardId, to: NodeId) -> Result<(), String> {
        self.order(log, Request::Transfer(to)).await
    }

    fn stored(&self) -> Vec<ShardId> {
        self.sim.world().stored(self.id)
    }

    async fn open(
        &self,
        id: ShardId,
        shard: &Shard,
        founds: bool,
        check: impl FnOnce(&LogState) -> Result<(), String>,
    ) {
        self.hop().await;
        if self.is_unlucky() || self.state(id).is_some() {
            return;
        }
        let mut world = self.sim.world();
        world.trace(format_args!(
            "host {} opens {id}, founds: {founds}",
            self.id
        ));
        let empty = State::empty(id, Configuration::founding(&shard.hosts, &[]));
        let new = || Log::new(shard.policy, shard.data_set, empty.clone());
        let is_slow = !shard.hosts.contains(&self.id) && world.is_busy() && world.rng.one_in(12);
        world.mark(Rare::SlowFetch, is_slow);
        let fetches_until = world.now + if is_slow { SLOW_FETCH } else { Duration::ZERO };
        let now = world.now;
        let replicas = &mut world.logs.entry(id).or_insert_with(new).replicas;
        let replica = replicas.entry(self.id).or_insert_with(|| Replica {
            fetches_until,
            ..Replica::new(&empty, founds)
        });
        let is_older_copy = replica.is_older_copy;
        if let Err(why) = check(&state_of(replica, now)) {
            return world.trace(format_args!("host {} closes {id}: {why}", self.id));
        }
        if is_older_copy && shard.hosts.contains(&self.id) {
            let invariant = "an older copy does not serve alone (K4)";
            world.fail(invariant, format_args!("host {} in shard {id}", self.id));
        }
        self.run_log(&mut world, id);
        world.notify(self.id);
    }

    async fn close(&self, log: ShardId) -> Option<LogState> {
        // The log goes on until it gets the order.
        self.hop().await;
        let (state, mut world) = (self.state(log)?, self.sim.world());
        world.trace(format_args!("host {} closes {log}", self.id));
        if world.logs[&log].is_in_memory() {
            world.check_deletion(log, self.id);
        }
        world.close(log, self.id);
        Some(state)
    }

    async fn remove(&self, log: ShardId) {
        self.hop().await;
        if !self.is_unlucky() {
            let mut world = self.sim.world();
            world.trace(format_args!("host {} deletes {log}", self.id));
            world.check_deletion(log, self.id);
            world.log(log).replicas.remove(&self.id);
        }
    }
}
