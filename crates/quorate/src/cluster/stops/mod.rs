//! Stored commands that stop their log, and the way on without them.
//!
//! A command that panics, hangs or ends the process does so on each copy, and again at each start.
//!
//! **Name it.** All calls of a state machine pass the `guard` of its copy, which sees a panic or a
//! hang. If a process ends soon after its start, the next one writes `notes` of its calls. A call
//! within which the process has ended is a suspect. If it ends there again, the `record` blames the
//! call, and its copy stays closed. So the other logs serve. `bans` keep the same bytes from stopping
//! the process or the log once more.
//!
//! **Go on without it.** `skip` has the calls of the operator, and replaces the log as a restore does:
//!
//! 1. The catalog gets the replacement. That gives the attempt an id, and keeps others out.
//! 2. Each host of the log fences its copy (`service`): it closes it until the catalog has dropped
//!    the log or the replacement. From then on, the log acknowledges no further write.
//! 3. Only then are the `remains` of all copies read. Their `tail`s together have each committed entry.
//! 4. This host builds the state from them without the command, and founds the replacement with it.
//!
//! A `dispute` between the copies ends in the same way, from the state of the copy that is named.

mod bans;
mod dispute;
mod guard;
mod notes;
mod probe;
mod record;
mod remains;
mod service;
mod skip;
mod tail;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Halted, Position};
use quorate_node::embedded::Driver;
use quorate_node::runtime::lock;
use quorate_node::runtime::system::{boot, program};
use quorate_node::runtime::tasks::spawn_blocking;
use quorate_placement::{Catalog, CopyId, CopyState, Health, LogId, Standing};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::bans::SharedBans;
pub(super) use self::guard::{Guard, LeftOut};
use self::notes::Notes;
pub(super) use self::record::Work;
use self::record::{Call, Record};
pub(super) use self::service::StoppedCopies;
pub(super) use self::skip::Decision;
pub use self::skip::{Skip, SkippedCommand};
use super::typed::Typed;

/// Reason that the machines of a fenced copy give.
pub(super) const FENCED: &str = "it is closed while its log is rebuilt without a command";
/// Reason that a machine gives if it has halted before a banned command.
pub(super) const HELD_BACK: &str =
    "it is held back, because the process has ended at the same command in two other logs";
/// Time for which all copies have caught up, and run no slow command, before a start counts as survived.
const SURVIVED_AFTER: Duration = Duration::from_secs(30);
/// Time after which a command that still runs is offered to the operator. The health tells of a
/// hang after 5 s, and then the command has to be known.
const HANGS_AFTER: Duration = Duration::from_secs(3);

/// Command at which a copy stands still.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stop {
    position: Position,
    reason: String,
    /// `true` if the command may yet end.
    is_running: bool,
}

/// Progress of one copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reach {
    /// Index up to which it is known to have applied all commands.
    applied: Position,
    stops: Vec<Stop>,
}

impl From<Halted> for Stop {
    fn from(halted: Halted) -> Self {
        Self {
            position: halted.position,
            reason: halted.reason,
            is_running: false,
        }
    }
}

/// All that a host knows about commands that stop its copies.
pub(super) struct Stops {
    dir: PathBuf,
    notes: Arc<Notes>,
    /// The bans of the record and the catalog.
    bans: Arc<SharedBans>,
    state: Mutex<State>,
    /// Record that the disk has. `None` once the host has stopped. Its lock orders the writes.
    stored: Mutex<Option<Record>>,
}

struct State {
    record: Record,
    guards: BTreeMap<CopyId, Arc<Guard>>,
    /// Commands that have stopped this host when it has built a state without others.
    further: Vec<(CopyId, Stop)>,
    start: Start,
    /// Each state that is being built holds a clone.
    builds: Arc<()>,
}

/// Progress of this process through the commands that could end it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    CatchingUp,
    CaughtUp(Instant),
    Survived,
}

