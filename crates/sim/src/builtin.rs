//! Both built-in workloads as one type, so that each protocol is compiled with one workload and not with two.

use std::fmt::{self, Debug};

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{
    ApplyContext, MalformedSnapshot, Position, ReadLevel, Rng, SnapshotSource, StateMachine,
    Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::differential::{Script, ScriptMachine, Step, Told};
use crate::linearizability::{Operation, Outcome};
use crate::{Ended, Entry, Glimpse, Ledger, LedgerMachine, Seen, Workload};

/// Something of the ledger, or of the script.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Builtin<L, S> {
    Ledger(L),
    Script(S),
}

use Builtin::{Ledger as InLedger, Script as InScript};

const MIXED: &str = "a run has one workload";

impl<L, S> Builtin<L, S> {
    fn ledger(&self) -> Option<&L> {
        match self {
            InLedger(ledger) => Some(ledger),
            InScript(_) => None,
        }
    }

    fn script(&self) -> Option<&S> {
        match self {
            InLedger(_) => None,
            InScript(script) => Some(script),
        }
    }
}

/// Prints only the content, so that traces do not depend on this type.
impl<L: Debug, S: Debug> Debug for Builtin<L, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InLedger(ledger) => ledger.fmt(f),
            InScript(script) => script.fmt(f),
        }
    }
}

/// Returns the history with inputs and outputs of one workload.
fn of_one<I, O, A: Clone, B: Clone>(
    history: &[Operation<I, O>],
    input: impl Fn(&I) -> Option<&A>,
    output: impl Fn(&O) -> Option<&B>,
) -> Vec<Operation<A, B>> {
    let one = |operation: &Operation<I, O>| Operation {
        input: input(&operation.input).expect(MIXED).clone(),
        called: operation.called,
        outcome: match &operation.outcome {
            Outcome::Returned { at, output: given } => Outcome::Returned {
                at: *at,
                output: output(given).expect(MIXED).clone(),
            },
            Outcome::Unknown => Outcome::Unknown,
        },
    };
    history.iter().map(one).collect()
}

type Input = Builtin<Entry, Step>;
type Output = Builtin<Seen, Told>;

impl Workload for Builtin<Ledger, Script> {
    type Machine = Builtin<LedgerMachine, ScriptMachine>;
    type Input = Input;
    type Output = Output;

    fn machine(&self) -> Self::Machine {
        match self {
            InLedger(ledger) => InLedger(ledger.machine()),
            InScript(script) => InScript(script.machine()),
        }
    }

    fn draw(&self, rng: &mut Rng, number: u64) -> Input {
        match self {
            InLedger(ledger) => InLedger(ledger.draw(rng, number)),
            InScript(script) => InScript(script.draw(rng, number)),
        }
    }

    fn next(
        &self,
        rng: &mut Rng,
        number: u64,
        client: u64,
        last: Option<(&Input, Ended)>,
    ) -> Option<Input> {
        match self {
            InLedger(ledger) => {
                let last = last.map(|(input, ended)| (input.ledger().expect(MIXED), ended));
                ledger.next(rng, number, client, last).map(InLedger)
            }
            InScript(script) => {
                let last = last.map(|(input, ended)| (input.script().expect(MIXED), ended));
                script.next(rng, number, client, last).map(InScript)
            }
        }
    }

    fn goes_on(&self) -> bool {
        match self {
            InLedger(ledger) => ledger.goes_on(),
            InScript(script) => script.goes_on(),
        }
    }

    fn command(&self, input: &Input) -> Option<Bytes> {
        match (self, input) {
            (InLedger(ledger), InLedger(input)) => ledger.command(input),
            (InScript(script), InScript(input)) => script.command(input),
            _ => unreachable!("{MIXED}"),
        }
    }

    fn level(&self, input: &Input) -> ReadLevel {
        match (self, input) {
            (InLedger(ledger), InLedger(input)) => ledger.level(input),
            (InScript(script), InScript(input)) => script.level(input),
            _ => unreachable!("{MIXED}"),
        }
    }

    fn answer(&self, input: &Input, reply: <Self::Machine as StateMachine>::Reply) -> Output {
        match (self, input, reply) {
            (InLedger(ledger), InLedger(input), InLedger(reply)) => {
                InLedger(ledger.answer(input, reply))
            }
            (InScript(script), InScript(input), InScript(reply)) => {
                InScript(script.answer(input, reply))
            }
            _ => unreachable!("{MIXED}"),
        }
    }

