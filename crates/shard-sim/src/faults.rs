//! Faults of hosts. Each ends after a while, and all end when the run heals.

use std::rc::Rc;
use std::time::Duration;

use quorate_core::{ApplyContext, NodeId, StateMachine};
use quorate_kv::catalog::{Order, ShardId, State as Progress};
use quorate_kv::store::{Raw, ShardCommand};
use quorate_kv::{Command, KvStore};

use crate::host::Process;
use crate::log::{Replica, Request, State};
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
        sim.world().strike(host, ShardId::FIRST);
    }
}

impl World {
    /// Returns the logs that a host has, apart from the first.
    pub(crate) fn stored(&self, host: NodeId) -> Vec<ShardId> {
        let logs = self.logs.iter().skip(1);
        let own = logs.filter(|(_, log)| log.replicas.contains_key(&host));
        own.map(|(id, _)| *id).collect()
    }

    /// Sometimes strikes the host that has just taken a step of a change, or another one, because chance rarely does.
    pub(crate) fn ambush(&mut self, log: ShardId, host: NodeId) {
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
            let until = (self.now + self.up_to(ms(2000))).min(self.plan.heals);
            let is_weak = !self.logs[&log].policy.keeps_acknowledged();
            if let Some(replica) = self.replica(log, victim).filter(|_| is_weak) {
                replica.stalled_until = until;
                self.after(until.saturating_sub(self.now), move |world| {
                    if victim != host && world.replica(log, victim).is_some() {
                        world.campaign(log, &[victim]);
                    }
                });
            }
        }
    }

    /// Sometimes damages the state of one member for a while, if the other voters can outvote it.
    pub(crate) fn damage(&mut self, log: ShardId, host: NodeId) {
        let is_outvoted = self.logs[&log].head.has_quorum(|it| it != host);
        if self.is_stormy() && is_outvoted && self.rng.one_in(self.plan.ambushes) {
            let until = self.now + self.up_to(ms(1500));
            self.trace(format_args!(
                "host {host} has a wrong state of log {log} until {until:?}"
            ));
            self.mark(Rare::WrongState, self.is_frozen(log));
            if let Some(replica) = self.replica(log, host) {
                replica.wrong_until = until;
            }
        }
    }

    /// Returns the state that a host reads in its copy of a log.
    pub(crate) fn visible_state(&mut self, log: ShardId, host: NodeId) -> Option<Rc<State>> {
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
        let catalog = self.catalog();
        let log = catalog
            .changes
            .get(&number)
            .and_then(|it| self.logs.get(&it.shard));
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

    fn strike(&mut self, id: NodeId, log: ShardId) {
        if !self.is_stormy() {
            return;
        }
        let most = self.pick(&[100, 1000, 3000, 9000]).unwrap_or_default();
        let lasts = self
            .up_to(ms(most))
            .min(self.plan.heals.saturating_sub(self.now));
        let (until, kind) = (self.now + lasts, self.rng.below(12));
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
            _ => {
                let stalled = if kind == 9 { ShardId::FIRST } else { log };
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
        let (catalog, first) = (self.catalog(), ShardId::FIRST);
        let was_copying = catalog.open_changes().any(|(_, change)| {
            matches!(change.state, Progress::Running { host, .. } if host == id)
                && self.is_frozen(change.shard)
        });
        self.mark(Rare::CrashFrozen, was_copying);
        let own = &self.logs[&first].replicas[&id];
        let is_older = own
            .snapshot
            .store
            .catalog()
            .is_some_and(|it| it.shards != catalog.shards);
        self.mark(Rare::OldCatalog, is_older);
        for log in self.stored(id).into_iter().chain([first]) {
            self.close(log, id);
        }
        if loses_disk && self.can_lose_disk(id) {
            self.trace(format_args!("host {id} loses its disk"));
            for log in self.stored(id) {
                self.mark(Rare::LostDisk, self.logs[&log].head.members.votes(id));
                self.log(log).replicas.remove(&id);
                self.put_back_older_copy(log, id, lasts + ms(2000));
            }
            let empty = State::empty(first, (*self.logs[&first].head.members).clone());
            self.log(first)
                .replicas
                .insert(id, Replica::new(&empty, false));
        }
        self.after(lasts, move |world| {
            let has_removed = world.stored(id).iter().any(|log| !world.is_needed(*log));
            world.mark(Rare::RemovedLog, has_removed);
            Process::start(world, id);
        });
    }

    /// Gives a host the copy that it had as the only voter of a log that has grown since. The operator deletes it when it has `lasted`.
    fn put_back_older_copy(&mut self, id: ShardId, host: NodeId, lasted: Duration) {
        let (catalog, log) = (self.catalog(), &self.logs[&id]);
        let (Some(state), Some(shard)) = (log.last_alone.clone(), catalog.shards.get(&id)) else {
            return;
        };
        let has_grown = shard.hosts != [host] && shard.settled >= state.configured;
        if log.is_in_memory() || state.members.voters() != [host] || !has_grown {
            return;
        }
        self.mark(Rare::OlderCopy, shard.hosts.contains(&host));
        let copy = Replica {
            is_older_copy: true,
            ..Replica::new(&state, false)
        };
        self.log(id).replicas.insert(host, copy);
        self.after(lasted, move |world| {
            let replicas = &mut world.log(id).replicas;
            replicas.retain(|id, it| *id != host || !it.is_older_copy);
        });
    }

    /// Returns `true` if each log on disk keeps a quorum without this host. Otherwise only a backup would help.
    fn can_lose_disk(&self, id: NodeId) -> bool {
        self.logs.iter().all(|(shard, log)| {
            let is_spare = log.head.has_quorum(|it| it != id && log.is_admitted(it));
            is_spare || log.head.epoch == 0 || log.is_in_memory() || !self.is_needed(*shard)
        })
    }
}
