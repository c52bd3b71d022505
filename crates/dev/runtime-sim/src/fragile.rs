//! A list of numbers whose program fails at those that a test chooses.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate::simulation::expect_panic;
use quorate::{ApplyContext, Queryable, Timestamp, TypedStateMachine};
use quorate_node::runtime::simulated::{abort, hang};
use serde::{Deserialize, Serialize, Serializer};

const MESSAGE: &str = "this program cannot add that number";

thread_local! {
    /// The bugs of the program on all hosts of the run on this thread.
    static BUGS: RefCell<BTreeMap<u64, Bug>> = RefCell::default();
    static HITS: Cell<u32> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    Panics,
    Hangs,
    Aborts,
    /// It ends the process this many times, as kills at that moment would.
    IsKilled(u32),
    /// It adds the number, and then ends the process whenever it takes a snapshot.
    AbortsInSnapshots,
    /// It adds the number, and then panics whenever its time advances.
    PanicsInTimer,
}

/// Gives the program these bugs, each at the command with its number, in place of all others.
pub fn set_bugs(bugs: &[(u64, Bug)]) {
    expect_panic(MESSAGE);
    BUGS.set(bugs.iter().copied().collect());
    HITS.set(0);
}

/// Returns how often those bugs have struck.
pub fn hits() -> u32 {
    HITS.get()
}

fn bug_at(number: u64) -> Option<Bug> {
    BUGS.with_borrow(|bugs| bugs.get(&number).copied())
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fragile {
    #[serde(serialize_with = "save")]
    numbers: Vec<u64>,
}

fn save<S: Serializer>(numbers: &[u64], serializer: S) -> Result<S::Ok, S::Error> {
    if numbers
        .iter()
        .any(|number| bug_at(*number) == Some(Bug::AbortsInSnapshots))
    {
        HITS.set(hits() + 1);
        abort();
    }
    numbers.serialize(serializer)
}

impl TypedStateMachine for Fragile {
    /// The number, and some filling.
    type Command = (u64, String);
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, (number, _): Self::Command) {
        let fail: fn() -> ! = match bug_at(number) {
            Some(Bug::Panics) => || panic!("{MESSAGE}"),
            Some(Bug::Hangs) => hang,
            Some(Bug::Aborts) => abort,
            Some(Bug::IsKilled(times)) if hits() < times => abort,
            _ => return self.numbers.push(number),
        };
        HITS.set(hits() + 1);
        fail()
    }

    fn advance(&mut self, _: Timestamp) {
        if self.numbers.last().copied().and_then(bug_at) == Some(Bug::PanicsInTimer) {
            HITS.set(hits() + 1);
            panic!("{MESSAGE}");
        }
    }
}

impl Queryable for Fragile {
    type Query = ();
    type Answer = Vec<u64>;

    fn query(&self, (): ()) -> Vec<u64> {
        self.numbers.clone()
    }
}