    fn query(&self, machine: &Self::Machine, input: &Input) -> Output {
        match (self, machine, input) {
            (InLedger(ledger), InLedger(machine), InLedger(input)) => {
                InLedger(ledger.query(machine, input))
            }
            (InScript(script), InScript(machine), InScript(input)) => {
                InScript(script.query(machine, input))
            }
            _ => unreachable!("{MIXED}"),
        }
    }

    fn closing(&self, number: u64) -> Vec<Input> {
        match self {
            InLedger(ledger) => ledger.closing(number).into_iter().map(InLedger).collect(),
            InScript(script) => script.closing(number).into_iter().map(InScript).collect(),
        }
    }

    fn judge(&self, history: &[Operation<Input, Output>]) -> Result<(), String> {
        match self {
            InLedger(ledger) => ledger.judge(&of_one(history, Builtin::ledger, Builtin::ledger)),
            InScript(script) => script.judge(&of_one(history, Builtin::script, Builtin::script)),
        }
    }

    fn judge_glimpses(
        &self,
        applied: &[(Position, &Input)],
        glimpses: &[Glimpse<'_, Input, Output>],
    ) -> Result<(), String> {
        let InLedger(ledger) = self else {
            return Ok(());
        };
        let applied = applied.iter();
        let applied = applied.map(|(at, input)| (*at, input.ledger().expect(MIXED)));
        let glimpses = glimpses.iter().map(|glimpse| Glimpse {
            input: glimpse.input.ledger().expect(MIXED),
            at: glimpse.at,
            output: glimpse.output.ledger().expect(MIXED),
        });
        let (applied, glimpses) = (applied.collect::<Vec<_>>(), glimpses.collect::<Vec<_>>());
        ledger.judge_glimpses(&applied, &glimpses)
    }
}

impl<L: StateMachine, S: StateMachine> StateMachine for Builtin<L, S> {
    type Reply = Builtin<L::Reply, S::Reply>;
    type Snapshot = BuiltinSnapshot<L::Snapshot, S::Snapshot>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Self::Reply {
        match self {
            InLedger(machine) => InLedger(machine.apply(at, command)),
            InScript(machine) => InScript(machine.apply(at, command)),
        }
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        matches!(self, InLedger(machine) if machine.adds_data(command))
    }

    fn advance(&mut self, time: Timestamp) {
        match self {
            InLedger(machine) => machine.advance(time),
            InScript(machine) => machine.advance(time),
        }
    }

    fn wakeup(&self) -> Option<Timestamp> {
        match self {
            InLedger(machine) => machine.wakeup(),
            InScript(machine) => machine.wakeup(),
        }
    }

    fn snapshot(&self) -> Self::Snapshot {
        let source = match self {
            InLedger(machine) => InLedger(machine.snapshot()),
            InScript(machine) => InScript(machine.snapshot()),
        };
        BuiltinSnapshot {
            begun: false,
            source,
        }
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        let mut first = chunks.next().ok_or(MalformedSnapshot("empty"))?;
        let kind = first.split_to(first.len().min(1));
        let mut chunks = std::iter::once(first).chain(chunks);
        if kind[..] == [0] {
            L::restore(&mut chunks).map(InLedger)
        } else {
            S::restore(&mut chunks).map(InScript)
        }
    }

    fn digest(&self) -> u64 {
        match self {
            InLedger(machine) => machine.digest(),
            InScript(machine) => machine.digest(),
        }
    }
}

/// Snapshot that begins with a byte for its kind.
pub(crate) struct BuiltinSnapshot<L, S> {
    begun: bool,
    source: Builtin<L, S>,
}

impl<L: SnapshotSource, S: SnapshotSource> SnapshotSource for BuiltinSnapshot<L, S> {
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        let (kind, chunk) = match &mut self.source {
            InLedger(source) => (0, source.next_chunk(bytes_max)),
            InScript(source) => (1, source.next_chunk(bytes_max)),
        };
        if std::mem::replace(&mut self.begun, true) {
            return chunk;
        }
        let mut first = BytesMut::new();
        first.put_u8(kind);
        first.extend_from_slice(&chunk.unwrap_or_default());
        Some(first.freeze())
    }
}
