//! Faults of hosts. Each ends after a while, and all end when the run heals.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ApplyContext, NodeId, StateMachine, Timestamp};
use quorate_kv::catalog::{ClusterCatalog, Order, ShardId, State as Progress};
use quorate_kv::store::{Raw, ShardCommand};
use quorate_kv::{Command, KvStore};
use quorate_placement::CopyId;

use crate::host::Process;
use crate::log::{FIRST, Replica, Request, State};
use crate::rare::Rare;
use crate::world::{Sim, World, ms};

pub(crate) async fn inject(sim: Sim) {
    let gap = sim.world().pick(&[1500, 4000, 15_000]).unwrap_or_default();
    let skew = sim.world().pick(&[0, 45, 45, 400]).unwrap_or_default();
    while sim.world().is_stormy() {
        {
            let mut world = sim.world();
            let (host, ahead) = (world.any_host(), world.rng.below(skew));
            world.host(host).clock_ahead = ahead;
        }
        sim.dawdle(ms(gap)).await;
        let host = sim.world().any_host();
        sim.world().strike(host, FIRST);
    }
}

impl World {
    /// Returns the logs that a host has, apart from the first.
    pub(crate) fn stored(&self, host: NodeId) -> Vec<CopyId> {
        let logs = self.logs.iter().skip(1);
        let own = logs.filter(|(_, log)| log.replicas.contains_key(&host));
        own.map(|(id, _)| *id).collect()
    }

    /// Sometimes strikes the host that has just taken a step of a change, or another one, because chance rarely does.
    pub(crate) fn ambush(&mut self, log: CopyId, host: NodeId) {
        if self.is_stormy() && self.rng.one_in(self.plan.ambushes) {
            let victim = if self.rng.one_in(2) {
                host
            } else {
                self.any_host()
            };
            let delay = self.up_to(self.plan.delay * 3) * self.rng.below(2) as u32;
            self.after(delay, move |world| world.strike(victim, log));
        } else if self.is_stormy() && self.plan.ambushes > 0 && self.rng.one_in(6) {
            // The backups miss this step, while the primary can still tell the catalog. Or one misses it, and is promoted.
            let victim = if self.rng.one_in(3) {
                host
            } else {
                self.any_host()
            };
            self.stall(log, victim);
        }
    }

    /// Keeps the entries of a weak log from a member for a while, and promotes it then.
    fn stall(&mut self, log: CopyId, victim: NodeId) {
        let until = (self.now + self.up_to(ms(2000))).min(self.plan.heals);
        let is_weak = !self.logs[&log].policy.keeps_acknowledged();
        let is_backup = victim != self.logs[&log].leader;
        if let Some(replica) = self.replica(log, victim).filter(|_| is_weak) {
            replica.stalled_until = until;
            self.after(until.saturating_sub(self.now), move |world| {
                if is_backup && world.replica(log, victim).is_some() {
                    world.promote(log, victim);
                }
            });
        }
    }

    /// Promotes a backup. Sometimes the former primary gets the lead back before it notices.
    fn promote(&mut self, log: CopyId, backup: NodeId) {
        let (former, head) = (self.leader(log), self.logs[&log].head.position);
        let is_behind = self.logs[&log].replicas[&backup].held.position < head;
        self.campaign(log, &[backup]);
        let is_promoted = former != Some(backup) && self.leader(log) == Some(backup);
        if let Some(former) = former.filter(|_| is_promoted && self.rng.one_in(2)) {
            self.submit(log, backup, &Request::Transfer(former));
            self.mark(
                Rare::Reelected,
                is_behind && self.leader(log) == Some(former),
            );
        }
    }

    /// Sometimes returns a chunk with a key that its source does not have.
    pub(crate) fn damage_chunk(&mut self, mut command: ShardCommand) -> Option<Bytes> {
        let ShardCommand::Fill { keys, .. } = &mut command else {
            return None;
        };
        (self.is_stormy() && self.rng.one_in(20 * self.plan.ambushes)).then_some(())?;
        self.mark(Rare::DamagedChunk, true);
        keys.push((Raw(b"wrong"), Some((Raw(b""), Timestamp(u64::MAX)))));
        Some(command.encode())
    }

