//! A workload behind a trait object. The world knows its inputs and outputs only by number.

use bytes::Bytes;
use quorate_core::{Position, ReadLevel, Rng};

use crate::checker::{Verdict, Violation};
use crate::linearizability::{Operation, Outcome};
use crate::machine::{AnyMachine, AnyReply};
use crate::{Ended, Glimpse, Workload};

/// Answered read of any level.
pub(crate) struct Read {
    pub(crate) request: usize,
    /// Last position applied to the state.
    pub(crate) at: Position,
    pub(crate) output: usize,
}

/// A [`Workload`] with the inputs of all requests and all outputs so far.
pub(crate) trait AnyWorkload {
    fn machine(&self) -> AnyMachine;
    fn programs(&self) -> u16;
    fn select(&self, program: u16);
    fn goes_on(&self) -> bool;
    /// Adds the next request of a client. Returns `false` if it has finished.
    fn add_next(&mut self, rng: &mut Rng, client: u64, last: Option<(usize, Ended)>) -> bool;
    fn add_drawn(&mut self, rng: &mut Rng);
    /// Adds the final requests, or only the `nth` of them. Returns their number.
    fn add_closing(&mut self, nth: Option<usize>) -> usize;
    fn command(&self, request: usize) -> Option<Bytes>;
    fn level(&self, request: usize) -> ReadLevel;
    /// Adds the output for a reply, and returns its number.
    fn answer(&mut self, request: usize, reply: AnyReply) -> usize;
    /// Adds the output of a read, and returns its number.
    fn query(&mut self, request: usize, machine: &AnyMachine) -> usize;
    fn describe_input(&self, request: usize) -> String;
    fn describe_output(&self, output: usize) -> String;
    /// Checks that each read saw the requests that were `applied` up to its position.
    fn check_reads(&self, applied: &[(Position, usize)], reads: &[Read]) -> Verdict;
    fn check_operations(&self, operations: &[Operation<usize, usize>]) -> Verdict;
}

pub(crate) struct Typed<'a, W: Workload> {
    workload: &'a W,
    inputs: Vec<W::Input>,
    outputs: Vec<W::Output>,
}

impl<'a, W: Workload> Typed<'a, W> {
    pub(crate) const fn new(workload: &'a W) -> Self {
        Self {
            workload,
            inputs: Vec::new(),
            outputs: Vec::new(),
        }
    }

    fn add_output(&mut self, output: W::Output) -> usize {
        self.outputs.push(output);
        self.outputs.len() - 1
    }
}

impl<W: Workload> AnyWorkload for Typed<'_, W> {
    fn machine(&self) -> AnyMachine {
        AnyMachine::new(self.workload.machine())
    }

    fn programs(&self) -> u16 {
        self.workload.programs()
    }

    fn select(&self, program: u16) {
        AnyMachine::select::<W::Machine>();
        self.workload.select(program);
    }

    fn goes_on(&self) -> bool {
        self.workload.goes_on()
    }

    fn add_next(&mut self, rng: &mut Rng, client: u64, last: Option<(usize, Ended)>) -> bool {
        let number = self.inputs.len() as u64 + 1;
        let last = last.map(|(request, ended)| (&self.inputs[request], ended));
        let next = self.workload.next(rng, number, client, last);
        next.map(|input| self.inputs.push(input)).is_some()
    }

    fn add_drawn(&mut self, rng: &mut Rng) {
        let number = self.inputs.len() as u64 + 1;
        self.inputs.push(self.workload.draw(rng, number));
    }

    fn add_closing(&mut self, nth: Option<usize>) -> usize {
        // Numbers that no other request uses, because those count up from 1. Those of the requests
        // that are left out must not come again, so they lie far apart.
        let number = u64::MAX / 2 + ((self.inputs.len() as u64) << 20);
        let mut inputs = self.workload.closing(number);
        if let Some(nth) = nth {
            inputs = vec![inputs.swap_remove(nth % inputs.len())];
        }
        let count = inputs.len();
        self.inputs.append(&mut inputs);
        count
    }

    fn command(&self, request: usize) -> Option<Bytes> {
        self.workload.command(&self.inputs[request])
    }

    fn level(&self, request: usize) -> ReadLevel {
        self.workload.level(&self.inputs[request])
    }

    fn answer(&mut self, request: usize, reply: AnyReply) -> usize {
        let input = &self.inputs[request];
        self.add_output(self.workload.answer(input, reply.downcast::<W::Machine>()))
    }

    fn query(&mut self, request: usize, machine: &AnyMachine) -> usize {
        let input = &self.inputs[request];
        self.add_output(self.workload.query(machine.downcast(), input))
    }

    fn describe_input(&self, request: usize) -> String {
        format!("{:?}", self.inputs[request])
    }

    fn describe_output(&self, output: usize) -> String {
        format!("{:?}", self.outputs[output])
    }

    fn check_reads(&self, applied: &[(Position, usize)], reads: &[Read]) -> Verdict {
        let applied = applied.iter().map(|(at, one)| (*at, &self.inputs[*one]));
        let glimpses = reads.iter().map(|read| Glimpse {
            input: &self.inputs[read.request],
            at: read.at,
            output: &self.outputs[read.output],
        });
        let (applied, glimpses) = (applied.collect::<Vec<_>>(), glimpses.collect::<Vec<_>>());
        let verdict = self.workload.judge_glimpses(&applied, &glimpses);
        verdict.map_err(|what| Violation::new("a read sees all up to its position (A8)", what))
    }

    fn check_operations(&self, operations: &[Operation<usize, usize>]) -> Verdict {
        let typed = operations.iter().map(|operation| Operation {
            input: self.inputs[operation.input].clone(),
            called: operation.called,
            outcome: match operation.outcome {
                Outcome::Returned { at, output } => Outcome::Returned {
                    at,
                    output: self.outputs[output].clone(),
                },
                Outcome::Unknown => Outcome::Unknown,
            },
        });
        let verdict = self.workload.judge(&typed.collect::<Vec<_>>());
        verdict.map_err(|what| Violation::new("linearizable (R12, R13, A8)", what))
    }
}
