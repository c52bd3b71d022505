//! Workload interface: the state machine, the requests of clients, and the check of their results.

use std::fmt::Debug;

use bytes::Bytes;
use quorate_core::{Position, ReadLevel, Rng, StateMachine};

use crate::linearizability::Operation;

/// Outcome of an operation, as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The operation was answered.
    Answered,
    /// The operation certainly had no effect.
    Refused,
    /// The operation may have had an effect, or may still have one.
    Unknown,
}

/// Result of a read and its place in the log.
#[derive(Clone, Copy, Debug)]
pub struct Glimpse<'a, I, O> {
    /// Input of the read.
    pub input: &'a I,
    /// Last position applied to the state.
    pub at: Position,
    /// Output of the read.
    pub output: &'a O,
}

/// A state machine, the requests of its clients, and the check of their history.
///
/// [`Ledger`](crate::Ledger) is the built-in workload.
pub trait Workload {
    /// Replicated state machine.
    type Machine: StateMachine;
    /// Request of a client.
    type Input: Clone + Debug;
    /// Result for a client.
    type Output: Clone + Debug;

    /// Creates the initial state.
    fn machine(&self) -> Self::Machine;

    /// Returns the number of programs. With more than one, members begin with the first and get the others one by one, and the
    /// [version is switched](quorate_replica::Replica::switch_version). `tests/upgrade.rs` is an example.
    fn programs(&self) -> u16 {
        1
    }

    /// Names the program, counted from 0, of the machines that this thread creates or restores from now on.
    fn select(&self, _program: u16) {}

    /// Draws a request. `number` is unique in the run.
    fn draw(&self, rng: &mut Rng, number: u64) -> Self::Input;

    /// Returns a client's next request, or `None` if it has finished.
    ///
    /// `last` is its previous request with the outcome. `number` is unique in the run.
    fn next(
        &self,
        rng: &mut Rng,
        number: u64,
        _client: u64,
        _last: Option<(&Self::Input, Ended)>,
    ) -> Option<Self::Input> {
        Some(self.draw(rng, number))
    }

    /// Returns `true` if clients continue after the last fault until all have finished. The run ends only then.
    fn goes_on(&self) -> bool {
        false
    }

    /// Returns the command for a request, or `None` for a read.
    ///
    /// Each command of a run must have different bytes, for example by including `number`. The simulator uses them to notice
    /// commands that are applied twice.
    fn command(&self, input: &Self::Input) -> Option<Bytes>;

    /// Returns the consistency level of a read. [`judge`](Self::judge) ignores reads that are not linearizable.
    fn level(&self, _input: &Self::Input) -> ReadLevel {
        ReadLevel::Linearizable
    }

    /// Converts the reply to a command into the client's result.
    fn answer(
        &self,
        input: &Self::Input,
        reply: <Self::Machine as StateMachine>::Reply,
    ) -> Self::Output;

    /// Runs a read.
    fn query(&self, machine: &Self::Machine, input: &Self::Input) -> Self::Output;

    /// Returns the final requests, sent after all faults: a write, and reads of everything.
    fn closing(&self, number: u64) -> Vec<Self::Input>;

    /// Checks the history. `called` and `at` are nanoseconds of virtual time.
    ///
    /// # Errors
    /// A description of the violation.
    fn judge(&self, history: &[Operation<Self::Input, Self::Output>]) -> Result<(), String>;

    /// Checks that each read, of any level, saw exactly the commands `applied` up to its position.
    ///
    /// `applied` is sorted by position and has each command once.
    ///
    /// # Errors
    /// A description of the violation.
    fn judge_glimpses(
        &self,
        _applied: &[(Position, &Self::Input)],
        _glimpses: &[Glimpse<'_, Self::Input, Self::Output>],
    ) -> Result<(), String> {
        Ok(())
    }
}
