//! Invariants of the requests of clients.
//!
//! Requests are repeated in an unsharded store that holds the keys as the shard had them. That
//! these were the right ones follows from the history of each key, which has to be linearizable.

use std::time::Duration;

use quorate_core::{ApplyContext, Position, StateMachine, Timestamp};
use quorate_kv::catalog::ShardId;
use quorate_kv::server::{SimulatedAnswer, SimulatedCall};
use quorate_kv::store::{Expiry, NOT_SERVED, Ownership, Raw, SetCondition, Update, slot_of};
use quorate_kv::{Command, KvStore, Reply};
use quorate_sim::linearizability::{Model, Operation, Outcome};

use super::Checker;
use crate::clients::Route;
use crate::commands::{Commands, KEYS};
use crate::log::State;
use crate::rare::Rare;
use crate::world::World;

/// Data set, as the checker numbers it, and index into [`KEYS`].
pub(crate) type Key = (u16, usize);
/// Fingerprint and expiry of a key that is present.
type Content = Option<(u64, Option<Timestamp>)>;
pub(super) type Record = Operation<Access, ()>;

/// Content that a request has found in a key at a log time, and the one that it has left.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) key: Key,
    time: Timestamp,
    before: Content,
    after: Content,
}

/// Model of one key.
pub(super) struct Cell;

impl Model for Cell {
    type State = Content;
    type Input = Access;
    type Output = ();

    fn initial(&self) -> Content {
        None
    }

    fn step(&self, state: &Content, access: &Access, _: Option<&()>) -> Option<Content> {
        // Once a request has seen that it has expired, it stays gone.
        let live = state.filter(|(_, end)| end.is_none_or(|end| end > access.time));
        (live == access.before).then_some(access.after)
    }
}

/// Commands of a client on their way to a shard.
pub(crate) struct Attempt {
    pub(crate) route: Route,
    pub(crate) commands: Commands,
    pub(crate) call: SimulatedCall,
    pub(crate) is_evaluated: bool,
    pub(crate) watch: Option<Watch>,
}

/// State of a key at the time of `WATCH`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    pub(crate) key: usize,
    /// `None` if only fingerprints are compared, which misses a change that was reversed.
    pub(crate) token: Option<u64>,
    pub(crate) fingerprint: Option<u64>,
    pub(crate) shard: ShardId,
    /// Number of the writes that had changed the key.
    pub(crate) writes: u64,
}

/// Returns `true` if a store has to answer for a key. It does not ask the code that it checks.
pub(crate) fn serves(own: &Ownership, key: usize) -> bool {
    let slot = slot_of(&KEYS[key]);
    own.owned.contains(slot) && !own.frozen.contains(slot)
}

fn content(store: &KvStore, key: usize) -> Content {
    Some((store.fingerprint(&KEYS[key])?, store.expiry(&KEYS[key])))
}

fn apply(store: &mut KvStore, time: Timestamp, command: &[u8]) {
    let position = Position::ZERO;
    store.apply(ApplyContext { position, time }, command);
}

impl Attempt {
    /// Returns the keys that it may use in a store.
    fn served_keys(&self, own: &Ownership) -> Vec<usize> {
        let is_used = |key: &usize| self.commands.has_all_keys || self.commands.keys.contains(key);
        let used = (0..KEYS.len()).filter(is_used);
        used.filter(|key| serves(own, *key)).collect()
    }

    fn is_served(&self, own: &Ownership) -> bool {
        let is_whole = !own.owned.is_empty() && own.frozen.is_empty();
        self.commands.keys.iter().all(|key| serves(own, *key))
            && (is_whole || !self.commands.has_all_keys)
    }

    /// Runs the commands on the keys of `store` in an unsharded store, which it returns as well.
    ///
    /// Time and version are those of `seen`, in which the commands were evaluated.
    fn reference(&mut self, store: &KvStore, seen: &KvStore) -> (SimulatedAnswer, KvStore) {
        let (mut reference, time) = (KvStore::new(), seen.time().min(store.time()));
        if !self.is_evaluated || seen.version_in_use() >= Update::VERSION {
            apply(&mut reference, time, &Update::default().encode());
        }
        for key in self.served_keys(store.ownership()) {
            let Some(value) = store.get(&KEYS[key]) else {
                continue;
            };
            let set = Command::Set {
                key: Raw(&KEYS[key]),
                value: Raw(&value),
                only: SetCondition::Always,
                expiry: store.expiry(&KEYS[key]).map_or(Expiry::Never, Expiry::At),
                get: false,
            };
            apply(&mut reference, time, &set.encode());
        }
        self.call.unwatch();
        let (answer, effect) = self.call.evaluate(&reference, seen.time());
        reference.advance(store.time());
        if let Some(effect) = effect {
            apply(&mut reference, store.time(), &effect);
        }
        (answer, reference)
    }
}