impl Stops {
    /// Reads what earlier processes have left in the directory of a host. Blocks.
    pub(super) fn open(dir: PathBuf) -> io::Result<Arc<Self>> {
        let notes = Notes::new(&dir, boot());
        let stored = Record::read(&dir)?;
        let former = notes.read_former()?;
        let mut record = stored.clone();
        record.on_start(former.as_deref().unwrap_or_default(), program());
        if former.is_some() || !record.suspects.is_empty() {
            tracing::info!(
                suspects = record.suspects.len(),
                "an earlier process has ended soon after its start: noting the calls of state machines"
            );
            notes.turn_on(record.all_suspects());
        }
        let bans = SharedBans::new(program());
        bans.set_in_all_logs(&record.added.bans);
        let this = Arc::new(Self {
            dir,
            notes: notes.into(),
            bans: bans.into(),
            state: Mutex::new(State {
                record,
                guards: BTreeMap::new(),
                further: Vec::new(),
                start: Start::CatchingUp,
                builds: Arc::default(),
            }),
            stored: Mutex::new(Some(stored)),
        });
        // A host has to start on a full disk, too, so that clients can delete data.
        this.store_or_warn();
        Ok(this)
    }

    /// Records that the host stops as asked, and leaves the directory to the next process. Blocks.
    pub(super) fn close(&self) {
        self.notes.turn_off();
        lock(&self.state).start = Start::Survived;
        self.store_or_warn();
        *lock(&self.stored) = None;
    }

    /// Brings both files up to date. Blocks.
    fn store(&self) -> io::Result<()> {
        let mut stored = lock(&self.stored);
        let Some(stored) = &mut *stored else {
            return Err(io::Error::other("the host has stopped"));
        };
        let (record, start) = {
            let state = lock(&self.state);
            (state.record.clone(), state.start)
        };
        // First, because a new file of notes erases those from which the record comes.
        if record != *stored && !(record.is_empty() && stored.is_empty()) {
            record.write(&self.dir)?;
            *stored = record;
        }
        match start {
            Start::Survived => self.notes.remove_file(),
            Start::CatchingUp | Start::CaughtUp(_) => self.notes.create_file(),
        }
    }

    fn store_or_warn(&self) {
        if let Err(error) = self.store()
            && lock(&self.stored).is_some()
        {
            tracing::warn!(%error, "cannot record which calls end the process");
        }
    }

    async fn store_soon(self: &Arc<Self>) -> io::Result<()> {
        let this = Arc::clone(self);
        spawn_blocking(move || this.store()).await?
    }

    /// Returns the guard with which a copy is opened.
    ///
    /// # Errors
    /// The reason for which the copy stays closed.
    pub(super) fn admit(&self, copy: CopyId, kind: &str) -> Result<Arc<Guard>, String> {
        let mut state = lock(&self.state);
        let blamed = state.record.blamed.iter().find(|call| call.copy == copy);
        if let Some(call) = blamed {
            return Err(call
                .halt()
                .map_or_else(|| call.reason(), |halt| halt.to_string()));
        } else if state.record.fences.contains_key(&copy) {
            return Err(FENCED.to_owned());
        } else if let Some(halt) = state.guards.get(&copy).and_then(|guard| guard.held_back()) {
            return Err(halt.to_string());
        }
        let new =
            || Guard::of_copy(copy, kind, Arc::clone(&self.notes), Arc::clone(&self.bans)).into();
        Ok(Arc::clone(state.guards.entry(copy).or_insert_with(new)))
    }

    /// Adds the command that keeps a copy from opening, if one does.
    pub(super) fn describe_closed(&self, id: CopyId, copy: &mut CopyState) {
        let state = lock(&self.state);
        let guard = state.guards.get(&id);
        let running = guard.and_then(|guard| guard.running());
        copy.opening_stuck_for = running.map_or(Duration::ZERO, |(_, time)| time);
        copy.halted = copy.failure.as_ref().and_then(|_| {
            let blamed = state.record.blamed.iter().find(|call| call.copy == id);
            blamed.map_or_else(|| guard?.failure(), Call::halt)
        });
    }

