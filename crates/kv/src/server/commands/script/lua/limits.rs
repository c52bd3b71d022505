//! Time and memory of the script that runs.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use mlua::{Error, Result};

use crate::server::commands::answer::Answer;
use crate::server::commands::item::Exceeded;

/// Text of Lua's error for too much memory.
pub(super) const NO_MEMORY: &str = "not enough memory";
/// Memory limit of a script, in bytes.
pub(super) const MEMORY_MAX: usize = 64 << 20;
/// Steps of a library function between two looks at the clock.
const STEPS: usize = 4096;

/// Limits of one interpreter, which its library functions share.
#[derive(Clone)]
pub(super) struct Limits(Rc<Inner>);

struct Inner {
    until: Cell<Instant>,
    bytes_max: Cell<usize>,
    steps: Cell<usize>,
    /// Once it is set, the script cannot go on, even if it catches the error.
    exceeded: RefCell<Option<Exceeded>>,
}

impl Limits {
    pub(super) fn new(until: Instant) -> Self {
        Self(Rc::new(Inner {
            until: until.into(),
            bytes_max: MEMORY_MAX.into(),
            steps: 0.into(),
            exceeded: None.into(),
        }))
    }

    pub(super) fn begin(&self, until: Instant, bytes_max: usize) {
        self.0.until.set(until);
        self.0.bytes_max.set(bytes_max);
    }

    /// Returns the limit that the script has exceeded, if any.
    pub(super) fn end(&self) -> Option<Exceeded> {
        self.0.exceeded.take()
    }

    /// Notes an exceeded limit, and returns the error that ends the script.
    pub(super) fn exceed(&self, exceeded: Exceeded) -> Error {
        self.0.exceeded.borrow_mut().get_or_insert(exceeded);
        Error::runtime("the script has exceeded a limit")
    }

    pub(super) fn exceed_memory(&self) -> Error {
        let text = format!("{NO_MEMORY}: a script may take {MEMORY_MAX} bytes");
        self.exceed(Exceeded(Answer::err(text)))
    }

    /// Fails if the script has to end.
    pub(super) fn check(&self) -> Result<()> {
        if self.0.exceeded.borrow().is_some() || Instant::now() >= self.0.until.get() {
            return Err(self.exceed(Exceeded::time()));
        }
        Ok(())
    }

    /// Counts small steps of work, and does the same now and then.
    pub(super) fn step(&self, steps: usize) -> Result<()> {
        let steps = self.0.steps.get() + steps;
        self.0.steps.set(steps % STEPS);
        if steps >= STEPS { self.check() } else { Ok(()) }
    }

    /// Fails if a copy outside Lua may not have so many `bytes`. Counts as a step.
    pub(super) fn allow(&self, bytes: usize) -> Result<()> {
        if bytes > self.0.bytes_max.get() {
            return Err(self.exceed_memory());
        }
        self.step(16)
    }
}