impl Checker {
    pub(crate) fn writes(&self, key: Key) -> u64 {
        self.writes.get(&key).copied().unwrap_or(0)
    }

    /// Returns `true` until a data set has lost writes, as a policy or an operator allows.
    pub(super) fn is_intact(&self, data_set: u16) -> bool {
        let is_given_up = self
            .given_up
            .iter()
            .any(|it| self.data_set(*it) == data_set);
        !is_given_up && !self.lossy.contains(&data_set)
    }
}

impl World {
    /// Returns `true` if the watched key was written, and the watch has to notice that.
    pub(crate) fn was_written(&self, attempt: &Attempt) -> bool {
        let (checker, data_set) = (&self.checker, attempt.route.data_set);
        let watch = attempt.watch.filter(|it| it.token.is_some());
        watch.is_some_and(|it| it.writes != checker.writes((data_set, it.key)))
            && checker.is_intact(data_set)
    }

    /// Checks the watch of a transaction that `store` has let run.
    pub(crate) fn check_watch(&mut self, attempt: &Attempt, store: &KvStore, was_written: bool) {
        let Some(watch) = attempt.watch else { return };
        self.mark(Rare::WatchHeld, watch.token.is_some());
        // The policy may have lost that write while the transaction waited.
        let was_written = was_written && self.checker.is_intact(attempt.route.data_set);
        let has_changed = store.fingerprint(&KEYS[watch.key]) != watch.fingerprint;
        if was_written || has_changed || !serves(store.ownership(), watch.key) {
            let invariant = "a write to a watched key aborts the transaction (K3)";
            self.fail(invariant, format_args!("{watch:?}"));
        }
    }

    /// Checks an answer that was read from `store`, for a request that began at `called`.
    pub(crate) fn check_read(
        &mut self,
        attempt: &mut Attempt,
        store: &KvStore,
        answer: &SimulatedAnswer,
        called: Duration,
    ) {
        if !attempt.is_served(store.ownership()) {
            // A script finds out only when it uses a key that it has not declared.
            if !(attempt.is_evaluated && answer.is_error()) {
                self.blame("only the shard that serves a key reads it (K1)", attempt);
            }
        } else if attempt.watch.is_none() || !answer.is_aborted() {
            self.compare(attempt, answer, store, store, store);
            for key in attempt.served_keys(store.ownership()) {
                self.record((attempt.route.data_set, key), called, store, store);
            }
        }
    }

    /// Checks the command that has led to `state`. An evaluated one comes with its `trial`: the
    /// store that it has seen, and its answer.
    pub(crate) fn check_write(
        &mut self,
        attempt: &mut Attempt,
        state: &State,
        reply: &Reply,
        trial: Option<(&KvStore, SimulatedAnswer)>,
    ) {
        let (before, after) = (state.before.as_ref().expect("it was applied"), &state.store);
        let (own, was_written) = (before.ownership(), self.was_written(attempt));
        let is_conditional = attempt.is_evaluated || attempt.watch.is_some();
        let (is_refused, is_aborted) =
            (*reply == NOT_SERVED, is_conditional && *reply == Reply::Nil);
        // A trial before version 3 fails each command about all keys, and carries out the others.
        let is_older = |it: &(&KvStore, _)| it.0.version_in_use() < Update::VERSION;
        let may_pass = attempt.commands.has_all_keys && trial.as_ref().is_some_and(is_older);
        // A trial that may have listed the keys of other slots has to be repeated.
        let has_other_slots = |it: &(&KvStore, _)| it.0.ownership().owned != own.owned;
        let may_refuse =
            attempt.commands.has_all_keys && trial.as_ref().is_some_and(has_other_slots);
        if is_refused == attempt.is_served(own) && !may_pass && !(is_refused && may_refuse) {
            self.blame(
                "a shard takes exactly the keys that it serves (K1)",
                attempt,
            );
        }
        let mut keys = attempt.served_keys(own);
        keys.retain(|_| !is_refused && !is_aborted);
        self.check_changes(attempt, &keys, before, after);
        if is_refused {
            let is_owned = own.owned.covers(&KEYS[attempt.commands.first]);
            self.mark(Rare::FrozenWrite, is_owned && !own.frozen.is_empty());
            self.mark(Rare::StaleWrite, !is_owned && !own.is_filling());
            return self.mark(Rare::FrozenTrial, attempt.is_evaluated);
        } else if is_aborted {
            let has_moved = |it: Watch| it.shard != attempt.route.shard && was_written;
            self.mark(Rare::MovedWatch, attempt.watch.is_some_and(has_moved));
            return self.mark(Rare::StaleTrial, attempt.watch.is_none());
        }
        self.check_watch(attempt, before, was_written);
        let (seen, answer) = trial.unwrap_or_else(|| (before, attempt.call.answer(reply)));
        self.compare(attempt, &answer, seen, before, after);
        let route = &attempt.route;
        for key in keys.into_iter().map(|it| (route.data_set, it)) {
            self.check_fence(route.shard, key, route.index_base + state.position.get());
            self.record(key, self.now, before, after);
        }
    }