    /// Returns how far a copy has got, and the commands that stop it.
    fn of_copy(&self, copy: CopyId) -> Reach {
        let state = lock(&self.state);
        let mut stops = state.blamed(copy, false);
        let guard = state.guards.get(&copy);
        stops.extend(guard.and_then(|guard| guard.failure()).map(Stop::from));
        let running = guard.and_then(|guard| guard.running());
        let hanging = running.filter(|(_, time)| *time >= HANGS_AFTER);
        stops.extend(hanging.map(|(position, time)| Stop {
            position,
            reason: format!("it has run for {} s", time.as_secs()),
            is_running: true,
        }));
        // A copy that stays closed has applied all before its stop, in an earlier process.
        let before = stops
            .iter()
            .map(|stop| Position(stop.position.0.saturating_sub(1)));
        let applied = before.chain(guard.map(|guard| guard.applied())).max();
        Reach {
            applied: applied.unwrap_or_default(),
            stops,
        }
    }

    /// Returns the commands that have stopped this host when it has built a state of that copy.
    fn of_builds(&self, copy: CopyId) -> Vec<Stop> {
        let state = lock(&self.state);
        let further = state.further.iter().filter(|(id, _)| *id == copy);
        let mut stops = state.blamed(copy, true);
        stops.extend(further.map(|(_, stop)| stop.clone()));
        stops
    }

    /// Keeps a copy closed until the catalog has dropped its log, or this `replacement`.
    async fn fence(self: &Arc<Self>, copy: CopyId, replacement: LogId) -> io::Result<()> {
        {
            let mut state = lock(&self.state);
            // The request of an attempt that was given up may come late.
            let known = state.record.fences.entry(copy).or_default();
            *known = replacement.max(*known);
            if let Some(guard) = state.guards.get(&copy) {
                guard.set_fenced(true);
            }
        }
        self.store_soon().await
    }

    /// Takes the bans of a catalog. That has to precede the service of a log that is new in it.
    pub(super) fn follow_bans(&self, catalog: &Catalog) {
        self.bans.follow(catalog);
    }

    /// Lets a copy run again that was closed for a call that has ended the process, and ends the
    /// bans in all logs.
    async fn retry(self: &Arc<Self>, copy: CopyId) -> io::Result<()> {
        {
            let mut state = lock(&self.state);
            state.record.retry(|id| id == copy);
            state.record.added.bans.clear();
            self.bans.set_in_all_logs(&state.record.added.bans);
            state.further.retain(|(id, _)| *id != copy);
            self.note_calls(&mut state);
        }
        self.store_soon().await
    }

    /// Returns the guard for a state that is built from the entries of `copy`, and a token. Calls
    /// are noted while that exists, because one of the entries may end the process, too.
    async fn begin_build(self: &Arc<Self>, copy: CopyId, left_out: LeftOut) -> (Guard, Arc<()>) {
        let token = {
            let mut state = lock(&self.state);
            self.note_calls(&mut state);
            Arc::clone(&state.builds)
        };
        let this = Arc::clone(self);
        let _ = spawn_blocking(move || this.store_or_warn()).await;
        let guard = Guard::of_build(copy, Arc::clone(&self.notes), left_out);
        (guard, token)
    }

    fn note_calls(&self, state: &mut State) {
        state.start = Start::CatchingUp;
        self.notes.turn_on(state.record.all_suspects());
    }

    fn add_further(&self, copy: CopyId, stop: Stop) {
        let further = &mut lock(&self.state).further;
        further.retain(|(id, known)| (*id, known.position) != (copy, stop.position));
        further.push((copy, stop));
    }

    pub(super) fn has_fences(&self) -> bool {
        !lock(&self.state).record.fences.is_empty()
    }

    /// Ends the start, lifts fences, and forgets what concerns no copy any more. It follows each
    /// turn of the keeper.
    pub(super) fn follow(self: &Arc<Self>, driver: &Driver<Typed>, health: &Health) {
        let mut state = lock(&self.state);
        let has_survived = state.follow_start(driver, health);
        if has_survived {
            self.notes.turn_off();
        }
        if state.guards.len() > driver.copies().len() {
            let is_used = |id: &CopyId, guard: &Arc<Guard>| {
                driver.copies().contains_key(id) || Arc::strong_count(guard) > 1
            };
            state.guards.retain(|id, guard| is_used(id, guard));
        }
        if state.forget(driver, health) || has_survived {
            let this = Arc::clone(self);
            spawn_blocking(move || this.store_or_warn());
        }
    }
}

