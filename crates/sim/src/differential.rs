//! Differential test: runs one script on several protocols, which must all reach the expected state.
//!
//! Each client has its own cell and a list of changes to it. It requests them one after the other, and repeats each under
//! the same number until it is acknowledged, even after faults. A cell accepts each number once and in order. So the final
//! state depends only on the script, not on the order of clients, on repetitions or on the protocol.
//!
//! In addition to the invariants, this shows that every protocol applies all commands unaltered and exactly once. The
//! expected state is computed without any log.

mod machine;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::Rng;

pub use machine::{ScriptMachine, ScriptReply, ScriptSnapshot};

use crate::linearizability::{Operation, Outcome};
use crate::plan::{ExtraFault, ExtraFaultKind};
use crate::{Ended, ExtendedPlan, Options, Plan, Protocol, Report, Workload};

/// Changes that each client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    seed: u64,
    clients: u64,
    steps: u64,
    filling: u32,
}

/// Request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Change the client's cell.
    Change {
        /// Client.
        client: u64,
        /// Number of the change, from 1 on.
        number: u64,
        /// Number of the attempt, from 1 on.
        attempt: u64,
    },
    /// Read a cell.
    Look {
        /// Client.
        client: u64,
        /// `true` if all changes were acknowledged before.
        last: bool,
    },
}

/// Cell of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cell {
    /// Number of applied changes.
    pub taken: u64,
    /// Value after them.
    pub value: u64,
}

/// Result for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// The change was applied, by this attempt or an earlier one.
    Made,
    /// An earlier change is missing, although it was acknowledged.
    Missing {
        /// Number of changes that the cell has applied.
        taken: u64,
    },
    /// Content of a cell.
    Cell(Cell),
}

/// A change. Changes do not commute, so their order matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Set(u64),
    Add(u64),
    Multiply(u64),
}

impl Change {
    const fn of(kind: u8, operand: u64) -> Self {
        match kind % 3 {
            0 => Self::Set(operand),
            1 => Self::Add(operand),
            _ => Self::Multiply(operand | 3),
        }
    }

    const fn on(self, value: u64) -> u64 {
        match self {
            Self::Set(operand) => operand,
            Self::Add(operand) => value.wrapping_add(operand),
            Self::Multiply(operand) => value.wrapping_mul(operand),
        }
    }
}

impl Script {
    /// Creates the script of a plan, with a list of changes for each client.
    pub fn of(plan: &Plan) -> Self {
        let mut rng = Rng::new(plan.seed ^ 0x7363_7269_7074);
        Self {
            seed: rng.next(),
            clients: plan.clients.count,
            steps: 10 + rng.below(60),
            filling: [0, 40, 300][rng.below(3) as usize],
        }
    }

    /// Returns the expected digest of the final [`ScriptMachine`], computed without any machine or log.
    pub fn oracle(&self) -> u64 {
        machine::digest((0..self.clients).map(|client| (client, self.outcome(client))))
    }

    /// Returns the expected final cell of a client.
    fn outcome(&self, client: u64) -> Cell {
        let changes = (1..=self.steps).map(|number| self.change(client, number));
        Cell {
            taken: self.steps,
            value: changes.fold(0, |value, (kind, operand)| {
                Change::of(kind, operand).on(value)
            }),
        }
    }

    fn change(&self, client: u64, number: u64) -> (u8, u64) {
        let mut rng = Rng::new(self.seed ^ client << 32 ^ number);
        (rng.below(3) as u8, rng.next())
    }
}

impl Workload for Script {
    type Machine = ScriptMachine;
    type Input = Step;
    type Output = Told;

    fn machine(&self) -> ScriptMachine {
        ScriptMachine::default()
    }

    fn draw(&self, rng: &mut Rng, _: u64) -> Step {
        Step::Look {
            client: rng.below(self.clients.max(1)),
            last: false,
        }
    }