    /// Compares an answer and an effect with those of the reference.
    fn compare(
        &mut self,
        attempt: &mut Attempt,
        answer: &SimulatedAnswer,
        seen: &KvStore,
        before: &KvStore,
        after: &KvStore,
    ) {
        let shard = attempt.route.shard;
        self.trace(format_args!(
            "shard {shard}: {:?} returns {answer:?}",
            attempt.commands.words
        ));
        self.report.requests += 1;
        // A reference takes long, and for a plain command it runs the same code as the shard.
        let commands = &attempt.commands;
        let is_plain = !(commands.is_multi || commands.has_all_keys || attempt.is_evaluated);
        if is_plain && !self.rng.one_in(8) {
            return;
        }
        let (expected, reference) = attempt.reference(before, seen);
        let keys = attempt.served_keys(before.ownership());
        // The expiry of a key is no conflict for a trial that has only listed it.
        let is_gone = |key: &usize| seen.exists(&KEYS[*key]) && !before.exists(&KEYS[*key]);
        let may_differ = attempt.commands.has_all_keys && self.plan.has_expiries;
        if *answer != expected && !(may_differ && keys.iter().any(is_gone)) {
            let invariant = "a shard answers as an unsharded store does (K3)";
            let words = &attempt.commands.words;
            self.fail(
                invariant,
                format_args!("{words:?}: {answer:?}, not {expected:?}"),
            );
        }
        if keys
            .into_iter()
            .any(|it| content(after, it) != content(&reference, it))
        {
            self.blame("a shard writes as an unsharded store does (K3)", attempt);
        }
    }

    /// Checks that a command has changed only these `keys`, and counts the writes.
    fn check_changes(&mut self, attempt: &Attempt, keys: &[usize], old: &KvStore, new: &KvStore) {
        if old.keys_digest() == new.keys_digest() {
            return;
        }
        let has_changed =
            |key: &usize| old.fingerprint(&KEYS[*key]) != new.fingerprint(&KEYS[*key]);
        for key in (0..KEYS.len()).filter(has_changed) {
            // A flush also removes the keys that wait for a purge.
            let own = old.ownership();
            let is_purged = own.purge_from.is_some() && !own.owned.covers(&KEYS[key]);
            if keys.contains(&key) {
                *(self.checker.writes.entry((attempt.route.data_set, key))).or_default() += 1;
                let is_flushed = attempt.commands.has_all_keys && new.dbsize() == 0;
                self.mark(Rare::Flushed, is_flushed && own.generation > 1);
            } else if !is_purged || new.exists(&KEYS[key]) {
                self.blame(
                    "a command changes only keys that its shard serves (K1)",
                    attempt,
                );
            }
        }
    }

    fn blame(&mut self, invariant: &str, attempt: &Attempt) {
        let (words, shard) = (&attempt.commands.words, attempt.route.shard);
        self.fail(invariant, format_args!("{words:?} in shard {shard}"));
    }

    /// Adds a request that ends now to the history, unless writes may be lost by now.
    pub(super) fn record(&mut self, key: Key, called: Duration, before: &KvStore, after: &KvStore) {
        if !self.checker.is_intact(key.0) {
            return;
        }
        let (at, output) = (self.now.as_nanos() as u64, ());
        self.checker.history.push(Operation {
            input: Access {
                key,
                time: before.time(),
                before: content(before, key.1),
                after: content(after, key.1),
            },
            called: called.as_nanos() as u64,
            outcome: Outcome::Returned { at, output },
        });
    }
}