    /// Sometimes lets another host claim a copy that has begun, as a deposed leader would.
    pub(crate) fn claim_copy(&mut self, number: u32, copier: NodeId) {
        let rival = self.any_host();
        if self.is_stormy() && rival != copier && self.rng.one_in(self.plan.mishaps) {
            self.mark(Rare::Rival, true);
            for order in [
                Order::Start(number, rival),
                Order::Progress(number, rival, 0),
            ] {
                let command = ShardCommand::Catalog(order).encode();
                self.submit_late(FIRST, Request::Command(command));
            }
        }
    }

    /// Sometimes damages the state of one member for a while, if the other voters can outvote it.
    fn damage(&mut self, log: CopyId, host: NodeId) {
        let is_outvoted = self.logs[&log].head.has_quorum(|it| it != host);
        if self.is_stormy() && is_outvoted && self.rng.one_in(self.plan.ambushes) {
            let until = self.now + self.up_to(ms(1500));
            self.trace(format_args!(
                "host {host} has a wrong state of log {log} until {until:?}"
            ));
            self.mark(Rare::WrongState, self.is_frozen(log.log.into()));
            if let Some(replica) = self.replica(log, host) {
                replica.wrong_until = until;
            }
        }
    }

    /// Returns the state that a host reads in its copy of a log.
    pub(crate) fn visible_state(&mut self, log: CopyId, host: NodeId) -> Option<Rc<State>> {
        let now = self.now;
        let replica = self.replica(log, host)?;
        let mut state = replica.applied.clone();
        if now < replica.wrong_until {
            let (mut wrong, position, time) = (KvStore::new(), state.position, state.store.time());
            for key in b'A'..=b'Z' {
                let key = [key];
                let append = Command::Append {
                    key: Raw(&key),
                    value: Raw(b"wrong"),
                    bytes_max: u64::MAX,
                };
                wrong.apply(ApplyContext { position, time }, &append.encode());
            }
            Rc::make_mut(&mut state).store.merge(&wrong, |_| true);
        }
        Some(state)
    }

    /// Sometimes restarts all voters of a log in memory while the order that finishes its change is under way.
    ///
    /// Returns `true` if so. That order has to be late then.
    pub(crate) fn overtakes(&mut self, request: &Request) -> bool {
        let Request::Command(command) = request else {
            return false;
        };
        let Some(ShardCommand::Catalog(Order::Finish(number, _))) = ShardCommand::decode(command)
        else {
            return false;
        };
        let change = self.catalog().catalog.changes.get(&number).cloned();
        let log = change.and_then(|it| self.logs.get(&self.log_of(it.shard)?));
        let voters = log
            .filter(|it| it.is_in_memory())
            .map(|it| it.head.members.voters());
        let Some(voters) = voters.filter(|_| self.is_stormy() && self.rng.one_in(8)) else {
            return false;
        };
        for host in voters {
            let lasts = self.up_to(ms(300));
            self.after(Duration::ZERO, move |world| world.crash(host, lasts, false));
        }
        true
    }

    /// Sometimes adds faults to a freeze, which is the moment that matters most.
    pub(crate) fn disturb_freeze(&mut self, log: CopyId, host: NodeId, former: &State) {
        self.ambush(log, host);
        self.damage(log, host);
        let change = self
            .catalog()
            .catalog
            .change_of(log.log.into())
            .map(|it| (it.0, it.1.target));
        if let Some((number, target)) = change.filter(|_| self.is_stormy()) {
            // A backup misses the freeze, or the last chunk.
            let target = target.and_then(|it| self.log_of(it));
            let log = target.filter(|_| self.rng.one_in(2)).unwrap_or(log);
            let victim = self.pick(&self.logs[&log].head.members.voters());
            if let Some(victim) = victim.filter(|_| self.rng.one_in(2)) {
                self.stall(log, victim);
            }
            if self.plan.burst > 0 {
                self.after(Duration::ZERO, move |it| {
                    it.order_burst(number);
                });
            }
        }
        let own = former.store.ownership();
        let (generation, slots) = (own.generation, own.owned);
        if self.plan.has_cut && self.rng.one_in(8) {
            self.cut_off_catalog(host);
        } else if self.is_stormy() && self.rng.one_in(self.plan.mishaps) {
            let grant = ShardCommand::Grant { generation, slots };
            self.submit_late(log, Request::Command(grant.encode()));
        }
    }