impl State {
    /// Returns the commands that have ended the process, in a build or else in the copy itself.
    fn blamed(&self, copy: CopyId, is_of_build: bool) -> Vec<Stop> {
        let calls = self.record.blamed.iter().filter(|call| {
            call.copy == copy && matches!(call.work, Work::Rebuild(_)) == is_of_build
        });
        calls.filter_map(Call::halt).map(Stop::from).collect()
    }

    /// Returns `true` if the start counts as survived from now on.
    fn follow_start(&mut self, driver: &Driver<Typed>, health: &Health) -> bool {
        // A copy applies its stored commands only once its log has a quorum, which may take long.
        let has_caught_up = || {
            let mut own = health.logs.iter().filter_map(|log| log.copy_on(driver.id));
            driver.keeper().is_confirmed() && own.all(|copy| copy.standing != Standing::CatchingUp)
        };
        // The thread of a dropped log may hang for ever, and no later start repeats its command.
        let catalog = driver.keeper().catalog();
        let guards = self
            .guards
            .iter()
            .filter(|(id, _)| catalog.log_of(**id).is_some());
        let mut guards = guards.map(|(_, guard)| guard);
        let is_slow =
            |guard: &Arc<Guard>| guard.running().is_some_and(|(_, time)| time >= HANGS_AFTER);
        match self.start {
            // That command may yet end the process, and so may one that waits behind it.
            Start::CaughtUp(_) if guards.clone().any(is_slow) => {
                self.start = Start::CaughtUp(Instant::now());
            }
            Start::CatchingUp if Arc::strong_count(&self.builds) == 1 && has_caught_up() => {
                self.start = Start::CaughtUp(Instant::now());
            }
            Start::CaughtUp(at)
                if at.elapsed() >= SURVIVED_AFTER
                    && !guards.any(|guard| guard.is_in_other_call()) =>
            {
                self.start = Start::Survived;
                return true;
            }
            Start::CatchingUp | Start::CaughtUp(_) | Start::Survived => {}
        }
        false
    }

    /// Returns `true` if the record has changed.
    fn forget(&mut self, driver: &Driver<Typed>, health: &Health) -> bool {
        let catalog: &Catalog = driver.keeper().catalog();
        let is_here = |copy: &CopyId| driver.copies().contains_key(copy);
        let is_down = |copy: &CopyId| {
            let serves = health.log_with_id(copy.log).is_some_and(|log| log.serves);
            catalog.log_of(*copy).is_some() && !serves
        };
        self.further.retain(|(copy, _)| is_down(copy));
        let record = &mut self.record;
        let count =
            |record: &Record| record.suspects.len() + record.blamed.len() + record.fences.len();
        let may_exist = |log: &LogId| *log > catalog.last_log || catalog.logs.contains_key(log);
        let before = count(record);
        if self.start == Start::Survived {
            record.suspects.retain(|call| is_down(&call.copy));
        }
        record
            .blamed
            .retain(|call| is_here(&call.copy) || is_down(&call.copy));
        record.fences.retain(|copy, replacement| {
            if may_exist(replacement) {
                return true;
            } else if catalog.log_of(*copy).is_none() {
                // A start with an older catalog would open the files of the dropped log.
                return is_here(copy);
            }
            if let Some(guard) = self.guards.get(copy) {
                guard.set_fenced(false);
            }
            false
        });
        let has_changed = count(record) != before;
        if has_changed {
            record.forget_facts_of_other_calls();
        }
        has_changed
    }
}

impl Call {
    /// Says why the copy of a blamed call stays closed. The health chooses its steps by these words.
    fn reason(&self) -> String {
        format!("the process has ended twice while it {}", self.work)
    }

    fn halt(&self) -> Option<Halted> {
        match self.work {
            Work::Command(position) | Work::Rebuild(position) => {
                Some(Halted::at(position, self.reason()))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fence_stands_after_a_crash() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || Stops::open(dir.path().to_owned()).expect("it opens");
        let (copy, other) = (CopyId::new(LogId::new(1), 0), CopyId::new(LogId::new(3), 0));
        open()
            .fence(copy, LogId::new(2))
            .await
            .expect("it is stored");

        let restarted = open();
        assert_eq!(restarted.admit(copy, "k").err().as_deref(), Some(FENCED));
        assert!(restarted.admit(other, "k").is_ok());
    }
}
