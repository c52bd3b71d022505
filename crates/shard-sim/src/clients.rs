//! Clients with old maps, and the model that their histories have to fit.

use bytes::Bytes;
use quorate_core::{Policy, ReadLevel};
use quorate_kv::catalog::{ClusterCatalog, ShardId};
use quorate_kv::reconciler::Logs;
use quorate_kv::store::{
    Expiry, NOT_SERVED, Outcome, Outcomes, Raw, SetCondition, Step, Transaction, Update,
};
use quorate_kv::{Command, KvStore, Reply};
use quorate_sim::linearizability::{self, Model, Operation};

use crate::host::Process;
use crate::log::{FIRST, Request};
use crate::rare::Rare;
use crate::world::{Sim, World, ms};

/// Number of the keys of each data set. The first four are counters.
const KEYS: u64 = 16;

/// Data set, as the checker numbers it, and number of a key.
pub(crate) type Key = (u16, u64);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Get,
    Add,
    Take,
    /// Sets a number that no other request sets, with a lifetime in milliseconds, and returns the former one.
    Set(u64, Option<u64>),
}

/// Request, with the number that it has returned.
pub(crate) type Record = Operation<(Key, Action), Option<u64>>;

/// One key. Its state is a number, and `true` if that may expire.
pub(crate) struct Cell;

impl Model for Cell {
    type State = Option<(u64, bool)>;
    type Input = (Key, Action);
    type Output = Option<u64>;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Option<u64>>,
    ) -> Option<Self::State> {
        let output = *output?;
        // Once a request has seen that it has expired, it stays gone.
        let state = state.filter(|(_, expires)| !expires || output.is_some());
        let number = state.map(|(number, _)| number);
        let sum = number.unwrap_or(0) + 1;
        let (expected, next) = match input.1 {
            Action::Get => (number, state),
            Action::Add => (Some(sum), Some((sum, false))),
            Action::Take => (number, None),
            Action::Set(new, lifetime) => (number, Some((new, lifetime.is_some()))),
        };
        (output == expected).then_some(next)
    }
}

fn name(key: Key) -> Vec<u8> {
    format!("key-{}", key.1).into_bytes()
}

fn number(value: &[u8]) -> u64 {
    let digits = value.iter().take_while(|it| it.is_ascii_digit());
    digits.fold(0, |sum, digit| 10 * sum + u64::from(digit - b'0'))
}

/// Reads a key as the server does. Returns `None` if the store does not serve it.
fn get(store: &KvStore, key: Key) -> Option<Reply> {
    let serves = store.ownership().serves(Some(&name(key)));
    serves.then(|| store.get(&name(key)).map_or(Reply::Nil, Reply::Bulk))
}

pub(crate) async fn send_requests(sim: Sim) {
    let (mut map, first) = (None, ClusterCatalog::of_first_log(Policy::default()));
    while sim.world().is_busy() {
        sim.dawdle(ms(120)).await;
        let id = sim.world().any_host();
        let mut host = Process {
            sim: sim.clone(),
            id,
        };
        if map.is_none() || sim.world().rng.one_in(8) {
            map = host.catalog();
        }
        let (key, action) = sim.world().draw_request();
        let catalog = &map.as_ref().unwrap_or(&first).catalog;
        let mut shards = catalog.serving().filter(|(_, it)| it.data_set == key.0);
        let Some((log, shard)) = shards.find(|(_, it)| it.slots.covers(&name(key))) else {
            continue;
        };
        host.id = sim.world().pick(&shard.hosts).unwrap_or(id);
        let key = (sim.world().checker.data_set(log), key.1);
        // Each request has a task, so that a shard without a leader does not take the load off the others.
        let request = send(host, (log, shard.index_base), key, action);
        sim.world().spawn(None, request);
    }
}

/// Sends a request to a shard with this index base, and records it if it has had an effect.
async fn send(host: Process, (log, base): (ShardId, u64), key: Key, action: Action) {
    let called = host.sim.world().now.as_nanos() as u64;
    let Some((command, is_wrapped)) = host.sim.world().encode(key, action) else {
        return read(&host, log, key, called).await;
    };
    // The simulator sees each effect when it happens, so no outcome is unknown to the checker.
    let request = Request::Command(command);
    let answer = async { host.reach_leader(host.route(log)?, &request).await };
    let Ok((reply, state)) = answer.await else {
        return;
    };
    let mut world = host.sim.world();
    if reply == NOT_SERVED {
        let is_owned = state.store.ownership().owned.covers(&name(key));
        world.mark(Rare::FrozenWrite, is_owned);
        return world.mark(
            Rare::StaleWrite,
            !is_owned && !state.store.ownership().is_filling(),
        );
    }
    let outcomes = Outcomes::of(&reply).filter(|_| is_wrapped);
    let reply = match outcomes.and_then(|mut it| it.steps.pop()) {
        Some(Outcome::Reply(inner)) => inner,
        _ => reply,
    };
    world.check_fence(log, key, base + state.position.get());
    world.record(called, key, action, &reply);
}