    /// Sometimes repeats the first chunk of a copy between its end and its grant.
    pub(crate) fn repeat_chunk(&mut self, target: ShardId) -> Option<()> {
        let id = self.log_of(target).filter(|_| self.is_stormy())?;
        let chunk = self.log(id).first_chunk.take()?;
        let leader = self
            .leader(id)
            .filter(|_| self.rng.one_in(self.plan.mishaps))?;
        self.after(Duration::ZERO, move |world| {
            if world.leader(id) == Some(leader) {
                world.submit(id, leader, &Request::Command(chunk));
            }
        });
        Some(())
    }

    /// Takes the disk from the only host of a shard, once a move from or to it has settled.
    pub(crate) fn rob_sole_host(&mut self, hosts: &[NodeId]) {
        if let [host] = *hosts {
            let lasts = self.up_to(ms(500));
            self.after(ms(2600), move |world| {
                if world.is_stormy() {
                    world.crash(host, lasts, true);
                }
            });
        }
    }

    /// Cuts the link between a host and the leader of the catalog for a while, unless another is cut.
    pub(crate) fn cut_off_catalog(&mut self, host: NodeId) {
        let (hosts, lasts) = (
            [host, self.logs[&FIRST].leader],
            self.up_to(ms(4000)) + ms(4000),
        );
        if self.cut.is_none() && hosts[0] != hosts[1] && self.is_busy() {
            self.trace(format_args!("the link {hosts:?} is cut for {lasts:?}"));
            (self.cut, self.quiet_from) = (Some(hosts), self.quiet_from.max(self.now + lasts));
            self.after(lasts, |world| world.cut = None);
        }
    }

    /// Returns `true` while a member of the first log may run version 0.1.2.
    pub(crate) fn has_older_member(&self) -> bool {
        let members = &self.logs[&FIRST].head.members;
        self.now < self.plan.upgraded || self.dead_host.is_some_and(|it| members.contains(it))
    }

    /// Kills a host before its upgrade, so that it holds up the takeover of the catalog.
    pub(crate) fn kill_older_host(&mut self) {
        let host = self.any_host();
        if self.is_spare(FIRST, host) {
            self.trace(format_args!("host {host} dies"));
            self.dead_host = Some(host);
            self.crash(host, Duration::ZERO, false);
        }
    }

    /// Starts that host, unless the others have to take the catalog over without it.
    pub(crate) fn revive_older_host(&mut self) {
        let ClusterCatalog {
            catalog, placement, ..
        } = self.catalog();
        let is_awaited = |host: &NodeId| {
            let has_shards = !catalog.logs_of(*host).is_empty();
            placement.is_inherited && catalog.drained.contains(host) && has_shards
        };
        if let Some(host) = self.dead_host.take_if(|it| !is_awaited(it)) {
            self.restart(host);
        }
    }

    fn strike(&mut self, id: NodeId, log: CopyId) {
        if !self.is_stormy() {
            return;
        }
        let most = self.pick(&[100, 1000, 3000, 9000]).unwrap_or_default();
        let lasts = self
            .up_to(ms(most))
            .min(self.plan.heals.saturating_sub(self.now));
        let (until, kind) = (self.now + lasts, self.rng.below(13));
        let name = match kind {
            0..=2 => {
                self.crash(id, lasts, kind == 0);
                "is killed"
            }
            3 => {
                // All hosts of a shard at once, so that a log in memory is lost.
                for host in self.logs[&log].head.members.voters() {
                    self.crash(host, lasts, false);
                }
                "and the voters of the log lose power"
            }
            4 | 5 => {
                self.host(id).paused_until = until;
                "is paused"
            }
            6 | 7 => {
                let partner = if kind == 6 { id } else { self.any_host() };
                for host in [id, partner] {
                    self.host(host).side = id.0;
                    self.after(lasts, move |world| world.host(host).side = 0);
                }
                "is cut off"
            }
            8 => {
                self.host(id).lag = ms(400);
                self.after(lasts, move |world| world.host(id).lag = Duration::ZERO);
                "lags"
            }
            12 => return self.cut_off_catalog(id),
            _ => {
                let stalled = if kind == 9 { FIRST } else { log };
                if let Some(replica) = self.replica(stalled, id) {
                    replica.stalled_until = until;
                }
                "hears nothing of one log"
            }
        };
        self.trace(format_args!("host {id} {name} for {lasts:?} (log {log})"));
    }

