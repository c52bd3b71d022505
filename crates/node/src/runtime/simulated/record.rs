//! Time, events and verdict of one run.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::resume_unwind;
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate_core::Rng;

use super::checks::Replies;
use super::difference::States;
use crate::runtime::knob::Knob;

/// Far more than the turns that all logs need within one step.
const LOOKS_MAX: u32 = 200_000;

thread_local! {
    static CURRENT: RefCell<Weak<Record>> = const { RefCell::new(Weak::new()) };
}

/// Report of a run that has failed.
#[derive(Debug)]
pub struct Failure {
    /// A line for each fault and start.
    pub events: String,
    /// The seed, the time and the reason.
    pub summary: String,
}

/// Events, counters and settings of one simulation, which all its processes share.
#[derive(Default)]
pub struct Record {
    now: Cell<Duration>,
    /// Number of the looks at the wall clock since it has last moved. Each turn of a log takes one.
    looks: Cell<u32>,
    /// Hash of all that hosts have drawn and written, with the times.
    trace: RefCell<DefaultHasher>,
    events: RefCell<Vec<String>>,
    /// The first failure. Later ones mostly follow from it.
    failure: RefCell<Option<String>>,
    /// Number of the turns of all logs, and of the messages between their members.
    pub turns: Cell<u64>,
    /// Number of the messages between members so far.
    pub messages: Cell<u64>,
    /// `true` if segments and snapshots have the sizes that users get. Small ones reach more cases.
    pub has_usual_sizes: Cell<bool>,
    /// `true` if empty hosts wait for an order to found their cluster.
    pub awaits_init: Cell<bool>,
    /// `true` while the first hosts found their cluster, whatever their archive holds.
    pub is_first_founding: Cell<bool>,
    /// Reason for each repair so far.
    pub repairs: RefCell<Vec<String>>,
    pub(super) replies: RefCell<Replies>,
    pub(super) states: RefCell<States>,
    /// Draws the knobs. `None` if all have their usual values.
    pub knob_seed: Cell<Option<u64>>,
    /// Names of the knobs that get their least values without a draw.
    pub least_knobs: Cell<&'static [&'static str]>,
    knobs: RefCell<BTreeMap<&'static str, usize>>,
    /// The phase that a program has announced last, and its host.
    pub phase: Cell<Option<(&'static str, u64)>>,
    /// Rare states that the run has reached.
    pub reached: RefCell<BTreeSet<String>>,
}

impl Record {
    /// Begins the run on this thread.
    pub fn begin() -> Rc<Self> {
        let this = Rc::default();
        CURRENT.set(Rc::downgrade(&this));
        this
    }

    /// Returns the record of the simulation to which the calling task belongs.
    pub fn current() -> Option<Rc<Self>> {
        CURRENT
            .try_with(|current| current.borrow().upgrade())
            .ok()?
    }

    /// Adds one to a counter of the run on this thread, if there is one.
    pub(crate) fn count(counter: fn(&Self) -> &Cell<u64>) {
        if let Some(this) = Self::current() {
            counter(&this).update(|count| count + 1);
        }
    }

    /// Returns the virtual time since the beginning.
    pub fn now(&self) -> Duration {
        self.now.get()
    }

    /// Returns the time for a host. Panics in place of a hang, if that never lets it pass.
    pub(crate) fn look_at_clock(&self) -> Duration {
        let looks = self.looks.replace(self.looks.get().saturating_add(1));
        assert!(
            looks != LOOKS_MAX,
            "time stands still: a loop of calls has to sleep, because local calls take no virtual time"
        );
        self.now()
    }

    /// Sets the time. Leaves the test if the run has failed.
    pub fn advance(&self, now: Duration) {
        self.now.set(now);
        self.looks.set(0);
        if self.has_failed() {
            resume_unwind(Box::new(()));
        }
    }

    /// Returns `true` once a check has failed.
    pub fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    pub(crate) fn trace(&self, what: impl Hash) {
        (self.now(), what).hash(&mut *self.trace.borrow_mut());
    }

    /// Returns the value of a knob in this run. Half of the knobs are at or near their least value.
    pub(crate) fn value_of(&self, knob: Knob) -> usize {
        let Some(seed) = self.knob_seed.get() else {
            return knob.usual;
        };
        let draw = || {
            let mut rng = Rng::new(seed ^ u64::from(crc32c::crc32c(knob.name.as_bytes())));
            if self.least_knobs.get().contains(&knob.name) {
                self.note(&format!("knob: {} = {}", knob.name, knob.least));
                return knob.least;
            }
            if rng.one_in(2) {
                return knob.usual;
            }
            let value = knob.usual.min(knob.least << rng.below(4));
            self.note(&format!("knob: {} = {value}", knob.name));
            value
        };
        *self
            .knobs
            .borrow_mut()
            .entry(knob.name)
            .or_insert_with(draw)
    }

    /// Adds a line to the report of a failure.
    pub fn note(&self, event: &str) {
        tracing::info!("{event}");
        let seconds = self.now().as_secs_f64();
        self.events
            .borrow_mut()
            .push(format!("{seconds:>9.3} s  {event}\n"));
    }

    /// Fails the run at the end of this step.
    pub fn fail(&self, why: String) {
        self.failure.borrow_mut().get_or_insert(why);
    }

    /// Fails the run, and leaves the test.
    pub fn abort(&self, why: String) -> ! {
        self.fail(why);
        resume_unwind(Box::new(()))
    }

    /// Returns the hash of the trace, or the events and the failure.
    pub fn verdict(&self, seed: u64) -> Result<u64, Failure> {
        let Some(why) = self.failure.take() else {
            return Ok(self.trace.borrow().finish());
        };
        let events = self.events.borrow().concat();
        let seconds = self.now().as_secs_f64();
        let summary = format!("seed {seed} after {seconds:.3} s: {why}");
        Err(Failure { events, summary })
    }
}