async fn read(host: &Process, log: ShardId, key: Key, called: u64) {
    let query = move |store: &KvStore, _| (get(store, key), *store.ownership());
    match host.read(log, ReadLevel::Linearizable, query).await {
        Ok((Some(reply), _)) => host.sim.world().record(called, key, Action::Get, &reply),
        Ok((None, own)) => {
            let has_moved = !own.is_filling() && !own.owned.covers(&name(key));
            host.sim.world().mark(Rare::StaleRead, has_moved);
        }
        Err(_) => {}
    }
}

impl World {
    fn draw_request(&mut self) -> (Key, Action) {
        let key = (u16::from(self.rng.one_in(4)), self.rng.below(KEYS));
        self.checker.values += 1;
        let action = match self.rng.below(8) {
            0..=2 => Action::Get,
            _ if key.1 < 4 => Action::Add,
            3 => Action::Take,
            4 | 5 => Action::Set(self.checker.values, None),
            _ => Action::Set(self.checker.values, Some(1 + self.rng.below(600))),
        };
        (key, action)
    }

    /// Returns the command of a write, and `true` if it is inside a transaction or an update.
    fn encode(&mut self, key: Key, action: Action) -> Option<(Bytes, bool)> {
        let (name, mut value) = (name(key), Vec::new());
        let command = match action {
            Action::Get => return None,
            Action::Add => Command::add(&name, 1),
            Action::Take => Command::Take { key: Raw(&name) },
            Action::Set(number, lifetime) => {
                value.extend(number.to_string().bytes());
                value.extend_from_slice(&vec![b'.'; self.plan.value_bytes]);
                Command::Set {
                    key: Raw(&name),
                    value: Raw(&value),
                    only: SetCondition::Always,
                    expiry: lifetime.map_or(Expiry::Never, Expiry::After),
                    get: true,
                }
            }
        };
        let (plain, steps) = (command.encode(), vec![Step::Write(command)]);
        Some(match self.rng.below(4) {
            0 => (Transaction::new(Vec::new(), steps, u64::MAX).encode(), true),
            1 => (Update::new([], steps, u64::MAX).encode(), true),
            _ => (plain, false),
        })
    }

    fn record(&mut self, called: u64, key: Key, action: Action, reply: &Reply) {
        let output = match reply {
            Reply::Nil => None,
            Reply::Bulk(value) => Some(number(value)),
            Reply::Integer(sum) => Some(sum.cast_unsigned()),
            Reply::Ok | Reply::Refused(_) => panic!("{action:?} has got {reply:?}"),
        };
        self.trace(format_args!("key {key:?}: {action:?} returns {output:?}"));
        let at = self.now.as_nanos() as u64;
        self.report.requests += 1;
        self.checker.history.push(Operation {
            input: (key, action),
            called,
            outcome: linearizability::Outcome::Returned { at, output },
        });
    }

    /// Reads each key from the shard that serves it, so that the history shows every loss.
    pub(crate) fn read_all_keys(&mut self) {
        for (shard, _) in self.catalog().catalog.serving() {
            let id = self.log_of(shard).expect("it has a leader");
            let data_set = self.logs[&id].data_set;
            for key in (0..KEYS).map(|number| (data_set, number)) {
                if let Some(reply) = get(&self.logs[&id].head.store, key) {
                    self.record(self.now.as_nanos() as u64, key, Action::Get, &reply);
                }
            }
        }
    }
}

/// Fills database 0 with more keys than one step of a purge checks.
pub(crate) async fn write_many_keys(host: Process) {
    let names: Vec<_> = (0..4200_u16).map(u16::to_le_bytes).collect();
    let pairs = names.iter().map(|name| (Raw(name), Raw(b""))).collect();
    let request = Request::Command(Command::SetMany { pairs }.encode());
    let _ = host.reach_leader(FIRST, &request).await;
}