    fn crash(&mut self, id: NodeId, lasts: Duration, loses_disk: bool) {
        if self.host(id).run.take().is_none() {
            return;
        }
        self.host(id).driver = None;
        let catalog = self.catalog().catalog;
        let was_copying = catalog.open_changes().any(|(_, change)| {
            matches!(change.state, Progress::Running { host, .. } if host == id)
                && self.is_frozen(change.shard)
        });
        self.mark(Rare::CrashFrozen, was_copying);
        for log in self.stored(id).into_iter().chain([FIRST]) {
            self.close(log, id);
        }
        if loses_disk && self.can_lose_disk(id) {
            self.trace(format_args!("host {id} loses its disk"));
            for log in self.stored(id) {
                self.mark(Rare::LostDisk, self.logs[&log].head.members.votes(id));
                self.delete(log, id);
                self.put_back_older_copy(log, id);
            }
            let empty = State::empty(FIRST, (*self.logs[&FIRST].head.members).clone());
            let replicas = &mut self.log(FIRST).replicas;
            replicas.insert(id, Replica::new(&empty, false));
            self.host(id).saved = None;
        }
        self.after(lasts, move |world| world.restart(id));
    }

    fn restart(&mut self, id: NodeId) {
        if self.dead_host == Some(id) || self.hosts[&id].run.is_some() {
            return;
        }
        let (saved, catalog) = (self.hosts[&id].saved.as_ref(), self.catalog().catalog);
        let is_older = saved.is_some_and(|it| it.1.catalog.shards != catalog.shards);
        self.mark(Rare::OldCatalog, is_older);
        let has_removed = self.stored(id).iter().any(|log| !self.is_needed(*log));
        self.mark(Rare::RemovedLog, has_removed);
        Process::start(self, id);
    }

    /// Gives a host the copy that it had as the only voter of a log that has grown since.
    fn put_back_older_copy(&mut self, id: CopyId, host: NodeId) {
        let (placement, log) = (self.catalog().placement, &self.logs[&id]);
        let (Some(state), Some(entry)) = (log.last_alone.clone(), placement.log_of(id)) else {
            return;
        };
        let has_grown = entry.hosts != [host] && entry.settled > state.configured;
        if state.members.voters() != [host] || !has_grown || log.floor > 0 {
            return;
        }
        let copy = Replica {
            is_older_copy: true,
            history: Some(log.history()),
            ..Replica::new(&state, false)
        };
        self.mark(Rare::OlderCopy, entry.hosts.contains(&host));
        self.log(id).replicas.insert(host, copy);
    }

    /// Returns `true` if a log keeps a quorum without this host.
    fn is_spare(&self, id: CopyId, host: NodeId) -> bool {
        let log = &self.logs[&id];
        (log.head).has_quorum(|it| it != host && Some(it) != self.dead_host && log.is_admitted(it))
    }

    /// Returns `true` if each log on disk keeps a quorum without this host, or is a shard that has
    /// no other copy and can be given up. Otherwise only a rescue would help.
    fn can_lose_disk(&self, host: NodeId) -> bool {
        self.logs.iter().all(|(id, log)| {
            let is_alone = *id != FIRST && log.replicas.keys().eq([&host]);
            let is_harmless = log.head.epoch == 0 || log.is_in_memory() || !self.is_needed(*id);
            is_harmless || self.is_spare(*id, host) || is_alone
        })
    }
}
