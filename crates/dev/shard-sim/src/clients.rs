//! Clients with old maps. They take the steps that the server takes for a command.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Policy, SessionCall, SessionId, StateMachine};
use quorate_kv::Command;
use quorate_kv::catalog::{ClusterCatalog, ShardId};
use quorate_kv::reconciler::Logs;
use quorate_kv::server::SimulatedCall;
use quorate_kv::store::{Raw, Update};

use crate::checker::keys::{Attempt, Watch, serves};
use crate::commands::{Commands, KEYS};
use crate::host::Process;
use crate::log::{Answer, FIRST, Request, State};
use crate::rare::Rare;
use crate::world::{Sim, ms};

/// Size from which on a store drops its oldest watches, in bytes.
const WATCHES_BYTES: usize = 16 << 20;

/// Shard to which a map sends a client, and the host to which the views send it.
#[derive(Clone)]
pub(crate) struct Route {
    host: Process,
    database: u16,
    pub(crate) shard: ShardId,
    pub(crate) index_base: u64,
    /// Its data set, as the checker numbers it.
    pub(crate) data_set: u16,
}

fn any_map(sim: &Sim) -> Option<ClusterCatalog> {
    let (id, sim) = (sim.world().any_host(), sim.clone());
    Process { sim, id }.catalog()
}

pub(crate) async fn send_requests(sim: Sim) {
    let (mut map, first) = (None, ClusterCatalog::of_first_log(Policy::default()));
    while sim.world().is_busy() {
        sim.dawdle(ms(160)).await;
        if map.is_none() || sim.world().rng.one_in(8) {
            map = any_map(&sim);
        }
        let database = u16::from(sim.world().rng.one_in(4));
        let commands = sim.world().draw_commands();
        let map = map.as_ref().unwrap_or(&first);
        // Each request has a task, so that a shard without a leader does not take the load off the others.
        if let Some(route) = Route::find(&sim, map, database, commands.first) {
            let request = async move { route.send(commands).await.unwrap_or(()) };
            sim.world().spawn(None, request);
        }
    }
}

impl Route {
    fn find(sim: &Sim, map: &ClusterCatalog, database: u16, key: usize) -> Option<Self> {
        let mut shards = map.catalog.serving().filter(|it| it.1.data_set == database);
        let (shard, entry) = shards.find(|it| it.1.slots.covers(&KEYS[key]))?;
        let (mut world, sim) = (sim.world(), sim.clone());
        let named = world.pick(&entry.hosts).filter(|_| !world.rng.one_in(4));
        let mut id = named.unwrap_or_else(|| world.any_host());
        // A connection keeps its view for a round, so some requests go by one that is out of date.
        if !world.rng.one_in(4) {
            id = world.follow_view(id, shard)?;
        }
        Some(Self {
            host: Process { sim, id },
            database,
            shard,
            index_base: entry.index_base,
            data_set: world.checker.data_set(shard),
        })
    }

    /// Returns at the moment of the effect, so no outcome is unknown to the checker.
    async fn submit(&self, request: Request) -> Option<Answer> {
        let log = self.host.route(self.shard).ok()?;
        self.host.reach_leader(log, &request).await.ok()
    }

    /// Returns the state that a linearizable read sees.
    async fn read(&self) -> Option<Rc<State>> {
        let log = self.host.route(self.shard).ok()?;
        self.host.request(log, Request::Read).await.ok()?;
        let mut world = self.host.sim.world();
        Some(world.replica(log, self.host.id)?.applied.clone())
    }

    async fn send(mut self, mut commands: Commands) -> Option<()> {
        let sim = self.host.sim.clone();
        // The server sends transactions of version 2 until it knows that all members know updates.
        let has_updates = !sim.world().rng.one_in(4);
        let call = SimulatedCall::parse(&commands.words, commands.is_multi);
        let mut call = call.unwrap_or_else(|| panic!("{commands:?} is invalid: mend FORMS"));
        let mut watch = None;
        if commands.is_multi && sim.world().rng.one_in(2) {
            let other = sim.world().rng.below(KEYS.len() as u64) as usize;
            let key = if sim.world().rng.one_in(4) {
                other
            } else {
                commands.first
            };
            let noted = self.watch(key, has_updates).await?;
            call.watch(KEYS[key].clone(), noted.token, noted.fingerprint);
            commands.keys.insert(key);
            watch = Some(noted);
            let most = sim.world().pick(&[100, 2000]).unwrap_or_default();
            sim.dawdle(ms(most)).await;
            let next =
                any_map(&sim).and_then(|map| Self::find(&sim, &map, self.database, commands.first));
            self = next
                .filter(|it| it.data_set == self.data_set)
                .unwrap_or(self);
        }
        let command = call.encode(has_updates);
        let mut attempt = Attempt {
            route: self.clone(),
            is_evaluated: call.is_evaluated(has_updates),
            commands,
            call,
            watch,
        };
        match command {
            Some(command) if !attempt.commands.is_multi && sim.world().uses_session() => {
                self.repeat(attempt, command).await
            }
            Some(command) => {
                let (reply, state) = self.submit(Request::Command(command)).await?;
                sim.world().check_write(&mut attempt, &state, &reply, None);
                Some(())
            }
            None => self.evaluate(attempt).await,
        }
    }