    fn next(&self, _: &mut Rng, _: u64, client: u64, last: Option<(&Step, Ended)>) -> Option<Step> {
        let (number, attempt) = match last {
            Some((Step::Change { number, .. }, Ended::Answered)) => (number + 1, 1),
            Some((
                Step::Change {
                    number, attempt, ..
                },
                Ended::Refused | Ended::Unknown,
            )) => (*number, attempt + 1),
            Some((Step::Look { .. }, _)) | None => (1, 1),
        };
        (number <= self.steps).then_some(Step::Change {
            client,
            number,
            attempt,
        })
    }

    fn goes_on(&self) -> bool {
        true
    }

    fn command(&self, input: &Step) -> Option<Bytes> {
        let Step::Change {
            client,
            number,
            attempt,
        } = input
        else {
            return None;
        };
        let (kind, operand) = self.change(*client, *number);
        let mut command = BytesMut::new();
        for word in [*client, *number, *attempt, operand] {
            command.put_u64_le(word);
        }
        command.put_u8(kind);
        command.put_bytes(0xa5, self.filling as usize);
        Some(command.freeze())
    }

    fn answer(&self, input: &Step, reply: ScriptReply) -> Told {
        match (reply, input) {
            (ScriptReply { taken }, Step::Change { number, .. }) if taken < *number => {
                Told::Missing { taken }
            }
            _ => Told::Made,
        }
    }

    fn query(&self, machine: &ScriptMachine, input: &Step) -> Told {
        let (Step::Change { client, .. } | Step::Look { client, .. }) = input;
        Told::Cell(machine.cell(*client))
    }

    fn closing(&self, _: u64) -> Vec<Step> {
        let look = |client| Step::Look { client, last: true };
        (0..self.clients).map(look).collect()
    }

    fn judge(&self, history: &[Operation<Step, Told>]) -> Result<(), String> {
        for operation in history {
            let Outcome::Returned { output, .. } = &operation.outcome else {
                continue;
            };
            let wanted = match &operation.input {
                Step::Change { .. } => Told::Made,
                Step::Look { client, last: true } => Told::Cell(self.outcome(*client)),
                Step::Look { last: false, .. } => continue,
            };
            if *output != wanted {
                return Err(format!("{operation:?}, but it should be {wanted:?}"));
            }
        }
        Ok(())
    }
}

/// A plan, its script, and the reports of all protocols.
#[derive(Debug)]
pub struct Trial {
    plan: ExtendedPlan,
    script: Script,
    reports: Vec<(&'static str, Report)>,
}

impl Trial {
    /// Draws the plan and the script of a seed.
    pub fn new(seed: u64, options: &Options) -> Self {
        let mut plan = ExtendedPlan::draw(seed, options);
        // States are compared while clients write. A script ends with reads, so damage after its last change would remain.
        let is_damage = |fault: &ExtraFault| {
            matches!(
                fault.kind,
                ExtraFaultKind::DamageState { .. } | ExtraFaultKind::CorruptState { .. }
            )
        };
        plan.extra.retain(|fault| !is_damage(fault));
        Self {
            script: Script::of(&plan.plan),
            plan,
            reports: Vec::new(),
        }
    }

    /// Runs a protocol.
    pub fn run<P: Protocol>(&mut self, protocol: &P) {
        let report = self.plan.run(protocol, &self.script, false);
        self.reports.push((protocol.name(), report));
    }

    /// Returns the reports of all protocols.
    pub fn reports(&self) -> impl Iterator<Item = (&'static str, &Report)> {
        self.reports.iter().map(|(name, report)| (*name, report))
    }

    /// Checks that every run finished with the expected state.
    ///
    /// # Errors
    /// A description of the first failure.
    pub fn verdict(&self) -> Result<(), String> {
        let oracle = self.script.oracle();
        for (name, report) in &self.reports {
            if let Some(violation) = &report.violation {
                return Err(format!("{name}: {violation}"));
            }
            if report.state != Some(oracle) {
                let state = report.state;
                return Err(format!(
                    "{name}: the state is {state:x?}, the oracle's is {oracle:x}"
                ));
            }
        }
        Ok(())
    }
}