    async fn watch(&self, key: usize, has_updates: bool) -> Option<Watch> {
        let (token, state) = if has_updates {
            let command = Update::watch(vec![Raw(&KEYS[key])]).encode();
            let (reply, state) = self.submit(Request::Command(command)).await?;
            let (tokens, own) = (Update::tokens(&reply), state.store.ownership());
            if tokens.is_some() != serves(own, key) {
                let invariant = "a shard takes exactly the keys that it serves (K1)";
                (self.host.sim.world()).fail(invariant, format_args!("watch of {key} in {own:?}"));
            }
            (tokens?.pop(), state)
        } else {
            (None, self.read().await?)
        };
        Some(Watch {
            key,
            token,
            fingerprint: state.store.fingerprint(&KEYS[key]),
            shard: self.shard,
            writes: self.host.sim.world().checker.writes((self.data_set, key)),
        })
    }

    /// Answers from a state, and proposes the effect if there is one.
    async fn evaluate(&self, mut attempt: Attempt) -> Option<()> {
        let sim = &self.host.sim;
        let (called, was_written) = {
            let world = sim.world();
            (world.now, world.was_written(&attempt))
        };
        let seen = self.read().await?;
        let (store, call) = (&seen.store, &attempt.call);
        if !call.is_served(store) {
            let own = store.ownership();
            let has_moved = !own.is_filling() && !own.owned.covers(&KEYS[attempt.commands.first]);
            sim.world().mark(Rare::StaleRead, has_moved);
            return None;
        }
        let (answer, effect) = if attempt.is_evaluated {
            call.evaluate(store, store.time())
        } else {
            (call.read(store), None)
        };
        if !answer.is_aborted() {
            sim.world().check_watch(&attempt, store, was_written);
        }
        if let Some(effect) = effect {
            // The evaluation takes time, in which the slots may freeze or the keys change.
            let most = sim.world().pick(&[1, 300, 1500]).unwrap_or_default();
            sim.dawdle(ms(most)).await;
            let (reply, state) = self.submit(Request::Command(effect)).await?;
            (sim.world()).check_write(&mut attempt, &state, &reply, Some((store, answer)));
        } else {
            (sim.world()).check_read(&mut attempt, store, &answer, called);
        }
        Some(())
    }

    /// Sends a write several times under one number of a new session, which stays with its shard.
    async fn repeat(&self, mut attempt: Attempt, command: Bytes) -> Option<()> {
        let sim = &self.host.sim;
        let session = SessionId(sim.world().rng.next());
        let id = Bytes::copy_from_slice(&session.0.to_le_bytes());
        let open = Request::Session(SessionCall::open(Duration::MAX), id);
        let (_, opened) = self.submit(open).await?;
        let call = SessionCall::Apply {
            session,
            sequence: 1,
            received: 0,
        };
        for _ in 0..3 {
            let (reply, state) = self.submit(Request::Session(call, command.clone())).await?;
            if state.before.is_some() {
                sim.world().check_write(&mut attempt, &state, &reply, None);
            } else if state.stored.has_session(session) {
                let has_key = |it: &State| serves(it.store.ownership(), attempt.commands.first);
                let has_moved = has_key(&opened) && !has_key(&state);
                sim.world().mark(Rare::RepeatedWrite, has_moved);
            }
            sim.dawdle(ms(1000)).await;
        }
        Some(())
    }
}

/// Fills database 0 with more keys than one step of a purge checks.
pub(crate) async fn write_many_keys(host: Process) {
    let names: Vec<_> = (0..4200_u16).map(u16::to_le_bytes).collect();
    let pairs = names.iter().map(|name| (Raw(name), Raw(b""))).collect();
    let request = Request::Command(Command::SetMany { pairs }.encode());
    let _ = host.reach_leader(FIRST, &request).await;
}

/// Watches a key that is so long that its shard has to drop the watches of all clients.
pub(crate) async fn overflow_watches(sim: Sim) -> Option<()> {
    sim.dawdle(ms(8000)).await;
    let route = Route::find(&sim, &any_map(&sim)?, 0, 0)?;
    let key = [&KEYS[0][..], &vec![0; WATCHES_BYTES]].concat();
    let command = Update::watch(vec![Raw(&key)]).encode();
    let (reply, state) = route.submit(Request::Command(command)).await?;
    let (mut world, bytes) = (sim.world(), state.store.snapshot_bytes()?);
    world.mark(Rare::DroppedWatches, Update::tokens(&reply).is_some());
    if bytes > WATCHES_BYTES as u64 {
        world.fail("watches are bounded (K3)", format_args!("{bytes} bytes"));
    }
    Some(())
}
